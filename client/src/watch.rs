//! Watching an object, and telling everybody who does.
//!
//! Owns: the task that keeps a watch alive, and the order in which its holder hears. Does not know: how the OSDs keep
//! who watches.
//!
//! A watch outlives broken sessions and changes of the primary: whenever one of these happens, and three times within
//! the time-out, the task says that it is still there. When the cluster has not heard it for the time-out, or the object
//! was removed, the watch has ended: its holder hears an error, and must look at the object anew.

use std::{collections::VecDeque, fmt, time::Duration};

use bytes::Bytes;
use map::PublishedMap;
use tokio::{
    sync::{mpsc, watch},
    task::AbortHandle,
    time::Instant,
};
use types::{ClientId, Error, ErrorKind, ObjectName, OsdId, Result};
use wire::{SubOp, SubOpResult, Watcher};

use crate::{NotifyReply, Object, object::unexpected};

/// Ceph's cookies are addresses, and programs built for it take a small one for an error.
const COOKIE_BASE: u64 = 1 << 16;
/// How long a watcher may be silent before it counts as gone. Ceph's default.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// How often a watcher says that it is there, within the time-out: two of three may be lost.
const PINGS_PER_TIMEOUT: u32 = 3;
/// Notifications of one watch that nobody has taken yet; further ones are missed.
const UNTAKEN_MAX: usize = 256;
/// Numbers of notifications that a watch remembers, to know one that comes twice.
const REMEMBERED_MAX: usize = 256;

/// From the driver and the watch's task to its holder.
#[derive(Debug)]
pub(crate) enum WatchSignal {
    Notification(Box<wire::Notification>),
    Lost(Error),
}

/// A notification received by a watch.
///
/// ```
/// # testing::run(async |pool| {
/// # let news = pool.object("news");
/// # news.write_full("").await?;
/// let mut watch = news.watch().await?;
/// let listen = async {
///     let notification = watch.next().await?;
///     assert_eq!(notification.payload(), "it rains");
///     notification.acknowledge("thank you").await
/// };
/// let tell = news.notify("it rains", std::time::Duration::from_secs(5));
/// let (outcome, ()) = futures::try_join!(tell, listen)?;
/// assert_eq!(outcome.answers[0].payload, "thank you");
/// # Ok(())
/// # });
/// ```
#[must_use = "the notifier waits until this notification is acknowledged"]
pub struct Notification {
    object: Object,
    notification: Box<wire::Notification>,
}

impl Notification {
    /// The notifier's payload.
    pub fn payload(&self) -> &Bytes {
        &self.notification.payload
    }

    /// The number that identifies the notification in [`SubOp::NotifyAcknowledge`].
    pub fn id(&self) -> u64 {
        self.notification.notify
    }

    /// The client that sent the notification.
    pub fn notifier(&self) -> ClientId {
        self.notification.notifier
    }

    /// Acknowledges the notification, with a reply of at most 4 KiB for the notifier.
    pub async fn acknowledge(self, reply: impl Into<Bytes>) -> Result<()> {
        let (notify, cookie) = (self.notification.notify, self.notification.cookie);
        self.object.run_one(SubOp::NotifyAcknowledge { notify, cookie, payload: reply.into() }).await.map(drop)
    }
}

impl fmt::Debug for Notification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Notification").field(&self.notification).finish()
    }
}

/// The result of [`Object::notify`].
///
/// ```
/// # testing::run(async |pool| {
/// pool.object("news").write_full("").await?;
/// let outcome = pool.object("news").notify("anybody?", std::time::Duration::from_secs(1)).await?;
/// assert!(outcome.answers.is_empty() && outcome.missed.is_empty(), "there are no watchers");
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotifyOutcome {
    /// The replies of the watchers that acknowledged the notification.
    pub answers: Vec<NotifyReply>,
    /// The client ID and cookie of each watcher that did not acknowledge in time.
    pub missed: Vec<(ClientId, u64)>,
}

/// An active watch on an object. Dropping it stops the keepalives, and the cluster removes the watch after its timeout.
/// [`Watch::unwatch`] removes it immediately.
///
/// ```
/// # testing::run(async |pool| {
/// let news = pool.object("news");
/// news.write_full("").await?;
/// let watch = news.watch().await?;
/// assert_eq!(news.watchers().await?[0].cookie, watch.cookie());
/// watch.unwatch().await?;
/// # Ok(())
/// # });
/// ```
#[derive(Debug)]
pub struct Watch {
    object: Object,
    cookie: u64,
    signals: mpsc::Receiver<WatchSignal>,
    heard: VecDeque<u64>,
    confirmations: watch::Receiver<Instant>,
    keeper: AbortHandle,
}

impl Object {
    /// Watches the object, which must exist, with a timeout of 30 s.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// # let news = pool.object("news");
    /// # news.write_full("").await?;
    /// let mut watch = news.watch().await?;
    /// # let tell = news.notify("it rains", std::time::Duration::from_secs(30));
    /// # let hear = async {
    /// let notification = watch.next().await?;
    /// println!("{:?}", notification.payload());
    /// notification.acknowledge("received").await?;
    /// # Ok(())
    /// # };
    /// # futures::try_join!(tell, hear)?;
    /// # Ok(())
    /// # });
    /// ```
    pub async fn watch(&self) -> Result<Watch> {
        self.watch_with_timeout(TIMEOUT_DEFAULT).await
    }

    /// Watches the object, which must exist, with a timeout between one second and one hour.
    pub async fn watch_with_timeout(&self, timeout: Duration) -> Result<Watch> {
        self.start_watch(timeout).1.await
    }

    /// Splits [`Object::watch_with_timeout`] into the cookie of the new watch and the future that registers it.
    pub fn start_watch(&self, timeout: Duration) -> (u64, impl Future<Output = Result<Watch>> + Send + use<>) {
        let (object, cookie) = (self.clone(), COOKIE_BASE + self.pool().cluster().unique_number());
        (cookie, async move { object.register_watch(cookie, timeout).await })
    }

    async fn register_watch(&self, cookie: u64, timeout: Duration) -> Result<Watch> {
        let cluster = self.pool().cluster();
        let (confirmed, confirmations) = watch::channel(Instant::now());
        let (sender, signals) = mpsc::channel(UNTAKEN_MAX);
        self.pool().submitter().driver.listen(cookie, sender.clone());
        // From here on the watch's end is the end of the listening too.
        let keeper = Keeper {
            object: self.clone(),
            cookie,
            timeout,
            maps: cluster.maps(),
            resets: cluster.resets(),
            signals: sender,
            confirmed,
        };
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        if let Err(error) = self.run_one(SubOp::Watch { cookie, timeout_ms }).await {
            self.pool().submitter().driver.ignore(cookie);
            return Err(error);
        }
        let keeper = tokio::spawn(keeper.run()).abort_handle();
        Ok(Watch { object: self.clone(), cookie, signals, heard: VecDeque::new(), confirmations, keeper })
    }

    /// Notifies all watchers of the object, and waits until all have acknowledged or `timeout` (at most five minutes)
    /// expires. A watcher may receive the notification twice if the primary changes.
    pub async fn notify(&self, payload: impl Into<Bytes>, timeout: Duration) -> Result<NotifyOutcome> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        match self.run_one(SubOp::Notify { timeout_ms, payload: payload.into() }).await? {
            SubOpResult::Notified { answers, missed } => Ok(NotifyOutcome { answers, missed }),
            _ => Err(unexpected(self.name())),
        }
    }

    /// Lists the watchers of the object.
    pub async fn watchers(&self) -> Result<Vec<Watcher>> {
        match self.run_one(SubOp::ListWatchers).await? {
            SubOpResult::Watchers(watchers) => Ok(watchers),
            _ => Err(unexpected(self.name())),
        }
    }
}

impl Watch {
    /// The number that identifies this watch among the client's watches.
    pub fn cookie(&self) -> u64 {
        self.cookie
    }

    /// Follows the time at which the primary last confirmed that the watch is registered.
    pub fn confirmations(&self) -> watch::Receiver<Instant> {
        self.confirmations.clone()
    }

    /// Waits for the next notification. The notifier waits until it is acknowledged. This method is cancel safe:
    /// dropping the future loses no notification.
    ///
    /// # Errors
    /// Fails when the watch has ended. Notifications may have been missed, and no more will arrive.
    pub async fn next(&mut self) -> Result<Notification> {
        loop {
            match self.signals.recv().await {
                None => return Err(Error::closed(format!("the watch of {} has ended", self.object.name()))),
                Some(WatchSignal::Lost(error)) => {
                    self.signals.close();
                    return Err(error.context("the watch has ended"));
                }
                Some(WatchSignal::Notification(notification)) => {
                    if self.heard.contains(&notification.notify) {
                        continue;
                    }
                    self.heard.push_back(notification.notify);
                    if self.heard.len() > REMEMBERED_MAX {
                        self.heard.pop_front();
                    }
                    return Ok(Notification { object: self.object.clone(), notification });
                }
            }
        }
    }

    /// Removes the watch. Once this returns, notifiers no longer wait for it.
    pub async fn unwatch(self) -> Result<()> {
        self.keeper.abort();
        self.object.run_one(SubOp::Unwatch { cookie: self.cookie }).await.map(drop)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.keeper.abort();
        self.object.pool().submitter().driver.ignore(self.cookie);
    }
}

/// The task that keeps one watch alive.
struct Keeper {
    object: Object,
    cookie: u64,
    timeout: Duration,
    maps: watch::Receiver<std::sync::Arc<PublishedMap>>,
    resets: watch::Receiver<u64>,
    signals: mpsc::Sender<WatchSignal>,
    confirmed: watch::Sender<Instant>,
}

impl Keeper {
    async fn run(mut self) {
        loop {
            let members = self.members();
            match self.object.run_one(SubOp::WatchPing { cookie: self.cookie }).await {
                Ok(_) => {
                    self.confirmed.send_replace(Instant::now());
                }
                // Only the primary ends a watch, and it does not count the time that it was unavailable.
                Err(error) if error.kind == ErrorKind::Retry => {}
                Err(error) => {
                    // A holder that went away need not know.
                    drop(self.signals.send(WatchSignal::Lost(error)).await);
                    return;
                }
            }
            self.wait(&members).await;
        }
    }

    /// Until it is time to say again that we are there.
    async fn wait(&mut self, members: &Members) {
        let until = Instant::now() + self.timeout / PINGS_PER_TIMEOUT;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(until) => return,
                _ = self.resets.changed() => return,
                changed = self.maps.changed() => {
                    if changed.is_err() || self.members() != *members || self.object.pool().cluster().is_blocklisted() {
                        return;
                    }
                }
            }
        }
    }

    /// Who serves the object, by the newest map.
    fn members(&mut self) -> Members {
        let map = std::sync::Arc::clone(&self.maps.borrow_and_update());
        let name: &ObjectName = self.object.name();
        let Ok((pg, _)) = map.object_pg(self.object.pool().id(), name) else { return Members::default() };
        let placement = map.place(pg);
        Members { primary: placement.acting_primary, acting: placement.acting }
    }
}

/// The members of a placement group, as far as a watch cares.
#[derive(Debug, Default, PartialEq, Eq)]
struct Members {
    primary: Option<OsdId>,
    acting: Vec<Option<OsdId>>,
}
