//! Asking monitors until one answers, and following the maps that they publish.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use map::PublishedMap;
use net::{Identity, control::ControlClient};
use telemetry::clock::{boot_clock_now, instant_of};
use tokio::sync::{Notify, OnceCell, mpsc, watch};
use types::{Epoch, Error, ErrorCode, ErrorKind, Result, Time};
use wire::{CommandId, ControlCall, ControlMessage, ControlReply, ControlRequest, MapShare, RecordRequest};

/// Between two tries when no monitor answers: an election takes one to two seconds.
const PAUSE: Duration = Duration::from_millis(250);
/// How long the first round of tries may take.
const ROUND: Duration = Duration::from_secs(5);
/// The next round is this much longer than one that expired, which leaves time for an attempt that is twice as long.
/// A large reply on a slow link would otherwise never arrive.
const ROUND_GROWTH: u32 = 4;
/// The first warning that the caller waits for the monitors. The intervals then at least double.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// A leader must deny a map twice, this far apart. It may lag behind a follower that has published the map.
const DENIAL_INTERVAL: Duration = Duration::from_secs(2);

/// A newer map is wanted than the subscription has brought.
#[derive(Debug, Default)]
pub(crate) struct MapWanted {
    pub changed: Notify,
    /// A whole map, because increments did not fit.
    pub whole: AtomicBool,
    /// The monitors have another map of this client's epoch, or have returned to an earlier epoch.
    pub is_other_history: AtomicBool,
}

/// The monitors, whichever of them answers.
pub(crate) struct Monitors {
    control: ControlClient,
    /// Started by the first request for the cluster time.
    pub clock: OnceCell<crate::ClusterClock>,
}

impl std::fmt::Debug for Monitors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Monitors").field(&self.control.addresses()).finish()
    }
}

impl Monitors {
    pub fn new(identity: Identity, addresses: Vec<SocketAddr>) -> Self {
        Self { control: ControlClient::new(identity, addresses), clock: OnceCell::new() }
    }

    /// A handle on the same sessions that does not keep the clock's task alive.
    pub fn detached(&self) -> Self {
        Self { control: self.control.clone(), clock: OnceCell::new() }
    }

    /// Asks until there is an answer that is not `Retry`, or until the deadline.
    pub async fn ask(&self, request: ControlRequest, deadline: Option<Time>) -> Result<ControlReply> {
        self.send(request.into(), deadline).await
    }

    /// Like [`Self::ask`], for a request of either family.
    pub async fn send(&self, request: ControlCall, deadline: Option<Time>) -> Result<ControlReply> {
        let begun = boot_clock_now();
        let mut warn_at = begun + WARN_AFTER;
        let mut previous: Option<Error> = None;
        let mut round = ROUND;
        loop {
            let round_begun = boot_clock_now();
            let left = deadline.map_or(round, |deadline| deadline.since(round_begun).min(round));
            let last = match self.ask_once(&request, left).await {
                Ok(reply) => return Ok(reply),
                Err(error) if matches!(error.kind, ErrorKind::Retry | ErrorKind::Closed) => error,
                Err(error) => return Err(error),
            };
            let now = boot_clock_now();
            if deadline.is_some_and(|deadline| now + PAUSE >= deadline) {
                // The deadline may have cut the last round short, before a monitor could say why it does not serve.
                let last = previous.filter(|previous| previous.kind == ErrorKind::Closed).unwrap_or(last);
                let seconds = now.since(begun).as_secs();
                let unknown = match request {
                    ControlCall::Request(ControlRequest::Command(_))
                    | ControlCall::Message(ControlMessage::Record { request: RecordRequest::Swap { .. }, .. }) => {
                        ", so the command may or may not have taken effect"
                    }
                    _ => "",
                };
                return Err(Error::retry(format!(
                    "timed out after {seconds} s waiting for the monitors{unknown}: {}",
                    last.message
                )));
            }
            if now >= warn_at {
                let waited = now.since(begun);
                warn_at = now + waited;
                tracing::warn!(
                    seconds = waited.as_secs(),
                    monitors = ?self.control.addresses(),
                    "still waiting for the monitors: {}", last.message
                );
            }
            if now.since(round_begun) >= round {
                round *= ROUND_GROWTH;
            }
            previous = Some(last);
            tokio::time::sleep_until(instant_of(now + PAUSE).into()).await;
        }
    }

    /// Whether the monitors have another map of the same epoch. `false` if they no longer have that epoch's increment.
    async fn contradict(&self, own: &PublishedMap) -> bool {
        let have = Epoch(own.epoch().0.saturating_sub(1));
        let Ok(ControlReply::Maps(share)) = self.ask(ControlRequest::GetMaps { have }, None).await else {
            return false;
        };
        let same_epoch = share.increments.iter().find(|(epoch, _)| *epoch == own.epoch());
        same_epoch.is_some_and(|(_, bytes)| {
            map::decode_increment(bytes).is_ok_and(|increment| increment.result_checksum != own.checksum())
        })
    }

    /// Whether the leader and its OSDs have a history without this map. Monitors before release 7 do not tell.
    async fn deny(&self, own: &PublishedMap) -> bool {
        let (epoch, checksum) = (own.epoch().0.to_string(), own.checksum().to_string());
        let arguments = [("epoch", &*epoch), ("checksum", &checksum)];
        let request = CommandId::UNRECORDED.request("mon check-history", &arguments, "").into();
        loop {
            match self.ask_once(&request, ROUND).await {
                Err(error) if matches!(error.kind, ErrorKind::Retry | ErrorKind::Closed) => {
                    platform::pause(DENIAL_INTERVAL).await;
                }
                reply => return reply.is_err_and(|error| error.code() == Some(ErrorCode::Blocklisted)),
            }
        }
    }

    async fn ask_once(&self, request: &ControlCall, timeout: Duration) -> Result<ControlReply> {
        let reply = self.control.send(request, timeout).await?;
        match reply {
            ControlReply::Failed(error) => Err(error),
            reply => Ok(reply),
        }
    }
}

/// Brings every new map to the driver, for ever: by subscription, and by asking when one is wanted.
pub(crate) async fn follow_maps(
    monitors: Arc<Monitors>,
    maps: watch::Receiver<Arc<PublishedMap>>,
    shares: mpsc::Sender<MapShare>,
    wanted: Arc<MapWanted>,
) {
    let interrupted = Notify::new();
    let subscribe = async {
        loop {
            let have = maps.borrow().epoch();
            match monitors.control.subscribe(have).await {
                Ok(mut stream) => {
                    while let Some(share) = stream.next().await {
                        if shares.send(share).await.is_err() {
                            return;
                        }
                    }
                }
                Err(error) => tracing::debug!(%error, "subscribe to maps"),
            }
            interrupted.notify_one();
            platform::pause(PAUSE).await;
        }
    };
    // Monitors that have returned to an earlier epoch send nothing, and the client would wait until they pass its own.
    let check_history = async {
        loop {
            interrupted.notified().await;
            let own = Arc::clone(&maps.borrow());
            let is_denied = monitors.deny(&own).await;
            platform::pause(DENIAL_INTERVAL).await;
            if is_denied && monitors.deny(&own).await {
                wanted.is_other_history.store(true, Ordering::Relaxed);
                // The driver reads the flag with each share. If it has ended, no operation waits.
                let _ = shares.send(MapShare::default()).await;
                return;
            }
        }
    };
    // The configuration's monitors are only where it begins; from then on the map says where they are.
    let follow = async {
        let mut maps = maps.clone();
        loop {
            monitors.control.follow(maps.borrow_and_update().map().monitor_addresses());
            if maps.changed().await.is_err() {
                return;
            }
        }
    };
    let fetch = async {
        loop {
            wanted.changed.notified().await;
            let whole = wanted.whole.swap(false, Ordering::Relaxed);
            let own = Arc::clone(&maps.borrow());
            if whole && monitors.contradict(&own).await {
                wanted.is_other_history.store(true, Ordering::Relaxed);
            }
            let have = if whole { Epoch::ZERO } else { own.epoch() };
            match monitors.ask(ControlRequest::GetMaps { have }, None).await {
                Ok(ControlReply::Maps(share)) => {
                    if shares.send(share).await.is_err() {
                        return;
                    }
                }
                Ok(_) => tracing::warn!("unexpected reply to a map request"),
                Err(error) => tracing::warn!(%error, "cannot get maps from the monitors"),
            }
        }
    };
    // `follow` first: a subscription that begins with one known monitor ends when the client learns of more.
    tokio::join!(follow, subscribe, fetch, check_history);
}

#[cfg(test)]
mod tests {
    use net::{
        ClientAccess, ClusterKey,
        control::{ControlHandler, ControlPeer, ControlServer},
    };
    use types::{BootNonce, ClusterId, Uuid};

    use super::*;

    struct SlowMonitor;

    #[async_trait::async_trait]
    impl ControlHandler for SlowMonitor {
        async fn handle(&self, _: ControlPeer, _: ControlRequest) -> ControlReply {
            platform::pause(ROUND + PAUSE).await;
            ControlReply::Maps(MapShare::default())
        }

        async fn subscribe(&self, _: ControlPeer, _: Epoch) -> mpsc::Receiver<MapShare> {
            mpsc::channel(1).1
        }
    }

    #[tokio::test]
    async fn a_reply_that_outlasts_the_first_round_arrives() {
        let identity = |name: &str| Identity {
            cluster: ClusterId(Uuid([1; 16])),
            entity: name.parse().unwrap(),
            nonce: BootNonce(1),
            credential: ClusterKey::new([2; 32]).into(),
        };
        let (address, handler) = ("127.0.0.1:0".parse().unwrap(), Arc::new(SlowMonitor));
        let server =
            ControlServer::start(address, identity("mon.a"), ClientAccess::ClusterKey, handler, std::future::pending());
        let server = server.unwrap();
        let monitors = Monitors::new(identity("client.admin"), vec![server.local_address()]);
        let deadline = boot_clock_now() + Duration::from_secs(120);
        let reply = monitors.ask(ControlRequest::GetMaps { have: Epoch::ZERO }, Some(deadline)).await;
        assert_eq!(reply, Ok(ControlReply::Maps(MapShare::default())));
    }
}
