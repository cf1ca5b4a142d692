//! Which snapshots of its own generations a primary knows to be its past (decision 0710).
//!
//! After a primary has returned to a snapshot of its machine, its peer has snapshots of the same generation that the
//! primary never took. The key [`key::SENT`](crate::key::SENT) returns with the primary, and so does not name them.
//! It has a line for each peer:
//!
//! ```text
//! PEER_ID TAKEN [FOUND]    the last snapshot that was taken for the peer, and the peer's newest one at that time
//! ```

use crate::history::sequence;

/// An image may be sent to several secondaries. A peer beyond this limit counts as diverged.
const PEERS_MAX: usize = 8;

/// The value of the key, which is empty if the key is missing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sent<'a>(pub &'a str);

impl<'a> Sent<'a> {
    /// `TAKEN`, and then `FOUND`.
    fn snapshots(self, peer: &str) -> impl Iterator<Item = &'a str> {
        self.0.lines().find(|line| line.split(' ').next() == Some(peer)).unwrap_or_default().split(' ').skip(1)
    }

    /// Whether the peer got the snapshot from this history. A lower sequence number means that the peer itself has
    /// returned to an earlier state.
    pub fn covers(self, peer: &str, snapshot: &str) -> bool {
        let numbers = sequence(snapshot).zip(self.snapshots(peer).next().and_then(sequence));
        self.snapshots(peer).any(|known| known == snapshot)
            || numbers.is_some_and(|((generation, number), taken)| generation == taken.0 && number < taken.1)
    }

    /// The sequence number of the next snapshot. Failed syncs do not raise it, so it stays at or below the number
    /// of any snapshot that another history sends next.
    pub fn next_number(self, peer: &str, found: Option<&str>) -> u64 {
        let number = |snapshot: Option<&str>| snapshot.and_then(sequence).map_or(0, |(_, number)| number);
        number(found).saturating_add(1).max(number(self.snapshots(peer).next()))
    }

    /// The value with a new line for the peer.
    pub fn with(self, peer: &str, taken: &str, found: Option<&str>) -> String {
        let line = Vec::from_iter([peer, taken].into_iter().chain(found)).join(" ");
        let others = self.0.lines().filter(|line| line.split(' ').next() != Some(peer)).take(PEERS_MAX - 1);
        Vec::from_iter([line.as_str()].into_iter().chain(others)).join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_fixed_and_covers_only_the_past_of_each_peer() {
        let text = Sent("north .mirror.1f").with("west", ".mirror.07-20-0b-5", Some(".mirror.06-10-0a.demoted"));
        assert_eq!(text, "west .mirror.07-20-0b-5 .mirror.06-10-0a.demoted\nnorth .mirror.1f");
        let sent = Sent(&text);
        for (snapshot, is_covered) in [
            (".mirror.07-20-0b-5", true),
            (".mirror.06-10-0a.demoted", true),
            (".mirror.07-99-0c-4", true),
            (".mirror.07-10-0c-5", false),
            (".mirror.07-10-0c-6", false),
            (".mirror.06-10-0c-1", false),
            (".mirror.07-10-0c", false),
        ] {
            assert_eq!((sent.covers("west", snapshot), sent.covers("north", snapshot)), (is_covered, false));
        }
        let next = [None, Some(".mirror.07-20-0b-5")].map(|found| sent.next_number("west", found));
        assert_eq!(next, [5, 6]);
        let crowded = (0..20).fold(text.clone(), |text, peer| Sent(&text).with(&peer.to_string(), "a", None));
        assert_eq!(crowded.lines().count(), PEERS_MAX);
    }
}
