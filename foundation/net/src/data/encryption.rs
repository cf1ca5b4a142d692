//! Encrypted sessions: TLS 1.3 within the connection, tied to the proofs that went before (decision 0122).
//!
//! Nobody has a certificate. The acceptor shows a key that it made for itself, which says nothing about who it is; that the
//! tunnel ends at whoever proved itself is shown by a second pair of proofs, over a value that only the two ends of one
//! tunnel know (RFC 9266). Somebody in the middle would have two tunnels, and a proof for neither.
//!
//! rustls carries the TLS handshake and these proofs. Its keys then go to `tunnel.rs`, which needs fewer copies.

use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr},
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use ring::{rand::SystemRandom, signature::Ed25519KeyPair};
use rustls::{
    CipherSuite, ClientConfig, DigitallySignedStruct, KeyLog, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, ring::sign::any_eddsa_type, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
    server::AlwaysResolvesServerRawPublicKeys,
    sign::CertifiedKey,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, Join, ReadBuf};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use types::{EntityKind, Error, Result};

use super::{
    handshake::HandshakeError,
    record::{TrafficKey, invalid, record_bytes},
    stream::{Connection, ReadStream, Stream, WriteStream},
    tunnel,
};
use crate::{
    Refusal, RefusalReason,
    proof::{PROOF_BYTES, SessionKey},
};

/// The name under which both ends of a tunnel find the value that only they know; registered by RFC 9266.
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";
/// Labels of the proofs within the tunnel.
const CONNECTOR: &[u8] = b"ika 1 tunnel of the connector";
const ACCEPTOR: &[u8] = b"ika 1 tunnel of the acceptor";

/// The socket below rustls.
type Transport = Join<RecordByRecord, Box<dyn WriteStream>>;

fn transport(connection: Box<dyn Connection>) -> io::Result<Transport> {
    let (stream, outgoing) = connection.split()?;
    Ok(tokio::io::join(RecordByRecord { stream, record: Vec::new() }, outgoing))
}

/// Ends each read at a record boundary at the latest, so that rustls takes no byte that follows the peer's proof.
struct RecordByRecord {
    stream: Box<dyn ReadStream>,
    /// What has been read of the current record.
    record: Vec<u8>,
}

impl AsyncRead for RecordByRecord {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, record } = self.get_mut();
        let length = buffer.remaining().min(record_bytes(record) - record.len());
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(length));
        ready!(Pin::new(stream).poll_read(context, &mut part))?;
        record.extend_from_slice(part.filled());
        if record.len() == record_bytes(record) {
            record.clear();
        }
        let length = part.filled().len();
        buffer.advance(length);
        Poll::Ready(Ok(()))
    }
}

/// The first application traffic secrets of one connection. Key updates need them, and rustls exports only the keys.
#[derive(Default)]
struct TrafficSecrets {
    connector: OnceLock<Vec<u8>>,
    acceptor: OnceLock<Vec<u8>>,
}

impl fmt::Debug for TrafficSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TrafficSecrets")
    }
}

impl KeyLog for TrafficSecrets {
    fn log(&self, label: &str, _: &[u8], secret: &[u8]) {
        let slot = match label {
            "CLIENT_TRAFFIC_SECRET_0" => &self.connector,
            "SERVER_TRAFFIC_SECRET_0" => &self.acceptor,
            _ => return,
        };
        slot.get_or_init(|| secret.to_vec());
    }
}

/// Whose sessions an acceptor wants encrypted. Clones share it; a change counts from the next handshake on.
#[derive(Debug, Clone, Default)]
pub struct EncryptionRules {
    shared: Arc<Required>,
}

#[derive(Debug, Default)]
struct Required {
    of_clients: AtomicBool,
    of_daemons: AtomicBool,
}

impl EncryptionRules {
    /// Sets of whom it is required.
    pub fn require(&self, of_clients: bool, of_daemons: bool) {
        self.shared.of_clients.store(of_clients, Ordering::Relaxed);
        self.shared.of_daemons.store(of_daemons, Ordering::Relaxed);
    }

    /// Whether it is required of whoever is of this kind.
    pub fn is_required_of(&self, kind: EntityKind) -> bool {
        let Required { of_clients, of_daemons } = &*self.shared;
        if kind == EntityKind::Client { of_clients } else { of_daemons }.load(Ordering::Relaxed)
    }
}

#[expect(deprecated, reason = "it says that no key exchange here withstands quantum computers: decision 0122")]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    // AES-128 takes a fifth less CPU time than AES-256, and is as strong as the key exchange (X25519).
    let preferred = if has_aes_instructions() {
        CipherSuite::TLS13_AES_128_GCM_SHA256
    } else {
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256
    };
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != preferred);
    Arc::new(provider)
}

fn has_aes_instructions() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

fn internal(what: &str, error: impl fmt::Display) -> Error {
    Error::internal(format!("{what}: {error}"))
}

/// The acceptor's side of tunnels, with a key that lives as long as this value.
pub(super) fn acceptor() -> Result<TlsAcceptor> {
    let set_up = |error| internal("set up TLS", error);
    let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|error| internal("make a key", error))?;
    let key = any_eddsa_type(&PrivatePkcs8KeyDer::from(key.as_ref())).map_err(set_up)?;
    let public = key.public_key().ok_or_else(|| Error::internal("the TLS key has no public key"))?;
    let shown = vec![CertificateDer::from(public.as_ref().to_vec())];
    let shown = AlwaysResolvesServerRawPublicKeys::new(Arc::new(CertifiedKey::new(shown, key)));
    let config = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13]);
    let mut config = config.map_err(set_up)?.with_no_client_auth().with_cert_resolver(Arc::new(shown));
    config.send_tls13_tickets = 0;
    config.ignore_client_order = !has_aes_instructions();
    Ok(TlsAcceptor::from(Arc::new(config)))
}

fn connector() -> Result<ClientConfig> {
    let provider = provider();
    let verifier = AnyKey(provider.clone());
    let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13]);
    let config = config.map_err(|error| internal("set up TLS", error))?.dangerous();
    let mut config = config.with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(config)
}

/// Takes every key that signs what it must sign: whose it is, the proofs within the tunnel say.
#[derive(Debug)]
struct AnyKey(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// What only the two ends of this tunnel know.
fn binding(stream: &TlsStream<Transport>) -> Result<[u8; 32]> {
    let exported = match stream {
        TlsStream::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], BINDING_LABEL, None),
        TlsStream::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], BINDING_LABEL, None),
    };
    exported.map_err(|error| internal("bind a tunnel to its session", error))
}

async fn prove(stream: &mut TlsStream<Transport>, key: &SessionKey, label: &[u8]) -> Result<(), HandshakeError> {
    let proof = key.seal(&[label, &binding(stream)?]);
    stream.write_all(&proof).await?;
    Ok(stream.flush().await?)
}

async fn check(stream: &mut TlsStream<Transport>, key: &SessionKey, label: &[u8]) -> Result<(), HandshakeError> {
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await?;
    if key.is_seal(&[label, &binding(stream)?], &proof) {
        return Ok(());
    }
    let message = "the TLS connection does not end at the authenticated peer: possible man-in-the-middle attack";
    Err(HandshakeError::Refused { refusal: Refusal::new(RefusalReason::WrongKey, message), by_peer: false })
}

/// The connector's side of a tunnel over a connection whose peer proved itself.
pub(super) async fn connect(stream: Box<dyn Connection>, key: &SessionKey) -> Result<Stream, HandshakeError> {
    let secrets = Arc::new(TrafficSecrets::default());
    let mut config = connector()?;
    config.key_log = secrets.clone();
    config.enable_secret_extraction = true;
    let connector = TlsConnector::from(Arc::new(config));
    // A name is asked for and not sent.
    let name = ServerName::from(IpAddr::from(Ipv4Addr::UNSPECIFIED));
    let mut stream = TlsStream::from(connector.connect(name, transport(stream)?).await?);
    prove(&mut stream, key, CONNECTOR).await?;
    check(&mut stream, key, ACCEPTOR).await?;
    Ok(take_over(stream, &secrets)?)
}

/// The acceptor's side.
pub(super) async fn accept(
    stream: Box<dyn Connection>,
    key: &SessionKey,
    acceptor: &TlsAcceptor,
) -> Result<Stream, HandshakeError> {
    let secrets = Arc::new(TrafficSecrets::default());
    let mut config = ServerConfig::clone(acceptor.config());
    config.key_log = secrets.clone();
    config.enable_secret_extraction = true;
    let mut stream = TlsStream::from(TlsAcceptor::from(Arc::new(config)).accept(transport(stream)?).await?);
    check(&mut stream, key, CONNECTOR).await?;
    prove(&mut stream, key, ACCEPTOR).await?;
    Ok(take_over(stream, &secrets)?)
}

/// Ends rustls's part. Both proofs must have passed.
fn take_over(stream: TlsStream<Transport>, secrets: &TrafficSecrets) -> io::Result<Stream> {
    let (transport, mut connection, own, peers) = match stream {
        TlsStream::Client(stream) => {
            let (transport, connection) = stream.into_inner();
            (transport, rustls::Connection::from(connection), &secrets.connector, &secrets.acceptor)
        }
        TlsStream::Server(stream) => {
            let (transport, connection) = stream.into_inner();
            (transport, connection.into(), &secrets.acceptor, &secrets.connector)
        }
    };
    let (incoming, outgoing) = transport.into_inner();
    let unread = connection.process_new_packets().map_err(io::Error::other)?.plaintext_bytes_to_read();
    if unread > 0 || !incoming.record.is_empty() {
        return Err(invalid("the peer's proof does not end its TLS record"));
    }
    let current = connection.dangerous_extract_secrets().map_err(io::Error::other)?;
    let (own, peers) = own.get().zip(peers.get()).ok_or_else(|| io::Error::other("TLS has no traffic secrets"))?;
    let opening = TrafficKey::take_over(peers, current.rx)?;
    let sealing = TrafficKey::take_over(own, current.tx)?;
    Ok(tunnel::over((incoming.stream, opening), (outgoing, sealing)))
}

#[cfg(test)]
mod tests {
    use auth::EntityKey;
    use tokio::{
        io::copy_bidirectional,
        net::{TcpListener, TcpStream, UnixStream},
    };

    use super::*;
    use crate::{greeting::BLOCK_BYTES, proof::Transcript};

    fn key() -> SessionKey {
        let transcript =
            Transcript { connector: [1; BLOCK_BYTES], acceptor: [2; BLOCK_BYTES], attachment: bytes::Bytes::new() };
        transcript.session_key(&EntityKey::new([3; 32]))
    }

    async fn socket() -> (TcpListener, std::net::SocketAddr) {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = socket.local_addr().expect("an address");
        (socket, address)
    }

    /// Somebody passed the handshake on, and then makes a tunnel with each of the two.
    #[tokio::test]
    async fn a_tunnel_that_ends_in_the_middle_is_found() {
        let ((acceptors, acceptor_address), (middle, middle_address)) = (socket().await, socket().await);
        let connecting =
            async { connect(Box::new(TcpStream::connect(middle_address).await.expect("connected")), &key()).await };
        let accepting = async {
            let (stream, _) = acceptors.accept().await.expect("accepted");
            accept(Box::new(stream), &key(), &acceptor().expect("set up")).await
        };
        let between = async {
            let (stream, _) = middle.accept().await.expect("accepted");
            let mut with_connector = acceptor().expect("set up").accept(stream).await.expect("a tunnel");
            let stream = TcpStream::connect(acceptor_address).await.expect("connected");
            let name = ServerName::from(acceptor_address.ip());
            let connector = TlsConnector::from(Arc::new(connector().expect("set up")));
            let mut with_acceptor = connector.connect(name, stream).await.expect("a tunnel");
            // Ends as soon as one of them leaves.
            drop(copy_bidirectional(&mut with_connector, &mut with_acceptor).await);
        };
        let (connected, accepted, ()) = tokio::join!(connecting, accepting, between);
        assert!(connected.is_err());
        let refused = accepted.expect_err("refused");
        let HandshakeError::Refused { refusal, by_peer: false } = refused else { panic!("{refused:?}") };
        assert_eq!(refusal.reason, RefusalReason::WrongKey);
    }

    /// Sends data both ways between `own` and a peer whose records are those of rustls, as in earlier releases.
    async fn exchange(mut own: Stream, mut peer: TlsStream<Transport>) {
        let data: Vec<u8> = (0..251).cycle().take(300_001).collect();
        for _ in 0..3 {
            let mut received = vec![0; data.len()];
            let sending = async { peer.write_all(&data).await.and(peer.flush().await) };
            tokio::try_join!(sending, own.incoming.read_exact(&mut received)).expect("from rustls");
            assert!(received == data);
            received.fill(0);
            let sending = async { own.outgoing.write_all(&data).await.and(own.outgoing.flush().await) };
            tokio::try_join!(sending, peer.read_exact(&mut received)).expect("to rustls");
            assert!(received == data);
            // Also requests an update of the other direction.
            match &mut peer {
                TlsStream::Client(stream) => stream.get_mut().1.refresh_traffic_keys(),
                TlsStream::Server(stream) => stream.get_mut().1.refresh_traffic_keys(),
            }
            .expect("a key update");
        }
    }

    #[tokio::test]
    async fn an_acceptor_works_with_rustls_in_every_cipher_suite_and_across_key_updates() {
        for suite in provider().cipher_suites.iter().filter(|suite| suite.tls13().is_some()) {
            let (near, far) = UnixStream::pair().expect("sockets");
            let only = Arc::new(CryptoProvider { cipher_suites: vec![*suite], ..(*provider()).clone() });
            let config = ClientConfig::builder_with_provider(only).with_protocol_versions(&[&rustls::version::TLS13]);
            let config =
                config.expect("set up").dangerous().with_custom_certificate_verifier(Arc::new(AnyKey(provider())));
            let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
            let connecting = async {
                let name = ServerName::from(IpAddr::from(Ipv4Addr::UNSPECIFIED));
                let mut peer = TlsStream::from(connector.connect(name, transport(Box::new(far))?).await?);
                prove(&mut peer, &key(), CONNECTOR).await?;
                check(&mut peer, &key(), ACCEPTOR).await.map(|()| peer)
            };
            let accepting = async { accept(Box::new(near), &key(), &acceptor()?).await };
            let (own, peer) = tokio::try_join!(accepting, connecting).expect("a tunnel");
            exchange(own, peer).await;
        }
    }

    #[tokio::test]
    async fn a_connector_prefers_aes_128_and_keeps_what_follows_the_proof() {
        let (near, far) = UnixStream::pair().expect("sockets");
        let accepting = async {
            let mut peer = TlsStream::from(acceptor()?.accept(transport(Box::new(far))?).await?);
            check(&mut peer, &key(), CONNECTOR).await?;
            prove(&mut peer, &key(), ACCEPTOR).await?;
            peer.write_all(b"early").await?;
            peer.flush().await?;
            Ok(peer)
        };
        let connecting = async { connect(Box::new(near), &key()).await };
        let (mut own, peer) = tokio::try_join!(connecting, accepting).expect("a tunnel");
        let suite = peer.get_ref().1.negotiated_cipher_suite().expect("negotiated");
        assert_eq!(suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256, has_aes_instructions());
        let mut early = [0; 5];
        own.incoming.read_exact(&mut early).await.expect("authentic");
        assert_eq!(&early, b"early");
        exchange(own, peer).await;
    }
}
