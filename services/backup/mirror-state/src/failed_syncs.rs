//! The clients that a promotion must fence although they hold no lock (decision 0710).
//!
//! A sync can return with a snapshot of its machine's memory, and go on writing. If it had finished, the OSDs refuse
//! those writes for their old snapshot context. If it was killed, the next holder of the lock has fenced it. If it had
//! failed and released the lock, only this record names it.

use crate::{Replica, key};

/// Earlier failures are dropped, because each entry becomes a permanent one in the blocklist.
const CLIENTS_MAX: usize = 32;

/// The value of [`key::FAILED_SYNCS`]: client ids with spaces between them, the newest first.
#[derive(Debug, Clone, Copy)]
pub struct FailedSyncs<'a>(&'a str);

impl<'a> FailedSyncs<'a> {
    /// Empty if the replica lacks the key.
    pub fn of(replica: &'a Replica) -> Self {
        Self(replica.get(key::FAILED_SYNCS).unwrap_or_default())
    }

    /// The recorded clients, except for `own`.
    pub fn other_than(self, own: u64) -> impl Iterator<Item = u64> + 'a {
        self.0.split(' ').filter_map(|id| id.parse().ok()).filter(move |id| *id != own)
    }

    /// The value with a further client.
    pub fn with(self, client: u64) -> String {
        let clients = [client].into_iter().chain(self.other_than(client)).take(CLIENTS_MAX);
        Vec::from_iter(clients.map(|id| id.to_string())).join(" ")
    }
}

#[cfg(test)]
#[test]
fn the_stored_form_is_fixed_and_keeps_the_newest_clients() {
    assert_eq!([FailedSyncs("").with(7), FailedSyncs("9 7 5").with(7)], ["7", "7 9 5"]);
    let crowded = (1..=40).fold(String::new(), |text, client| FailedSyncs(&text).with(client));
    assert!(FailedSyncs(&crowded).other_than(0).eq((9..=40).rev()));
}
