//! The server's TLS configuration, from PEM files.

use std::{fmt, path::PathBuf};

use client::Result;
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
        let acceptor = ::tls::load_acceptor(&files.certificate, &files.key, files.client_authorities.as_deref())?;
        Ok(Self { acceptor })
    }
}
