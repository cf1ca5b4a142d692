//! Loads certificates and keys from PEM files, and reloads them when the files change.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use client::{Error, Result, read_text_file};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use tokio_rustls::TlsAcceptor;

/// How often the files are compared with the certificate in use.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// A certificate chain and its private key in PEM files. TLS 1.2 and 1.3 are offered.
#[derive(Clone)]
pub struct Certificate {
    chain_file: PathBuf,
    key_file: PathBuf,
    /// The texts of both files, and the configuration that was built from them.
    current: Arc<Mutex<([String; 2], TlsAcceptor)>>,
}

impl std::fmt::Debug for Certificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Certificate({})", self.chain_file.display())
    }
}

impl Certificate {
    /// Reads the files, which may be the same file.
    ///
    /// # Errors
    /// When a file cannot be read or parsed, or when the key does not belong to the certificate.
    pub fn load(chain_file: &Path, key_file: &Path) -> Result<Self> {
        let texts = [read_text_file(chain_file)?, read_text_file(key_file)?];
        let acceptor = acceptor(&texts, chain_file, key_file)?;
        let current = Arc::new(Mutex::new((texts, acceptor)));
        Ok(Self { chain_file: chain_file.to_owned(), key_file: key_file.to_owned(), current })
    }

    /// An acceptor for one new HTTP connection.
    pub fn acceptor(&self) -> TlsAcceptor {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    /// Uses the files for new connections whenever they change and are valid. Never returns.
    pub async fn reload_on_change(self) {
        let mut interval = tokio::time::interval(RELOAD_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut reported = None;
        loop {
            interval.tick().await;
            let certificate = self.clone();
            let reloaded = tokio::task::spawn_blocking(move || certificate.reload()).await;
            let failure = reloaded.unwrap_or_else(|error| Err(Error::internal(error.to_string()))).err();
            let failure = failure.map(|error| error.to_string());
            if let Some(error) = failure.as_ref().filter(|_| failure != reported) {
                tracing::warn!(%error, "the TLS certificate was not reloaded; the previous one stays in use");
            }
            reported = failure;
        }
    }

    fn reload(&self) -> Result<()> {
        let texts = [read_text_file(&self.chain_file)?, read_text_file(&self.key_file)?];
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.0 != texts {
            let acceptor = acceptor(&texts, &self.chain_file, &self.key_file)?;
            *current = (texts, acceptor);
            tracing::info!(file = %self.chain_file.display(), "reloaded the TLS certificate");
        }
        Ok(())
    }
}

fn acceptor(texts: &[String; 2], chain_file: &Path, key_file: &Path) -> Result<TlsAcceptor> {
    let mut config = server_config(texts, chain_file, key_file, None)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}

/// Reads PEM files once. With `client_authorities`, every client must present a certificate that one of them signed.
///
/// # Errors
/// `Invalid`, naming the file, when one cannot be read or the key does not belong to the certificate.
pub fn load_acceptor(chain_file: &Path, key_file: &Path, client_authorities: Option<&Path>) -> Result<TlsAcceptor> {
    let texts = [read_text_file(chain_file)?, read_text_file(key_file)?];
    Ok(Arc::new(server_config(&texts, chain_file, key_file, client_authorities)?).into())
}

fn server_config(
    [chain, key]: &[String; 2],
    chain_file: &Path,
    key_file: &Path,
    client_authorities: Option<&Path>,
) -> Result<ServerConfig> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange: decision 0122")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| Error::internal(format!("cannot set up TLS: {error}")))?;
    let builder = match client_authorities {
        None => builder.with_no_client_auth(),
        Some(file) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates(&read_text_file(file)?, file)? {
                roots.add(certificate).map_err(|error| invalid_certificate(file, error))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            builder.with_client_cert_verifier(verifier.map_err(|error| invalid_certificate(file, error))?)
        }
    };
    let chain = certificates(chain, chain_file)?;
    let (chain_file, key_file) = (chain_file.display(), key_file.display());
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| Error::invalid(format!("invalid TLS key {key_file}: expected an unencrypted PEM private key")))?;
    builder.with_single_cert(chain, key).map_err(|error| {
        Error::invalid(format!("cannot use the TLS certificate {chain_file} with the key {key_file}: {error}"))
    })
}

fn certificates(text: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty()).ok_or_else(|| invalid_certificate(file, "expected PEM certificates"))
}

fn invalid_certificate(file: &Path, cause: impl std::fmt::Display) -> Error {
    Error::invalid(format!("invalid TLS certificate {}: {cause}", file.display()))
}
