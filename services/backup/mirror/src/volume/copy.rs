//! Gives a volume the content of a snapshot of its peer, or of its own for a rollback.
//!
//! The newest snapshot that both volumes have is the base. It tells which inodes correspond, and each volume tells what
//! it has changed since. The same procedure therefore serves a sync, its continuation, a resync and a rollback.

use std::{collections::HashMap, rc::Rc};

use client::{Error, Result, SnapshotId};
use filesystem::{Attr, FileKind, InodeId, SnapshotInfo};
use futures::{StreamExt, TryStreamExt, stream};
use jobs::Meter;
use mirror_state::{Checkpoint, key};

use super::{
    Volume,
    content::{self, FILES_AT_ONCE, Files},
    entries::Entries,
    tree::{Tree, is_same_version},
};

/// A changed file up to this size is copied whole.
const SMALL_BYTES: u64 = 64 << 10;

/// The base in one volume.
struct Base {
    snapshot: SnapshotInfo,
    tree: Rc<Tree>,
}

async fn changed_by_client(target: &Volume) -> Result<()> {
    target.record.set(key::CHANGED, "").await?;
    let advice = "unmount it, and discard the changes with `ika mirror resync`";
    Err(Error::exists(format!("a client has changed {} although it is a secondary; {advice}", target.record)))
}

pub(super) async fn copy(source: &Volume, target: &Volume, name: &str, meter: &Meter) -> Result<()> {
    let (available, held) = futures::try_join!(source.snapshots(), target.snapshots())?;
    let removed = || Error::not_found(format!("a snapshot that the copy of `{name}` needs has been removed"));
    let position = available.iter().position(|snapshot| snapshot.name == name).ok_or_else(removed)?;
    let (snapshot, stored) = (&available[position], target.replica().await?.checkpoint()?);
    let common = available[..=position].iter().rev().find_map(|base| {
        let twin = held.iter().find(|own| own.name == base.name)?;
        Some((base, twin))
    });
    let is_held = common.is_some_and(|(base, _)| base.name == name);
    if is_held && stored.is_none() {
        return Ok(());
    }
    let bases = match common {
        Some((base, twin)) => Some([
            Base { snapshot: base.clone(), tree: source.scan(base).await? },
            Base { snapshot: twin.clone(), tree: target.scan(twin).await? },
        ]),
        None => None,
    };
    let (wanted, live) = (source.scan(snapshot).await?, target.scan_live().await?);
    if stored.is_none() && target.inspect(&live).await? {
        return changed_by_client(target).await;
    }
    if is_held && bases.as_ref().is_some_and(|[_, twin]| twin.tree.is_same_version(&live) && wanted.is_copied_to(&live))
    {
        return target.record.unset(key::PROGRESS).await;
    }
    // Inode numbers only grow, so those above the floor belong to this copy.
    let floor = stored.filter(|stored| stored.step == name).map(|stored| stored.offset);
    let floor = floor.unwrap_or_else(|| live.nodes.keys().copied().max().unwrap_or(0));
    target.record.set(key::PROGRESS, &Checkpoint::new(name.to_owned(), floor).encode()).await?;
    let files = Files { source: &source.mount, target: &target.mount, meter };
    Box::pin(Transfer { source, target, snapshot, wanted: &wanted, live: &live, files }.run(bases, floor)).await?;
    drop(live);

    // The OSDs cannot tell what has changed since a snapshot that was removed meanwhile. The target has other
    // snapshots if later syncs have run, and this process has then returned with a snapshot of its machine's memory.
    let (own, other) = futures::try_join!(source.snapshots(), target.snapshots())?;
    if !own.contains(snapshot) || common.is_some_and(|(base, _)| !own.contains(base)) || other != held {
        target.record.set(key::PROGRESS, &Checkpoint::default().encode()).await?;
        return Err(removed());
    }
    let is_rollback = std::ptr::eq(source, target);
    if !is_rollback {
        // The next inspection needs a snapshot with the present ctimes.
        if is_held {
            target.admin.remove_snapshot(name).await?;
        }
        target.admin.create_snapshot(name).await?;
    }
    if !wanted.is_copied_to(&target.scan_live().await?) {
        if !is_rollback {
            target.admin.remove_snapshot(name).await?;
        }
        return changed_by_client(target).await;
    }
    target.record.unset(key::PROGRESS).await
}

struct Transfer<'a> {
    source: &'a Volume,
    target: &'a Volume,
    snapshot: &'a SnapshotInfo,
    wanted: &'a Tree,
    live: &'a Tree,
    files: Files<'a>,
}

/// An inode that exists in both volumes and has changed in at least one: its attributes in the base and now, in each.
struct Patch<'a> {
    source: (&'a Attr, &'a Attr),
    target: (&'a Attr, &'a Attr),
}

impl Transfer<'_> {
    async fn run(&self, bases: Option<[Base; 2]>, floor: u64) -> Result<()> {
        let Self { wanted, live, files, .. } = self;
        let (mut pairs, mut patches) = (HashMap::new(), Vec::new());
        if let Some([source, target]) = &bases {
            pairs = source.tree.match_paths(&target.tree);
            pairs.retain(|ino, twin| wanted.nodes.contains_key(ino) && live.nodes.contains_key(twin));
            let versions = pairs.iter().map(|(&ino, &twin)| Patch {
                source: (source.tree.attr(ino), wanted.attr(ino)),
                target: (target.tree.attr(twin), live.attr(twin)),
            });
            patches.extend(
                versions.filter(|it| [it.source, it.target].iter().any(|(old, new)| !is_same_version(old, new))),
            );
        }
        let is_stale = |ino: &&u64| !pairs.contains_key(ino);
        let mut stale: Vec<u64> = wanted.directories.iter().filter(is_stale).copied().collect();
        pairs.insert(wanted.directories[0], live.directories[0]);
        wanted.adopt(live, &mut pairs, floor);
        let (directories, patches): (Vec<_>, Vec<_>) =
            patches.into_iter().partition(|patch| patch.source.1.kind == FileKind::Directory);
        stale.extend(directories.iter().map(|patch| patch.source.1.id.ino));
        let new = wanted.nodes.iter().filter(|(ino, _)| !pairs.contains_key(ino)).map(|(_, node)| &node.attr);
        let copied = new.chain(patches.iter().map(|patch| patch.source.1)).filter(|attr| attr.kind == FileKind::File);
        files.meter.expect(copied.map(|attr| attr.size).fold(0, u64::saturating_add));

        stale.extend(Entries::new(wanted, live, &mut pairs, files).arrange().await?);
        if let Some(bases) = &bases {
            let patch = |patch| Box::pin(self.patch(patch, bases));
            stream::iter(patches).map(patch).buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
        }
        // Last, because a change of its entries sets a directory's time.
        stale.sort_unstable();
        stale.dedup();
        let finish = |ino: u64| files.copy_attributes(wanted.attr(ino), InodeId::live(pairs[&ino]));
        stream::iter(stale).map(finish).buffer_unordered(FILES_AT_ONCE).try_collect().await
    }

    async fn patch(&self, Patch { source, target }: Patch<'_>, [base, twin]: &[Base; 2]) -> Result<()> {
        let (wanted, id) = (source.1, target.1.id);
        let work = async {
            if wanted.kind == FileKind::File {
                let mut changed = std::iter::once(0..wanted.size).collect();
                if wanted.size > SMALL_BYTES {
                    let [from, to, own] =
                        [&base.snapshot, self.snapshot, &twin.snapshot].map(|it| SnapshotId(it.data_snapshot));
                    changed = content::changes(self.source, (source.0, from), (wanted, to)).await?;
                    let undone = content::changes(self.target, (target.0, own), (target.1, SnapshotId::HEAD)).await?;
                    changed.extend(undone.iter());
                }
                self.files.patch(wanted, target.1, changed).await?;
            }
            self.files.copy_attributes(wanted, id).await
        };
        work.await.map_err(|error| error.context(format!("update the copy of inode {}", wanted.id.ino)))
    }
}
