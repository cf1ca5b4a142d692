//! Whether a client that has the image open is still alive.
//!
//! Another writer may fence a client whose watch on the header has expired. Snapshots, resizes and removals are less
//! urgent and wait longer: a client that may write also watches the object map, with three times the timeout. A read-only
//! client has only the watch on the header, with that longer timeout.
//! The OSDs measure both times, and leave out the time during which they were unavailable.

use std::time::Duration;

use client::{ClientId, Error, ErrorCode, ErrorKind, Result, Watch, Watcher, classes::encode_json};
use platform::pause;

use crate::{
    location::{Location, NOTIFY_TIMEOUT},
    peers::{Message, POLL_INTERVAL, Reply},
    session::Session,
};

const TIMEOUT_FACTOR: u32 = 3;
/// The longest timeout that an OSD accepts.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// How long a silent client keeps its image from being removed or rolled back.
pub(crate) fn presence_timeout(watch_timeout: Duration) -> Duration {
    watch_timeout.saturating_mul(TIMEOUT_FACTOR).min(TIMEOUT_MAX)
}

impl Location {
    /// Fails with `Busy` while a client other than `own` has the image open.
    pub async fn check_unused(&self, own: Option<ClientId>) -> Result<()> {
        let Some(watcher) = self.users().await?.into_iter().find(|watcher| Some(watcher.client) != own) else {
            return Ok(());
        };
        let (client, seconds) = (watcher.client, watcher.timeout_ms.div_ceil(1000));
        let message = format!("client.{client} has the image open; if that client has crashed, retry in {seconds} s");
        Err(Error::coded(ErrorCode::Busy, message))
    }

    /// Fails with `Busy` if the owner of the lock refuses to release it. Waits for a silent owner while it is present.
    pub async fn check_not_held(&self) -> Result<()> {
        while let Some(owner) = self.try_read().await?.and_then(|(header, _)| header.owner())
            && self.is_present(owner).await?
        {
            match self.ask(owner, &Message::Release { owner }).await? {
                Some(Reply::Refused) => {
                    let message = format!("client.{owner} holds the image exclusively; stop that client first");
                    return Err(Error::coded(ErrorCode::Busy, message));
                }
                Some(_) => break,
                None => pause(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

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
    /// Keeps the watch on the object map in `held`, and registers it again whenever it is lost. Never returns.
    pub async fn keep_presence(&self, held: &mut Option<Watch>) -> Error {
        loop {
            while let Some(watch) = held
                && watch.next().await.is_ok()
            {}
            pause(POLL_INTERVAL).await;
            let renewed = self.location.map().watch_with_timeout(presence_timeout(self.watch_timeout)).await;
            *held = renewed.inspect_err(|error| tracing::debug!(%error, "cannot watch the object map")).ok();
        }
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
                if self.location.ask(holder, &Message::Ping).await?.is_some() {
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

    /// Fails with `LockBusy` while another client may write to the image, whether or not it holds the lock now.
    pub async fn check_no_other_writer(&self) -> Result<()> {
        let writer = match self.live_writers().await?.first() {
            Some(holder) => Some(*holder),
            None if self.state().header.write_protected => None,
            None => self.idle_writer().await?,
        };
        writer.map_or(Ok(()), |writer| {
            let message = format!("client.{writer} has the image open for writing; stop that client first");
            Err(Error::coded(ErrorCode::LockBusy, message))
        })
    }

    /// Waits until each other client has replied or expired, and returns one that does not say that it only reads.
    async fn idle_writer(&self) -> Result<Option<ClientId>> {
        let (mut harmless, read_only) = (vec![self.location.cluster().client_id()], encode_json(&Reply::ReadOnly));
        while self.location.users().await?.iter().any(|user| !harmless.contains(&user.client)) {
            let known = harmless.len();
            for reply in self.location.header().notify(encode_json(&Message::Ping), NOTIFY_TIMEOUT).await?.answers {
                match reply.client {
                    client if harmless.contains(&client) => {}
                    client if reply.payload == read_only => harmless.push(client),
                    client => return Ok(Some(client)),
                }
            }
            if harmless.len() == known {
                pause(POLL_INTERVAL).await;
            }
        }
        Ok(None)
    }
}
