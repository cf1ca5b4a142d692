//! Loads certificates and keys from PEM files, and reloads them when the files change.
//!
//! No key file is needed if the certificate's file also contains the key.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, Once, PoisonError},
    time::Duration,
};

use client::{Error, Result, read_pem_file, read_text_file};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use tokio_rustls::TlsAcceptor;
use types::separate_pem_blocks;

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
        let texts = read_pair(chain_file, key_file)?;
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
        let texts = read_pair(&self.chain_file, &self.key_file)?;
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
    let texts = read_pair(chain_file, key_file)?;
    Ok(Arc::new(server_config(&texts, chain_file, key_file, client_authorities)?).into())
}

fn read_pair(chain_file: &Path, key_file: &Path) -> Result<[String; 2]> {
    Ok([read_pem(chain_file)?, read_pem(key_file)?])
}

/// A file that mixes encodings only causes a warning, because a daemon that has served it must start after an upgrade.
fn read_pem(file: &Path) -> Result<String> {
    static WARNING: Once = Once::new();
    read_pem_file(file).or_else(|error| {
        let Ok(text) = read_text_file(file) else { return Err(error) };
        WARNING.call_once(|| tracing::warn!(%error, "ignoring the PEM blocks in the second encoding"));
        Ok(text)
    })
}

fn server_config(
    texts: &[String; 2],
    chain_file: &Path,
    key_file: &Path,
    client_authorities: Option<&Path>,
) -> Result<ServerConfig> {
    // The host agent loads the files at every report.
    static WARNING: Once = Once::new();
    let authorities = client_authorities.map(read_pem).transpose()?;
    let build = |prepare: fn(&str) -> String| {
        let texts = [prepare(&texts[0]), prepare(&texts[1])];
        let authorities = authorities.as_deref().map(prepare);
        build_config(&texts, chain_file, key_file, authorities.as_deref().zip(client_authorities))
    };
    // A daemon must still start if the only invalid block is one that the parser skips in the unchanged text.
    build(separate_pem_blocks).or_else(|error| {
        let Ok(config) = build(str::to_owned) else { return Err(error) };
        WARNING.call_once(|| tracing::warn!(%error, "ignoring the PEM blocks that do not start a line"));
        Ok(config)
    })
}

fn build_config(
    [chain, key]: &[String; 2],
    chain_file: &Path,
    key_file: &Path,
    client_authorities: Option<(&str, &Path)>,
) -> Result<ServerConfig> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange: decision 0122")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| Error::internal(format!("cannot set up TLS: {error}")))?;
    let builder = match client_authorities {
        None => builder.with_no_client_auth(),
        Some((text, file)) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates(text, file)? {
                roots.add(certificate).map_err(|error| invalid_certificate(file, error))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            builder.with_client_cert_verifier(verifier.map_err(|error| invalid_certificate(file, error))?)
        }
    };
    let chain = certificates(chain, chain_file)?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| invalid_key(key_file, "expected an unencrypted PEM private key"))?;
    builder.with_single_cert(chain, key).map_err(|error| unusable_pair(&error, chain_file, key_file))
}

fn unusable_pair(error: &rustls::Error, chain_file: &Path, key_file: &Path) -> Error {
    let cause = match error {
        rustls::Error::General(_) => {
            return invalid_key(key_file, "expected RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519");
        }
        // rustls has no variant for this error of webpki.
        rustls::Error::InvalidCertificate(cause) if format!("{cause:?}").contains("UnsupportedCertVersion") => {
            let cause = "expected X.509 version 3; issue the certificate again with a subjectAltName extension";
            return invalid_certificate(chain_file, cause);
        }
        rustls::Error::InconsistentKeys(_) => {
            "the key is not that of the first certificate; check the key, and put the server's certificate first"
                .to_owned()
        }
        _ => error.to_string(),
    };
    let (chain_file, key_file) = (chain_file.display(), key_file.display());
    Error::invalid(format!("cannot use the TLS certificate {chain_file} with the key {key_file}: {cause}"))
}

fn certificates(text: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty()).ok_or_else(|| invalid_certificate(file, "expected PEM certificates"))
}

fn invalid_certificate(file: &Path, cause: impl std::fmt::Display) -> Error {
    Error::invalid(format!("invalid TLS certificate {}: {cause}", file.display()))
}

fn invalid_key(file: &Path, cause: &str) -> Error {
    Error::invalid(format!("invalid TLS key {}: {cause}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAF: &str = "-----BEGIN CERTIFICATE-----
MIH3MIGqoAMCAQICAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWEwIBcNMjcwMTA0MTIz
MDU4WhgPMjEyNjEyMTExMjMwNThaMAwxCjAIBgNVBAMMAWEwKjAFBgMrZXADIQCR
73PvppOqHXJJURUaTS8uoDd6PXuCAwyCqZ8lbQBY4KMvMC0wDAYDVR0RBAUwA4IB
YTAdBgNVHQ4EFgQUXR9ZB4Rdh020rYb5HpfPQZp/VPUwBQYDK2VwA0EAwezkxU1r
K4Gm5q6EpTBfKipyWJaJfg/8wZ+wyxn3GajdPG802RgyGdXEW94Rs35QnFBofW7J
HWvIO+OSlRHGAg==
-----END CERTIFICATE-----
";
    const LEAF_KEY: &str = "-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEII1VB36GqCPljaGJqt2HZT+RF+BlomQ+3Mpro7qARNlb
-----END PRIVATE KEY-----
";
    const LEAF_VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIHAMHQCAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWEwIBcNMjcwMTA0MTIzMDU4WhgP
MjEyNjEyMTExMjMwNThaMAwxCjAIBgNVBAMMAWEwKjAFBgMrZXADIQCR73PvppOq
HXJJURUaTS8uoDd6PXuCAwyCqZ8lbQBY4DAFBgMrZXADQQB2bupQIoA8hwdS8kBJ
7dHaPRf9CEfTRZdULN+CVfpRRAvxRYYW1i2Vcah7Sx2kh0XBdN5xVbwvj00LYc4U
ZygB
-----END CERTIFICATE-----
";
    const OTHER: &str = "-----BEGIN CERTIFICATE-----
MIH3MIGqoAMCAQICAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWIwIBcNMjcwMTA0MTIz
MDU4WhgPMjEyNjEyMTExMjMwNThaMAwxCjAIBgNVBAMMAWIwKjAFBgMrZXADIQC4
IJup2+oCgFQzMzqJ/m5X2uzbJDI4/+6MZVRupfrQSqMvMC0wDAYDVR0RBAUwA4IB
YjAdBgNVHQ4EFgQU7ubgohwuB4QQ7Umr+SW2wSqnUAUwBQYDK2VwA0EAWN6Z5j3J
U7sEaBE4otaIVmAVms6OCO687nFT8c4R8E5eUrRXI4/i0cgUU8MpgEXzat4ITmKT
hiAMGXGN7pheBQ==
-----END CERTIFICATE-----
";
    const P521_KEY: &str = "-----BEGIN PRIVATE KEY-----
MIHuAgEAMBAGByqGSM49AgEGBSuBBAAjBIHWMIHTAgEBBEIB9LgHVSNFGw8YboKr
N00iGp1c8eOALKOgMefmBCWRrPGtt1jcw6NbvgWJNe842q2kYGsGnnuMHktv8R36
LHCZGUChgYkDgYYABACmYovw6IzcWou0sIrM4hI5khb5iK5NlbiwJWty3++xU61o
wxckuNsbNTcrFyyo6cJvazQaNGHXyXukTOdRX3KBHgCjT+K5CpCNEkipxRn55S2Q
TO9YK6EF0rEundz1CG1s/xANWJNRLqQ/HYSvDXhBJo3S4Qz2Q0Adp7k/RyRVod5U
NQ==
-----END PRIVATE KEY-----
";

    fn load(chain: &str, key: &str) -> Result<()> {
        server_config(&[chain.to_owned(), key.to_owned()], Path::new("c"), Path::new("k"), None).map(drop)
    }

    #[test]
    fn concatenated_files_lose_no_block() {
        let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let joined = |second: &str| [[windows(LEAF), windows(second)].concat(), [LEAF.trim_end(), second].concat()];
        for chain in joined(OTHER) {
            assert_eq!(certificates(&separate_pem_blocks(&chain), Path::new("c")).unwrap().len(), 2);
        }
        for both in joined(LEAF_KEY) {
            load(&both, &both).unwrap();
        }
    }

    #[test]
    fn a_damaged_block_that_does_not_start_a_line_is_ignored() {
        load(&[LEAF.trim_end(), &OTHER[..60]].concat(), LEAF_KEY).unwrap();
        assert!(load(&[LEAF, &OTHER[..60]].concat(), LEAF_KEY).is_err());
    }

    #[test]
    fn an_error_says_what_is_expected() {
        let reversed = [OTHER, LEAF].concat();
        for (chain, key, expected) in [
            (reversed.as_str(), LEAF_KEY, "check the key, and put the server's certificate first"),
            (LEAF, P521_KEY, "invalid TLS key k: expected RSA"),
            (LEAF_VERSION_1, LEAF_KEY, "invalid TLS certificate c: expected X.509 version 3"),
        ] {
            let error = load(chain, key).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_file_that_mixes_encodings_still_loads() {
        let file = std::env::temp_dir().join(format!("ika-tls-{}.mixed", std::process::id()));
        let first = format!("\u{feff}{LEAF}\n{LEAF_KEY}\n");
        let mut bytes: Vec<u8> = first.encode_utf16().flat_map(u16::to_le_bytes).collect();
        bytes.extend(b"-----BEGIN CERTIFICATE-----\n");
        std::fs::write(&file, bytes).unwrap();
        let (strict, loaded) = (read_pem_file(&file), Certificate::load(&file, &file));
        std::fs::remove_file(&file).unwrap();
        assert!(strict.unwrap_err().message.contains("mixes UTF-16 and UTF-8"));
        loaded.unwrap();
    }

    #[test]
    fn the_error_for_a_der_file_has_the_command_that_converts_it() {
        let file = std::env::temp_dir().join(format!("ika-tls-{}.der", std::process::id()));
        std::fs::write(&file, &certificates(LEAF, &file).unwrap()[0]).unwrap();
        let error = Certificate::load(&file, &file).unwrap_err().to_string();
        std::fs::remove_file(&file).unwrap();
        assert!(error.contains("`openssl x509 -inform der -in "), "{error}");
    }
}
