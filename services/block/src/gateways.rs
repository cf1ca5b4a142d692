//! Fences the gateways that have fallen silent, before another client changes the image (decision 0753).
//!
//! A gateway, such as an NBD server, writes for clients that can move to another gateway. If it is frozen or cut off, its
//! pending writes could later overwrite what those clients have written since. The lock does not prevent that, because
//! the gateway may share the lock or still wait for it.
//!
//! Invariants
//! 1. A gateway is registered in the header before its first change, and until its last one has ended or it is fenced.
//! 2. Before a change, each other known gateway is fenced, or was seen with a watch within `CHECK_VALID_FOR`.
//!
//! A gateway that crashes leaves its registration, which the next writer removes.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{ClientId, Result};
use platform::pause;
use telemetry::clock::boot_clock_now;
use types::{Release, Time};

use crate::{
    location::{Location, ignore_not_found, reserved},
    outcomes::repeat,
    peers::POLL_INTERVAL,
    session::Session,
    tasks::locked,
};

/// The header's omap has this prefix and the client id as a key for each gateway.
pub(crate) const GATEWAY_PREFIX: &str = "gateway/";
/// With the watch timeout, this bounds how long after a gateway's last ping others write without fencing it.
const CHECK_VALID_FOR: Duration = Duration::from_secs(2);
/// How long a client that has lost contact with the cluster itself waits for the gateways to return too.
const RETURN_PATIENCE: Duration = Duration::from_secs(10);

/// What one open image knows about gateways.
#[derive(Debug)]
pub(crate) struct Gateways {
    is_registered: AtomicBool,
    /// When the last check had its first reply. Changes queue here while a check runs.
    checked_at: tokio::sync::Mutex<Option<Time>>,
    contact: Mutex<Contact>,
}

/// The confirmations of this client's own watch.
#[derive(Debug)]
struct Contact {
    /// A longer pause between confirmations is an outage, in which the watch of another client may have expired.
    pause_max: Duration,
    confirmed_at: Time,
    outage_ended_at: Option<Time>,
}

impl Contact {
    fn is_out(&self, now: Time) -> bool {
        now.since(self.confirmed_at) > self.pause_max
    }

    fn confirm(&mut self, now: Time) {
        if self.is_out(now) {
            self.outage_ended_at = Some(now);
        }
        self.confirmed_at = now;
    }

    fn had_outage(&self, now: Time) -> bool {
        self.is_out(now) || self.outage_ended_at.is_some_and(|ended| now.since(ended) < RETURN_PATIENCE)
    }
}

impl Gateways {
    pub fn new(watch_timeout: Duration) -> Self {
        let contact = Contact { pause_max: watch_timeout / 2, confirmed_at: boot_clock_now(), outage_ended_at: None };
        Self {
            is_registered: AtomicBool::new(false),
            checked_at: tokio::sync::Mutex::default(),
            contact: Mutex::new(contact),
        }
    }

    /// Records that the OSD has confirmed this client's watch on the header.
    pub fn note_confirmation(&self) {
        locked(&self.contact).confirm(boot_clock_now());
    }
}

fn key(client: ClientId) -> Vec<u8> {
    format!("{GATEWAY_PREFIX}{client}").into_bytes()
}

impl Location {
    async fn remove_gateway(&self, client: ClientId) -> Result<()> {
        let removed = repeat(&self.header(), reserved().assert_exists().omap_remove([key(client)])).await;
        ignore_not_found(removed.map(drop).map_err(Into::into))
    }
}

impl Session {
    pub async fn register_gateway(&self) -> Result<()> {
        let location = self.location.clone();
        // Earlier OSDs cannot store the barrier of an eviction.
        if !location.cluster().map().daemons_support(Release::FOURTH) {
            return Ok(());
        }
        self.gateways.is_registered.store(true, Ordering::Relaxed);
        let entry = [(key(location.cluster().client_id()), Bytes::new())].into();
        repeat(&location.header(), reserved().assert_exists().omap_set(entry)).await?;
        self.runtime.spawn(async move { location.announce().await });
        Ok(())
    }

    /// Must follow the last change, and precede the removal of the watch.
    pub async fn unregister_gateway(&self) -> Result<()> {
        if !self.gateways.is_registered.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        self.location.remove_gateway(self.location.cluster().client_id()).await
    }

    /// Must precede each change, under the lock. It costs nothing unless another client is a gateway.
    pub async fn fence_silent_gateways(&self) -> Result<()> {
        if self.states.borrow().other_gateways.is_empty() {
            return Ok(());
        }
        Box::pin(self.check_gateways()).await.map_err(|error| error.context("check the image's other NBD servers"))
    }

    async fn check_gateways(&self) -> Result<()> {
        let mut checked_at = self.gateways.checked_at.lock().await;
        if checked_at.is_some_and(|at| boot_clock_now().since(at) < CHECK_VALID_FOR) {
            return Ok(());
        }
        let mut silent = self.silent_gateways().await?;
        // After an outage of the whole network, the first gateway to return would otherwise fence all others.
        let seen_at = boot_clock_now();
        let had_outage = locked(&self.gateways.contact).had_outage(seen_at);
        while had_outage && !silent.is_empty() && boot_clock_now().since(seen_at) < RETURN_PATIENCE {
            pause(POLL_INTERVAL).await;
            silent = self.silent_gateways().await?;
        }
        for gateway in &silent {
            // This stores the barrier first, for the clients that no longer see the registration.
            let action =
                format!("fence client {gateway}, which needs a quorum and the monitor capability `profile rbd`");
            self.location.evict(*gateway).await.map_err(|error| error.context(action))?;
            self.location.remove_gateway(*gateway).await?;
        }
        if !silent.is_empty() {
            self.refresh().await?;
        }
        *checked_at = Some(seen_at);
        Ok(())
    }

    /// The registered gateways that have no watch on the header.
    async fn silent_gateways(&self) -> Result<Vec<ClientId>> {
        let mut silent = self.state().other_gateways.clone();
        let watchers = self.location.header().watchers().await?;
        silent.retain(|gateway| watchers.iter().all(|watcher| watcher.client != *gateway));
        if !silent.is_empty() {
            // A gateway that closes the image unregisters first and unwatches second. It needs no fence.
            let state = self.refresh().await?;
            silent.retain(|gateway| state.other_gateways.contains(gateway));
        }
        Ok(silent)
    }
}

#[cfg(test)]
#[test]
fn an_outage_counts_while_it_lasts_and_for_a_while_after_its_end() {
    let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
    let mut contact = Contact { pause_max: Duration::from_secs(5), confirmed_at: at(0), outage_ended_at: None };
    contact.confirm(at(5));
    assert_eq!([10, 11].map(|now| contact.had_outage(at(now))), [false, true]);
    for now in [11, 15, 19] {
        contact.confirm(at(now));
    }
    assert_eq!([20, 21].map(|now| contact.had_outage(at(now))), [true, false]);
}
