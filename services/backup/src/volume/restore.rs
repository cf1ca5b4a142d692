//! Restores the files of a backup into a volume.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
};

use backup_repository::{Node, NodeKind, Timestamp};
use block::nonzero_runs;
use client::{Cluster, Error, ErrorKind, Result};
use filesystem::{Attr, Credentials, Errno, FileKind, FileSystem, InodeId, SetAttr, SetTime};
use futures::{StreamExt, TryStreamExt, stream};
use nix::libc::{O_EXCL, O_WRONLY};

use super::{
    DIRECTORIES_AT_ONCE, ENTRIES_AT_ONCE, FILES, FILES_AT_ONCE, KINDS, PROPERTIES, Properties, Volume, find_cut_files,
    stored_time,
};
use crate::{
    listing::nodes_along,
    restore::{HOLE_BYTES, Restorer, already_exists, subtree},
    saver::{READ_BYTES, length},
};

/// Begins the new name of an entry that is in the way and must stay.
const ASIDE_PREFIX: &str = "before-restore-";
/// The permissions of a file or directory until it is complete. They tell it from a client's after an interruption.
const UNFINISHED_MODE: u32 = 0;

/// Creates a missing subvolume. An existing volume must be empty, unless the restore is forced.
pub(crate) async fn restore(
    restorer: &Restorer<'_>,
    cluster: &Cluster,
    file_system: &str,
    subvolume: Option<&str>,
) -> Result<Vec<String>> {
    let contents = restorer.contents;
    let quota_bytes = match contents.document::<Properties>(PROPERTIES).await {
        Err(error) if error.kind == ErrorKind::Damaged && contents.needs_check() => {
            contents.note_loss(error.context("the volume's quota is unknown"));
            0
        }
        properties => properties?.quota_bytes,
    };
    let cut = Box::pin(find_cut_files(contents)).await?;
    let root = contents.entry(FILES)?;
    let path = restorer.options.path.as_deref().unwrap_or_default();
    let part = nodes_along(restorer.repository, subtree(root)?, path).await?;
    let (volume, created) = match (Volume::find(cluster, file_system, subvolume).await, subvolume) {
        (Err(error), Some(name)) if error.kind == ErrorKind::NotFound => {
            cluster.command_line(&["fs", "subvolume", "create", "--", file_system, name], "").await?;
            (Volume::find(cluster, file_system, subvolume).await?, subvolume)
        }
        (Err(error), None) if error.kind == ErrorKind::NotFound => {
            return Err(Error::not_found(format!(
                "file system `{file_system}` does not exist; create it with `ika fs volume create {file_system}`, or \
                 restore into a new subvolume with --to volume:FILE_SYSTEM/NAME"
            )));
        }
        (found, _) => (found?, None),
    };
    let mount = volume.mount(cluster, false).await?;
    let work = async {
        let is_empty = volume.shows_nothing(&mount).await?;
        if !is_empty && !restorer.options.force && part.is_empty() {
            let mut error = already_exists();
            error.message += ". To continue an interrupted restore, add --force --skip-unchanged";
            return Err(error);
        }
        if !is_empty {
            restorer.check_may_overwrite()?;
        }
        let files = Files {
            restorer,
            mount: &mount,
            root: filesystem::COPIER.clone(),
            replaces: !is_empty,
            cut,
            moved: RefCell::default(),
            created: Cell::new(0),
        };
        let steps = match part.split_last() {
            Some((last, parents)) => Box::pin(files.begin_part(parents, last)).await?,
            None => vec![Step::Fill(Directory { id: mount.root(), node: root.clone(), path: String::new() })],
        };
        let outcome = Box::pin(files.run(steps)).await;
        let moved = files.moved.take();
        match outcome {
            Err(error) if !moved.is_empty() => Err(error.context(moved.join("; "))),
            outcome => outcome.map(|()| moved),
        }
    };
    let outcome = work.await;
    let unmounted = mount.unmount().await;
    let mut notes = outcome?;
    unmounted?;
    // Last, because a volume may hold more than its quota.
    if let Some(name) = created.filter(|_| quota_bytes > 0) {
        let quota = quota_bytes.to_string();
        cluster.command_line(&["fs", "subvolume", "resize", "--", file_system, name, &quota], "").await?;
    }
    // A restore of `all` sets the quota afterwards.
    let is_whole = part.is_empty() && !restorer.options.is_part_of_all;
    let differs = is_whole && created.is_none() && volume.0.quota_bytes != quota_bytes;
    notes.extend(differs.then(|| format!("the volume keeps its quota; the original's was {quota_bytes} bytes")));
    Ok(notes)
}

struct Files<'a> {
    restorer: &'a Restorer<'a>,
    mount: &'a FileSystem,
    root: Credentials,
    /// Whether entries with the same names may exist.
    replaces: bool,
    /// The backup's inode numbers of the files that are left out, because they may not be whole.
    cut: HashSet<u64>,
    /// A note for each entry that was renamed, and for each conflict about a directory's permissions.
    moved: RefCell<Vec<String>>,
    /// The number of entries that this call has created.
    created: Cell<u64>,
}

/// A directory of the volume, with its entry in the backup.
struct Directory {
    id: InodeId,
    node: Node,
    path: String,
}

#[expect(clippy::large_enum_variant, reason = "nearly all steps are of the large variant")]
enum Step {
    Fill(Directory),
    /// After everything below the directories, which would change their times and inherit their default ACLs. The
    /// number is that of [`Files::created`] before their entries.
    Finish(Vec<Directory>, u64),
}

/// Directories that are filled together, so that their changes share the commits of the MDS. None is above another.
#[derive(Default)]
struct Batch {
    directories: Vec<Directory>,
    /// The entries that remain to be created, each with the position of its parent in `directories`.
    subdirectories: Vec<(usize, Node)>,
    files: Vec<(usize, Node)>,
}

impl Batch {
    /// The backup has stored the files of a few directories, and then everything below those. Reading in another order
    /// would fetch packs twice.
    fn has_room(&self) -> bool {
        let entries = self.directories.len() + self.subdirectories.len() + self.files.len();
        (entries as u64) < ENTRIES_AT_ONCE
            && (self.subdirectories.is_empty() || self.directories.len() < DIRECTORIES_AT_ONCE)
    }
}

fn at(path: &str, name: &dyn std::fmt::Display, error: Error) -> Error {
    error.context(format!("`{path}/{name}`"))
}

/// A restore sets the time of a file after its data.
fn is_unchanged(found: &Attr, file: &Node) -> bool {
    (found.kind, found.size, stored_time(found.mtime)) == (FileKind::File, file.size, file.mtime)
}

impl Files<'_> {
    /// Creates one entry with its missing parents, and returns the steps that remain. Existing parents stay as they are.
    async fn begin_part(&self, parents: &[Node], last: &Node) -> Result<Vec<Step>> {
        if self.cut.contains(&last.inode) {
            return Ok(Vec::new());
        }
        let mut directory = self.mount.root();
        let mut path = String::new();
        let mut steps = Vec::new();
        for node in parents {
            path += &format!("/{}", node.name);
            directory = match self.mount.lookup(directory, &node.name.0, &self.root).await {
                Ok(found) if found.kind == FileKind::Directory => found.id,
                Ok(_) => return Err(Error::exists(format!("`{path}` exists, and is not a directory"))),
                Err(Errno::ENOENT) => {
                    let id = self.create(directory, node).await?;
                    steps.push(Step::Finish(vec![Directory { id, node: node.clone(), path: path.clone() }], 0));
                    id
                }
                Err(errno) => return Err(errno.into()),
            };
        }
        path += &format!("/{}", last.name);
        match self.mount.lookup(directory, &last.name.0, &self.root).await {
            Ok(_) if !self.restorer.options.force => {
                return Err(Error::exists(format!("`{path}` exists; add --force to replace it")));
            }
            Ok(_) | Err(Errno::ENOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
        let id = self.create(directory, last).await.map_err(|error| error.context(format!("`{path}`")))?;
        steps.extend((last.kind() == NodeKind::Dir).then(|| Step::Fill(Directory { id, node: last.clone(), path })));
        Ok(steps)
    }

    /// Takes the steps from the end.
    async fn run(&self, mut steps: Vec<Step>) -> Result<()> {
        // `finish_directory` then needs the entries that were created below each single directory.
        let is_counted = self.replaces && self.restorer.options.is_part_of_all;
        let mut linked = HashMap::new();
        while let Some(step) = steps.pop() {
            match step {
                Step::Fill(first) => {
                    let (mut batch, before) = (Batch::default(), self.created.get());
                    Box::pin(self.begin_directory(first, &mut batch, &mut linked)).await?;
                    while !is_counted
                        && batch.has_room()
                        && let Some(Step::Fill(next)) = steps.pop_if(|step| matches!(step, Step::Fill(_)))
                    {
                        Box::pin(self.begin_directory(next, &mut batch, &mut linked)).await?;
                    }
                    let Batch { directories, subdirectories, files } = batch;
                    let (below, ()) = futures::try_join!(
                        self.create_subdirectories(&directories, subdirectories),
                        self.create_files(&directories, files),
                    )?;
                    steps.push(Step::Finish(directories, before));
                    steps.extend(below.into_iter().map(Step::Fill));
                }
                Step::Finish(directories, before) => {
                    let has_grown = self.created.get() > before;
                    let finish = async |Directory { id, node, path }| {
                        let finished = Box::pin(self.finish_directory(id, &node, &path, has_grown)).await;
                        finished.map_err(|error| at(&path, &"", error))
                    };
                    stream::iter(directories).map(finish).buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
                }
            }
        }
        Ok(())
    }

    /// Creates the large files and the hard links of a directory, and leaves its other entries to the batch. `linked`
    /// has the restored files with several names, by the backup's inode number.
    async fn begin_directory(
        &self,
        directory: Directory,
        batch: &mut Batch,
        linked: &mut HashMap<u64, InodeId>,
    ) -> Result<()> {
        let (Directory { id: parent, node, path }, position) = (&directory, batch.directories.len());
        let tree = self.restorer.repository.tree(subtree(node)?).await.map_err(|error| at(path, &"", error));
        let entries = self.unless_lost(tree)?.unwrap_or_default().into_nodes();
        for entry in entries.into_iter().filter(|entry| !self.cut.contains(&entry.inode)) {
            let in_entry = |error| at(path, &entry.name, error);
            if entry.kind() == NodeKind::Dir {
                batch.subdirectories.push((position, entry));
            } else if let Some(id) = linked.get(&entry.inode) {
                self.link(*id, *parent, &entry).await.map_err(in_entry)?;
            } else if entry.links > 1 || entry.size > READ_BYTES {
                // A large file has many requests in flight by itself.
                let id = self.unless_lost(self.create(*parent, &entry).await.map_err(in_entry))?;
                linked.extend(id.filter(|_| entry.links > 1).map(|id| (entry.inode, id)));
            } else {
                batch.files.push((position, entry));
            }
        }
        batch.directories.push(directory);
        Ok(())
    }

    async fn create_subdirectories(
        &self,
        parents: &[Directory],
        entries: Vec<(usize, Node)>,
    ) -> Result<Vec<Directory>> {
        let create = async |(position, node): (usize, Node)| {
            let Directory { id, path, .. } = &parents[position];
            let id = Box::pin(self.create(*id, &node)).await.map_err(|error| at(path, &node.name, error))?;
            Ok(Directory { id, path: format!("{path}/{}", node.name), node })
        };
        stream::iter(entries).map(create).buffered(FILES_AT_ONCE).try_collect().await
    }

    async fn create_files(&self, parents: &[Directory], entries: Vec<(usize, Node)>) -> Result<()> {
        let create = async |(position, node): (usize, Node)| {
            let Directory { id, path, .. } = &parents[position];
            let created = Box::pin(self.create(*id, &node)).await;
            self.unless_lost(created.map_err(|error| at(path, &node.name, error))).map(drop)
        };
        stream::iter(entries).map(create).buffer_unordered(FILES_AT_ONCE).try_collect().await
    }

    /// Damage costs only the file or directory that it touches.
    fn unless_lost<T>(&self, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(error) if error.kind == ErrorKind::Damaged => {
                self.restorer.contents.note_loss(error);
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// The continuation of a restore of `all` keeps a finished directory, because a client may have changed it.
    /// If the restore has added anything below, the directory gets its saved permissions, which may protect that.
    async fn finish_directory(&self, id: InodeId, node: &Node, path: &str, has_grown: bool) -> Result<()> {
        // The root is finished last.
        if self.replaces && self.restorer.options.is_part_of_all && id != self.mount.root() {
            let found = self.mount.getattr(id).await?;
            if found.mode & 0o777 != UNFINISHED_MODE {
                if (found.uid, found.gid, found.mode & 0o7777) != (node.uid, node.gid, node.permissions()) {
                    let saved = format!("{}:{} {:o}", node.uid, node.gid, node.permissions());
                    let outcome = if has_grown { "has got" } else { "keeps a client's owner and mode instead of" };
                    self.moved.borrow_mut().push(format!("the directory `{path}` {outcome} the saved {saved}"));
                }
                if !has_grown {
                    return Ok(());
                }
            }
        }
        self.set_attributes(id, node).await
    }

    /// Removes an entry that is in the way of `node`. Returns the directory that can be used instead, if there is one.
    async fn make_room(&self, parent: InodeId, node: &Node) -> Result<Option<InodeId>> {
        if !self.replaces {
            return Ok(None);
        }
        let (name, root) = (&node.name.0, &self.root);
        match self.mount.lookup(parent, name, root).await {
            Err(Errno::ENOENT) => {}
            Ok(found) if found.kind == FileKind::Directory && node.kind() == NodeKind::Dir => {
                return Ok(Some(found.id));
            }
            Ok(found) if found.kind == FileKind::Directory => match self.mount.rmdir(parent, name, root).await {
                // A restore removes nothing that the backup lacks.
                Err(Errno::ENOTEMPTY) => self.move_aside(parent, node, found.id, "the directory").await?,
                removed => removed?,
            },
            Ok(_) => self.mount.unlink(parent, name, root).await?,
            Err(errno) => return Err(errno.into()),
        }
        Ok(None)
    }

    async fn move_aside(&self, parent: InodeId, node: &Node, found: InodeId, what: &str) -> Result<()> {
        let aside = format!("{ASIDE_PREFIX}{:x}", found.ino);
        self.mount.rename(parent, &node.name.0, parent, aside.as_bytes(), 0, &self.root).await?;
        self.moved.borrow_mut().push(format!("{what} `{}` was in the way, and is now `{aside}`", node.name));
        Ok(())
    }

    /// The continuation of a restore of `all` replaces only what that restore has left unfinished. Returns the entry if
    /// it is complete already.
    async fn spare_existing(&self, parent: InodeId, node: &Node) -> Result<Option<InodeId>> {
        if !self.replaces || !self.restorer.options.is_part_of_all {
            return Ok(None);
        }
        let found = match self.mount.lookup(parent, &node.name.0, &self.root).await {
            Err(Errno::ENOENT) => return Ok(None),
            found => found?,
        };
        let is_own = match found.kind {
            kind if !KINDS.contains(&(kind, node.kind())) => false,
            FileKind::File if is_unchanged(&found, node) => {
                self.restorer.meter.advance(node.size);
                return Ok(Some(found.id));
            }
            FileKind::File => found.mode == UNFINISHED_MODE,
            FileKind::Symlink => self.mount.readlink(found.id).await?[..] == *node.link_target(),
            _ => true,
        };
        if !is_own {
            self.move_aside(parent, node, found.id, "a client's entry").await?;
            return Ok(None);
        }
        let is_complete = found.kind != FileKind::File && stored_time(found.mtime) == node.mtime;
        Ok(is_complete.then_some(found.id))
    }

    async fn link(&self, id: InodeId, parent: InodeId, node: &Node) -> Result<()> {
        if self.spare_existing(parent, node).await?.is_some() {
            return Ok(());
        }
        self.make_room(parent, node).await?;
        self.created.set(self.created.get() + 1);
        self.mount.link(id, parent, &node.name.0, &self.root).await?;
        self.restorer.meter.advance(node.size);
        Ok(())
    }

    /// Creates an entry. Except for a directory, it is complete afterwards.
    async fn create(&self, parent: InodeId, node: &Node) -> Result<InodeId> {
        if let Some(complete) = self.spare_existing(parent, node).await? {
            return Ok(complete);
        }
        if self.replaces && node.kind() == NodeKind::File {
            self.created.set(self.created.get() + 1);
            return self.replace_file(parent, node).await;
        }
        if let Some(existing) = self.make_room(parent, node).await? {
            return Ok(existing);
        }
        self.created.set(self.created.get() + 1);
        let (name, root) = (&node.name.0, &self.root);
        let id = match node.kind() {
            NodeKind::Dir => return Ok(self.mount.mkdir(parent, name, UNFINISHED_MODE, 0, root).await?.id),
            NodeKind::Symlink => self.mount.symlink(parent, name, node.link_target(), root).await?.id,
            NodeKind::File => self.create_file(parent, node).await?,
            special => {
                let (kind, _) = KINDS.into_iter().find(|(_, kind)| *kind == special).expect("the table has all kinds");
                self.mount.mknod(parent, name, kind.mode_bits() | 0o600, 0, node.device, root).await?.id
            }
        };
        self.set_attributes(id, node).await.map(|()| id)
    }

    /// The old file stays until the new one is complete.
    async fn replace_file(&self, parent: InodeId, node: &Node) -> Result<InodeId> {
        if self.restorer.options.skips_unchanged {
            match self.mount.lookup(parent, &node.name.0, &self.root).await {
                // A name that a client has added must not get these attributes.
                Ok(found) if is_unchanged(&found, node) && u64::from(found.nlink) <= node.links => {
                    self.restorer.meter.advance(node.size);
                    return self.set_attributes(found.id, node).await.map(|()| found.id);
                }
                Ok(_) | Err(Errno::ENOENT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        let mut staged = node.clone();
        staged.name.0 = format!(".ika-restore-{:x}", node.inode).into();
        self.make_room(parent, &staged).await?;
        let id = self.create_file(parent, &staged).await?;
        self.set_attributes(id, node).await?;
        let rename = || self.mount.rename(parent, &staged.name.0, parent, &node.name.0, 0, &self.root);
        if let Err(errno) = rename().await {
            let is_cleared = errno == Errno::EISDIR && self.make_room(parent, node).await.is_ok();
            if !is_cleared {
                self.make_room(parent, &staged).await?;
                return Err(errno.into());
            }
            rename().await?;
        }
        Ok(id)
    }

    async fn create_file(&self, parent: InodeId, node: &Node) -> Result<InodeId> {
        let mut content = self.restorer.repository.sole_content(node, 0).await?;
        let (attr, handle) =
            self.mount.create(parent, &node.name.0, UNFINISHED_MODE, 0, O_WRONLY | O_EXCL, &self.root).await?;
        let write = async {
            let mut done = 0;
            while let Some((offset, chunk)) = content.try_next().await? {
                self.restorer.meter.transfer(chunk.len() as u64).await;
                for run in nonzero_runs(&chunk, HOLE_BYTES) {
                    let data = &chunk[length(run.start)..length(run.end)];
                    if self.mount.write_at(handle, offset + run.start, data).await? != data.len() {
                        return Err(Error::damaged("the backup has a chunk that is too large"));
                    }
                }
                let end = offset + chunk.len() as u64;
                self.restorer.meter.advance(end - std::mem::replace(&mut done, end));
            }
            self.restorer.meter.advance(node.size - done);
            if self.mount.getattr(attr.id).await?.size != node.size {
                let size = SetAttr { size: Some(node.size), ..SetAttr::default() };
                self.mount.setattr(attr.id, &size, Some(handle), &self.root).await?;
            }
            Ok(attr.id)
        };
        let (written, closed) = (write.await, self.mount.close(handle).await);
        let outcome = written.and_then(|id| Ok(closed.map(|()| id)?));
        // A part of a file must not be taken for the whole.
        if let Err(error) = &outcome {
            self.mount
                .unlink(parent, &node.name.0, &self.root)
                .await
                .map_err(|errno| Error::from(errno).context(error))?;
        }
        outcome
    }

    async fn set_attributes(&self, id: InodeId, node: &Node) -> Result<()> {
        let (mount, root) = (self.mount, &self.root);
        let mut changes = SetAttr { uid: Some(node.uid), gid: Some(node.gid), ..SetAttr::default() };
        // A change of the owner clears set-id bits and capabilities, so it comes before them.
        if node.permissions() & 0o6000 != 0 || !node.extended_attributes.is_empty() {
            mount.setattr(id, &std::mem::take(&mut changes), None, root).await?;
        }
        if self.replaces {
            // An existing directory keeps its own xattrs, and passes its default ACL on.
            for name in mount.list_xattrs(id, root).await? {
                mount.remove_xattr(id, &name, root).await?;
            }
        }
        // The access ACL sets the mode, which makes the entry look finished.
        let (acl, others): (Vec<_>, Vec<_>) =
            node.extended_attributes.iter().partition(|xattr| xattr.name() == b"system.posix_acl_access");
        for xattr in others.into_iter().chain(acl) {
            mount.set_xattr(id, xattr.name(), xattr.value(), 0, root).await?;
        }
        let time =
            |Timestamp { seconds, nanoseconds }| Some(SetTime::At(filesystem::Timestamp { seconds, nanoseconds }));
        (changes.atime, changes.mtime) = (time(node.atime), time(node.mtime));
        changes.mode = (node.kind() != NodeKind::Symlink).then(|| node.permissions());
        Ok(mount.setattr(id, &changes, None, root).await.map(drop)?)
    }
}
