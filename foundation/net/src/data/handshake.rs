//! The handshake of a connection, seen from either side: greeting, greeting, proof, proof.
//!
//! The connector proves first, so that a stranger who connects learns nothing but a greeting. What follows is encrypted when
//! one of the greetings requires it. The acceptor does not require it if both ends are local sockets (decision 0136).

use std::{fmt, net::SocketAddr};

use auth::{EntityKey, Ticket};
use platform::random_bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use types::{EntityKind, Error, Result};

use super::{
    encryption::{self, EncryptionRules},
    lending::may_lend,
    probe,
    stream::{Connection, Stream},
};
use crate::{
    ClientAccess, Identity, Peer, PeerAddress, Refusal, RefusalReason, Rights,
    access::{Candidate, OSD_CAPABILITIES},
    greeting::{
        BLOCK_BYTES, Block, FEATURE_ENCRYPTED_SESSIONS, FEATURE_LOCAL, FEATURE_RECEIPTS, FEATURE_TWO_WAY, Greeting,
        Role, Step, decode_step, encode_proof, encode_refusal,
    },
    proof::{Prover, SessionKey, Transcript},
    slots::Slot,
};

/// Bytes of a refused peer that are read and dropped, so that the refusal reaches it before a reset does.
const REFUSED_BYTES_MAX: u64 = 64 << 10;

/// Why a handshake ended without a session.
#[derive(Debug)]
pub(super) enum HandshakeError {
    /// One side refused; who does is in `by_peer`.
    Refused { refusal: Refusal, by_peer: bool },
    /// The connection failed.
    Io(std::io::Error),
    /// This side cannot.
    Own(Error),
}

impl From<std::io::Error> for HandshakeError {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<Error> for HandshakeError {
    fn from(error: Error) -> Self {
        Self::Own(error)
    }
}

/// Reads one step; a refusal by the peer is an error.
async fn read_step(stream: &mut dyn Connection) -> Result<(Step, Block), HandshakeError> {
    let mut block = [0; BLOCK_BYTES];
    stream.read_exact(&mut block).await?;
    if let Some(echo) = probe::echo(&block) {
        stream.write_all(&echo).await?;
        return Err(refused(probe::refusal()));
    }
    match decode_step(&block) {
        Ok(Step::Refusal(refusal)) => Err(HandshakeError::Refused { refusal, by_peer: true }),
        Ok(step) => Ok((step, block)),
        Err(refusal) => Err(HandshakeError::Refused { refusal, by_peer: false }),
    }
}

async fn read_greeting(stream: &mut dyn Connection) -> Result<(Greeting, Block), HandshakeError> {
    match read_step(stream).await? {
        (Step::Greeting(greeting), block) => Ok((*greeting, block)),
        _ => Err(out_of_order()),
    }
}

async fn read_proof(stream: &mut dyn Connection) -> Result<[u8; 32], HandshakeError> {
    match read_step(stream).await? {
        (Step::Proof(proof), _) => Ok(proof),
        _ => Err(out_of_order()),
    }
}

fn out_of_order() -> HandshakeError {
    refused(Refusal::new(RefusalReason::Malformed, "handshake messages arrived out of order"))
}

fn refused(refusal: Refusal) -> HandshakeError {
    HandshakeError::Refused { refusal, by_peer: false }
}

fn wrong_key(prover: &Greeting, own: &Identity) -> HandshakeError {
    let message = format!("{} did not prove {} that {} has", prover.entity, prover.secret_name(), own.entity);
    refused(Refusal::new(RefusalReason::WrongKey, message))
}

/// Tells the peer why, when it is this side that refuses, and lets that arrive.
async fn tell(stream: &mut dyn Connection, error: &HandshakeError) {
    let HandshakeError::Refused { refusal, by_peer: false } = error else { return };
    let telling = async {
        stream.write_all(&encode_refusal(refusal)).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(REFUSED_BYTES_MAX), &mut tokio::io::sink()).await
    };
    if let Err(error) = telling.await {
        tracing::debug!(%error, "a refused peer did not wait for the reason");
    }
}

/// Who is at the other end, and how to go on with him.
pub(super) struct Proved {
    pub(super) peer: Peer,
    pub(super) key: SessionKey,
    /// Whether large payloads that need no encryption may go to him without a copy.
    pub(super) may_lend: bool,
    pub(super) is_two_way: bool,
    /// Whether both sides have proved that their end is a local socket.
    pub(super) is_local: bool,
    wants_encryption: bool,
}

impl Proved {
    fn new(own: &Identity, peer: Peer, transcript: &Transcript, secret: &EntityKey) -> Self {
        let wants_encryption = transcript.wants_encryption();
        let may_lend = transcript.both_support(FEATURE_RECEIPTS) && may_lend(own, &peer);
        let is_two_way = transcript.both_support(FEATURE_TWO_WAY);
        let is_local = transcript.both_support(FEATURE_LOCAL);
        Self { peer, key: transcript.session_key(secret), may_lend, is_two_way, is_local, wants_encryption }
    }
}

/// The greeting with the kind of socket that it is sent on.
fn sent_on(stream: &dyn Connection, mut greeting: Greeting) -> Greeting {
    if stream.is_local() {
        greeting.features_supported |= FEATURE_LOCAL;
    }
    greeting
}

/// The connector's side. `wanted` says whom it expects.
pub(super) async fn connect(
    mut stream: Box<dyn Connection>,
    own: &Identity,
    wanted: &PeerAddress,
) -> Result<(Proved, Stream), HandshakeError> {
    match connect_steps(&mut *stream, own, wanted).await {
        Ok(proved) if proved.wants_encryption => {
            let stream = encryption::connect(stream, &proved.key).await?;
            Ok((proved, stream))
        }
        Ok(proved) => Ok((proved, Stream::in_clear(stream)?)),
        Err(error) => {
            tell(&mut *stream, &error).await;
            Err(error)
        }
    }
}

async fn connect_steps(
    stream: &mut dyn Connection,
    own: &Identity,
    wanted: &PeerAddress,
) -> Result<Proved, HandshakeError> {
    let expected = (wanted.entity.clone(), wanted.nonce);
    let connector = sent_on(stream, Greeting::of_connector(own, expected, random_bytes()?)).encode();
    let (secret, attachment) = (own.credential.secret(), own.credential.attachment());
    stream.write_all(&[&connector[..], &attachment].concat()).await?;
    let (greeting, acceptor) = read_greeting(stream).await?;
    greeting.check(own, Role::Acceptor).map_err(refused)?;
    greeting.check_expected(own, wanted).map_err(refused)?;
    let transcript = Transcript { connector, acceptor, attachment };
    stream.write_all(&encode_proof(&transcript.prove(&secret, Prover::Connector))).await?;
    let proof = read_proof(stream).await?;
    if !transcript.is_proof(&secret, Prover::Acceptor, &proof) {
        return Err(wrong_key(&greeting, own));
    }
    // An OSD also receives on the sessions that it opens, so they expire with the ticket on this side, too.
    let generation = Ticket::generation_of(&transcript.attachment).filter(|_| own.entity.kind == EntityKind::Osd);
    let peer = Peer {
        entity: greeting.entity,
        nonce: greeting.nonce,
        address: Some(wanted.address),
        rights: generation.map(|generation| Rights {
            capabilities: OSD_CAPABILITIES.to_owned(),
            generation,
            client: None,
        }),
        release: greeting.release,
    };
    Ok(Proved::new(own, peer, &transcript, &secret))
}

/// How whoever connects is received.
#[derive(Clone)]
pub(super) struct Reception {
    pub(super) own: Identity,
    pub(super) access: ClientAccess,
    pub(super) encryption: EncryptionRules,
    pub(super) tunnels: TlsAcceptor,
}

/// Without what `tunnels` holds.
impl fmt::Debug for Reception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { own, access, encryption, tunnels: _ } = self;
        write!(f, "Reception({own:?}, {access:?}, {encryption:?})")
    }
}

/// The acceptor's side, with the address that the connector has on the network.
pub(super) async fn accept(
    mut stream: Box<dyn Connection>,
    from: Option<SocketAddr>,
    reception: &Reception,
    slot: &Slot,
) -> Result<(Proved, Stream), HandshakeError> {
    match accept_steps(&mut *stream, from, reception, slot).await {
        Ok(proved) if proved.wants_encryption => {
            let stream = encryption::accept(stream, &proved.key, &reception.tunnels).await?;
            Ok((proved, stream))
        }
        Ok(proved) => Ok((proved, Stream::in_clear(stream)?)),
        Err(error) => {
            tell(&mut *stream, &error).await;
            Err(error)
        }
    }
}

async fn accept_steps(
    stream: &mut dyn Connection,
    from: Option<SocketAddr>,
    reception: &Reception,
    slot: &Slot,
) -> Result<Proved, HandshakeError> {
    let Reception { own, access, encryption, .. } = reception;
    let (greeting, connector) = read_greeting(stream).await?;
    greeting.check(own, Role::Connector).map_err(refused)?;
    let mut attachment = vec![0; usize::from(greeting.attachment_bytes)];
    stream.read_exact(&mut attachment).await?;
    let Candidate { secrets, rights } = access.candidate(own, &greeting, &attachment).map_err(refused)?;
    let mut answer = sent_on(stream, Greeting::of_acceptor(own, &greeting, random_bytes()?));
    // A relay from the network can connect to the local socket, but cannot alter the connector's proved greeting.
    let is_local = greeting.features_supported & answer.features_supported & FEATURE_LOCAL != 0;
    if !is_local && encryption.is_required_of(greeting.entity.kind) {
        answer.features_required |= FEATURE_ENCRYPTED_SESSIONS;
    }
    let acceptor = answer.encode();
    stream.write_all(&acceptor).await?;
    let transcript = Transcript { connector, acceptor, attachment: attachment.into() };
    let proof = read_proof(stream).await?;
    let secret = secrets.into_iter().find(|secret| transcript.is_proof(secret, Prover::Connector, &proof));
    let secret = secret.ok_or_else(|| wrong_key(&greeting, own))?;
    slot.admit(greeting.entity.kind).map_err(refused)?;
    stream.write_all(&encode_proof(&transcript.prove(&secret, Prover::Acceptor))).await?;
    let peer =
        Peer { entity: greeting.entity, nonce: greeting.nonce, address: from, rights, release: greeting.release };
    Ok(Proved::new(own, peer, &transcript, &secret))
}

#[cfg(test)]
mod tests {
    use types::{BootNonce, ClusterId, EntityName, OsdId, Uuid};

    use super::*;
    use crate::ClusterKey;

    #[test]
    fn what_one_side_lacks_is_not_used() {
        let (cluster, key) = (ClusterId(Uuid([7; 16])), ClusterKey::new([1; 32]));
        let secret = key.as_secret();
        let own = Identity { cluster, entity: EntityName::osd(OsdId(0)), nonce: BootNonce(1), credential: key.into() };
        let without = |feature: u64| {
            let greeting = Greeting::of_connector(&own, (None, None), [5; _]);
            Greeting { features_supported: greeting.features_supported & !feature, ..greeting }.encode()
        };
        for (lacked, used) in [(0, (true, true)), (FEATURE_RECEIPTS, (false, true)), (FEATURE_TWO_WAY, (true, false))] {
            for [connector, acceptor] in [[lacked, 0], [0, lacked]].map(|both| both.map(without)) {
                let peer = Peer {
                    entity: EntityName::osd(OsdId(1)),
                    nonce: BootNonce(2),
                    address: None,
                    rights: None,
                    release: types::Release::CURRENT,
                };
                let transcript = Transcript { connector, acceptor, attachment: Vec::new().into() };
                let proved = Proved::new(&own, peer, &transcript, &secret);
                assert_eq!((proved.may_lend, proved.is_two_way), used, "without {lacked}");
            }
        }
    }
}
