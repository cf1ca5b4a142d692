//! A small cluster with the pools `rbd` and `data`, and checks that several tests share.

use std::{fmt::Debug, time::Duration};

use block::{CreateOptions, DiffOptions, Image, Images, OpenOptions, Progress};
use bytes::Bytes;
use client::{Cluster, ErrorCode, Result};
use futures::TryStreamExt;
use tokio::{runtime, sync::oneshot};

/// The object size of most test images.
pub const OBJECT: u64 = 16 << 10;
pub const QUIET: Progress<'static> = &|_, _| {};

pub struct Rig {
    pub memory: testing::Cluster,
    pub cluster: Cluster,
    pub images: Images,
}

impl Rig {
    pub async fn start() -> Self {
        Self::with(testing::Settings { osds: 1, pg_num: 4, ..Default::default() }).await
    }

    pub async fn with(settings: testing::Settings) -> Self {
        Self::on(testing::Cluster::start(settings).await.unwrap()).await
    }

    pub async fn on(memory: testing::Cluster) -> Self {
        memory.create_pool("rbd").await.unwrap();
        memory.create_pool("data").await.unwrap();
        let cluster = memory.connect().await.unwrap();
        let images = Images::new(&cluster, "rbd", "").await.unwrap();
        Self { memory, cluster, images }
    }

    /// Creates and opens an empty image of so many small objects.
    pub async fn create(&self, name: &str, objects: u64) -> Image {
        self.images.create(name, objects * OBJECT, &small_objects()).await.unwrap();
        self.open(name).await
    }

    /// Creates and opens an image in which every byte is `byte`.
    pub async fn filled(&self, name: &str, objects: u64, byte: u8) -> Image {
        let image = self.create(name, objects).await;
        image.write(0, filled(byte, objects * OBJECT)).await.unwrap();
        image
    }

    pub async fn enable_cache(&self) {
        self.images.init().await.unwrap();
        for name in ["rbd_allow_cache", "rbd_cache"] {
            self.images.pool_option_set(name, "true").await.unwrap();
        }
    }

    pub async fn clone_of(&self, parent: &str, name: &str) -> Image {
        self.images.create_clone(&parent.parse().unwrap(), name, &CreateOptions::default()).await.unwrap();
        self.open(name).await
    }

    pub async fn open(&self, name: &str) -> Image {
        self.images.open(name, &options()).await.unwrap()
    }

    pub async fn remove(&self, image: Image) {
        image.close().await.unwrap();
        self.images.remove(&image.spec().image, QUIET).await.unwrap();
    }

    pub async fn command(&self, line: &str) {
        self.cluster.command_line(&line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
        self.cluster.refresh_map().await.unwrap();
    }

    /// Runs a client that writes ones to the image and then stands still. The result wakes it up to write threes.
    pub async fn frozen_writer(
        &self,
        name: &'static str,
        watch_timeout: Duration,
    ) -> impl Future<Output = Result<()>> + use<> {
        let (config, (owning, owns), (resume, resumed)) =
            (self.memory.config().clone(), oneshot::channel(), oneshot::channel());
        // The client has a runtime of its own, which stands still between the two calls of `block_on`.
        let thread = std::thread::spawn(move || {
            let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let image = runtime.block_on(async {
                let (cluster, options) =
                    (Cluster::connect(&config).await.unwrap(), OpenOptions { watch_timeout, ..options() });
                let image = Image::open(&cluster, &name.parse().unwrap(), &options).await.unwrap();
                image.write(0, filled(1, OBJECT)).await.unwrap();
                image
            });
            owning.send(()).unwrap();
            resumed.blocking_recv().unwrap();
            runtime.block_on(async { image.write(0, filled(3, OBJECT)).await.and(image.close().await) })
        });
        owns.await.unwrap();
        async move {
            resume.send(()).unwrap();
            tokio::task::spawn_blocking(|| thread.join().unwrap()).await.unwrap()
        }
    }

    /// The names of the objects in a pool's default namespace, without the directory.
    pub async fn objects(&self, pool: &str) -> Vec<String> {
        let pool = self.cluster.pool(pool).await.unwrap();
        let names: Vec<_> = pool.objects().try_collect().await.unwrap();
        let names = names.into_iter().map(|name| String::from_utf8(name.name).unwrap());
        names.filter(|name| name != "rbd_directory").collect()
    }
}

/// With a watch that cannot expire on a busy machine.
pub fn options() -> OpenOptions {
    OpenOptions { watch_timeout: Duration::from_secs(3600), ..OpenOptions::default() }
}

pub fn small_objects() -> CreateOptions {
    CreateOptions { object_size: Some(OBJECT), data_pool: None }
}

pub fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap()
}

pub fn filled(byte: u8, length: u64) -> Bytes {
    vec![byte; index(length)].into()
}

pub async fn content(image: &Image) -> Bytes {
    image.read(0, index(image.size())).await.unwrap()
}

/// The result of a diff as (offset, length, exists).
pub async fn extents(image: &Image, from: Option<&str>, whole_object: bool) -> Vec<(u64, u64, bool)> {
    let options = DiffOptions { from_snapshot: from.map(Into::into), whole_object, include_parent: true };
    let extents = image.diff(0..u64::MAX, &options).await.unwrap();
    extents.into_iter().map(|extent| (extent.offset, extent.length, extent.exists)).collect()
}

#[track_caller]
pub fn assert_same(found: &[u8], expected: &[u8], what: &str) {
    assert_eq!(found.len(), expected.len(), "{what}: size");
    if found != expected {
        let at = found.iter().zip(expected).position(|(found, expected)| found != expected).unwrap();
        panic!("{what}: byte {at} is {}, expected {}", found[at], expected[at]);
    }
}

#[track_caller]
pub fn assert_code<T: Debug>(outcome: Result<T>, code: ErrorCode) {
    let error = outcome.unwrap_err();
    assert_eq!(error.code(), Some(code), "{error}");
}

/// Makes the image a shared disk.
pub async fn share(image: &Image) {
    image.update_features(&["exclusive-lock", "object-map"], false).await.unwrap();
}
