//! Two subvolumes of one cluster, as the two sides of a mirror.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    task::Poll,
};

use client::{Cluster, Result};
use filesystem::{
    Attr, Credentials, Errno, FileKind, FileSystem, InodeId, MIRROR_SESSION, MountOptions, SetAttr, SetTime,
    VolumeAdmin,
};
use futures::FutureExt;
use jobs::{Definition, Jobs, Meter};
use mds::MdsSettings;
use nix::libc::{O_RDONLY, O_WRONLY};
use tests_kit::{count, for_each_seed};
use types::{Seed, SeededRandom};

use super::small_cluster;
use crate::{
    MirrorJob, MirrorSpec, Operation, change_role, status, subvolume_warning,
    volume::{self, Record},
};

static ROOT: &std::sync::LazyLock<Credentials> = &filesystem::COPIER;
const MIB: u64 = 1 << 20;
/// `user::rwx user:7:r-x group::r-x mask::r-x other::---`
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x05\0\x07\0\0\0\x04\0\x05\0\xff\xff\xff\xff\
                     \x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

/// Everything that a mirror must keep, by path.
type Content = BTreeMap<String, String>;

struct Rig {
    cluster: Cluster,
    _memory: testing::Cluster,
}

/// The path, the parent and the attributes of every entry, and of the root.
async fn walk(mount: &FileSystem) -> Result<Vec<(String, InodeId, Attr)>> {
    let (mut all, mut done) = (vec![(String::new(), mount.root(), mount.getattr(mount.root()).await?)], 0);
    while let Some((path, _, attr)) = all.get(done).cloned() {
        done += 1;
        if attr.kind == FileKind::Directory {
            for entry in mount.read_dir(attr.id, 2, ROOT).await? {
                all.push((format!("{path}/{}", entry.name.escape_ascii()), attr.id, mount.getattr(entry.id).await?));
            }
        }
    }
    all.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(all)
}

async fn write(mount: &FileSystem, parent: InodeId, name: &[u8], offset: u64, data: &[u8]) -> Result<(), Errno> {
    let (_, file) = mount.create(parent, name, 0o644, 0, O_WRONLY, ROOT).await?;
    mount.write_at(file, offset, data).await?;
    mount.close(file).await
}

/// Makes one random change. The file system refuses many of them.
async fn mutate(mount: &FileSystem, random: &mut SeededRandom) -> Result<()> {
    let all = walk(mount).await?;
    let mut pick = |kind: Option<FileKind>| {
        let fitting: Vec<_> = all.iter().filter(|(_, _, attr)| kind.is_none_or(|kind| attr.kind == kind)).collect();
        let index = usize::try_from(random.draw() % 1000).unwrap();
        let (path, parent, attr) = fitting.get(index % fitting.len().max(1)).copied().unwrap_or(&all[0]);
        (path.rsplit('/').next().unwrap().as_bytes(), *parent, *attr)
    };
    let ((name, parent, any), (file_name, file_parent, file)) = (pick(None), pick(Some(FileKind::File)));
    let (directory, new) = (pick(Some(FileKind::Directory)).2.id, format!("n{}", random.below(6)).into_bytes());
    let offset = random.below(3) * 4 * MIB + random.below(200_000);
    let data = vec![u8::try_from(random.below(4)).unwrap(); usize::try_from(random.below(100_000)).unwrap()];
    let (number, none) = (u32::try_from(random.below(0o10000)).unwrap(), SetAttr::default());
    let set = async |id, changes| mount.setattr(id, &changes, None, ROOT).await.map(drop);
    let outcome = match random.below(20) {
        0..3 => mount.mkdir(directory, &new, number, 0, ROOT).await.map(drop),
        3..5 => write(mount, directory, &new, offset % (4 * MIB), &data).await,
        5..8 => write(mount, file_parent, file_name, offset, &data).await,
        8 => {
            // Only the ctime tells of this change.
            let written = write(mount, file_parent, file_name, 0, &data[..data.len().min(1)]).await;
            written.and(set(file.id, SetAttr { mtime: Some(SetTime::At(file.mtime)), ..none }).await)
        }
        9 => set(file.id, SetAttr { size: Some(offset), ..none }).await,
        10 if file.kind == FileKind::File => {
            let handle = mount.open(file.id, O_WRONLY, ROOT).await?;
            mount.fallocate(handle, 3, offset * random.below(2), 1 + random.below(9 * MIB)).await?;
            mount.close(handle).await
        }
        11..14 => mount.rename(parent, name, directory, &new, 2 * u32::from(number % 3 == 0), ROOT).await,
        14 => mount.link(file.id, directory, &new, ROOT).await.map(drop),
        15 if number % 2 == 0 => mount.symlink(directory, &new, b"../target", ROOT).await.map(drop),
        15 => mount.mknod(directory, &new, 0o020_600, 0, 259, ROOT).await.map(drop),
        16 => mount.unlink(parent, name, ROOT).await.or(mount.rmdir(parent, name, ROOT).await),
        17 | 18 if number % 5 == 0 => mount.set_flag(any.id, filesystem::Flag::Immutable, number % 4 != 0, ROOT).await,
        17 => set(any.id, SetAttr { uid: Some(number), gid: Some(7), mode: Some(number), ..none }).await,
        18 if number % 3 == 0 => mount.remove_xattr(any.id, b"user.a", ROOT).await,
        18 => mount.set_xattr(any.id, b"user.a", &new, 0, ROOT).await,
        _ => mount.set_xattr(directory, b"system.posix_acl_default", ACL, 0, ROOT).await,
    };
    assert!(!matches!(outcome, Err(Errno::EIO | Errno::ENOSPC)), "{outcome:?}");
    Ok(())
}

impl Rig {
    async fn start() -> Result<Self> {
        let memory = testing::Cluster::start(small_cluster()).await?;
        let settings = MdsSettings::new(memory.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
        let rig = Self { cluster: memory.connect().await?, _memory: memory };
        tokio::spawn(mds::run(settings, drop, std::future::pending()));
        for line in ["fs volume create home", "fs subvolume create home east 1G"] {
            rig.cluster.command_line(&line.split(' ').collect::<Vec<_>>(), "").await?;
        }
        Ok(rig)
    }

    async fn mounted<T>(&self, name: &str, work: impl AsyncFnOnce(&FileSystem) -> Result<T>) -> Result<T> {
        self.mounted_as("", name, work).await
    }

    async fn mounted_as<T>(
        &self,
        session: &str,
        name: &str,
        work: impl AsyncFnOnce(&FileSystem) -> Result<T>,
    ) -> Result<T> {
        let mut options = MountOptions::default();
        (options.path, options.session_name) = (format!("/volumes/{name}"), session.to_owned());
        let mount = FileSystem::mount(&self.cluster, "home", options).await?;
        let outcome = Box::pin(work(&mount)).await;
        mount.unmount().await?;
        outcome
    }

    async fn content(&self, name: &str) -> Result<Content> {
        self.mounted(name, async |mount| {
            let (mut content, mut first_paths) = (Content::new(), BTreeMap::new());
            for (path, _, Attr { id, kind, mode, nlink, uid, gid, rdev, size, atime, mtime, .. }) in walk(mount).await?
            {
                let (mut hash, mut names) = (DefaultHasher::new(), mount.list_xattrs(id, ROOT).await?);
                names.sort();
                for name in names {
                    (mount.get_xattr(id, &name, ROOT).await?, name).hash(&mut hash);
                }
                if kind == FileKind::File {
                    let file = mount.open(id, O_RDONLY, ROOT).await?;
                    mount.read(file, 0, usize::MAX).await?.hash(&mut hash);
                    mount.close(file).await?;
                }
                let (link, first) = (mount.readlink(id).await, first_paths.entry(id).or_insert(path.clone()));
                let attributes = (kind, mode, nlink, uid, gid, rdev, size, atime, mtime, link, first);
                content.insert(path, format!("{attributes:?} {:x}", hash.finish()));
            }
            Ok(content)
        })
        .await
    }

    /// Returns the bytes that were sent. The sync is dropped and fenced if it is polled more than `polls` times.
    async fn sync_for(&self, from: &str, to: &str, mut polls: u64) -> Result<Option<u64>> {
        let (cluster, meter) = (self.cluster.connect_again().await?, Meter::new(None));
        let source = Record::find(&cluster, "home", Some(from)).await?;
        let mut sync = volume::sync(source, (&cluster, "home", Some(to)), None, &meter).boxed_local();
        let limited = std::future::poll_fn(move |context| {
            polls -= 1;
            if polls == 0 { Poll::Ready(None) } else { sync.poll_unpin(context).map(Some) }
        });
        match limited.await {
            Some(outcome) => outcome.map(|_| Some(meter.transferred())),
            None => self.cluster.blocklist(cluster.client_id()).await.map(|_| None),
        }
    }

    async fn sync(&self, from: &str, to: &str) -> Result<u64> {
        let bytes = self.sync_for(from, to, u64::MAX).await?.unwrap();
        assert_eq!(self.content(from).await?, self.content(to).await?);
        Ok(bytes)
    }

    async fn change(&self, name: &str, operation: Operation) -> Result<()> {
        let (cluster, resource) = (self.cluster.connect_again().await?, format!("volume:home/{name}").parse()?);
        Box::pin(change_role(&cluster, &resource, operation)).await.map(drop)
    }

    /// Syncs with ever more polls, until one sync has left a half-applied copy or has ended.
    async fn interrupt(&self, from: &str, to: &str, random: &mut SeededRandom) -> Result<bool> {
        let mut polls = 1 + random.below(100);
        while self.sync_for(from, to, polls).await?.is_none() {
            let target = Record::find(&self.cluster, "home", Some(to)).await?.replica().await?;
            if target.checkpoint()?.is_some() {
                return Ok(true);
            }
            polls += 1 + random.below(150);
        }
        Ok(false)
    }
}

async fn run_model(seed: Seed) -> Result<()> {
    let (rig, mut random, [mut primary, mut secondary]) =
        (Rig::start().await?, SeededRandom::new(seed), ["east", "west"]);
    let (mut complete, mut interruptions) = (Vec::new(), 0);
    // Whole cycles, and a last round that completes its sync.
    for round in 0..=6 * count(2, 6) {
        let mutate = async |mount: &FileSystem| {
            for _ in 0..if round == 0 { 40 } else { 12 } {
                mutate(mount, &mut random).await?;
            }
            Ok(())
        };
        rig.mounted(primary, mutate).await?;
        complete.push(rig.content(primary).await?);
        if round % 6 >= 2 {
            interruptions += u64::from(rig.interrupt(primary, secondary, &mut random).await?);
        }
        match round % 6 {
            1 => {
                rig.change(primary, Operation::Demote).await?;
                rig.sync(primary, secondary).await?;
                rig.change(secondary, Operation::Promote { force: false }).await?;
                (primary, secondary) = (secondary, primary);
            }
            3 => continue,
            4 => {
                rig.change(secondary, Operation::Promote { force: true }).await?;
                assert!(complete.contains(&rig.content(secondary).await?), "round {round} has promoted a mixed state");
                rig.mounted(primary, async |mount| Ok(write(mount, mount.root(), b"unsent", 0, b"1").await?)).await?;
                rig.change(primary, Operation::Demote).await?;
                (primary, secondary) = (secondary, primary);
                assert!(
                    rig.sync(primary, secondary).await.unwrap_err().message.contains("changes that the source lacks")
                );
                rig.change(secondary, Operation::RequestResync).await?;
            }
            _ => {}
        }
        rig.sync(primary, secondary).await?;
        complete = vec![rig.content(primary).await?];
    }
    assert!(interruptions > 0, "no copy was interrupted");
    for name in [primary, secondary] {
        let admin = VolumeAdmin::open(&rig.cluster, "home", Some(name)).await?;
        assert_eq!((admin.check(false).await?.problem_count, admin.snapshots().await?.len()), (0, 1));
    }
    assert_eq!(Record::find(&rig.cluster, "home", Some(primary)).await?.quota_bytes().await?, 1 << 30);
    Ok(())
}

#[test]
fn a_volume_is_mirrored_exactly_through_interruptions_and_failovers() {
    for_each_seed(0..count(1, 10), |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Box::pin(run_model(seed))).unwrap();
    });
}

#[tokio::test]
async fn a_sync_sends_only_changes_and_never_overwrites_a_client() -> Result<()> {
    let rig = Rig::start().await?;
    let put = async |side, name: &[u8], offset, length| {
        rig.mounted(side, async |mount| Ok(write(mount, mount.root(), name, offset, &vec![1; length]).await?)).await
    };
    put("east", b"big", 0, 9 << 20).await?;
    put("east", b"sparse", 40 * MIB, 4096).await?;
    assert_eq!(rig.sync("east", "west").await?, 9 * MIB + 4096);
    let blocks = rig.mounted("west", async |mount| Ok(mount.lookup(mount.root(), b"sparse", ROOT).await?.blocks));
    assert_eq!(blocks.await?, 8);
    put("east", b"big", 5 * MIB, 4096).await?;
    let rename = async |mount: &FileSystem| {
        let directory = mount.mkdir(mount.root(), b"d", 0o755, 0, ROOT).await?.id;
        Ok(mount.rename(mount.root(), b"big", directory, b"moved", 0, ROOT).await?)
    };
    rig.mounted("east", rename).await?;
    // The written block, and the last one.
    assert_eq!((rig.sync("east", "west").await?, rig.sync("east", "west").await?), (8192, 0));

    // A repair can change a secondary as a mirror's session can.
    let damage = async |side, name: &[u8]| {
        rig.mounted_as(MIRROR_SESSION, side, async |mount| Ok(write(mount, mount.root(), name, 0, b"1").await?)).await
    };
    assert_eq!(put("west", b"stray", 0, 1).await, Err(Errno::EROFS.into()));
    damage("west", b"stray").await?;
    assert!(rig.sync("east", "west").await.unwrap_err().message.contains("changes that the source lacks"));
    assert!(rig.content("west").await?.contains_key("/stray"));
    rig.change("west", Operation::RequestResync).await?;
    assert_eq!(rig.sync("east", "west").await?, 0);

    // Without the primary's snapshot, the secondary is behind and has not diverged.
    let user = VolumeAdmin::open(&rig.cluster, "home", Some("east")).await?;
    let name = user.snapshots().await?.remove(0).name;
    assert!(user.remove_snapshot(&name).await.unwrap_err().message.contains("only `ika mirror`"));
    user.close().await;
    let admin = VolumeAdmin::open_for_mirror(&rig.cluster, "home", Some("east")).await?;
    admin.remove_snapshot(&name).await?;
    assert!(rig.change("east", Operation::Demote).await.unwrap_err().message.contains("unmount it first"));
    admin.close().await;
    assert_eq!(rig.sync("east", "west").await?, 9 * MIB + 4096);

    rig.change("east", Operation::Demote).await?;
    assert_eq!(put("east", b"late", 0, 1).await, Err(Errno::EROFS.into()));
    damage("east", b"late").await?;
    assert!(rig.sync("east", "west").await.unwrap_err().message.contains("changed after its demotion"));
    rig.change("east", Operation::Promote { force: false }).await?;
    rig.sync("east", "west").await?;
    rig.change("west", Operation::Disable { force: false }).await.unwrap_err();
    rig.change("west", Operation::Disable { force: true }).await?;
    assert!(rig.sync("east", "west").await.unwrap_err().message.contains("is not empty"));
    put("west", b"own", 0, 1).await
}

#[tokio::test]
async fn a_mount_of_a_secondary_can_write_as_soon_as_it_is_promoted() -> Result<()> {
    let rig = Rig::start().await?;
    rig.mounted("east", async |mount| Ok(write(mount, mount.root(), b"f", 0, b"1").await?)).await?;
    rig.sync("east", "west").await?;
    rig.mounted("west", async |mount| {
        let file = mount.lookup(mount.root(), b"f", ROOT).await?.id;
        assert_eq!(mount.open(file, O_WRONLY, ROOT).await, Err(Errno::EROFS));
        rig.change("west", Operation::Promote { force: true }).await?;
        Ok(write(mount, mount.root(), b"f", 1, b"2").await?)
    })
    .await
}

#[tokio::test]
async fn an_unwritten_volume_needs_no_resync_after_a_forced_promotion() -> Result<()> {
    let rig = Rig::start().await?;
    let put = async |side, name: &[u8]| {
        rig.mounted(side, async |mount| Ok(write(mount, mount.root(), name, 0, b"1").await?)).await
    };
    put("east", b"old").await?;
    rig.sync("east", "west").await?;
    rig.change("west", Operation::Promote { force: true }).await?;
    put("west", b"new").await?;
    rig.change("east", Operation::Demote).await?;
    rig.sync("west", "east").await?;
    assert_eq!(rig.content("east").await?, rig.content("west").await?);
    Ok(())
}

#[tokio::test]
async fn the_mirror_of_a_root_volume_names_the_subvolumes_that_it_omits() -> Result<()> {
    let rig = Rig::start().await?;
    let root = ["volume:home".parse()?];
    for (job, source, expected) in [("a", "volume:home", &["volume:home/east"][..]), ("b", "volume:home/east", &[])] {
        let spec = serde_json::json!(MirrorSpec::new(source.parse()?, "west"));
        Jobs::new(&rig.cluster).create(job, Definition::new(MirrorJob::KIND, spec, 0), false).await?;
        for wanted in [&root[..], &[]] {
            let omitted = status(&rig.cluster, wanted).await?.into_iter().filter(|row| row.state == "not mirrored");
            assert_eq!(omitted.map(|row| row.resource.to_string()).collect::<Vec<_>>(), expected);
        }
        assert_eq!(subvolume_warning(&rig.cluster, &root[0]).await?.is_none(), expected.is_empty());
    }
    Ok(())
}

#[tokio::test]
async fn a_file_system_is_mirrored_and_fails_over_with_all_its_subvolumes() -> Result<()> {
    let (own, peer) = (Rig::start().await?, Rig::start().await?);
    let whole: crate::Resource = "fs:home".parse()?;
    let sync = async || {
        let (mut failures, meter) = (Vec::new(), Meter::new(None));
        let work =
            crate::file_system::sync((&own.cluster, "home"), (&peer.cluster, "home"), (None, &meter), &mut failures);
        Box::pin(work).await.map(|synced| (synced, failures))
    };
    let change = async |rig: &Rig, operation| Box::pin(change_role(&rig.cluster, &whole, operation)).await;
    assert_eq!(sync().await?, (2, vec![]));
    own.cluster.command_line(&["fs", "subvolume", "create", "home", "later"], "").await?;
    assert!(change(&own, Operation::Demote).await.unwrap_err().message.contains("would lack"));
    assert_eq!(sync().await?, (3, vec![]));
    for name in ["east", "later"] {
        own.mounted(name, async |mount| Ok(write(mount, mount.root(), b"file", 0, name.as_bytes()).await?)).await?;
    }
    change(&peer, Operation::Promote { force: false }).await.unwrap_err();
    assert_eq!(change(&own, Operation::Demote).await?, 3);
    assert_eq!(sync().await?, (3, vec![]));
    assert_eq!(change(&peer, Operation::Promote { force: false }).await?, 3);
    let rows = status(&peer.cluster, std::slice::from_ref(&whole)).await?;
    assert_eq!(rows.iter().map(|row| row.role).collect::<Vec<_>>(), [Some(crate::Role::Primary); 3]);
    for name in ["east", "later"] {
        assert_eq!(own.content(name).await?, peer.content(name).await?);
    }
    Ok(())
}
