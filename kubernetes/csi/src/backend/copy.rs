//! Copies a snapshot's tree into a new volume, with owners, modes, times, xattrs, ACLs, holes and hard links.
//!
//! An interrupted copy can be resumed. A file gets its times last, so those mark it as complete.

use std::collections::HashMap;

use filesystem::{Attr, Credentials, Errno, FileKind, FileSystem, Handle, InodeId, Result, SetAttr, SetTime};
use futures::{StreamExt, TryStreamExt, stream};
use nix::libc;

/// Entries of one directory that are copied at once.
const ENTRIES_IN_FLIGHT: usize = 8;
const READ_BYTES: usize = 4 << 20;
/// The shortest run of zeroes that stays a hole.
const HOLE_BYTES: usize = 64 << 10;
static ZEROES: [u8; HOLE_BYTES] = [0; HOLE_BYTES];
/// A large file records its progress after this much data.
const CHECKPOINT_BYTES: usize = 256 << 20;
/// The offset up to which an incomplete file is durable, in decimal.
const CHECKPOINT_XATTR: &[u8] = b"user.ika.csi.copied";

enum Step {
    Fill(Attr, InodeId),
    /// Follows the directory's entries, which would otherwise change its times and inherit its default ACL.
    Finish(Attr, InodeId),
}

struct Copier<'a> {
    from: &'a FileSystem,
    to: &'a FileSystem,
    root: Credentials,
}

pub(super) async fn copy_tree(from: &FileSystem, to: &FileSystem) -> Result<()> {
    let copier = &Copier { from, to, root: filesystem::COPIER.clone() };
    let mut steps = vec![Step::Fill(from.getattr(from.root()).await?, to.root())];
    // The copies of the files that have several names.
    let mut linked: HashMap<InodeId, InodeId> = HashMap::new();
    while let Some(step) = steps.pop() {
        let (source, directory) = match step {
            Step::Fill(source, directory) => (source, directory),
            Step::Finish(source, directory) => {
                copier.copy_attributes(source, directory).await?;
                continue;
            }
        };
        steps.push(Step::Finish(source, directory));
        let mut position = 0;
        loop {
            let page = from.read_dir(source.id, position, &copier.root).await?;
            let Some(last) = page.last() else { break };
            position = last.next;
            let mut plain = Vec::new();
            for entry in page.into_iter().filter(|entry| entry.name != b"." && entry.name != b"..") {
                let attributes = from.getattr(entry.id).await?;
                if attributes.kind == FileKind::Directory {
                    let copy = match to.mkdir(directory, &entry.name, 0o700, 0, &copier.root).await {
                        Err(Errno::EEXIST) => to.lookup(directory, &entry.name, &copier.root).await?,
                        created => created?,
                    };
                    steps.push(Step::Fill(attributes, copy.id));
                } else if attributes.nlink == 1 {
                    plain.push(copier.copy_file(attributes, directory, entry.name));
                } else if let Some(&copy) = linked.get(&entry.id) {
                    match to.link(copy, directory, &entry.name, &copier.root).await {
                        Ok(_) | Err(Errno::EEXIST) => {}
                        Err(errno) => return Err(errno),
                    }
                } else {
                    linked.insert(entry.id, copier.copy_file(attributes, directory, entry.name).await?);
                }
            }
            stream::iter(plain).buffer_unordered(ENTRIES_IN_FLIGHT).try_collect::<Vec<_>>().await?;
        }
    }
    Ok(())
}

impl Copier<'_> {
    /// Copies anything but a directory.
    async fn copy_file(&self, source: Attr, directory: InodeId, name: Vec<u8>) -> Result<InodeId> {
        let Self { from, to, root } = self;
        let created = match source.kind {
            FileKind::Symlink => to.symlink(directory, &name, &from.readlink(source.id).await?, root).await,
            kind => to.mknod(directory, &name, kind.mode_bits() | 0o600, 0, source.rdev, root).await,
        };
        let (copy, start) = match created {
            Err(Errno::EEXIST) => {
                let found = to.lookup(directory, &name, root).await?;
                if (found.mtime, found.atime, found.size) == (source.mtime, source.atime, source.size) {
                    return Ok(found.id);
                }
                (found.id, self.checkpoint(found).await?)
            }
            created => (created?.id, 0),
        };
        if source.kind == FileKind::File && source.size > 0 {
            let reader = from.open(source.id, libc::O_RDONLY, root).await?;
            let writer = to.open(copy, libc::O_WRONLY, root).await?;
            let copied = self.copy_data((source, reader), (copy, writer), start).await;
            copied.and(to.close(writer).await).and(from.close(reader).await)?;
        }
        self.copy_attributes(source, copy).await.map(|()| copy)
    }

    async fn checkpoint(&self, copy: Attr) -> Result<u64> {
        match self.to.get_xattr(copy.id, CHECKPOINT_XATTR, &self.root).await {
            Err(Errno::ENODATA) => Ok(0),
            text => Ok(String::from_utf8_lossy(&text?).parse().unwrap_or(0)),
        }
    }

    async fn copy_data(
        &self,
        (source, reader): (Attr, Handle),
        (copy, writer): (InodeId, Handle),
        mut offset: u64,
    ) -> Result<()> {
        let Self { from, to, root } = self;
        let (mut has_checkpoint, mut unrecorded) = (offset > 0, 0);
        while offset < source.size
            && let Some(range) = from.next_data(source.id, offset).await?
        {
            offset = range.start;
            let length = usize::try_from(range.end - offset).unwrap_or(READ_BYTES).min(READ_BYTES);
            let data = from.read(reader, offset, length).await?;
            if data.is_empty() {
                return Err(Errno::EIO);
            }
            for chunk in data.chunks(HOLE_BYTES) {
                if *chunk != ZEROES[..chunk.len()] && to.write_at(writer, offset, chunk).await? != chunk.len() {
                    return Err(Errno::EIO);
                }
                offset += chunk.len() as u64;
            }
            unrecorded += data.len();
            if unrecorded >= CHECKPOINT_BYTES {
                to.fsync(writer).await?;
                to.set_xattr(copy, CHECKPOINT_XATTR, offset.to_string().as_bytes(), 0, root).await?;
                (has_checkpoint, unrecorded) = (true, 0);
            }
        }
        if has_checkpoint {
            to.remove_xattr(copy, CHECKPOINT_XATTR, root).await?;
        }
        Ok(())
    }

    async fn copy_attributes(&self, source: Attr, copy: InodeId) -> Result<()> {
        let Self { from, to, root } = self;
        // A change of the owner or the size clears set-id bits and file capabilities, so it comes first.
        let size = (source.kind == FileKind::File).then_some(source.size);
        let owner = SetAttr { uid: Some(source.uid), gid: Some(source.gid), size, ..SetAttr::default() };
        to.setattr(copy, &owner, None, root).await?;
        for name in from.list_xattrs(source.id, root).await? {
            to.set_xattr(copy, &name, &from.get_xattr(source.id, &name, root).await?, 0, root).await?;
        }
        let mode = (source.kind != FileKind::Symlink).then_some(source.mode);
        let (atime, mtime) = (Some(SetTime::At(source.atime)), Some(SetTime::At(source.mtime)));
        to.setattr(copy, &SetAttr { mode, atime, mtime, ..SetAttr::default() }, None, root).await.map(drop)
    }
}
