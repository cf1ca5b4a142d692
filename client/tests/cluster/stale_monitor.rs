//! A client whose monitor serves an outdated map, as one does that has lost contact with the leader.

use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use auth::EntityKey;
use client::{Cluster, Result, SnapshotContext};
use net::{
    ClientAccess, ClusterKey, Credential, EntityKeys, Identity,
    control::{ControlClient, ControlHandler, ControlPeer, ControlServer},
};
use tokio::sync::mpsc;
use types::{BootNonce, EntityName, Epoch};
use wire::{ControlReply, ControlRequest, MapShare};

/// Passes requests on to the leader, and publishes no maps. While it is stale, it claims that no newer map exists.
struct Follower {
    leader: ControlClient,
    admin_key: EntityKey,
    is_stale: AtomicBool,
    subscribers: Mutex<Vec<mpsc::Sender<MapShare>>>,
}

impl EntityKeys for Follower {
    fn key_of(&self, _: &EntityName) -> Result<Option<EntityKey>> {
        Ok(Some(self.admin_key.clone()))
    }
}

#[async_trait::async_trait]
impl ControlHandler for Follower {
    async fn handle(&self, _: ControlPeer, request: ControlRequest) -> ControlReply {
        match request {
            ControlRequest::GetMaps { have } if self.is_stale.load(SeqCst) => {
                return ControlReply::Maps(MapShare { newest: have, ..MapShare::default() });
            }
            // A monitor replies to a command only when it has found the leader again.
            ControlRequest::Command(_) => self.is_stale.store(false, SeqCst),
            _ => {}
        }
        self.leader.call(request, Duration::from_mins(1)).await.unwrap_or_else(ControlReply::Failed)
    }

    async fn subscribe(&self, _: ControlPeer, _: Epoch) -> mpsc::Receiver<MapShare> {
        let (sender, receiver) = mpsc::channel(1);
        self.subscribers.lock().unwrap().push(sender);
        receiver
    }
}

#[tokio::test]
async fn a_client_finds_the_snapshots_and_pools_that_its_monitor_lacks() -> Result<()> {
    let (memory, pool) = testing::Cluster::with_pool("data").await?;
    let mut config = memory.config().clone();
    let key = ClusterKey::new(config.cluster_key()?.0);
    let admin_key = key.admin_key();
    let monitor =
        Identity { cluster: config.cluster, entity: "mon.b".parse()?, nonce: BootNonce(1), credential: key.into() };
    let admin =
        Identity { entity: config.name.clone(), credential: Credential::Entity(admin_key.clone()), ..monitor.clone() };
    let leader = ControlClient::new(admin, config.monitors.clone());
    let follower = Arc::new(Follower { leader, admin_key, is_stale: false.into(), subscribers: Mutex::default() });
    let access = ClientAccess::EntityKeys(follower.clone());
    let address = ([127, 0, 0, 1], 0).into();
    let server = ControlServer::start(address, monitor, access, follower.clone(), pending())?;
    config.monitors = vec![server.local_address()];
    let behind = Cluster::connect(&config).await?.pool("data").await?;

    pool.object("disk").write_full("first").await?;
    let snapshot = pool.self_managed_snapshots().create().await?;
    let mut context = SnapshotContext::default();
    context.add(snapshot)?;
    follower.is_stale.store(true, SeqCst);
    behind.with_snapshot_context(&context).object("disk").write_full("second").await?;
    assert_eq!(pool.object("disk").at(snapshot).read_all().await?, "first");
    assert_eq!(pool.object("disk").read_all().await?, "second");

    memory.create_pool("newer").await?;
    follower.is_stale.store(true, SeqCst);
    assert!(behind.cluster().refresh_map().await?.pool_by_name("newer").is_none());
    assert!(behind.cluster().confirmed_map().await?.pool_by_name("newer").is_some());
    Ok(())
}
