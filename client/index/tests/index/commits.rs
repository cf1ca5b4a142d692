//! Reads and writes of one leaf on an OSD with a slow disk, in virtual time.

use std::{
    cell::Cell,
    future::poll_fn,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use index::{Batch, Index, Outcome, Request, Settings, Transport};
use types::Result;

use crate::memory::{Direct, now};

const COMMIT_MS: u128 = 20;

/// Serves calls in the order of arrival. A read waits for the commit of the writes before it.
#[derive(Default)]
struct Osd {
    store: Direct,
    lacks_timers: bool,
    now_ms: Cell<u128>,
    read_ms: Cell<u128>,
    committed_ms: Cell<u128>,
}

impl Osd {
    fn open(&self) -> Index<&Self> {
        self.store.create(Settings::default());
        now(Index::open(self, "i")).unwrap()
    }

    async fn wait_until(&self, end_ms: u128) {
        poll_fn(|_| if self.now_ms.get() >= end_ms { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

impl Transport for &Osd {
    async fn call(&self, request: Request) -> Result<Bytes> {
        let output = self.store.0.borrow_mut().run(&request);
        if request.method == "leaf_write" {
            self.committed_ms.set(self.now_ms.get().max(self.read_ms.get()) + COMMIT_MS);
        } else {
            self.read_ms.set(self.committed_ms.get());
        }
        self.wait_until(self.committed_ms.get()).await;
        output
    }

    async fn back_off(&self, duration: Duration) -> bool {
        if !self.lacks_timers {
            self.wait_until(self.now_ms.get() + duration.as_millis()).await;
        }
        !self.lacks_timers
    }
}

fn is_pending(future: &mut (impl Future + Unpin)) -> bool {
    std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

/// The commits in series that it takes to serve readers and writers that arrive in turn.
fn commits_in_series(clients: u32, lacks_timers: bool) -> u128 {
    let osd = Osd { lacks_timers, ..Osd::default() };
    let index = &osd.open();
    let serve = |client: u32| async move {
        if client.is_multiple_of(2) {
            assert_eq!(index.apply(&Batch::default().put(client.to_be_bytes(), "v")).await, Ok(Outcome::Applied));
        } else {
            assert_eq!(index.get(&(client - 1).to_be_bytes()).await, Ok(Some(b"v".to_vec())));
        }
    };
    let mut tasks: Vec<_> = (0..clients).map(serve).map(Box::pin).collect();
    while !tasks.is_empty() {
        tasks.retain_mut(is_pending);
        osd.now_ms.update(|now| now + 1);
    }
    osd.now_ms.get() / COMMIT_MS
}

#[test]
fn alternating_reads_and_writes_share_commits() {
    assert_eq!([20, 200].map(|clients| commits_in_series(clients, false)), [2, 2]);
    assert_eq!(commits_in_series(20, true), 10);
}

#[test]
fn a_read_that_is_not_polled_delays_other_reads_only_once() {
    let (osd, batch) = (Osd::default(), Batch::default().put("k", "v"));
    let index = osd.open();
    let send_write = || assert!(is_pending(&mut Box::pin(index.apply(&batch))));
    send_write();
    let mut stalled = Box::pin(index.get(b"k"));
    assert!(is_pending(&mut stalled));
    let waits = [(); 2].map(|()| {
        send_write();
        let (mut read, begun) = (Box::pin(index.get(b"k")), osd.now_ms.get());
        while is_pending(&mut read) {
            osd.now_ms.update(|now| now + 1);
        }
        osd.now_ms.get() - begun
    });
    assert_eq!(waits, [250, COMMIT_MS]);
    assert!(!is_pending(&mut stalled));
}
