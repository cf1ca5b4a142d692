//! Authentication: both sides prove that they know the same secret, without sending it.
//!
//! Which secret that is depends on the method: the cluster key, a client's own key, or the secret of a ticket. A proof is
//! HMAC-SHA256, under that secret, of a label that names the prover's role and of both greetings as
//! they were sent. The greetings carry 32 fresh random bytes of each side, so a proof is good for one connection; the
//! label keeps one side's proof from being sent back to it. The session key is made the same way under a third label.

use auth::EntityKey;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::greeting::{Block, FEATURE_ENCRYPTED_SEALS, FEATURE_ENCRYPTED_SESSIONS, requires, supports};

/// Bytes of a proof, of a session key, of a message's seal.
pub(crate) const PROOF_BYTES: usize = 32;

/// Whose proof it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prover {
    Connector,
    Acceptor,
}

impl Prover {
    fn label(self) -> &'static [u8] {
        match self {
            Self::Connector => b"ika 1 connector",
            Self::Acceptor => b"ika 1 acceptor",
        }
    }
}

/// Both greetings of one connection, as they were sent.
#[derive(Clone)]
pub(crate) struct Transcript {
    pub(crate) connector: Block,
    pub(crate) acceptor: Block,
    /// What followed the connector's greeting: a ticket, or nothing.
    pub(crate) attachment: Bytes,
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes keys of every length")
}

impl Transcript {
    fn under(&self, key: &EntityKey, label: &[u8]) -> Hmac<Sha256> {
        let mut mac = keyed(key.expose());
        mac.update(label);
        mac.update(&self.connector);
        mac.update(&self.acceptor);
        mac.update(&self.attachment);
        mac
    }

    pub(crate) fn prove(&self, key: &EntityKey, prover: Prover) -> [u8; PROOF_BYTES] {
        self.under(key, prover.label()).finalize().into_bytes().into()
    }

    /// Whether the proof is the prover's, in a time that tells nothing.
    pub(crate) fn is_proof(&self, key: &EntityKey, prover: Prover, proof: &[u8]) -> bool {
        self.under(key, prover.label()).verify_slice(proof).is_ok()
    }

    /// Whether the session goes on encrypted: one side requires it, and both proofs are about that, too.
    pub(crate) fn wants_encryption(&self) -> bool {
        [&self.connector, &self.acceptor].into_iter().any(|greeting| requires(greeting, FEATURE_ENCRYPTED_SESSIONS))
    }

    pub(crate) fn both_support(&self, feature: u64) -> bool {
        [&self.connector, &self.acceptor].into_iter().all(|greeting| supports(greeting, feature))
    }

    pub(crate) fn session_key(&self, key: &EntityKey) -> SessionKey {
        let secret: [u8; PROOF_BYTES] = self.under(key, b"ika 1 session").finalize().into_bytes().into();
        let encrypts = self.both_support(FEATURE_ENCRYPTED_SEALS);
        let cipher = encrypts.then(|| EntityKey::derived(&secret, "control messages"));
        SessionKey { secret: EntityKey::new(secret), cipher }
    }
}

/// What both sides of one session know and nobody else.
#[derive(Clone)]
pub(crate) struct SessionKey {
    secret: EntityKey,
    /// What control messages are encrypted with, when both sides can.
    cipher: Option<EntityKey>,
}

impl SessionKey {
    /// A number for logs that both sides have.
    pub(crate) fn session_id(&self) -> u64 {
        let mut mac = keyed(self.secret.expose());
        mac.update(b"ika 1 session id");
        let bytes = mac.finalize().into_bytes();
        u64::from_le_bytes(*bytes.first_chunk().expect("a hash has 32 bytes"))
    }

    pub(crate) fn cipher(&self) -> Option<&EntityKey> {
        self.cipher.as_ref()
    }

    fn over(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        let mut mac = keyed(self.secret.expose());
        for part in parts {
            // The length keeps the border between two parts from moving.
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        mac
    }

    /// The seal of these parts.
    pub(crate) fn seal(&self, parts: &[&[u8]]) -> [u8; PROOF_BYTES] {
        self.over(parts).finalize().into_bytes().into()
    }

    /// Whether the seal is of these parts, in a time that tells nothing.
    pub(crate) fn is_seal(&self, parts: &[&[u8]], seal: &[u8]) -> bool {
        self.over(parts).verify_slice(seal).is_ok()
    }
}
