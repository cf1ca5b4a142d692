//! The server's TLS configuration, from PEM files.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use client::{Error, Result};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use tokio_rustls::TlsAcceptor;

/// The PEM files of a TLS server.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// The server's certificate, followed by its intermediate certificates.
    pub certificate: PathBuf,
    /// The server's private key.
    pub key: PathBuf,
    /// The certificate authorities of clients. If set, every client must present a certificate that one has signed.
    pub client_authorities: Option<PathBuf>,
}

/// A loaded TLS configuration.
#[derive(Clone)]
pub struct Tls {
    pub(crate) acceptor: TlsAcceptor,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// `Invalid`, naming the file, when one cannot be read or the key does not belong to the certificate.
    pub fn load(files: &TlsFiles) -> Result<Self> {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange: decision 0122")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| Error::internal(format!("set up TLS: {error}")))?;
        let builder = match &files.client_authorities {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let mut roots = RootCertStore::empty();
                for certificate in certificates(path)? {
                    roots.add(certificate).map_err(|error| invalid(path, error))?;
                }
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
                builder.with_client_cert_verifier(verifier.map_err(|error| invalid(path, error))?)
            }
        };
        let key = PrivateKeyDer::from_pem_slice(client::read_text_file(&files.key)?.as_bytes());
        let key = key.map_err(|error| invalid(&files.key, format!("expected an unencrypted PEM key: {error}")))?;
        let config = builder.with_single_cert(certificates(&files.certificate)?, key).map_err(|error| {
            invalid(&files.key, format!("the key cannot be used with {}: {error}", files.certificate.display()))
        })?;
        Ok(Self { acceptor: Arc::new(config).into() })
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let text = client::read_text_file(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if found.is_empty() => Err(invalid(path, "expected a PEM certificate")),
        found => found.map_err(|error| invalid(path, error)),
    }
}

fn invalid(path: &Path, cause: impl fmt::Display) -> Error {
    Error::invalid(format!("invalid TLS file {}: {cause}", path.display()))
}
