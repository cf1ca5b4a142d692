//! The hosts' records on a real monitor, behind a relay that counts requests and can act like a monitor of release 6.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use client::records::{HOST_STATUS, OTHER};
use futures::future::try_join_all;
use net::{
    ClientAccess, ClusterKey, Identity,
    control::{ControlClient, ControlHandler, ControlPeer, ControlServer},
};
use tokio::sync::mpsc;
use types::{BootNonce, Epoch, Error};
use wire::{ControlCall, ControlMessage, ControlReply, ControlRequest, MapShare, RecordRequest, unknown_message};

use super::*;
use crate::cluster::records::{Request, list_hosts, load_host, send_request, tests::host};

struct Relay {
    monitor: ControlClient,
    address: Mutex<Option<std::net::SocketAddr>>,
    subscribers: Mutex<Vec<mpsc::Sender<MapShare>>>,
    requests: AtomicUsize,
    is_old: AtomicBool,
    /// Loses the reply to the next swap, and is old from then on if the value is `true`.
    loss: Mutex<Option<bool>>,
}

impl Relay {
    async fn pass(&self, call: ControlCall) -> ControlReply {
        self.requests.fetch_add(1, Relaxed);
        self.monitor.send(&call, Duration::from_secs(60)).await.unwrap_or_else(ControlReply::Failed)
    }
}

#[async_trait::async_trait]
impl ControlHandler for Relay {
    async fn handle(&self, _: ControlPeer, request: ControlRequest) -> ControlReply {
        let mut reply = self.pass(request.into()).await;
        // A client moves to the addresses in its map.
        if let ControlReply::Maps(MapShare { full: Some((_, bytes)), .. }) = &mut reply {
            let (mut map, own) = (map::decode_map(bytes).unwrap(), self.address.lock().unwrap().unwrap());
            map.monitors.values_mut().for_each(|monitor| monitor.address = own);
            *bytes = map::encode_map(&map);
        }
        reply
    }

    async fn handle_message(&self, _: ControlPeer, message: ControlMessage) -> ControlReply {
        if self.is_old.load(Relaxed) {
            return ControlReply::Failed(unknown_message());
        }
        let is_swap = matches!(message, ControlMessage::Record { request: RecordRequest::Swap { .. }, .. });
        let reply = self.pass(message.into()).await;
        let Some(becomes_old) = self.loss.lock().unwrap().take_if(|_| is_swap) else { return reply };
        self.is_old.store(becomes_old, Relaxed);
        ControlReply::Failed(Error::retry("the reply was lost"))
    }

    async fn subscribe(&self, _: ControlPeer, _: Epoch) -> mpsc::Receiver<MapShare> {
        let (sender, receiver) = mpsc::channel(1);
        self.subscribers.lock().unwrap().push(sender);
        receiver
    }
}

struct AdminKey(ClusterKey);

impl net::EntityKeys for AdminKey {
    fn key_of(&self, _: &types::EntityName) -> client::Result<Option<client::EntityKey>> {
        Ok(Some(self.0.admin_key()))
    }
}

struct Scene {
    relay: Arc<Relay>,
    relayed: Cluster,
    direct: Cluster,
    running: (ControlServer, testing::Cluster),
}

impl Scene {
    async fn start() -> Result<Self> {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await?;
        let mut config = cluster.config().clone();
        let key = ClusterKey::new(config.key.unwrap().0);
        let identity = |name: &str, credential| Identity {
            cluster: config.cluster,
            entity: name.parse().unwrap(),
            nonce: BootNonce(1),
            credential,
        };
        let monitor = ControlClient::new(identity("client.admin", config.credential()?), config.monitors.clone());
        let (address, subscribers, requests, is_old, loss) = Default::default();
        let relay = Arc::new(Relay { monitor, address, subscribers, requests, is_old, loss });
        let (anywhere, never) = ("127.0.0.1:0".parse()?, std::future::pending());
        let (own, access) = (identity("mon.a", key.clone().into()), ClientAccess::EntityKeys(Arc::new(AdminKey(key))));
        let server = ControlServer::start(anywhere, own, access, relay.clone(), never)?;
        *relay.address.lock().unwrap() = Some(server.local_address());
        config.monitors = vec![server.local_address()];
        let (relayed, direct) = (Cluster::connect(&config).await?, cluster.connect().await?);
        Ok(Self { relay, relayed, direct, running: (server, cluster) })
    }

    /// Each host has twelve disks.
    async fn add_hosts(&self, numbers: std::ops::Range<u32>) -> Result<()> {
        let mut status = host("").status;
        status.devices = vec![status.devices[0].clone(); 12];
        let add = async |number| self.direct.record(HOST_STATUS.of(format!("h{number}"))).set(&status).await;
        for batch in Vec::from_iter(numbers).chunks(50) {
            try_join_all(batch.iter().map(add)).await?;
        }
        Ok(())
    }

    async fn count<T>(&self, work: impl Future<Output = T>) -> (T, usize) {
        let before = self.relay.requests.load(Relaxed);
        (work.await, self.relay.requests.load(Relaxed) - before)
    }
}

async fn request_restart(cluster: &Cluster, host: &str, osd: i32) -> Result<u64> {
    let add = |request: &mut Request| {
        request.restart.insert(format!("osd.{osd}"), osd);
        Ok(())
    };
    send_request(cluster, host, add).await
}

#[tokio::test]
async fn listing_1000_hosts_takes_one_request_like_listing_3() -> Result<()> {
    let scene = Scene::start().await?;
    for numbers in [0..3, 3..1000] {
        scene.add_hosts(numbers.clone()).await?;
        let (hosts, requests) = scene.count(list_hosts(&scene.relayed)).await;
        assert_eq!((hosts?.len(), requests), (numbers.end as usize, 1));
    }
    Ok(())
}

#[tokio::test]
async fn loading_a_host_needs_only_its_records_and_shows_a_refusal() -> Result<()> {
    let scene = Scene::start().await?;
    scene.add_hosts(0..2).await?;
    let capabilities =
        r#"allow command "config-key get" with key prefix host/h0/, allow command "osd getmap", allow service osd r"#;
    let created =
        scene.direct.command_line(&["auth", "get-or-create", "client.narrow", "mon", capabilities], "").await?;
    let [entity]: [replies::auth::Entity; 1] = serde_json::from_slice(&created.output)?;
    let (name, secret) = ("client.narrow".parse()?, Some(entity.key.parse()?));
    let config = Config { name, secret, key: None, ..scene.running.1.config().clone() };
    let narrow = Cluster::connect(&config).await?;
    let kind = |error: anyhow::Error| error.downcast::<Error>().unwrap().kind;
    assert_eq!(kind(list_hosts(&narrow).await.unwrap_err()), ErrorKind::Denied);
    assert_eq!(load_host(&narrow, "h0").await?, load_host(&scene.direct, "h0").await?);
    assert_eq!(kind(load_host(&narrow, "h1").await.unwrap_err()), ErrorKind::Denied);
    assert_eq!(kind(load_host(&scene.direct, "h2").await.unwrap_err()), ErrorKind::NotFound);
    Ok(())
}

#[tokio::test]
async fn a_list_of_more_than_8_mib_has_pages() -> Result<()> {
    let scene = Scene::start().await?;
    for (numbers, pages) in [(0..127, 1), (127..130, 2)] {
        for number in numbers.clone() {
            scene.direct.record(OTHER.of(format!("large/{number}"))).set_text(vec![0; 64 << 10]).await?;
        }
        let (records, requests) = scene.count(scene.relayed.list_records(&["large/*"])).await;
        assert_eq!((records?.len(), requests), (numbers.end, pages));
    }
    Ok(())
}

#[tokio::test]
async fn twenty_concurrent_requests_to_one_host_all_survive() -> Result<()> {
    let scene = Scene::start().await?;
    scene.add_hosts(0..1).await?;
    let mut numbers = try_join_all((0..20).map(|osd| request_restart(&scene.direct, "h0", osd))).await?;
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=20));
    assert_eq!(load_host(&scene.direct, "h0").await?.request.restart.len(), 20);
    Ok(())
}

#[tokio::test]
async fn an_update_whose_reply_was_lost_takes_effect_once_also_if_an_older_monitor_follows() -> Result<()> {
    let scene = Scene::start().await?;
    scene.add_hosts(0..1).await?;
    for (number, becomes_old) in [(1, false), (2, true)] {
        *scene.relay.loss.lock().unwrap() = Some(becomes_old);
        assert_eq!(request_restart(&scene.relayed, "h0", 0).await?, number);
        assert_eq!(*scene.relay.loss.lock().unwrap(), None);
        assert_eq!(load_host(&scene.direct, "h0").await?.request.number, number);
    }
    Ok(())
}

#[tokio::test]
async fn the_accessor_falls_back_for_a_monitor_that_refuses_its_messages() -> Result<()> {
    let scene = Scene::start().await?;
    scene.relay.is_old.store(true, Relaxed);
    scene.add_hosts(0..3).await?;
    let seen = scene.relayed.watch_records(&["host/h1/request"], 0).await?;
    assert_eq!(request_restart(&scene.relayed, "h1", 7).await?, 1);
    assert_ne!(scene.relayed.watch_records(&["host/h1/request"], seen).await?, seen);
    let hosts = list_hosts(&scene.relayed).await?;
    assert_eq!((hosts.len(), hosts[1].request.number), (3, 1));
    assert_eq!(hosts, list_hosts(&scene.direct).await?);
    scene.relayed.record(HOST_STATUS.of("h1")).publish(None).await?;
    assert_eq!(list_hosts(&scene.direct).await?.len(), 2);
    Ok(())
}

#[tokio::test]
async fn a_write_for_one_host_wakes_no_other_agent() -> Result<()> {
    let scene = Scene::start().await?;
    let agent = |host: &str| AgentConnection { cluster: scene.direct.clone(), host: host.into(), uses_systemd: false };
    let (own, other) = (agent("h0"), agent("h1"));
    // A new map wakes every agent, and a new cluster still changes its map.
    loop {
        let epoch = scene.direct.refresh_map().await?.epoch();
        let first = MonitorState::default();
        let (own_before, other_before) = (first.fetch_next(&own).await?, first.fetch_next(&other).await?);
        let write = async { scene.add_hosts(0..2).await.and(request_restart(&scene.direct, "h0", 0).await) };
        let (own_after, other_after, _) =
            tokio::try_join!(own_before.fetch_next(&own), other_before.fetch_next(&other), write)?;
        if scene.direct.refresh_map().await?.epoch() == epoch {
            assert_ne!(own_after, own_before);
            assert_eq!(other_after, other_before);
            return Ok(());
        }
    }
}
