//! Remotes that refuse reads, and remotes inside the cluster.

use std::{
    fmt,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use async_trait::async_trait;
use backup_repository::{Backend, Directory, Repository};
use bytes::Bytes;
use client::{Error, ErrorKind, Result};
use tests_kit::{count, for_each_seed};
use types::{Seed, SeededRandom};

use super::{
    all::{back_up_all, command, create_image, images_in_new_pool, restore},
    noise,
    s3_site::{S3Site, User},
};
use crate::own_storage_warning;

/// A directory that has the location of a bucket. No request leaves the process.
pub(super) struct Service {
    directory: Directory,
    /// Also stores each new file in the bucket `backups`.
    gateway: Option<User>,
    /// The number of the read of a pack that fails, and how.
    refusal: Mutex<Option<(u64, ErrorKind)>>,
    pack_reads: AtomicU64,
    /// Every read of this pack fails.
    pub refused_pack: Mutex<Option<PathBuf>>,
}

impl Service {
    pub fn new(directory: &tempfile::TempDir, gateway: Option<User>) -> Arc<Self> {
        let directory = Directory::new(directory.path());
        Arc::new(Self {
            directory,
            gateway,
            refusal: Mutex::default(),
            pack_reads: AtomicU64::new(0),
            refused_pack: Mutex::default(),
        })
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("s3:http://service.test/backups/site")
    }
}

#[async_trait]
impl Backend for Service {
    async fn prepare(&self) -> Result<()> {
        self.directory.prepare().await
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        if let Some(user) = &self.gateway {
            user.put(&format!("backups/site/{path}"), &[], bytes.clone()).await;
        }
        self.directory.put(path, bytes).await
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.put(path, bytes).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        if self.refused_pack.lock().unwrap().as_ref().is_some_and(|pack| pack.ends_with(path)) {
            return Err(Error::denied("the cap is exceeded"));
        }
        let number = path.starts_with("data/").then(|| self.pack_reads.fetch_add(1, SeqCst));
        let refusal = self.refusal.lock().unwrap().filter(|(refused, _)| Some(*refused) == number);
        match refusal {
            Some((_, kind)) => Err(Error { kind, message: "the cap is exceeded".to_owned() }),
            // A whole pack has a bad sector, so each file needs reads of its own.
            None if range.as_ref().is_some_and(|range| range.end - range.start > 4_200_000) => {
                Err(Error::damaged("I/O error"))
            }
            None => self.directory.get(path, range).await,
        }
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        self.directory.list(directory).await
    }

    async fn remove(&self, path: &str) -> Result<()> {
        self.directory.remove(path).await
    }
}

#[tokio::test]
async fn a_repository_in_the_cluster_is_told_from_a_copy_and_from_a_namesake() {
    let site = S3Site::start().await;
    let warns = async |directory| {
        let repository = Repository::open(Service::new(directory, None), "secret").await.unwrap();
        own_storage_warning(&site.cluster, &repository).await.is_some()
    };
    let directory = tempfile::tempdir().unwrap();
    site.ada.0.create_bucket("backups").await.unwrap();
    let own = Service::new(&directory, Some(User::provide(&site.s3, "ada").await));
    let repository = Repository::create(own, "secret").await.unwrap();
    assert!(own_storage_warning(&site.cluster, &repository).await.unwrap().contains("is a bucket of this cluster"));
    assert!(!warns(&directory).await && !warns(&site.directory).await);
}

/// No attempt gets enough reads for a whole source, so the restore ends only if each attempt continues the last.
async fn restore_despite_refusals(seed: Seed) {
    const OBJECTS: u64 = 60;
    let mut old = S3Site::start().await;
    create_image(&images_in_new_pool(&old).await, "disk").await;
    command(&old.cluster, "osd pool create app 1").await;
    old.ada.0.create_bucket("photos").await.unwrap();
    let pool = old.cluster.pool("app").await.unwrap();
    for number in 0..OBJECTS {
        old.ada.put(&format!("photos/{number}"), &[], noise(number, 70_000)).await;
        pool.object(number.to_string()).write_full(noise(OBJECTS + number, 70_000)).await.unwrap();
    }
    assert_eq!(back_up_all(&old, &old, 1).await.failure, None);
    let service = Service::new(&old.directory, None);
    old.repository = Repository::open(service.clone(), "secret").await.unwrap();
    let (new, mut random) = (S3Site::start().await, SeededRandom::new(seed));
    for (attempt, kind) in (0..).zip([ErrorKind::Denied, ErrorKind::NotFound, ErrorKind::Invalid].into_iter().cycle()) {
        *service.refusal.lock().unwrap() = Some((service.pack_reads.load(SeqCst) + random.below(OBJECTS), kind));
        match restore(&new, &old, &|_| {}).await {
            Ok(restored) => {
                assert_eq!((restored.problems, attempt > 1), (Vec::new(), true));
                break;
            }
            Err(error) => {
                assert!(error.kind == ErrorKind::Retry && error.message.contains("cap") && attempt < 100, "{error}")
            }
        }
    }
    let (ada, pool) = (User::provide(&new.s3, "ada").await, new.cluster.pool("app").await.unwrap());
    for number in 0..OBJECTS {
        assert!(ada.get(&format!("photos/{number}")).await.unwrap() == noise(number, 70_000));
        assert!(pool.object(number.to_string()).read_all().await.unwrap() == noise(OBJECTS + number, 70_000));
    }
    "image:vms/disk".parse::<crate::Source>().unwrap().check_exists(&new.cluster).await.unwrap();
}

#[test]
fn a_refusal_of_the_remote_costs_no_object_and_the_next_restore_continues() {
    for_each_seed(0..count(2, 40), |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Box::pin(restore_despite_refusals(seed)));
    });
}
