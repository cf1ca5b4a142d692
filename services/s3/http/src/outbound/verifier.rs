//! Verifies a server's certificate as rustls does, and also accepts one that is itself among the trusted certificates.
//!
//! rustls refuses the usual self-signed certificate, because `openssl req -x509` marks it as a certificate authority.
//!
//! Such a certificate must still be within its validity period and have the host in its `subjectAltName`. Its extended
//! key usage is not checked. `AWS_CA_BUNDLE` is not read.

use std::{error::Error as StdError, io, sync::Arc};

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

#[derive(Debug)]
pub(super) struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    /// Skips the certificates in `pem` that cannot be parsed. `None` if no certificate remains.
    pub fn new(pem: &str, provider: Arc<CryptoProvider>) -> Option<Self> {
        let pem = types::separate_pem_blocks(pem);
        let trusted: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
        Some(Self { standard, trusted })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_trusted = || self.trusted.iter().any(|trusted| trusted[..] == end_entity[..]);
        match self.standard.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // webpki reports these errors only after it has checked the validity period. It does not document that
            // order, so the test `a_trusted_certificate_needs_the_right_name_and_time` checks it.
            Err(error) if has_no_chain(&error) && is_trusted() => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

/// Whether the certificate was refused because no chain leads from it to a trusted authority.
fn has_no_chain(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer))
        || is_webpki_error(error, "CaUsedAsEndEntity")
}

/// rustls has no variants for these errors, and does not export their type.
fn is_webpki_error(error: &Error, name: &str) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string() == name)
}

/// The text of a connection's error. For the common refusals of a certificate, it names the remedy.
pub fn describe_failure(failure: &(dyn StdError + 'static)) -> String {
    let mut cause = failure;
    // The `source` of an `io::Error` skips the error that it wraps.
    while let Some(wrapped) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        cause = wrapped;
    }
    let text = match cause.downcast_ref::<Error>() {
        Some(error) if is_webpki_error(error, "CaUsedAsEndEntity") => {
            "the server's certificate is self-signed or marked as a certificate authority (CA:TRUE); put that \
             certificate itself in a CA file, and name that file with an option such as --ca-file, or else with \
             SSL_CERT_FILE"
        }
        Some(error) if has_no_chain(error) => {
            "the server's certificate is self-signed or from an unknown certificate authority; put it or the \
             authority's certificate in a CA file, and name that file with an option such as --ca-file, or else with \
             SSL_CERT_FILE"
        }
        Some(error) if is_webpki_error(error, "UnsupportedCertVersion") => {
            "the server's certificate has an old X.509 version: expected version 3; issue it again with a \
             subjectAltName extension"
        }
        _ => return failure.to_string(),
    };
    text.to_owned()
}
