//! A sealed message: session, counter, seal, body.
//!
//! Between parties that can both do it the body is encrypted, too: keys of clients and of services pass here. The seal then
//! is the cipher's, 16 bytes and as many zeroes.

use auth::{NONCE_BYTES, open_in_place, seal_in_place};
use bytes::{BufMut, Bytes, BytesMut};

use crate::proof::{PROOF_BYTES, SessionKey};

/// Bytes in front of the body.
pub(super) const SEALED_HEAD_BYTES: usize = 48;
const _: () = assert!(SEALED_HEAD_BYTES == 8 + 8 + PROOF_BYTES, "session, counter and seal fill the head");

/// What a message is for; part of what is sealed, so that one cannot pass for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Call,
    Reply,
    Subscribe,
    /// An item of the subscription that this counter began; the message's own counter is the item's index.
    Share(u64),
    /// A typed control message. Its reply has the purpose `Reply`.
    Send,
}

impl Purpose {
    fn label(self) -> [u8; 9] {
        let (kind, counter) = match self {
            Self::Call => (1, 0),
            Self::Reply => (2, 0),
            Self::Subscribe => (3, 0),
            Self::Share(counter) => (4, counter),
            Self::Send => (5, 0),
        };
        let mut label = [0; 9];
        label[0] = kind;
        label[1..].copy_from_slice(&u64::to_le_bytes(counter));
        label
    }
}

/// A message as it arrived; not believed before `open`.
#[derive(Debug, Clone)]
pub(super) struct Sealed {
    pub(super) session: u64,
    pub(super) counter: u64,
    seal: [u8; PROOF_BYTES],
    body: Bytes,
}

impl Sealed {
    /// Takes the head off; `None` when there is none.
    pub(super) fn split(mut message: Bytes) -> Option<Self> {
        let head = message.first_chunk::<SEALED_HEAD_BYTES>()?;
        let number = |at: usize| u64::from_le_bytes(*head[at..].first_chunk().expect("inside the head"));
        let (session, counter) = (number(0), number(8));
        let seal = *head[16..].first_chunk().expect("the head ends with the seal");
        let body = message.split_off(SEALED_HEAD_BYTES);
        Some(Self { session, counter, seal, body })
    }

    /// The body, when the seal is of this key and purpose.
    pub(super) fn open(self, key: &SessionKey, purpose: Purpose) -> Option<Bytes> {
        let (session, counter) = (self.session.to_le_bytes(), self.counter.to_le_bytes());
        if let Some(cipher) = key.cipher() {
            let (seal, zeroes) = self.seal.split_first_chunk().expect("the cipher's seal is shorter");
            if zeroes.iter().any(|byte| *byte != 0) {
                return None;
            }
            let mut body = self.body.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
            open_in_place(cipher, &nonce(purpose, counter), &session, &mut body, seal).ok()?;
            return Some(body.freeze());
        }
        let parts: [&[u8]; 4] = [&purpose.label(), &session, &counter, &self.body];
        key.is_seal(&parts, &self.seal).then_some(self.body)
    }
}

/// Never the same twice under one key: each purpose uses a counter once.
fn nonce(purpose: Purpose, counter: [u8; 8]) -> [u8; NONCE_BYTES] {
    let mut nonce = [0; NONCE_BYTES];
    nonce[..9].copy_from_slice(&purpose.label());
    nonce[9..17].copy_from_slice(&counter);
    nonce
}

/// The message with its head.
pub(super) fn seal(key: &SessionKey, purpose: Purpose, session: u64, counter: u64, body: &[u8]) -> Bytes {
    let (session, counter) = (session.to_le_bytes(), counter.to_le_bytes());
    let mut message = BytesMut::with_capacity(SEALED_HEAD_BYTES + body.len());
    message.put_slice(&session);
    message.put_slice(&counter);
    if let Some(cipher) = key.cipher() {
        message.put_bytes(0, PROOF_BYTES);
        message.put_slice(body);
        let (head, body) = message.split_at_mut(SEALED_HEAD_BYTES);
        let seal = seal_in_place(cipher, &nonce(purpose, counter), &session, body);
        head[16..16 + seal.len()].copy_from_slice(&seal);
        return message.freeze();
    }
    let parts: [&[u8]; 4] = [&purpose.label(), &session, &counter, body];
    message.put_slice(&key.seal(&parts));
    message.put_slice(body);
    message.freeze()
}

#[cfg(test)]
mod tests {
    use auth::EntityKey;

    use super::*;
    use crate::{greeting::BLOCK_BYTES, proof::Transcript};

    const PURPOSES: [Purpose; 4] = [Purpose::Call, Purpose::Reply, Purpose::Subscribe, Purpose::Share(5)];

    /// `golden` has the seal and the body for each purpose. Each byte of both greetings is `fill`.
    fn assert_golden(fill: u8, golden: [&str; 4]) {
        let greeting = [fill; BLOCK_BYTES];
        let transcript = Transcript { connector: greeting, acceptor: greeting, attachment: "ticket".into() };
        let key = transcript.session_key(&EntityKey::new([7; EntityKey::BYTES]));
        for (purpose, rest) in PURPOSES.into_iter().zip(golden) {
            let expected = format!("02000000000000000300000000000000{rest}");
            assert_eq!(hex::encode(seal(&key, purpose, 2, 3, b"body")), expected, "{purpose:?}");
            let received = Sealed::split(hex::decode(expected).unwrap().into()).unwrap();
            assert_eq!((received.session, received.counter), (2, 3));
            assert_eq!(received.open(&key, purpose), Some(Bytes::from_static(b"body")));
        }
    }

    #[test]
    fn a_message_with_an_hmac_keeps_its_bytes() {
        let golden = [
            "20e466a0f21ae77cc29c015e5d6226b87d9c06de02c40a29bb2889f224acc9f4626f6479",
            "6ced3a130e35eea237105d4966b245102b002ef57cc9067980949c9a718cc848626f6479",
            "11181e28fa3dc372ebd18e93cdbd12301937b9603e0368ed5281c37ab0cd4646626f6479",
            "27ce8f4cc6091a738d1b28a9eae81722b96efeb487506eadee7c3fb6860300c7626f6479",
        ];
        assert_golden(0, golden);
    }

    #[test]
    fn an_encrypted_message_keeps_its_bytes() {
        let golden = [
            "f638f84abae107de303f8dc53fa3dd7a000000000000000000000000000000005facd0ad",
            "f45118e1663a7cbf5687d54f066c519c000000000000000000000000000000001ffbeb8c",
            "ee88a79a5e548edac69a711717abac22000000000000000000000000000000006601c421",
            "1ff9de4976fe2b227dbb5acd219b02ad00000000000000000000000000000000e1ac709b",
        ];
        // The lowest bit of the features is `FEATURE_ENCRYPTED_SEALS`.
        assert_golden(1, golden);
    }
}
