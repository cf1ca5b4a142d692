//! The I/O of a volume while a PG forgets the results of its writes (decision 0700).

use client::mds::FsMap;
use futures::future::join_all;
use mds_state::{
    Config, Io, IoResult, Timestamp,
    format::{self, Key},
    protocol::Context,
};
use types::{Release, Result};

use crate::{
    salvage,
    storage::{Pools, Storage},
};

/// Creates a volume, appends to its journal, writes that back, inspects it, and salvages it.
async fn use_volume(pools: &Pools, volume: &client::mds::Volume) -> Result<()> {
    let (config, key) = (Config::default(), Key::Volume.encode());
    let (storage, _) = Storage::open(pools.clone(), volume, &config).await?;
    let changes = vec![(key.clone(), Some(format::encode(&format::Volume::default())))];
    for io in [
        Io::Append { sequence: 1, batch: b"written back".to_vec() },
        Io::Checkpoint { through: 1, changes, context: Context::default() },
        Io::Append { sequence: 2, batch: b"in the journal".to_vec() },
    ] {
        assert!(matches!(storage.perform(&io).await, IoResult::Done), "{io:?}");
    }
    assert_eq!(storage.inspect().await?, None);
    let (_, stored) = Storage::open(pools.clone(), volume, &config).await?;
    assert_eq!((stored.checkpoint, stored.batches), (1, vec![b"in the journal".to_vec()]));
    assert!(stored.resident.iter().any(|(found, _)| *found == key));

    assert!(salvage::run(&pools.repeating_forgotten_writes(), "a test", Timestamp::default()).await?.is_repaired);
    let (storage, _) = Storage::open(pools.clone(), volume, &config).await?;
    storage.inspect().await.map(|damage| assert_eq!(damage, None))
}

/// Each request in turn is the last one before an outage. A retry waits for a second, so many volumes run at once.
async fn survive_every_outage(gate: Release) {
    let settings = testing::Settings { osds: 1, pg_num: 1, ..Default::default() };
    let memory = testing::Cluster::start_forgetful_at_gate(settings, 4, gate).await.unwrap();
    memory.create_pool("volumes").await.unwrap();
    let admin = memory.connect().await.unwrap();
    admin.command_line(&["fs", "volume", "create", "home"], "").await.unwrap();
    let (_, volume) = FsMap::of(admin.refresh_map().await.unwrap().map()).unwrap().volumes.pop_first().unwrap();
    let run = async |requests: u64| {
        let pool = memory.connect().await?.pool("volumes").await?;
        let [metadata, data] = ["metadata", "data"].map(|name| pool.namespace(format!("{name}-{requests}")));
        memory.with_outage(&pool, requests, Box::pin(use_volume(&Pools { metadata, data }, &volume))).await
    };
    for first in (1..).step_by(32) {
        let outcomes = join_all((first..first + 32).map(run)).await;
        if Vec::from_iter(outcomes.into_iter().map(Result::unwrap)).contains(&false) {
            return;
        }
    }
}

#[tokio::test]
async fn a_volume_resolves_every_forgotten_write() {
    survive_every_outage(Release::CURRENT).await;
}

#[tokio::test]
async fn a_volume_tolerates_every_write_that_an_earlier_release_runs_twice() {
    survive_every_outage(Release::SIXTH).await;
}
