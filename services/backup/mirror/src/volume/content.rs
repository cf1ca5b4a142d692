//! Copies the data and the attributes of single inodes, and finds the ranges in which a file has changed.

use std::ops::Range;

use block::nonzero_runs;
use block_transfer::Ranges;
use client::{Error, ErrorKind, Object, ObjectStat, Result, SnapshotId};
use filesystem::{Attr, Credentials, FileKind, FileSystem, Handle, InodeId, OBJECT_BYTES, SetAttr, SetTime};
use futures::{StreamExt, TryStreamExt, stream};
use jobs::Meter;
use nix::libc::{FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, O_EXCL, O_RDONLY, O_WRONLY};

use super::{Volume, tree::is_same_version};

pub(super) static ROOT: &std::sync::LazyLock<Credentials> = &filesystem::COPIER;
/// Each has up to [`READS_AT_ONCE`] objects in memory.
pub(super) const FILES_AT_ONCE: usize = 16;
const READS_AT_ONCE: usize = 2;
/// The objects of one file that are compared at once.
const CHECKS_AT_ONCE: usize = 8;
/// Aligned blocks of this size that hold only zeroes become holes.
const BLOCK_BYTES: u64 = 4096;

fn length(bytes: u64) -> usize {
    usize::try_from(bytes).expect("an object has 4 MiB")
}

/// The ranges of a file that may hold data.
async fn extents(mount: &FileSystem, file: &Attr) -> Result<Ranges> {
    let (mut extents, mut offset) = (Ranges::default(), 0);
    while offset < file.size
        && let Some(data) = mount.next_data(file.id, offset).await?
    {
        offset = data.end;
        extents.insert(data);
    }
    Ok(extents)
}

/// The ranges in which two versions of a file may differ. Each comes with its snapshot of the data pool.
pub(super) async fn changes(
    volume: &Volume,
    (old, from): (&Attr, SnapshotId),
    (new, to): (&Attr, SnapshotId),
) -> Result<Ranges> {
    if is_same_version(old, new) {
        return Ok(Ranges::default());
    }
    let (before, after) = futures::try_join!(extents(&volume.mount, old), extents(&volume.mount, new))?;
    let mut changed = before.clone().without(&after);
    changed.extend(after.clone().without(&before).iter());
    // The last block may still have bytes that a truncation has cut off.
    let last_blocks = [&before, &after].map(|extents| extents.iter().last());
    changed.extend(last_blocks.into_iter().flatten().map(|last| (last.end - 1) / BLOCK_BYTES * BLOCK_BYTES..last.end));
    let compare = async |(offset, name): (u64, String)| {
        let changed = object_changes(&volume.objects.object(name), from, to).await?;
        Ok::<_, Error>((offset, changed))
    };
    let mut objects = stream::iter(volume.mount.data_objects(new.id).await?).map(compare).buffered(CHECKS_AT_ONCE);
    while let Some((offset, ranges)) = objects.try_next().await? {
        changed.extend(ranges.iter().map(|range| offset + range.start..offset + range.end));
    }
    Ok(changed)
}

async fn stat(object: Object) -> Result<Option<ObjectStat>> {
    match object.stat().await {
        Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Ok(None),
        stat => stat.map(Some),
    }
}

async fn object_changes(object: &Object, from: SnapshotId, to: SnapshotId) -> Result<Ranges> {
    let (old, new) = futures::try_join!(stat(object.at(from)), stat(object.at(to)))?;
    let size = [old, new].into_iter().flatten().map(|stat| stat.size).max().unwrap_or(0);
    let (whole, mut changed): (Ranges, _) = (std::iter::once(0..size).collect(), Ranges::default());
    if old.is_none() || new.is_none() {
        return Ok(whole);
    }
    // Each write between the snapshots has left a clone, which knows what it shares with the next version.
    let mut clones = object.clones().await?;
    clones.retain(|record| (from..to).contains(&record.clone));
    for record in &clones {
        changed.extend(whole.clone().without(&record.overlap.iter().map(|it| it.offset..it.end()).collect()).iter());
    }
    Ok(if clones.is_empty() && old != new { whole } else { changed })
}

/// Copies from a snapshot in one mount to the live files of another.
pub(super) struct Files<'a> {
    pub source: &'a FileSystem,
    pub target: &'a FileSystem,
    pub meter: &'a Meter,
}

impl Files<'_> {
    /// Creates a copy of an inode. Except for a directory, the copy is complete afterwards.
    pub async fn create(&self, original: &Attr, parent: InodeId, name: &[u8]) -> Result<InodeId> {
        let mount = self.target;
        let id = match original.kind {
            FileKind::Directory => return Ok(mount.mkdir(parent, name, 0o700, 0, ROOT).await?.id),
            FileKind::Symlink => mount.symlink(parent, name, &self.source.readlink(original.id).await?, ROOT).await?.id,
            FileKind::File => {
                let data = extents(self.source, original).await?;
                let (created, handle) = mount.create(parent, name, 0o600, 0, O_WRONLY | O_EXCL, ROOT).await?;
                let written = self.write(original, handle, &data, false).await;
                written.and(mount.close(handle).await.map_err(Error::from))?;
                self.resize(&mount.getattr(created.id).await?, original.size).await?;
                created.id
            }
            special => mount.mknod(parent, name, special.mode_bits() | 0o600, 0, original.rdev, ROOT).await?.id,
        };
        self.copy_attributes(original, id).await.map(|()| id)
    }

    /// Gives a copy the size of the original, and its data in the changed ranges.
    pub async fn patch(&self, original: &Attr, copy: &Attr, mut changed: Ranges) -> Result<()> {
        self.resize(copy, original.size).await?;
        changed.remove(&(original.size..u64::MAX));
        let holes = changed.clone().without(&extents(self.source, original).await?);
        let handle = self.target.open(copy.id, O_WRONLY, ROOT).await?;
        let write = async {
            for hole in holes.iter() {
                self.punch(handle, hole).await?;
            }
            self.write(original, handle, &changed.without(&holes), true).await
        };
        let written = write.await;
        written.and(self.target.close(handle).await.map_err(Error::from))
    }

    async fn resize(&self, file: &Attr, size: u64) -> Result<()> {
        if file.size != size {
            self.target.setattr(file.id, &SetAttr { size: Some(size), ..SetAttr::default() }, None, ROOT).await?;
        }
        Ok(())
    }

    async fn punch(&self, handle: Handle, range: Range<u64>) -> Result<()> {
        let mode = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE;
        Ok(self.target.fallocate(handle, mode, range.start, range.end - range.start).await?)
    }

    /// Copies ranges, and leaves holes for zeroes. `has_data` says that the target does not read as zeroes there.
    async fn write(&self, original: &Attr, handle: Handle, ranges: &Ranges, has_data: bool) -> Result<()> {
        let source = self.source.open(original.id, O_RDONLY, ROOT).await?;
        let chunks = ranges.iter().flat_map(|range| {
            let starts =
                (range.start / OBJECT_BYTES..range.end.div_ceil(OBJECT_BYTES)).map(|index| index * OBJECT_BYTES);
            starts.map(move |start| start.max(range.start)..(start + OBJECT_BYTES).min(range.end))
        });
        let read = async |chunk: Range<u64>| {
            let data = self.source.read(source, chunk.start, length(chunk.end - chunk.start)).await?;
            Ok::<_, Error>((chunk, data))
        };
        let write = async {
            let (mut chunks, mut done) = (stream::iter(chunks).map(read).buffered(READS_AT_ONCE), 0);
            while let Some((chunk, data)) = chunks.try_next().await? {
                let runs = nonzero_runs(&data, length(BLOCK_BYTES));
                if has_data && runs.first() != Some(&(0..data.len() as u64)) {
                    self.punch(handle, chunk.clone()).await?;
                }
                for run in runs {
                    self.meter.transfer(run.end - run.start).await;
                    self.target
                        .write_at(handle, chunk.start + run.start, &data[length(run.start)..length(run.end)])
                        .await?;
                }
                self.meter.advance(chunk.end - std::mem::replace(&mut done, chunk.end));
            }
            self.meter.advance(original.size - done);
            Ok(())
        };
        let written: Result<()> = write.await;
        written.and(self.source.close(source).await.map_err(Error::from))
    }

    /// Copies the xattrs and ACLs, and then the owner, the mode and the times in one step.
    pub async fn copy_attributes(&self, original: &Attr, id: InodeId) -> Result<()> {
        let names = self.source.list_xattrs(original.id, ROOT).await?;
        // A new inode may have inherited an ACL.
        for name in self.target.list_xattrs(id, ROOT).await?.iter().filter(|name| !names.contains(name)) {
            self.target.remove_xattr(id, name, ROOT).await?;
        }
        for name in &names {
            self.target.set_xattr(id, name, &self.source.get_xattr(original.id, name, ROOT).await?, 0, ROOT).await?;
        }
        let changes = SetAttr {
            mode: (original.kind != FileKind::Symlink).then_some(original.mode),
            uid: Some(original.uid),
            gid: Some(original.gid),
            size: None,
            atime: Some(SetTime::At(original.atime)),
            mtime: Some(SetTime::At(original.mtime)),
        };
        Ok(self.target.setattr(id, &changes, None, ROOT).await.map(drop)?)
    }
}
