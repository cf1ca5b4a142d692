//! New secrets out of one seed: pure code cannot ask the kernel for randomness, and the same code runs in simulations.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::EntityKey;

/// Draws secrets, each unrelated to the others for whoever does not know the seed: HMAC-SHA256 under the seed of a count
/// (the counter mode of NIST SP 800-108).
///
/// The seed comes from the kernel; only tests use one that they know.
#[derive(Debug, Clone)]
pub struct SecretSource {
    seed: EntityKey,
    drawn: u64,
}

impl SecretSource {
    /// A source at the begin of the seed's sequence.
    pub fn new(seed: [u8; EntityKey::BYTES]) -> Self {
        Self { seed: EntityKey::new(seed), drawn: 0 }
    }

    /// The next 32 bytes.
    pub fn draw(&mut self) -> [u8; EntityKey::BYTES] {
        self.drawn += 1;
        let mut mac = Hmac::<Sha256>::new_from_slice(self.seed.expose()).expect("HMAC takes keys of every length");
        mac.update(b"ika secret");
        mac.update(&self.drawn.to_le_bytes());
        mac.finalize().into_bytes().into()
    }

    /// A new key.
    pub fn draw_key(&mut self) -> EntityKey {
        EntityKey::new(self.draw())
    }

    /// A source of its own for a part of the work, so that parts do not draw each other's secrets.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self::new(self.draw())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn secrets_do_not_repeat_and_follow_from_the_seed() {
        let draw = |seed: u8| {
            let mut source = SecretSource::new([seed; 32]);
            let mut fork = source.fork();
            (0..100).flat_map(|_| [source.draw(), fork.draw()]).collect::<BTreeSet<_>>()
        };
        let (first, second) = (draw(1), draw(2));
        assert_eq!(first.len(), 200);
        assert_eq!(first, draw(1));
        assert!(first.is_disjoint(&second));
    }
}
