//! Copies a snapshot's tree into an empty volume, with owners, modes, times, xattrs, ACLs, holes and hard links.

use std::collections::HashMap;

use filesystem::{Attr, Credentials, Errno, FileKind, FileSystem, Handle, InodeId, Result, SetAttr, SetTime};
use futures::{StreamExt, TryStreamExt, stream};
use nix::libc;

/// Entries of one directory that are copied at once.
const ENTRIES_IN_FLIGHT: usize = 8;
const READ_BYTES: usize = 4 << 20;
/// The shortest run of zeroes that stays a hole.
const HOLE_BYTES: usize = 64 << 10;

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
    let copier = &Copier { from, to, root: Credentials::root() };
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
                    let copy = to.mkdir(directory, &entry.name, 0o700, 0, &copier.root).await?;
                    steps.push(Step::Fill(attributes, copy.id));
                } else if attributes.nlink == 1 {
                    plain.push(copier.copy_file(attributes, directory, entry.name));
                } else if let Some(&copy) = linked.get(&entry.id) {
                    to.link(copy, directory, &entry.name, &copier.root).await?;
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
        let copy = match source.kind {
            FileKind::File => {
                let reader = from.open(source.id, libc::O_RDONLY, root).await?;
                let (copy, writer) = to.create(directory, &name, 0o600, 0, libc::O_WRONLY | libc::O_EXCL, root).await?;
                self.copy_data(reader, writer).await.and(to.close(writer).await).and(from.close(reader).await)?;
                copy
            }
            FileKind::Symlink => to.symlink(directory, &name, &from.readlink(source.id).await?, root).await?,
            kind => to.mknod(directory, &name, kind.mode_bits() | 0o600, 0, source.rdev, root).await?,
        };
        self.copy_attributes(source, copy.id).await.map(|()| copy.id)
    }

    async fn copy_data(&self, reader: Handle, writer: Handle) -> Result<()> {
        let mut offset = 0;
        loop {
            let data = self.from.read(reader, offset, READ_BYTES).await?;
            for chunk in data.chunks(HOLE_BYTES) {
                if chunk.iter().any(|byte| *byte != 0) && self.to.write_at(writer, offset, chunk).await? != chunk.len()
                {
                    return Err(Errno::EIO);
                }
                offset += chunk.len() as u64;
            }
            if data.len() < READ_BYTES {
                return Ok(());
            }
        }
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
