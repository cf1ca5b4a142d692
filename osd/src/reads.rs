//! The reads of a turn, tried together at its end. Of those that memory cannot answer every part goes its own way to the device, and
//! all parts come to the worker together.

use std::sync::{Arc, Mutex, PoisonError};

use osd_pg::Ticket;
use osd_state::{Event, Owner};
use store::{ReadQueue, Then, TryRead};
use tokio::io::{Interest, unix::AsyncFd};
use types::{Result, StoreRead, StoreReadResult};

use crate::{
    completions::{Completion, Completions},
    worker::Worker,
};

/// Small or unchecked reads, which the worker gives the device itself, those of a turn together
/// (docs/internals/tuning.md#inline-reads, decision 0147).
pub(crate) struct OwnReads(Option<AsyncFd<ReadQueue>>);

impl OwnReads {
    pub fn new() -> Self {
        // SAFETY: a queue owns its descriptor for all its life, and nobody puts another queue in its place.
        let register = |queue| Ok(unsafe { AsyncFd::register_with_interest(queue, Interest::READABLE) }?);
        let queue = ReadQueue::new().and_then(register);
        Self(queue.inspect_err(|error| tracing::info!(%error, "io_uring is unavailable; using threads for reads")).ok())
    }

    fn queue(&mut self) -> Option<&mut ReadQueue> {
        self.0.as_mut().map(AsyncFd::get_mut)
    }

    /// Gives the device what was begun.
    pub fn submit(&mut self) {
        if let Some(queue) = self.queue() {
            queue.submit();
        }
    }

    /// Waits until reads may have ended, and adds those that have to their gatherings.
    pub async fn ended(&mut self) -> std::io::Result<()> {
        let Some(queue) = self.0.as_mut().filter(|queue| !queue.get_ref().is_idle()) else {
            return std::future::pending().await;
        };
        let mut readable = queue.readable_mut().await?;
        readable.clear_ready();
        readable.get_inner_mut().end_completed();
        Ok(())
    }
}

/// What the machine wants to know of the store.
pub(crate) struct Asked {
    pub owner: Owner,
    pub ticket: Ticket,
    pub reads: Vec<StoreRead>,
}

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

impl Worker {
    /// Begins all that was asked, behind the transactions that concern it (docs/internals/tuning.md#deferred-work).
    pub(crate) fn read_asked(&mut self) {
        let mut asked = std::mem::take(&mut self.asked);
        let reads = || asked.iter().flat_map(|asked| &asked.reads);
        if reads().any(|read| self.postponed.concerns(read)) {
            self.submit_postponed(Then::GoOn);
        }
        if asked.len() > 1 {
            self.store.expect_reads(&mut reads());
        }
        asked.drain(..).for_each(|asked| self.read(asked));
        self.asked = asked;
    }

    /// Answers at once where memory has all parts. Else the missing ones are waited for without holding up the worker: where
    /// only the device's bytes are missing without any thread that waits, else on one for each object. The
    /// objects of a scrub share one thread, which reads them in disk order.
    fn read(&mut self, Asked { owner, ticket, reads }: Asked) {
        let mut found = Vec::with_capacity(reads.len());
        let mut missing: Vec<(usize, StoreRead, TryRead)> = Vec::new();
        for (index, read) in reads.into_iter().enumerate() {
            // It would look in vain for the same header.
            let follows = matches!(missing.last(), Some((_, last, TryRead::Waits)) if last.object() == read.object());
            let way = if follows { TryRead::Waits } else { self.store.try_read(&read) };
            match way {
                TryRead::Answer(result) => found.push(Some(result)),
                way => {
                    found.push(None);
                    missing.push((index, read, way));
                }
            }
        }
        if missing.is_empty() {
            // Unlike `flatten` this keeps the list's memory.
            let results = found.into_iter().map_while(|result| result).collect();
            return self.ready.push_back(Event::ReadDone { owner, ticket, results });
        }
        let completions = self.completions.clone();
        let gathering = Arc::new(Gathering { owner, ticket, found: Mutex::new(found), completions });
        if missing.len() > 1 && missing.iter().all(|(_, read, _)| matches!(read, StoreRead::Stored { .. })) {
            let (indexes, reads): (Vec<_>, Vec<_>) = missing.into_iter().map(|(index, read, _)| (index, read)).unzip();
            let store = Arc::clone(&self.store);
            tokio::task::spawn_blocking(move || {
                let results = indexes.into_iter().zip(store.read_in_disk_order(&reads));
                results.for_each(|(index, result)| gathering.add(index, result));
            });
            return;
        }
        let mut waiting = Vec::new();
        for (index, read, way) in missing {
            if let TryRead::OnDevice(begin) = way {
                let gathering = Arc::clone(&gathering);
                begin(self.own_reads.queue(), Box::new(move |result| gathering.add(index, result)));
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
