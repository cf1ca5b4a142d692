//! An in-process cluster with a file system and its MDS daemons, and shorthands for file operations by path.

use std::{thread, time::Duration};

use client::{Cluster, Config, Pool, mds::FsMap};
use filesystem::{Attr, Credentials, FileSystem, Handle, InodeId, MountOptions, Result, VolumeAdmin};
use mds::MdsSettings;
use serde_json::Value;
use tokio::{runtime, sync::oneshot, time::Instant};

pub const READ_ONLY: i32 = 0;
pub const READ_WRITE: i32 = 2;
pub const EXCLUSIVE: i32 = 0o200;
pub const TRUNCATE: i32 = 0o1000;
pub const APPEND: i32 = 0o2000;
pub const ROOT: &Credentials = &Credentials { uid: 0, gid: 0, groups: Vec::new(), is_checked: false };

/// A thread with a runtime. Dropping it ends all its tasks at once, as `kill -9` does.
pub struct Process {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<thread::JoinHandle<()>>,
}

impl Process {
    pub fn start(main: impl Future<Output = ()> + Send + 'static) -> Self {
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || {
            let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.spawn(main);
            drop(runtime.block_on(stopped));
        });
        Self { stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stop.take();
        self.thread.take().unwrap().join().unwrap();
    }
}

pub struct Harness {
    pub daemons: Vec<(String, Process)>,
    pub admin: Cluster,
    pub memory: testing::Cluster,
    pub cache_bytes: u64,
    pub session_timeout: Duration,
}

impl Harness {
    /// Starts a cluster with the file system `home` and no MDS.
    pub async fn without_mds(settings: testing::Settings) -> Self {
        Self::on(testing::Cluster::start(settings).await.unwrap()).await
    }

    pub async fn on(memory: testing::Cluster) -> Self {
        let admin = memory.connect().await.unwrap();
        let harness = Self {
            daemons: Vec::new(),
            admin,
            memory,
            cache_bytes: 64 << 20,
            session_timeout: Duration::from_secs(60),
        };
        harness.command("fs volume create home").await;
        harness
    }

    pub async fn start() -> Self {
        let mut harness = Self::without_mds(testing::Settings { osds: 1, pg_num: 2, ..Default::default() }).await;
        harness.start_mds("a");
        harness
    }

    pub fn start_mds(&mut self, name: &str) {
        let mut settings = MdsSettings::new(self.memory.config().clone(), name, "127.0.0.1:0".parse().unwrap());
        (settings.cache_bytes, settings.session_timeout) = (self.cache_bytes, self.session_timeout);
        let process = Process::start(async { mds::run(settings, drop, std::future::pending()).await.unwrap() });
        self.daemons.push((name.to_owned(), process));
    }

    /// Kills the MDS of the root volume, and starts another one.
    pub async fn fail_over(&mut self, successor: &str) {
        let map = self.map().await;
        let owner = map.volumes[&map.file_system("home").unwrap().root].owner.clone().unwrap();
        self.daemons.retain(|(name, _)| *name != owner);
        self.start_mds(successor);
    }

    pub async fn map(&self) -> FsMap {
        FsMap::of(self.admin.refresh_map().await.unwrap().map()).unwrap()
    }

    pub async fn command(&self, line: &str) -> Value {
        let reply = self.admin.command_line(&line.split(' ').collect::<Vec<_>>(), "").await;
        serde_json::from_slice(&reply.unwrap_or_else(|error| panic!("{line}: {error}")).output).unwrap_or_default()
    }

    /// Runs `fs authorize`, and connects as that client.
    pub async fn authorize(&self, name: &str, grants: &str) -> Cluster {
        self.command(&format!("fs authorize home {name} {grants}")).await;
        let key = self.command(&format!("auth get {name}")).await[0]["key"].as_str().unwrap().parse().unwrap();
        let config =
            Config { key: None, name: name.parse().unwrap(), secret: Some(key), ..self.memory.config().clone() };
        Cluster::connect(&config).await.unwrap()
    }

    pub async fn mount(&self) -> FileSystem {
        mount(&self.admin, "/").await.unwrap()
    }

    pub async fn volume_admin(&self) -> VolumeAdmin {
        VolumeAdmin::open(&self.admin, "home", None).await.unwrap()
    }

    /// The metadata pool and the data pool, in the namespace of the volume that has the path.
    pub async fn pools(&self, cluster: &Cluster, path: &str) -> (Pool, Pool) {
        let (file_systems, map) = (self.map().await, self.admin.map());
        let volume = file_systems.resolve("home", path).unwrap().0;
        let pool = async |id| cluster.pool(&map.map().pools[&id].name).await.unwrap().namespace(volume.namespace());
        (pool(volume.metadata_pool).await, pool(volume.data_pool).await)
    }

    pub async fn assert_consistent(&self) {
        let admin = self.volume_admin().await;
        assert_eq!(admin.check(false).await.unwrap().problems, [""; 0]);
        admin.close().await;
    }
}

pub async fn mount(cluster: &Cluster, path: &str) -> client::Result<FileSystem> {
    let mut options = MountOptions::default();
    options.path = path.to_owned();
    FileSystem::mount(cluster, "home", options).await
}

/// Polls for a state that background work reaches.
pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        platform::pause(Duration::from_millis(50)).await;
    }
}

pub async fn stat(fs: &FileSystem, path: &str) -> Result<Attr> {
    fs.walk(fs.root(), path.as_bytes(), false, ROOT).await
}

pub async fn split<'p>(fs: &FileSystem, path: &'p str) -> Result<(InodeId, &'p [u8])> {
    let (parent, name) = path.rsplit_once('/').unwrap();
    Ok((stat(fs, &format!("{parent}/")).await?.id, name.as_bytes()))
}

pub async fn mkdir(fs: &FileSystem, path: &str) -> Result<InodeId> {
    let (parent, name) = split(fs, path).await?;
    Ok(fs.mkdir(parent, name, 0o777, 0, ROOT).await?.id)
}

pub async fn unlink(fs: &FileSystem, path: &str) -> Result<()> {
    let (parent, name) = split(fs, path).await?;
    fs.unlink(parent, name, ROOT).await
}

pub async fn rename(fs: &FileSystem, from: &str, to: &str, flags: u32) -> Result<()> {
    let ((parent, name), (new_parent, new_name)) = (split(fs, from).await?, split(fs, to).await?);
    fs.rename(parent, name, new_parent, new_name, flags, ROOT).await
}

pub async fn create(fs: &FileSystem, path: &str, flags: i32) -> Result<Handle> {
    let (parent, name) = split(fs, path).await?;
    Ok(fs.create(parent, name, 0o644, 0, READ_WRITE | flags, ROOT).await?.1)
}

pub async fn put(fs: &FileSystem, path: &str, data: impl AsRef<[u8]>) -> Result<()> {
    let file = create(fs, path, TRUNCATE).await?;
    let written = fs.write(file, 0, data.as_ref()).await;
    fs.close(file).await.and(written.map(drop))
}

pub async fn get(fs: &FileSystem, path: &str) -> Result<Vec<u8>> {
    let file = fs.open(stat(fs, path).await?.id, READ_ONLY, ROOT).await?;
    let data = fs.read(file, 0, usize::MAX).await;
    fs.close(file).await.and(data.map(Vec::from))
}

/// The sorted names in a directory, without `.` and `..`.
pub async fn list(fs: &FileSystem, path: &str) -> Result<Vec<String>> {
    let (directory, mut names, mut position) = (stat(fs, path).await?.id, Vec::new(), 2);
    loop {
        let page = fs.read_dir(directory, position, ROOT).await?;
        let Some(last) = page.last() else { break };
        position = last.next;
        names.extend(page.into_iter().map(|entry| String::from_utf8(entry.name).unwrap()));
    }
    names.sort();
    Ok(names)
}
