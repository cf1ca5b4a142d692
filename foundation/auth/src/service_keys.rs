//! The keys under which tickets for one service are sealed: three at a time, replaced in turn.
//!
//! ```text
//! time ─────────────►
//! previous  current  next            tickets are sealed under `current`, opened under all three
//!           previous current next    after a rotation
//! ```
//!
//! The service learns of a rotation a little later than the monitors. Until then their `current` is its `next`, which it
//! has already; so no ticket is ever too new. A ticket ends with its key, two rotations after the key began to be used:
//! that is why tickets carry no time, and nobody compares clocks (decision 0120).

use std::fmt;

use serde::{Deserialize, Serialize};
use types::Result;
use zeroize::Zeroizing;

use crate::{
    EntityKey, SecretSource,
    encoding::{decode, encode},
};

/// Counts the keys of one service from one; never goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u64);

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The keys of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceKeys {
    /// Of `current`.
    generation: Generation,
    previous: EntityKey,
    current: EntityKey,
    next: EntityKey,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    generation: Generation,
    keys: [[u8; EntityKey::BYTES]; 3],
}

impl ServiceKeys {
    /// The first keys of a service.
    pub fn first(secrets: &mut SecretSource) -> Self {
        Self {
            generation: Generation(1),
            previous: secrets.draw_key(),
            current: secrets.draw_key(),
            next: secrets.draw_key(),
        }
    }

    /// One further: tickets under the key before the current one are good no more.
    pub fn rotate(&mut self, secrets: &mut SecretSource) {
        self.generation.0 += 1;
        self.previous = std::mem::replace(&mut self.current, std::mem::replace(&mut self.next, secrets.draw_key()));
    }

    /// All three at once: no ticket that exists is good any more.
    pub fn replace(&mut self, secrets: &mut SecretSource) {
        let generation = Generation(self.generation.0 + 3);
        *self = Self { generation, ..Self::first(secrets) };
    }

    /// The key that seals at present, and its count.
    pub fn current(&self) -> (Generation, &EntityKey) {
        (self.generation, &self.current)
    }

    /// The oldest key whose tickets are good.
    pub fn oldest(&self) -> Generation {
        Generation(self.generation.0 - 1)
    }

    /// The newest key that is known.
    pub fn newest(&self) -> Generation {
        Generation(self.generation.0 + 1)
    }

    /// The key of this count, while it is kept.
    pub fn key(&self, generation: Generation) -> Option<&EntityKey> {
        match generation {
            _ if generation == self.oldest() => Some(&self.previous),
            _ if generation == self.generation => Some(&self.current),
            _ if generation == self.newest() => Some(&self.next),
            _ => None,
        }
    }

    /// The keys as bytes, for those who keep or get them.
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        let keys = [&self.previous, &self.current, &self.next].map(|key| *key.expose());
        encode(&Stored { generation: self.generation, keys })
    }

    /// The keys of these bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let Stored { generation, keys } = decode(bytes, "the set of service keys")?;
        // Below one there is no previous key, above the last no next one.
        let generation = Generation(generation.0.clamp(1, u64::MAX - 8));
        let [previous, current, next] = keys.map(EntityKey::new);
        Ok(Self { generation, previous, current, next })
    }
}
