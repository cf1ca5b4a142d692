//! Tells whether a position in the journal belongs to the volume's history (decision 0752).
//!
//! A volume that returns to a snapshot of its machine issues the numbers of its journal batches again. The batches
//! therefore form timelines, each with a random token, and the volume stores where its latest timelines begin.

use serde::{Deserialize, Serialize};

use crate::protocol::Position;

/// Stored timelines. A client that stays disconnected while more than these begin cannot be told of a return.
const TIMELINES_MAX: usize = 64;

/// The batches from `first_batch` up to the next timeline.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Timeline {
    first_batch: u64,
    token: u64,
}

/// The latest timelines, oldest first. It is stored under [`HISTORY_KEY`](crate::format::HISTORY_KEY).
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct History(Vec<Timeline>);

impl History {
    pub fn begin_timeline(&mut self, first_batch: u64, token: u64) {
        self.0.retain(|timeline| timeline.first_batch < first_batch);
        self.0.push(Timeline { first_batch, token });
        self.0.drain(..self.0.len().saturating_sub(TIMELINES_MAX));
    }

    /// `None` for a batch before the oldest stored timeline.
    pub fn position_of(&self, batch: u64) -> Option<Position> {
        let timeline = self.0.iter().rfind(|timeline| timeline.first_batch <= batch)?;
        Some(Position { batch, token: timeline.token })
    }

    /// Whether the batch with this number belongs to another timeline here.
    pub fn contradicts(&self, position: Position) -> bool {
        self.position_of(position.batch).is_some_and(|own| own != position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format;

    #[test]
    fn only_a_stored_timeline_contradicts_a_position() {
        let (mut history, foreign) = (History::default(), Position { batch: 1, token: 0 });
        (1..=TIMELINES_MAX as u64).for_each(|batch| history.begin_timeline(batch, batch));
        assert!(history.contradicts(foreign) && !history.contradicts(Position { batch: 1, token: 1 }));
        history.begin_timeline(100, 100);
        assert!(!history.contradicts(foreign));
    }

    #[test]
    fn the_history_keeps_its_bytes() {
        let mut history = History::default();
        [(2, 3), (4, 9), (4, 5)].into_iter().for_each(|(batch, token)| history.begin_timeline(batch, token));
        assert_eq!((format::HISTORY_KEY, format::encode(&history)), (&b"mh"[..], vec![1, 2, 2, 3, 4, 5]));
    }
}
