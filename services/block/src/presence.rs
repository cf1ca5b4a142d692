//! Whether a client that holds the lock is still alive.
//!
//! Another writer may fence a client whose watch on the header has expired. Snapshots, resizes and removals are less
//! urgent and wait longer: from its first lock on, a client also watches the object map, with three times the timeout.
//! The OSDs measure both times, and leave out the time during which they were unavailable.

use std::time::Duration;

use client::{ClientId, Error, ErrorCode, ErrorKind, Result, Watch, Watcher};
use tokio::sync::oneshot;

use crate::{
    location::Location,
    peers::{Message, POLL_INTERVAL},
    session::Session,
    tasks::{locked, pause},
};

const TIMEOUT_FACTOR: u32 = 3;
/// The longest timeout that an OSD accepts.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

impl Location {
    /// The watches on the object map, and then those on the header.
    pub async fn users(&self) -> Result<Vec<Watcher>> {
        let mut users = match self.map().watchers().await {
            // The image's creation was interrupted.
            Err(error) if error.kind == ErrorKind::NotFound => Vec::new(),
            outcome => outcome?,
        };
        users.extend(self.header().watchers().await?);
        Ok(users)
    }

    pub async fn is_present(&self, client: ClientId) -> Result<bool> {
        Ok(self.users().await?.iter().any(|watcher| watcher.client == client))
    }
}

impl Session {
    /// Registers the watch on the object map, unless the listener already keeps it.
    pub async fn establish_presence(&self) -> Result<()> {
        if locked(&self.presence).is_some() {
            let watch = self.watch_map().await?;
            // If the listener has ended, the watch expires by itself.
            drop(locked(&self.presence).take().map(|listener| listener.send(watch)));
        }
        Ok(())
    }

    /// Keeps the watch on the object map in `held`, and registers it again whenever it is lost. Never returns.
    pub async fn keep_presence(&self, first: oneshot::Receiver<Watch>, held: &mut Option<Watch>) -> Error {
        *held = first.await.ok();
        loop {
            while let Some(watch) = held
                && watch.next().await.is_ok()
            {}
            pause(POLL_INTERVAL).await;
            let renewed = self.watch_map().await;
            *held = renewed.inspect_err(|error| tracing::debug!(%error, "cannot watch the object map")).ok();
        }
    }

    async fn watch_map(&self) -> Result<Watch> {
        self.location.map().watch_with_timeout((self.watch_timeout * TIMEOUT_FACTOR).min(TIMEOUT_MAX)).await
    }

    /// Waits until each other holder of the lock has replied or may be fenced, and returns those that replied.
    pub async fn live_writers(&self) -> Result<Vec<ClientId>> {
        let state = self.refresh().await?;
        let mut holders = if state.header.is_shared() { self.location.sharers().await? } else { Vec::new() };
        holders.extend(state.header.owner());
        holders.retain(|holder| *holder != self.location.cluster().client_id());
        let mut live = Vec::new();
        for holder in holders {
            while self.location.is_present(holder).await? {
                if self.ask(holder, &Message::Ping).await?.is_some() {
                    live.push(holder);
                    break;
                }
                pause(POLL_INTERVAL).await;
            }
        }
        Ok(live)
    }

    /// Fails while a client of release 3, which does not watch the object map, owns the lock.
    pub async fn check_no_old_writer(&self) -> Result<()> {
        let (writers, watchers) = (self.live_writers().await?, self.location.map().watchers().await?);
        match writers.iter().find(|writer| watchers.iter().all(|watcher| watcher.client != **writer)) {
            Some(old) => Err(Error::coded(
                ErrorCode::Busy,
                format!("client.{old} is too old to use a shared image; stop it first"),
            )),
            None => Ok(()),
        }
    }

    /// Fails with `LockBusy` while another client writes to the image.
    pub async fn check_no_other_writer(&self) -> Result<()> {
        let mut writers = self.live_writers().await?;
        // Every snapshot takes the shared lock from its holders, so an idle writer may not hold it now.
        if self.state().header.is_shared() {
            writers.extend(self.location.map().watchers().await?.iter().map(|watcher| watcher.client));
        }
        match writers.iter().find(|writer| **writer != self.location.cluster().client_id()) {
            Some(writer) => Err(Error::coded(
                ErrorCode::LockBusy,
                format!("client.{writer} is writing to the image; stop that client first"),
            )),
            None => Ok(()),
        }
    }
}
