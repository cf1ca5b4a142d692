//! Backs up a snapshot of a volume in one scan.
//!
//! A file is unchanged if the last backup has the same inode number and ctime at its path; the MDS increases the ctime
//! with every change. Of a large file that has changed, only the objects that differ between the snapshots are read.
//! Both hold only while the volume has the snapshot of that backup. Otherwise every file is read and compared.

use std::cell::RefCell;

use backup_repository::{BlobKind, Node, NodeKind, PagedTree, TreeBuilder, Xattr};
use client::{Error, ErrorKind, Pool, Result, SnapshotId};
use filesystem::{
    Attr, Credentials, DirEntry, Errno, FileKind, FileSystem, InodeId, OBJECT_BYTES, SnapshotInfo, VolumeAdmin,
};
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};

use super::{
    DIRECTORIES_AT_ONCE, ENTRIES_AT_ONCE, FILES, FILES_AT_ONCE, KINDS, PROPERTIES, Properties, Volume,
    chunks::Changed,
    links::Links,
    list,
    sizes::{self, SIZES},
    stored_time,
};
use crate::{
    Backup, base_snapshots,
    contents::{DOCUMENT_VERSION, DOCUMENT_VERSION_2},
    lines::{LineWriter, short_hash},
    saver::{FILE_CHUNK_BYTES, Saver, VARIABLE_SUFFIX, note_cleanup, snapshot_removed, to_json},
};

pub(crate) async fn save(saver: &Saver<'_>, file_system: &str, subvolume: Option<&str>) -> Result<Backup> {
    let volume = Volume::find(saver.cluster, file_system, subvolume).await?;
    let admin = volume.admin(saver.cluster).await?;
    let work = async {
        let names = admin.snapshots().await?.into_iter().map(|snapshot| snapshot.name);
        for name in base_snapshots::surplus(saver.repository.id(), names) {
            note_cleanup(admin.remove_snapshot(&name).await);
        }
        let snapshot = admin.create_snapshot(&saver.snapshot_name()).await?;
        let outcome = save_snapshot(saver, &volume, &admin, &snapshot).await;
        let remove_unneeded = async {
            let Ok(backup) = &outcome else { return admin.remove_snapshot(&snapshot.name).await };
            for old in admin.snapshots().await? {
                let is_unneeded = old.number <= snapshot.number && old.number != backup.summary.snapshot;
                if is_unneeded && saver.supersedes(&old.name).await? {
                    admin.remove_snapshot(&old.name).await?;
                }
            }
            Ok(())
        };
        note_cleanup(remove_unneeded.await);
        outcome
    };
    let outcome = work.await;
    admin.close().await;
    outcome
}

/// The name of a backup's snapshot has random digits. Stored backups depend on this function.
fn token_of(SnapshotInfo { name, created, .. }: &SnapshotInfo) -> u64 {
    short_hash(format!("{name} {} {}", created.seconds, created.nanoseconds).as_bytes())
}

async fn save_snapshot(
    saver: &Saver<'_>,
    volume: &Volume,
    admin: &VolumeAdmin,
    snapshot: &SnapshotInfo,
) -> Result<Backup> {
    let (cluster, origin) = (saver.cluster, format!("volume {}", volume.id()));
    let backup_of = |other: &SnapshotInfo| {
        let token = Some(token_of(other));
        saver.earlier(&origin).rfind(|it| (it.summary.snapshot, it.summary.token) == (other.number, token))
    };
    let is_base = |other: &SnapshotInfo| other.data_snapshot <= snapshot.data_snapshot && backup_of(other).is_some();
    let base = admin.snapshots().await?.into_iter().rfind(is_base);
    let previous = base.as_ref().and_then(backup_of).or_else(|| saver.earlier(&origin).next_back());
    let old = saver.entry_of(previous, FILES).await?;
    saver.meter.expect(admin.status().await?.bytes);
    let pool = cluster.map().pools.get(&volume.0.data_pool).map(|pool| pool.name.clone());
    let pool = cluster.pool(&pool.ok_or_else(|| Error::not_found("the volume's data pool does not exist"))?).await?;
    let (objects, mount) = (pool.namespace(volume.0.namespace()), volume.mount(cluster, true).await?);
    let scan = Scan {
        saver,
        mount: &mount,
        objects,
        snapshot,
        base: base.as_ref(),
        may_be_wrong: previous.is_some_and(|backup| backup.summary.token.is_none()),
        root: filesystem::COPIER.clone(),
        links: RefCell::default(),
    };
    let mut sizes = LineWriter::new(saver, SIZES);
    let files = Box::pin(scan.volume(old, &mut sizes)).await;
    let unmounted = mount.unmount().await;
    let remaining = admin.snapshots().await?;
    if !base.iter().chain([snapshot]).all(|needed| remaining.contains(needed)) {
        return Err(snapshot_removed());
    }
    let files = files?;
    unmounted?;
    let version = if saver.has_omissions() { DOCUMENT_VERSION_2 } else { DOCUMENT_VERSION };
    let properties = to_json(&Properties { version, quota_bytes: volume.0.quota_bytes });
    let root = vec![files, sizes.finish().await?, saver.save_file(PROPERTIES, properties).await?];
    let suffix = if saver.may_cut_by_content(u64::MAX) { VARIABLE_SUFFIX } else { "" };
    // The snapshots of a mirror's secondary are identical until its next sync. The base then stays, so that backups
    // with the same content have the same number.
    let kept = base.as_ref().filter(|base| base.data_snapshot == snapshot.data_snapshot).unwrap_or(snapshot);
    saver.commit(root, origin + suffix, Some((kept.number, token_of(kept)))).await
}

struct Scan<'a> {
    saver: &'a Saver<'a>,
    mount: &'a FileSystem,
    /// The volume's namespace in its data pool.
    objects: Pool,
    snapshot: &'a SnapshotInfo,
    /// The snapshot of the last backup. Without it, that backup says nothing about the volume's files.
    base: Option<&'a SnapshotInfo>,
    /// Whether the last backup is of an earlier release, and may have inherited wrong chunks.
    may_be_wrong: bool,
    root: Credentials,
    links: RefCell<Links>,
}

/// A directory whose subdirectories are not all saved yet.
struct Open {
    node: Node,
    path: String,
    saved: TreeBuilder,
    /// The directory in the last backup.
    old: PagedTree,
    waiting: Vec<DirEntry>,
    /// The subdirectories whose files are saved.
    opened: Vec<Open>,
}

fn in_directory(path: &str, error: Error) -> Error {
    error.context(format!("`{}/`", path.escape_debug()))
}

impl Scan<'_> {
    /// Without recursion, because a tree can have any depth.
    async fn volume(&self, old: Option<Node>, sizes: &mut LineWriter<'_>) -> Result<Node> {
        let id = InodeId { snapshot: self.snapshot.number, ..self.mount.root() };
        let _preloaded = self.mount.preload(id).await?;
        let entry = DirEntry { name: FILES.into(), id, kind: FileKind::Directory, next: 0 };
        let mut stack = vec![self.open(&entry, old, String::new()).await?];
        loop {
            let top = stack.last_mut().expect("the loop ends with the root");
            if let Some(child) = top.opened.pop() {
                stack.push(child);
            } else if !top.waiting.is_empty() {
                self.open_some(top).await?;
            } else {
                let node = self.close(stack.pop().expect("the stack has a top"), sizes).await?;
                match stack.last_mut() {
                    Some(parent) => parent.saved.push(node)?,
                    None => return Ok(node),
                }
            }
        }
    }

    /// Opens the next subdirectories together, so that small ones do not wait for each other's round trips.
    async fn open_some(&self, parent: &mut Open) -> Result<()> {
        let (mut opening, mut entries) = (Vec::new(), 0);
        while opening.len() < DIRECTORIES_AT_ONCE
            && entries < ENTRIES_AT_ONCE
            && let Some(entry) = parent.waiting.pop()
        {
            let old = parent.old.find(&entry.name)?;
            let path = format!("{}/{}", parent.path, String::from_utf8_lossy(&entry.name));
            entries += self.mount.getattr(entry.id).await.map_err(|errno| in_directory(&path, errno.into()))?.size;
            opening.push(async move { self.open(&entry, old, path).await });
        }
        parent.opened = try_join_all(opening).await?;
        Ok(())
    }

    async fn close(&self, Open { mut node, saved, .. }: Open, sizes: &mut LineWriter<'_>) -> Result<Node> {
        let saved = sizes::record(sizes, &node, saved).await?;
        node.subtree = Some(self.saver.writer.save_entries(saved).await?);
        Ok(node)
    }

    /// Saves everything in a directory except its subdirectories, and omits the files whose data is damaged.
    async fn open(&self, directory: &DirEntry, old: Option<Node>, path: String) -> Result<Open> {
        let (node, mut files, old) = futures::try_join!(
            self.node(directory, old.as_ref()),
            list(self.mount, directory.id),
            self.saver.old_tree(old.as_ref().and_then(|old| old.subtree)),
        )
        .map_err(|error| in_directory(&path, error))?;
        // Lookups in the last backup are fast in this order.
        files.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let waiting = files.extract_if(.., |entry| entry.kind == FileKind::Directory).collect();
        let save = async |entry: DirEntry| {
            let shown = || format!("`{}`", format!("{path}/{}", String::from_utf8_lossy(&entry.name)).escape_debug());
            let old = old.find(&entry.name)?;
            match Box::pin(self.node(&entry, old.as_ref())).await.map_err(|error| error.context(shown())) {
                Err(error) if error.kind == ErrorKind::Damaged => {
                    self.saver.omit(error);
                    Ok(None)
                }
                outcome => outcome.map(Some),
            }
        };
        let mut saved = TreeBuilder::default();
        let add = |node: Option<Node>| std::future::ready(node.map_or(Ok(()), |node| saved.push(node)));
        stream::iter(files).map(save).buffer_unordered(FILES_AT_ONCE).try_for_each(add).await?;
        Ok(Open { node, path, saved, old, waiting, opened: Vec::new() })
    }

    async fn node(&self, entry: &DirEntry, old: Option<&Node>) -> Result<Node> {
        let attr = self.mount.getattr(entry.id).await?;
        let (_, kind) = KINDS.into_iter().find(|(kind, _)| *kind == attr.kind).expect("the table has all kinds");
        let mut node = Node::new(&entry.name[..], kind, attr.mode);
        (node.mtime, node.atime, node.ctime) =
            (stored_time(attr.mtime), stored_time(attr.atime), stored_time(attr.ctime));
        (node.uid, node.gid, node.inode, node.device) = (attr.uid, attr.gid, attr.id.ino, attr.rdev);
        node.links = if kind == NodeKind::Dir { 0 } else { attr.nlink.into() };
        node.size = if kind == NodeKind::File { attr.size } else { 0 };
        let old = old.filter(|old| old.kind() == kind);
        let unchanged = old.filter(|old| {
            (old.inode, old.ctime, old.mtime, old.size) == (node.inode, node.ctime, node.mtime, node.size)
        });
        let is_reusable =
            |old: &&Node| self.base.is_some() && self.saver.repository.has_all(BlobKind::Data, old.blobs());
        if let Some(old) = unchanged.filter(is_reusable) {
            (node.content, node.extended_attributes) = (old.content.clone(), old.extended_attributes.clone());
            node.set_link_target(old.link_target());
            self.saver.meter.advance(node.size);
            return Ok(node);
        }
        let mut names = self.mount.list_xattrs(entry.id, &self.root).await?;
        names.sort();
        for name in names {
            node.extended_attributes.push(Xattr::new(&name, self.mount.get_xattr(entry.id, &name, &self.root).await?));
        }
        match kind {
            NodeKind::Symlink => node.set_link_target(&self.mount.readlink(entry.id).await?),
            NodeKind::File if attr.size > 0 => {
                let shared = self.links.borrow_mut().visit(node.inode, node.links, node.size);
                let mut unread = node.size;
                let read = || {
                    unread = 0;
                    Box::pin(self.content(&attr, old, unchanged.is_some()))
                };
                node.content = Some(shared.get_or_try_init(read).await?.clone());
                self.saver.meter.advance(unread);
            }
            _ => {}
        }
        Ok(node)
    }

    async fn content(
        &self,
        attr: &Attr,
        old: Option<&Node>,
        seems_unchanged: bool,
    ) -> Result<Vec<backup_repository::Id>> {
        let mut file = Changed { size: attr.size, data: Vec::new(), old, unchanged: Vec::new(), compared: Vec::new() };
        let mut offset = 0;
        if attr.size <= FILE_CHUNK_BYTES {
            offset = attr.size;
            file.data.push(0..attr.size);
        }
        while offset < attr.size
            && let Some(data) = self.mount.next_data(attr.id, offset).await?
        {
            offset = data.end;
            match file.data.last_mut() {
                // A hole that is shorter than a chunk saves no read.
                Some(last) if data.start < last.end + FILE_CHUNK_BYTES => last.end = data.end,
                _ => file.data.push(data),
            }
        }
        if old.is_some_and(|old| old.inode == attr.id.ino && old.size.min(attr.size) > OBJECT_BYTES) {
            file.unchanged = self.unchanged_objects(attr.id).await?;
        }
        let handle = self.mount.open(attr.id, nix::libc::O_RDONLY, &self.root).await?;
        let read = async |offset, length| Ok(self.mount.read(handle, offset, length).await?);
        let save = async {
            if self.base.is_none() && attr.size > FILE_CHUNK_BYTES && old.is_some_and(|old| old.inode == attr.id.ino) {
                let differing = Box::pin(file.compare(self.saver, &read)).await?;
                self.saver.note_corrected(if self.may_be_wrong && seems_unchanged { differing } else { 0 });
            }
            file.save(self.saver, &read).await
        };
        let content = save.await;
        let closed = self.mount.close(handle).await;
        content.and_then(|content| Ok(closed.map(|()| content)?))
    }

    /// The offsets of the file's objects that are the same in both snapshots, and lie wholly within its data.
    async fn unchanged_objects(&self, id: InodeId) -> Result<Vec<u64>> {
        let Some(base) = self.base else { return Ok(Vec::new()) };
        let mut before: Vec<(u64, String)> =
            match self.mount.data_objects(InodeId { snapshot: base.number, ..id }).await {
                Err(Errno::ESTALE | Errno::ENOENT) => return Ok(Vec::new()),
                objects => objects?.collect(),
            };
        let mut now: Vec<(u64, String)> = self.mount.data_objects(id).await?.collect();
        // The last object may still have bytes that a truncation has cut off.
        before.pop();
        now.pop();
        now.retain(|object| before.binary_search(object).is_ok());
        let (from, to) = (SnapshotId(base.data_snapshot), SnapshotId(self.snapshot.data_snapshot));
        let check = async |(offset, name): (u64, String)| {
            let object = self.objects.object(name);
            let (old, new) = (object.at(from), object.at(to));
            match futures::try_join!(old.stat(), new.stat(), object.clones()) {
                // A write between the snapshots would have left a clone for the first of them.
                Ok((old, new, clones)) => Ok((old == new
                    && clones.iter().all(|record| !(from..to).contains(&record.clone)))
                .then_some(offset)),
                Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            }
        };
        let offsets: Vec<Option<u64>> = stream::iter(now).map(check).buffered(8).try_collect().await?;
        Ok(offsets.into_iter().flatten().collect())
    }
}
