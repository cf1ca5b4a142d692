//! The table of exclusive leases, with the inode numbers and the part of the quota that their holders may use.

use std::{collections::BTreeMap, ops::Range};

use crate::Ino;

#[derive(Debug, Default)]
pub(crate) struct Exclusive {
    holders: BTreeMap<Ino, u64>,
    /// The reserved bytes of each client that may have deferred changes.
    clients: BTreeMap<u64, u64>,
    /// The unused inode numbers of each client.
    numbers: BTreeMap<u64, Range<Ino>>,
}

impl Exclusive {
    /// The client that may have changed or created the inode.
    pub fn holder(&self, ino: Ino) -> Option<u64> {
        self.holders.get(&ino).copied().or_else(|| self.clients().find(|&client| self.is_unused(client, ino)))
    }

    pub fn clients(&self) -> impl Iterator<Item = u64> {
        self.clients.keys().copied()
    }

    pub fn insert(&mut self, client: u64, ino: Ino) {
        self.holders.insert(ino, client);
        self.clients.entry(client).or_default();
    }

    pub fn remove(&mut self, client: u64, ino: Ino) {
        if self.holders.get(&ino) == Some(&client) {
            self.holders.remove(&ino);
        }
    }

    pub fn remove_all(&mut self, client: u64) {
        if self.clients.remove(&client).is_some() {
            self.holders.retain(|_, holder| *holder != client);
        }
    }

    /// Replaces the reservation of a client, and returns it. A client without exclusive leases gets none.
    pub fn reserve_bytes(&mut self, client: u64, bytes: u64) -> u64 {
        let Some(reserved) = self.clients.get_mut(&client) else { return 0 };
        *reserved = bytes;
        bytes
    }

    pub fn reserved_bytes(&self) -> u64 {
        self.clients.values().sum()
    }

    pub fn reserve_numbers(&mut self, client: u64, numbers: Range<Ino>) {
        self.numbers.insert(client, numbers);
    }

    pub fn forget_numbers(&mut self, client: u64) {
        self.numbers.remove(&client);
    }

    pub fn is_unused(&self, client: u64, ino: Ino) -> bool {
        self.numbers.get(&client).is_some_and(|numbers| numbers.contains(&ino))
    }

    pub fn note_created(&mut self, client: u64, ino: Ino) {
        self.insert(client, ino);
        if let Some(numbers) = self.numbers.get_mut(&client).filter(|numbers| numbers.contains(&ino)) {
            numbers.start = ino + 1;
        }
    }
}
