//! What a client shows a service: who it is and what it may do, in the monitors' word.
//!
//! ```text
//!  0  1  version of the layout: 1
//!  1  1  service: 1 mon, 2 osd, 3 mgr, 4 mds
//!  2  8  generation of the service key, little-endian
//! 10 24  nonce
//! 34  …  sealed under the service key: entity, capabilities, the client's secret, and from format 2 the client id
//!  …  16 seal; it covers the bytes before the nonce, too
//! ```
//!
//! In this order because a service must know which key to take before it can believe anything. The client cannot read
//! its ticket; what it needs of it, the secret, the monitor tells it besides.

use std::fmt;

use serde::{Deserialize, Serialize};
use types::{ClientId, EntityName};

use crate::{
    CAPABILITY_BYTES_MAX, EntityKey, Generation, NONCE_BYTES, SEAL_BYTES, Service, ServiceKeys,
    encoding::{decode, encode, encode_extended},
    open_in_place, seal_in_place,
};

const VERSION: u8 = 1;
/// The format of the sealed content from which on it ends with a client id.
const CONTENT_WITH_CLIENT: u8 = 2;
const HEAD_BYTES: usize = 1 + 1 + 8;
const SEALED_AT: usize = HEAD_BYTES + NONCE_BYTES;

/// Bytes of a ticket at most: the longest capabilities with everything around them.
pub const TICKET_BYTES_MAX: usize = CAPABILITY_BYTES_MAX + 512;

/// A ticket's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ticket {
    /// Whose it is.
    pub entity: EntityName,
    /// What it may do with this service, in the grammar of capabilities.
    pub capabilities: String,
    /// What the owner proves to know.
    pub secret: EntityKey,
    /// The only client id that the owner may use. `None` if the client or the monitor is of the first release.
    pub client: Option<ClientId>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    entity: EntityName,
    capabilities: String,
    secret: [u8; EntityKey::BYTES],
}

/// Why a ticket is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TicketError {
    /// These bytes are no ticket, or one for another service.
    Malformed,
    /// Its key was replaced; its owner needs a new one.
    Expired,
    /// Its key is newer than those known here; whoever opens it must ask the monitors for them.
    KeyUnknown,
    /// It was not sealed by the monitors, or was changed.
    Forged,
}

impl fmt::Display for TicketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "the ticket is malformed or for another service",
            Self::Expired => "the ticket has expired; request a new one from a monitor",
            Self::KeyUnknown => "the ticket's key is not known here yet",
            Self::Forged => "the ticket was not issued by this cluster's monitors",
        })
    }
}

fn head(service: Service, generation: Generation) -> [u8; HEAD_BYTES] {
    let mut head = [VERSION, service.number(), 0, 0, 0, 0, 0, 0, 0, 0];
    head[2..].copy_from_slice(&generation.0.to_le_bytes());
    head
}

impl Ticket {
    /// The ticket as its owner gets it. The nonce is random.
    pub fn seal(&self, service: Service, keys: &ServiceKeys, nonce: &[u8; NONCE_BYTES]) -> Vec<u8> {
        let (generation, key) = keys.current();
        let head = head(service, generation);
        let stored = Stored {
            entity: self.entity.clone(),
            capabilities: self.capabilities.clone(),
            secret: *self.secret.expose(),
        };
        let mut body = match self.client {
            Some(client) => encode_extended(CONTENT_WITH_CLIENT, &(stored, client.0)),
            None => encode(&stored),
        };
        let seal = seal_in_place(key, nonce, &head, &mut body);
        [&head[..], nonce, &body, &seal].concat()
    }

    /// The generation that a sealed ticket names. Only [`Ticket::open`] verifies it.
    pub fn generation_of(bytes: &[u8]) -> Option<Generation> {
        bytes.get(2..)?.first_chunk().map(|bytes| Generation(u64::from_le_bytes(*bytes)))
    }

    /// The content of a ticket that the monitors made, and the key that it ends with.
    ///
    /// # Errors
    /// Why it is not to be believed.
    pub fn open(service: Service, keys: &ServiceKeys, bytes: &[u8]) -> Result<(Self, Generation), TicketError> {
        if bytes.len() > TICKET_BYTES_MAX || bytes.len() < SEALED_AT + SEAL_BYTES {
            return Err(TicketError::Malformed);
        }
        let generation = Self::generation_of(bytes).ok_or(TicketError::Malformed)?;
        let expected = head(service, generation);
        if bytes[..HEAD_BYTES] != expected {
            return Err(TicketError::Malformed);
        }
        let key = keys.key(generation).ok_or(match generation < keys.oldest() {
            true => TicketError::Expired,
            false => TicketError::KeyUnknown,
        })?;
        let nonce = bytes[HEAD_BYTES..].first_chunk().ok_or(TicketError::Malformed)?;
        let (sealed, seal) = bytes[SEALED_AT..].split_last_chunk().ok_or(TicketError::Malformed)?;
        let mut body = zeroize::Zeroizing::new(sealed.to_vec());
        open_in_place(key, nonce, &expected, &mut body, seal).map_err(|_| TicketError::Forged)?;
        let what = "the ticket's content";
        let content = if body.first().is_some_and(|format| *format >= CONTENT_WITH_CLIENT) {
            decode::<(Stored, u64)>(&body, what).map(|(stored, client)| (stored, Some(ClientId(client))))
        } else {
            decode::<Stored>(&body, what).map(|stored| (stored, None))
        };
        let (Stored { entity, capabilities, secret }, client) = content.map_err(|_| TicketError::Malformed)?;
        let ticket = Self { entity, capabilities, secret: EntityKey::new(secret), client };
        Ok((ticket, generation))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SecretSource;

    fn ticket() -> Ticket {
        Ticket {
            entity: "client.a".parse().expect("a name"),
            capabilities: "allow r".to_owned(),
            secret: EntityKey::new([7; 32]),
            client: None,
        }
    }

    #[test]
    fn a_tickets_bytes_never_change() {
        let keys = ServiceKeys::first(&mut SecretSource::new([1; 32]));
        let bytes = ticket().seal(Service::Osd, &keys, &[9; NONCE_BYTES]);
        let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(text, GOLDEN_TICKET);
        assert_eq!(Ticket::open(Service::Osd, &keys, &bytes), Ok((ticket(), Generation(1))));
        let text: String = keys.encode().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(text, GOLDEN_KEYS);
        assert_eq!(ServiceKeys::decode(&keys.encode()), Ok(keys));
    }

    #[test]
    fn a_bound_ticket_keeps_its_bytes_and_opens_in_the_first_release() {
        let keys = ServiceKeys::first(&mut SecretSource::new([1; 32]));
        let bound = Ticket { client: Some(ClientId(4711)), ..ticket() };
        let bytes = bound.seal(Service::Osd, &keys, &[9; NONCE_BYTES]);
        assert_eq!(Ticket::open(Service::Osd, &keys, &bytes), Ok((bound, Generation(1))));

        let (sealed, seal) = bytes[SEALED_AT..].split_last_chunk().expect("a seal");
        let mut content = sealed.to_vec();
        open_in_place(keys.current().1, &[9; NONCE_BYTES], &bytes[..HEAD_BYTES], &mut content, seal).expect("sealed");
        let expected = [b"\x02\x01\x08client.a\x07allow r".as_slice(), &[7; 32], b"\xe7\x24"].concat();
        assert_eq!(content, expected);
        let old: Stored = decode(&content, "the content").expect("a reader of format 1 skips the client id");
        assert_eq!(old.capabilities, "allow r");
    }

    const GOLDEN_TICKET: &str = "0102010000000000000009090909090909090909090909090909090909090909090953b6a62672dcb185ad7b40977b77514ea25915cf240d43ed8702e15276093e2dc0ee2a884a9c0dbf3f35cf9697cb77ac265d11937e75998da7f19e85d86836bc748455";
    const GOLDEN_KEYS: &str = "010101b61688c514c4490edf20516e4da5845bf36e5e3cfc1b9e3e2dece55d1a2b9d76d2afc86832a41eb88198307c11f5d99999a86e58fd0d251f2ca1dd303a1c2e6a0daa8dce9762eb5284c54cd8d8ab829f885faf5b5a3d47c69e70923e7a95f581";

    #[test]
    fn a_ticket_ends_with_its_key_and_is_never_too_new() {
        let mut secrets = SecretSource::new([1; 32]);
        let mut keys = ServiceKeys::first(&mut secrets);
        let late = keys.clone();
        let first = ticket().seal(Service::Osd, &keys, &[9; NONCE_BYTES]);
        keys.rotate(&mut secrets);
        assert!(Ticket::open(Service::Osd, &keys, &first).is_ok(), "one rotation later");
        let second = ticket().seal(Service::Osd, &keys, &[9; NONCE_BYTES]);
        assert!(Ticket::open(Service::Osd, &late, &second).is_ok(), "a service that missed one rotation");
        keys.rotate(&mut secrets);
        assert_eq!(Ticket::open(Service::Osd, &keys, &first), Err(TicketError::Expired));
        let third = ticket().seal(Service::Osd, &keys, &[9; NONCE_BYTES]);
        assert_eq!(Ticket::open(Service::Osd, &late, &third), Err(TicketError::KeyUnknown));
        keys.replace(&mut secrets);
        for bytes in [first, second, third] {
            assert_eq!(Ticket::open(Service::Osd, &keys, &bytes), Err(TicketError::Expired));
        }
    }

    #[test]
    fn a_changed_ticket_and_one_for_another_service_are_refused() {
        let keys = ServiceKeys::first(&mut SecretSource::new([1; 32]));
        let bytes = ticket().seal(Service::Osd, &keys, &[9; NONCE_BYTES]);
        assert_eq!(Ticket::open(Service::Mgr, &keys, &bytes), Err(TicketError::Malformed));
        for index in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[index] ^= 1;
            assert!(Ticket::open(Service::Osd, &keys, &changed).is_err(), "byte {index}");
            assert!(Ticket::open(Service::Osd, &keys, &bytes[..index]).is_err(), "cut at {index}");
        }
        let other = ServiceKeys::first(&mut SecretSource::new([2; 32]));
        assert_eq!(Ticket::open(Service::Osd, &other, &bytes), Err(TicketError::Forged));
    }
}
