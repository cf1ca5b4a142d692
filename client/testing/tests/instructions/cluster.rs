//! A monitor and three OSDs as tasks of the caller's thread, with the same names and keys each time.

use std::{future::pending, net::Ipv4Addr, sync::Arc};

use anyhow::Result;
use client::{ClusterKey, Config, Pool};
use osd::OsdSettings;
use store::MemoryStore;
use tokio::{sync::oneshot, task::spawn_local};
use types::{BootNonce, ClusterId, OsdId, OsdUuid, Uuid};

const OSDS: u8 = 3;
const KEY: [u8; 32] = [7; 32];

/// Starts them, and makes a pool of three copies.
pub(crate) async fn start() -> Result<Pool> {
    let (cluster, key) = (ClusterId(Uuid::from_random([0xff; 16])), net::ClusterKey::new(KEY));
    let listen = Ipv4Addr::LOCALHOST.into();
    let (tell, told) = oneshot::channel();
    let serving = |address| tell.send(address).expect("the address is waited for");
    spawn_daemon(mon::run_in_memory(cluster, key.clone(), listen, serving, pending()));
    let monitors = vec![told.await?];
    let client = client::Cluster::connect(&Config::new(cluster, ClusterKey(KEY), monitors.clone())).await?;
    // One after the other: the order in which hosts appear decides where objects lie.
    for number in 0..OSDS {
        let id = OsdId(number.into());
        let settings = OsdSettings {
            admin: telemetry::admin::AdminDesk::default(),
            cluster,
            key: key.clone(),
            monitors: monitors.clone(),
            id,
            nonce: BootNonce(u64::MAX - u64::from(number)),
            host: format!("host{number}"),
            listen,
            local_socket: false,
        };
        let store = Arc::new(MemoryStore::new());
        store.set_capacity(64 << 30);
        spawn_daemon(osd::run_over(settings, store, OsdUuid(Uuid::from_random([number; 16])), drop, pending()));
        client.wait_for(|map| map.osds.get(&id).is_some_and(|osd| osd.up)).await?;
    }
    let arguments = [("pool", "counted"), ("pg_num", "8")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    client.command("osd pool create", arguments.into(), Vec::new()).await?;
    Ok(client.pool("counted").await?)
}

fn spawn_daemon(daemon: impl Future<Output = Result<()>> + 'static) {
    spawn_local(async { daemon.await.expect("a daemon runs until the test ends") });
}
