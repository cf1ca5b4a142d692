//! The version 3 certificates are for 127.0.0.1, and valid from 2020 to 2120. Each key is an Ed25519 key whose seed
//! repeats one byte.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
};

use hyper::Request;
use rustls::{
    ServerConfig, ServerConnection, StreamOwned, SupportedProtocolVersion,
    client::danger::ServerCertVerifier,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};

use super::*;

/// Has `CA:TRUE`, and the seed 1.
const SELF_SIGNED: &str = "-----BEGIN CERTIFICATE-----
MIHsMIGfoAMCAQICAQEwBQYDK2VwMAwxCjAIBgNVBAMMAWEwIBcNMjAwMTAxMDAw
MDAwWhgPMjEyMDAxMDEwMDAwMDBaMAwxCjAIBgNVBAMMAWEwKjAFBgMrZXADIQCK
iOPddAnxlf1S2y08ul1yymcJvx2UEhvzdIgBtA9vXKMkMCIwDwYDVR0TAQH/BAUw
AwEB/zAPBgNVHREECDAGhwR/AAABMAUGAytlcANBAI/tp7ieuFET1m53+AqmXJd6
0rWVjb7HeDVY+f6c5hkVzWUhyZQcmcH5lPUI26eHuYIG7sfSPVEILiOayJx1ngE=
-----END CERTIFICATE-----
";
/// Differs from `SELF_SIGNED` only in its serial number and its seed, which is 2.
const SAME_SUBJECT: &str = "-----BEGIN CERTIFICATE-----
MIHsMIGfoAMCAQICAQIwBQYDK2VwMAwxCjAIBgNVBAMMAWEwIBcNMjAwMTAxMDAw
MDAwWhgPMjEyMDAxMDEwMDAwMDBaMAwxCjAIBgNVBAMMAWEwKjAFBgMrZXADIQCB
OXcOqH0XX1ajVGbDTH7My42KkbTuN6Jd9g9bj8mzlKMkMCIwDwYDVR0TAQH/BAUw
AwEB/zAPBgNVHREECDAGhwR/AAABMAUGAytlcANBADXsHdh75Jn2IElBq2IzuWLh
Vr9YECTYVewA3B60ScdPbIqalYxFmG9PkFIud6uZOV3f7dpho8/8V7UM/gcYvAk=
-----END CERTIFICATE-----
";
/// Issued by `SELF_SIGNED`. Has `CA:FALSE`, and the seed 3.
const ISSUED: &str = "-----BEGIN CERTIFICATE-----
MIHpMIGcoAMCAQICAQMwBQYDK2VwMAwxCjAIBgNVBAMMAWEwIBcNMjAwMTAxMDAw
MDAwWhgPMjEyMDAxMDEwMDAwMDBaMAwxCjAIBgNVBAMMAWIwKjAFBgMrZXADIQDt
SSjGKNHCxurpAziQWZVhKVknOlxj+TY2wUYUrIc30aMhMB8wDAYDVR0TAQH/BAIw
ADAPBgNVHREECDAGhwR/AAABMAUGAytlcANBAMV8mKKvCazRy8j/3cqM8hIgq/6h
UinNFA5prCQ32A2PV9iI7iacpyI/hxTyugcVd9voqdumDoDwpEarQjWjDw4=
-----END CERTIFICATE-----
";
/// Has the seed 1, and no extensions.
const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIHAMHQCAQQwBQYDK2VwMAwxCjAIBgNVBAMMAWEwIBcNMjcwMTA0MTIzMTE2WhgP
MjEyNjEyMTExMjMxMTZaMAwxCjAIBgNVBAMMAWEwKjAFBgMrZXADIQCKiOPddAnx
lf1S2y08ul1yymcJvx2UEhvzdIgBtA9vXDAFBgMrZXADQQAg9o5Af95VKuaqcsdt
tslrPafjyDPCJVgLHBCVT5huNlw7ELEZ+AOaUrfqywZJZhL7IrKG97iYI7RvoCVS
9fID
-----END CERTIFICATE-----
";
const NOT_BEFORE: u64 = 1_577_836_800;
const NOT_AFTER: u64 = 4_733_510_400;

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

/// Starts a server for one request. The key need not belong to the certificate.
fn serve(certificate: &str, seed: u8, version: &'static SupportedProtocolVersion) -> Url {
    let mut key = hex::decode("302e020100300506032b657004220420").unwrap();
    key.extend([seed; 32]);
    let key = provider().key_provider.load_private_key(PrivatePkcs8KeyDer::from(key).into()).unwrap();
    let identity = SingleCertAndKey::from(CertifiedKey::new(vec![der(certificate)], key));
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[version]).unwrap();
    let config = builder.with_no_client_auth().with_cert_resolver(Arc::new(identity));
    let connection = ServerConnection::new(Arc::new(config)).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = Url::parse(&format!("https://{}", listener.local_addr().unwrap())).unwrap();
    std::thread::spawn(move || -> std::io::Result<()> {
        let mut stream = BufReader::new(StreamOwned::new(connection, listener.accept()?.0));
        while stream.read_line(&mut String::new())? > 2 {}
        stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
        stream.get_mut().flush()
    });
    url
}

#[tokio::test]
async fn a_server_needs_a_trusted_certificate_and_its_key() {
    for version in [&TLS12, &TLS13] {
        for (trusted, certificate, seed, expected) in [
            (SELF_SIGNED, SELF_SIGNED, 1, "200 OK"),
            (SELF_SIGNED, ISSUED, 3, "200 OK"),
            (ISSUED, ISSUED, 3, "200 OK"),
            (SELF_SIGNED, SELF_SIGNED, 2, "BadSignature"),
            (SELF_SIGNED, SAME_SUBJECT, 2, "--ca-file"),
            (SAME_SUBJECT, ISSUED, 3, "BadSignature"),
            (ISSUED, SELF_SIGNED, 1, "--ca-file"),
            (VERSION_1, VERSION_1, 1, "expected version 3"),
        ] {
            let client = Client::new(&serve(certificate, seed, version), Some(trusted)).unwrap();
            let reply = client.send(Request::get("/"), Bytes::new()).await;
            let outcome = reply.map_or_else(|error| error.message, |reply| reply.status().to_string());
            assert!(outcome.contains(expected), "{version:?}, seed {seed}: expected {expected}, got {outcome}");
        }
    }
}

#[test]
fn an_unknown_issuer_names_the_remedy() {
    let error = std::io::Error::other(rustls::Error::from(rustls::CertificateError::UnknownIssuer));
    assert!(describe_failure(&error).contains("--ca-file"));
    let (verifier, name) = (Verifier::new(SAME_SUBJECT, provider()).unwrap(), ServerName::try_from("a.test").unwrap());
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOT_BEFORE));
    let error = verifier.verify_server_cert(&der(SELF_SIGNED), &[], &name, &[], now).unwrap_err();
    assert!(describe_failure(&error).contains("(CA:TRUE); put that certificate itself in a CA file"), "{error}");
}

fn verify(trusted: &str, certificate: &str, name: &str, seconds: u64) -> String {
    let verifier = Verifier::new(trusted, provider()).unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let result = verifier.verify_server_cert(&der(certificate), &[], &ServerName::try_from(name).unwrap(), &[], now);
    result.map_or_else(|error| format!("{error:?}"), |_| "accepted".to_owned())
}

#[test]
fn a_trusted_certificate_needs_the_right_name_and_time() {
    for certificate in [SELF_SIGNED, ISSUED] {
        for (name, seconds, expected) in [
            ("127.0.0.1", NOT_BEFORE, "accepted"),
            ("127.0.0.1", NOT_AFTER, "accepted"),
            ("127.0.0.1", NOT_BEFORE - 1, "NotValidYet"),
            ("127.0.0.1", NOT_AFTER + 1, "Expired"),
            ("other.test", NOT_BEFORE, "NotValidForName"),
        ] {
            let outcome = verify(certificate, certificate, name, seconds);
            assert!(outcome.contains(expected), "{name} at {seconds}: {outcome}");
        }
    }
}

#[test]
fn concatenated_files_keep_every_certificate() {
    for separator in ["\n", "", "\n\u{feff}", "\u{feff}", "\n  "] {
        let bundle = format!("\u{feff}{}{separator}{SAME_SUBJECT}", SELF_SIGNED.trim_end());
        for certificate in [SELF_SIGNED, SAME_SUBJECT] {
            assert_eq!(verify(&bundle, certificate, "127.0.0.1", NOT_BEFORE), "accepted", "{separator:?}");
        }
    }
}

#[test]
fn a_ca_file_may_have_a_byte_order_mark_and_its_errors_name_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!("\u{feff}{SELF_SIGNED}");
    for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>(), text.into_bytes()] {
        std::fs::write(file.path(), bytes).unwrap();
        Trust::from_file(file.path()).unwrap();
    }
    std::fs::write(file.path(), "no certificate").unwrap();
    let error = Trust::from_file(file.path()).unwrap_err();
    assert!(error.message.starts_with(&format!("{}: invalid CA file", file.path().display())), "{error}");
}
