//! Backups of a server that returns to snapshots of its machine, and backups that an earlier release has left.

use std::sync::Arc;

use backup_repository::{Directory, LockKind, Manifest, Node, Repository, Tree, Writer};
use block::{CreateOptions, Images, OpenOptions};
use client::{Cluster, OpBuilder, Result};
use filesystem::{Credentials, FileSystem, MountOptions};
use jobs::Meter;
use mds::MdsSettings;
use nix::libc::O_WRONLY;
use s3::{Administration, Settings};
use tests_kit::{count, for_each_seed};
use types::{Seed, SeededRandom};

use super::{MIB, all::command, noise, s3_site::User};
use crate::{Backup, Session, base_snapshots, saver::length};

const SOURCES: [&str; 4] = ["image:demo/disk", "volume:home", "objects:app", "bucket:photos"];
/// The file has two whole objects, which a backup can skip.
const SIZES: [u64; 4] = [MIB, 8 * MIB + 4096, 4096, 4096];
const WRITE_BYTES: u64 = 4096;

/// The server between a start and a power cut. Its clients and its MDS end with the runtime.
struct Server {
    cluster: Cluster,
    repository: Arc<Repository>,
    /// What each source has.
    content: [Vec<u8>; 4],
}

pub(super) fn in_new_runtime<T>(work: impl Future<Output = Result<T>>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(Box::pin(work)).unwrap()
}

pub(super) async fn start_daemons() -> Result<testing::Cluster> {
    testing::Cluster::start(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await
}

impl Server {
    async fn start(daemons: &testing::Cluster, repository: &Arc<Repository>, content: [Vec<u8>; 4]) -> Result<Self> {
        let settings = MdsSettings::new(daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
        tokio::spawn(mds::run(settings, drop, std::future::pending()));
        Ok(Self { cluster: daemons.connect().await?, repository: Arc::clone(repository), content })
    }

    async fn install(daemons: &testing::Cluster, directory: &tempfile::TempDir) -> Result<Self> {
        let repository = Repository::create(Arc::new(Directory::new(directory.path())), "secret").await?;
        let mut server = Self::start(daemons, &repository, SIZES.map(|size| vec![0; length(size)])).await?;
        for line in ["osd pool create demo", "osd pool create app", "fs volume create home"] {
            command(&server.cluster, line).await;
        }
        Images::new(&server.cluster, "demo", "").await?.create("disk", SIZES[0], &CreateOptions::default()).await?;
        let settings = Settings { name: "a".into(), endpoint: String::new(), region: "here".into() };
        s3::Server::open(daemons.connect().await?, settings).await.unwrap();
        server.user().await?.0.create_bucket("photos").await?;
        for (source, size) in SIZES.into_iter().enumerate() {
            server.write(source, 0, &noise(source as u64, size)).await?;
        }
        Ok(server)
    }

    async fn user(&self) -> Result<User> {
        Ok(User::provide(&Administration::open(self.cluster.clone()).await?, "ada").await)
    }

    async fn write(&mut self, source: usize, offset: u64, data: &[u8]) -> Result<()> {
        self.content[source][length(offset)..][..data.len()].copy_from_slice(data);
        match source {
            0 => {
                let image = Images::new(&self.cluster, "demo", "").await?.open("disk", &OpenOptions::default()).await?;
                image.write(offset, data.to_vec().into()).await.and(image.close().await)
            }
            1 => {
                let files = FileSystem::mount(&self.cluster, "home", MountOptions::default()).await?;
                let (_, file) = files.create(files.root(), b"data", 0o644, 0, O_WRONLY, &Credentials::root()).await?;
                files.write_at(file, offset, data).await?;
                files.close(file).await?;
                Ok(files.unmount().await?)
            }
            2 => {
                // With a time of the application's own, only the version tells of the change.
                let write = OpBuilder::new().write_at(offset, data.to_vec()).modified_at(7);
                Ok(self.cluster.pool("app").await?.object("data").operate(write).await.map(drop)?)
            }
            _ => {
                self.user().await?.put("photos/data", &[], self.content[source].clone()).await;
                Ok(())
            }
        }
    }

    /// The file of a backup that has the source's bytes, after the directories above it.
    async fn nodes(&self, source: usize, backup: &Backup) -> Result<Vec<Node>> {
        let name = ["image.raw", "files", "objects", "objects"][source];
        let mut nodes = vec![self.repository.tree(backup.manifest.tree).await?.find(name.as_bytes()).unwrap().clone()];
        while let Some(tree) = nodes.last().unwrap().subtree {
            nodes.push(self.repository.tree(tree).await?.into_nodes().remove(0));
        }
        Ok(nodes)
    }

    /// Makes a backup, and checks its bytes.
    async fn back_up(&self, source: usize) -> Result<Backup> {
        let (session, name) = (Session::begin(&self.repository).await?, SOURCES[source]);
        let outcome = session.back_up(&self.cluster, &name.parse()?, None, &Meter::new(None)).await;
        let backup = session.end(outcome).await?;
        let saved = self.repository.read_all(self.nodes(source, &backup).await?.last().unwrap()).await?;
        assert!(saved == self.content[source], "the backup of {name} has wrong bytes");
        Ok(backup)
    }

    /// Replaces `backup` with one of release 6 that has the chunks of `stale`.
    async fn spoil(&self, source: usize, backup: &Backup, stale: &Backup) -> Result<()> {
        let lock = self.repository.lock(LockKind::Shared).await?;
        let (writer, mut nodes) = (Writer::new(&lock), self.nodes(source, backup).await?);
        let mut node = nodes.pop().unwrap();
        node.content = self.nodes(source, stale).await?.pop().unwrap().content;
        while let Some(mut parent) = nodes.pop() {
            parent.subtree = Some(writer.save_tree(&Tree::new(vec![node])?).await?);
            node = parent;
        }
        let mut manifest =
            Manifest { tree: writer.save_tree(&Tree::new(vec![node])?).await?, ..backup.manifest.clone() };
        manifest.ika.as_object_mut().unwrap().remove("token").unwrap();
        writer.commit(&manifest).await?;
        for id in [backup.id, stale.id] {
            self.repository.remove_manifest(id).await?;
        }
        lock.release_after(Ok(())).await
    }
}

/// The machine's snapshots form a tree, because the server returns to any of them.
fn back_up_between_reverts(seed: Seed) {
    let (mut random, directory) = (SeededRandom::new(seed), tempfile::tempdir().unwrap());
    let mut daemons = in_new_runtime(start_daemons());
    let (repository, first) = in_new_runtime(async {
        let server = Server::install(&daemons, &directory).await?;
        for source in 0..SOURCES.len() {
            server.back_up(source).await?;
        }
        Ok((server.repository, (daemons.machine_snapshot().await, server.content)))
    });
    let mut machines = vec![first];
    for _ in 0..count(3, 12) {
        in_new_runtime(async {
            let (machine, content) = &machines[length(random.below(machines.len() as u64))];
            daemons.revert(machine).await?;
            let mut server = Server::start(&daemons, &repository, content.clone()).await?;
            for _ in 0..=random.below(3) {
                for (source, size) in SIZES.into_iter().enumerate() {
                    let offset = random.below(size / WRITE_BYTES) * WRITE_BYTES;
                    server.write(source, offset, &noise(random.draw(), WRITE_BYTES)).await?;
                    if random.below(4) > 0 {
                        let backup = server.back_up(source).await?;
                        assert!(
                            backup.summary.bytes_corrected == 0 && backup.summary.bytes_sent < 7 * MIB,
                            "{backup:?}"
                        );
                    }
                }
                if random.below(3) == 0 {
                    machines.push((daemons.machine_snapshot().await, server.content.clone()));
                }
            }
            Ok(())
        });
    }
}

#[test]
fn backups_have_the_right_bytes_whenever_the_server_returns_to_a_snapshot() {
    for_each_seed(0..count(1, 15), back_up_between_reverts);
}

#[test]
fn after_a_revert_the_last_backup_of_that_history_is_the_base() {
    let (mut daemons, directory) = (in_new_runtime(start_daemons()), tempfile::tempdir().unwrap());
    let (repository, machine, content) = in_new_runtime(async {
        let mut server = Server::install(&daemons, &directory).await?;
        for source in 0..3 {
            server.back_up(source).await?;
        }
        let (machine, content) = (daemons.machine_snapshot().await, server.content.clone());
        for source in 0..3 {
            server.write(source, 0, b"a mistake").await?;
            server.back_up(source).await?;
        }
        Ok((server.repository, machine, content))
    });
    in_new_runtime(async {
        daemons.revert(&machine).await?;
        let mut server = Server::start(&daemons, &repository, content).await?;
        for source in 0..2 {
            assert_eq!(server.back_up(source).await?.summary.bytes_read, 0, "source {source}");
        }
        // The object gets the version, the time and the size that it had after the mistake.
        server.write(2, 0, b"a new day").await?;
        server.back_up(2).await?;
        assert_eq!(server.back_up(2).await?.summary.bytes_read, 0);
        Ok(())
    });
}

#[test]
fn the_first_backup_after_an_upgrade_finds_inherited_bytes_and_sends_no_unchanged_ones() {
    in_new_runtime(async {
        let (daemons, directory) = (start_daemons().await?, tempfile::tempdir().unwrap());
        let mut server = Server::install(&daemons, &directory).await?;
        for (source, wrong_bytes) in [(0, 64 << 10), (1, MIB), (2, 0)] {
            let stale = server.back_up(source).await?;
            server.write(source, 0, b"a change").await?;
            server.spoil(source, &server.back_up(source).await?, &stale).await?;
            let backup = server.back_up(source).await?;
            let summary = &backup.summary;
            assert!(summary.bytes_read >= SIZES[source] && summary.bytes_sent < 10_000, "{summary:?}");
            assert_eq!(
                (summary.bytes_corrected, backup.correction_warning().is_some()),
                (wrong_bytes, wrong_bytes > 0)
            );
            assert_eq!(server.back_up(source).await?.summary.bytes_read, 0);
        }
        let key =
            format!("backup/base/{}/{}", server.repository.id().short(), server.cluster.pool("app").await?.id().0);
        assert_eq!(server.cluster.key_value(&key).await?.map(|tokens| tokens.len()), Some(33));
        crate::remove_base_snapshots(&server.cluster, &[server.repository.id()].into()).await?;
        assert_eq!(server.cluster.key_value(&key).await?, None);
        Ok(())
    });
}

#[test]
fn earlier_programs_recognize_the_name_of_a_snapshot() {
    let name = base_snapshots::name(backup_repository::Id::of(b""), 1_800_000_000_000, 7_000_042);
    assert_eq!(name, "ika-backup-e3b0c442-1800000000000000042");
    assert!(block::is_backup_snapshot(&name));
    let times = [&name, "ika-backup-e3b0c442-1800000000000", "nightly-17"].map(base_snapshots::time_ms);
    assert_eq!(times, [Some(1_800_000_000_000), Some(1_800_000_000_000), None]);
}
