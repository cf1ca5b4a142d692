//! Reads that memory cannot answer: every part on its own way to the device, all parts to the shard together.

use std::sync::{Arc, Mutex, PoisonError};

use osd_pg::Ticket;
use osd_state::{Event, Owner};
use store::TryRead;
use types::{Result, StoreRead, StoreReadResult};

use crate::{
    completions::{Completion, Completions},
    shard::Shard,
};

/// The parts of one read, as far as they are there.
struct Gathering {
    owner: Owner,
    ticket: Ticket,
    found: Mutex<Vec<Option<Result<StoreReadResult>>>>,
    completions: Completions,
}

impl Gathering {
    /// Adds a part; the last one ends the read.
    fn add(&self, index: usize, result: Result<StoreReadResult>) {
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        found[index] = Some(result);
        if found.iter().all(Option::is_some) {
            let results = found.drain(..).flatten().collect();
            self.completions.push(Completion::Read { owner: self.owner, ticket: self.ticket, results });
        }
    }
}

impl Shard {
    /// Answers at once where memory has all parts. Else the missing ones are waited for without holding up the shard: where
    /// only the device's bytes are missing without any thread that waits, else on one for each object.
    pub(crate) fn read(&mut self, owner: Owner, ticket: Ticket, reads: Vec<StoreRead>) {
        let mut found = Vec::with_capacity(reads.len());
        let mut missing = Vec::new();
        for (index, read) in reads.into_iter().enumerate() {
            match self.store.try_read(&read) {
                TryRead::Answer(result) => found.push(Some(result)),
                way => {
                    found.push(None);
                    missing.push((index, read, way));
                }
            }
        }
        if missing.is_empty() {
            let results = found.into_iter().flatten().collect();
            return self.ready.push_back(Event::ReadDone { owner, ticket, results });
        }
        let completions = self.completions.clone();
        let gathering = Arc::new(Gathering { owner, ticket, found: Mutex::new(found), completions });
        let mut waiting = Vec::new();
        for (index, read, way) in missing {
            if let TryRead::OnDevice(begin) = way {
                let gathering = Arc::clone(&gathering);
                begin(Box::new(move |result| gathering.add(index, result)));
            } else {
                waiting.push((index, read));
            }
        }
        // The first part of an object fetches its header for the others.
        for parts in waiting.chunk_by(|(_, one), (_, next)| one.object() == next.object()) {
            let (parts, gathering, store) = (parts.to_vec(), Arc::clone(&gathering), Arc::clone(&self.store));
            tokio::task::spawn_blocking(move || {
                parts.iter().for_each(|(index, read)| gathering.add(*index, store.read(read)));
            });
        }
    }
}
