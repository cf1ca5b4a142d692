//! Looking up names, walking paths and listing directories.

use mds_state::{
    Credentials, EXECUTE, Errno, FileKind, Inode, READ, ROOT, SUBVOLUMES_NAME, check_name, format::POSITION_MIN,
    protocol::Outcome,
};

use crate::{
    Attr, DirEntry, FileSystem, InodeId, Result,
    mount::{SUBVOLUMES, TOP, subvolume_root},
};

/// Symbolic links that one path may pass through.
const SYMLINKS_MAX: usize = 40;

impl FileSystem {
    async fn directory(&self, id: InodeId, caller: &Credentials, wanted: u32) -> Result<Inode> {
        let inode = self.inode(id).await.map_err(|errno| match errno {
            Errno::ESTALE if id.snapshot == InodeId::LIVE && id.number() != ROOT => Errno::ENOENT,
            errno => errno,
        })?;
        if !inode.is_directory() {
            return Err(Errno::ENOTDIR);
        }
        inode.check_access(caller, wanted).map(|()| inode)
    }

    fn parent_of(&self, id: InodeId, inode: &Inode) -> InodeId {
        match id.snapshot {
            _ if id == self.root() => id,
            _ if id == SUBVOLUMES => TOP,
            InodeId::SNAPSHOT_DIRECTORY => InodeId::live(id.ino),
            InodeId::LIVE if id.number() == ROOT && id != TOP => SUBVOLUMES,
            InodeId::LIVE => id.sibling(inode.parent),
            _ if id.number() == ROOT || id.ino == self.root().ino => {
                InodeId { snapshot: InodeId::SNAPSHOT_DIRECTORY, ..id }
            }
            _ => id.sibling(inode.parent),
        }
    }

    /// Looks up one name. `.`, `..` and, in a live directory, `.snap` always exist.
    pub async fn lookup(&self, parent: InodeId, name: &[u8], caller: &Credentials) -> Result<Attr> {
        let directory = self.directory(parent, caller, EXECUTE).await?;
        check_name(name)?;
        let id = match name {
            b"." => parent,
            b".." => self.parent_of(parent, &directory),
            _ if parent == SUBVOLUMES => self.find_subvolume(name).await?,
            SUBVOLUMES_NAME if parent == TOP => SUBVOLUMES,
            _ if parent.snapshot == InodeId::LIVE && self.mount.names_snapshots(name) => {
                InodeId { snapshot: InodeId::SNAPSHOT_DIRECTORY, ..parent }
            }
            _ if parent.snapshot == InodeId::SNAPSHOT_DIRECTORY => {
                let snapshot =
                    self.snapshots(parent).await?.into_iter().find(|snapshot| snapshot.name.as_bytes() == name);
                InodeId { snapshot: snapshot.ok_or(Errno::ENOENT)?.number, ..parent }
            }
            _ => {
                let (number, inode) = self.volume(parent)?.lookup(parent.snapshot, parent.number(), name).await?;
                return Ok(Attr::of(parent.sibling(number), &inode));
            }
        };
        self.getattr(id).await.map_err(|errno| if errno == Errno::ESTALE { Errno::ENOENT } else { errno })
    }

    /// The parent of a directory. Unlike a lookup of `..`, it needs no lease on that parent.
    #[doc(hidden)]
    pub async fn parent(&self, id: InodeId) -> Result<InodeId> {
        Ok(self.parent_of(id, &self.peek(id).await?))
    }

    async fn find_subvolume(&self, name: &[u8]) -> Result<InodeId> {
        for refresh in [false, true] {
            let subvolumes = self.mount.backend.subvolumes(refresh).await.map_err(|error| Errno::from(&error))?;
            if let Some(subvolume) = subvolumes.iter().find(|subvolume| subvolume.name.as_bytes() == name) {
                return subvolume_root(subvolume.id);
            }
        }
        Err(Errno::ENOENT)
    }

    /// Resolves a path. A relative path starts at `start`; absolute paths and link targets start at the mount's root.
    pub async fn walk(&self, start: InodeId, path: &[u8], follow_last: bool, caller: &Credentials) -> Result<Attr> {
        // The components that remain, last first. A trailing slash requires a directory, as a final `.` does.
        let push = |remaining: &mut Vec<Vec<u8>>, path: &[u8]| {
            remaining.extend(path.ends_with(b"/").then(Vec::new));
            remaining.extend(path.rsplit(|&byte| byte == b'/').filter(|name| !name.is_empty()).map(<[u8]>::to_vec));
        };
        let first = *path.first().ok_or(Errno::ENOENT)?;
        let mut current = self.getattr(if first == b'/' { self.root() } else { start }).await?;
        let (mut remaining, mut links) = (Vec::new(), 0);
        push(&mut remaining, path);
        while let Some(name) = remaining.pop() {
            if current.kind != FileKind::Directory {
                return Err(Errno::ENOTDIR);
            }
            if name.is_empty() {
                continue;
            }
            let next = self.lookup(current.id, &name, caller).await?;
            if next.kind != FileKind::Symlink || (remaining.is_empty() && !follow_last) {
                current = next;
                continue;
            }
            links += 1;
            if links > SYMLINKS_MAX {
                return Err(Errno::ELOOP);
            }
            let target = self.readlink(next.id).await?;
            if target.starts_with(b"/") {
                current = self.getattr(self.root()).await?;
            }
            push(&mut remaining, &target);
        }
        Ok(current)
    }

    /// Lists a directory from a position: zero, or the `next` of an entry. An empty result is the end.
    ///
    /// The listing starts with `.` and `..`. It returns every entry once that exists from its start to its end.
    pub async fn read_dir(&self, id: InodeId, position: u64, caller: &Credentials) -> Result<Vec<DirEntry>> {
        let inode = self.directory(id, caller, READ).await?;
        let directory = |name: &[u8], id, position: u64| DirEntry {
            name: name.to_vec(),
            id,
            kind: FileKind::Directory,
            next: position + 1,
        };
        let mut entries = vec![directory(b".", id, 0), directory(b"..", self.parent_of(id, &inode), 1)];
        if id == SUBVOLUMES || (id == TOP && position < POSITION_MIN) {
            let subvolumes =
                self.mount.backend.subvolumes(id == SUBVOLUMES).await.map_err(|error| Errno::from(&error))?;
            if id == TOP {
                entries.extend((!subvolumes.is_empty()).then(|| directory(SUBVOLUMES_NAME, SUBVOLUMES, 2)));
            } else {
                for subvolume in subvolumes {
                    let root = subvolume_root(subvolume.id)?;
                    entries.push(directory(subvolume.name.as_bytes(), root, POSITION_MIN + subvolume.id));
                }
            }
        }
        if id.snapshot == InodeId::SNAPSHOT_DIRECTORY {
            for snapshot in self.snapshots(id).await? {
                let (frozen, at) = (InodeId { snapshot: snapshot.number, ..id }, POSITION_MIN + snapshot.number);
                // The directory may be younger than the snapshot.
                if at >= position && (id.number() == ROOT || self.inode(frozen).await.err() != Some(Errno::ESTALE)) {
                    entries.push(directory(snapshot.name.as_bytes(), frozen, at));
                }
            }
        }
        entries.retain(|entry| entry.next > position);
        let mut next = (id != SUBVOLUMES && id.snapshot != InodeId::SNAPSHOT_DIRECTORY).then_some(position);
        while let Some(position) = next {
            let Outcome::Entries { entries: page, next: after } =
                self.volume(id)?.list(id.snapshot, id.number(), position).await?
            else {
                return Err(Errno::EIO);
            };
            next = after.filter(|_| page.is_empty());
            entries.extend(page.into_iter().map(|(position, entry)| DirEntry {
                name: entry.name,
                id: id.sibling(entry.ino),
                kind: entry.kind,
                next: position + 1,
            }));
        }
        Ok(entries)
    }
}
