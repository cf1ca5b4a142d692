//! The workload. An actor runs one operation after the other, each on a random host, on names of its own. Its model
//! therefore predicts every result exactly, while all actors contend for the same directories, journal and sessions.

use std::{fmt::Debug, ops::Range};

use filesystem::{Attr, Errno, FileKind, FileSystem, Handle, InodeId, LockKind, Result, SetAttr};
use types::SeededRandom;

use super::{
    model::{Change, File, Model, NAMES, Seen, ZONES},
    world::{SESSION_TIMEOUT_MS, pause},
};
use crate::harness::{EXCLUSIVE, READ_ONLY, READ_WRITE, ROOT, create, list};

/// The description of a violation, or a value.
pub type Verdict<T> = std::result::Result<T, String>;

const XATTR: &[u8] = b"user.x";

pub fn below(random: &mut SeededRandom, bound: usize) -> usize {
    usize::try_from(random.below(bound as u64)).unwrap()
}

/// The errors of a client that was evicted or killed.
pub fn is_loss<T>(result: &Result<T>, is_harsh: bool) -> bool {
    is_harsh && matches!(result, Err(Errno::EIO | Errno::EACCES))
}

pub fn expect<T: PartialEq + Debug>(what: impl Debug, found: &T, expected: &T) -> Verdict<()> {
    if found == expected { Ok(()) } else { Err(format!("{what:?}: found {found:?}, expected {expected:?}")) }
}

async fn read_zones(fs: &FileSystem, handle: Handle, file: &mut File) -> Result<()> {
    for zone in ZONES {
        let bytes = fs.read(handle, zone.start, zone.clone().count()).await?;
        file.bytes.extend(zone.zip(bytes).filter(|&(_, byte)| byte != 0));
    }
    Ok(())
}

async fn read_file(fs: &FileSystem, attr: Attr) -> Result<Seen> {
    let is_directory = attr.kind == FileKind::Directory;
    let mut file = File { is_directory, mode: attr.mode, size: attr.size, ..File::default() };
    if !is_directory {
        let handle = fs.open(attr.id, READ_ONLY, ROOT).await?;
        let read = read_zones(fs, handle, &mut file).await;
        fs.close(handle).await.and(read)?;
    }
    file.xattr = match fs.get_xattr(attr.id, XATTR, ROOT).await {
        Err(Errno::ENODATA) => None,
        value => Some(value?[0]),
    };
    Ok(Some((attr.id.ino, attr.nlink, file)))
}

pub struct Actor<'a> {
    id: usize,
    mounts: &'a [FileSystem],
    directories: [InodeId; 2],
    random: SeededRandom,
    is_harsh: bool,
    model: Model,
    snapshots: Vec<(u64, Model)>,
    /// Makes written bytes and snapshot names distinct.
    count: u8,
}

impl<'a> Actor<'a> {
    pub fn new(
        id: usize,
        mounts: &'a [FileSystem],
        directories: [InodeId; 2],
        random: SeededRandom,
        is_harsh: bool,
    ) -> Self {
        Self { id, mounts, directories, random, is_harsh, model: Model::default(), snapshots: Vec::new(), count: 0 }
    }

    /// The inode number and the size of each file that has a name.
    pub fn sizes(&self) -> impl Iterator<Item = (u64, u64)> {
        self.model.names.into_iter().flatten().map(|ino| (ino, self.model.files[&ino].size))
    }

    fn host(&mut self) -> &'a FileSystem {
        &self.mounts[below(&mut self.random, self.mounts.len())]
    }

    fn value(&mut self) -> u8 {
        self.count = self.count % 255 + 1;
        self.count
    }

    fn range(&mut self) -> Range<u64> {
        let zone = &ZONES[below(&mut self.random, ZONES.len())];
        let start = zone.start + self.random.below(zone.end - zone.start);
        start..start + 1 + self.random.below(zone.end - start)
    }

    fn place(&self, name: usize) -> (InodeId, Vec<u8>) {
        (self.directories[name % 2], format!("{}-{name}", self.id).into_bytes())
    }

    pub async fn run(&mut self, steps: usize) -> Verdict<()> {
        for _ in 0..steps {
            pause(self.random.below(200)).await;
            let (name, to) = (below(&mut self.random, NAMES), below(&mut self.random, NAMES));
            let file = self.model.names[name].filter(|ino| !self.model.files[ino].is_directory);
            let is_directory = self.random.chance(1, 6);
            match (self.random.below(20), file) {
                (0, _) => self.change(Change::Remove { name, is_directory }).await?,
                (1 | 2, _) => {
                    let flags = [0, 0, 1, 2][below(&mut self.random, 4)];
                    self.change(Change::Rename { from: name, to, flags }).await?;
                }
                (3, _) => self.verify(name).await?,
                (4, _) => self.verify_listing(name % 2).await?,
                (5, _) => self.verify_snapshot(name).await?,
                (_, None) => self.change(Change::Create { name, is_directory }).await?,
                (6, Some(ino)) => self.change(Change::Link { ino, to }).await?,
                (7..=9, Some(ino)) => {
                    let size = self.range().start;
                    self.change(Change::Truncate { ino, size }).await?;
                }
                (10 | 11, Some(ino)) => {
                    let mode = self.value().into();
                    self.change(Change::Chmod { ino, mode }).await?;
                }
                (12, Some(ino)) => {
                    let value = Some(self.value()).filter(|value| value % 3 > 0);
                    self.change(Change::SetXattr { ino, value }).await?;
                }
                (13, Some(ino)) => self.read_after_unlink(name, ino).await?,
                (_, Some(ino)) => self.write(name, ino).await?,
            }
            self.verify_caches(name).await?;
        }
        Ok(())
    }

    /// Looks at a name from a random host, and from another one if that host loses its session.
    async fn see(&mut self, name: usize, snapshot: u64) -> Verdict<Seen> {
        let (directory, text) = self.place(name);
        loop {
            let fs = self.host();
            let seen = match fs.lookup(InodeId { snapshot, ..directory }, &text, ROOT).await {
                Err(Errno::ENOENT) => Ok(None),
                Err(errno) => Err(errno),
                Ok(attr) => read_file(fs, attr).await,
            };
            if !is_loss(&seen, self.is_harsh) {
                return seen.map_err(|errno| format!("reading name {name} of actor {} failed with {errno:?}", self.id));
            }
            pause(50).await;
        }
    }

    async fn verify(&mut self, name: usize) -> Verdict<()> {
        expect(("actor and name", self.id, name), &self.see(name, 0).await?, &self.model.seen(name))
    }

    /// Asks every host for the attributes of a file. A host that is cut off may stay silent, but must not be wrong.
    async fn verify_caches(&mut self, name: usize) -> Verdict<()> {
        let Some((ino, nlink, file)) = self.model.seen(name) else { return Ok(()) };
        for fs in self.mounts {
            let found =
                tokio::time::timeout(std::time::Duration::from_millis(40), fs.getattr(InodeId::live(ino))).await;
            if let Some(found) = found.ok().filter(|found| !is_loss(found, self.is_harsh)) {
                let found = found.map(|attr| (attr.nlink, attr.mode, attr.size));
                expect(("cached attributes", ino), &found, &Ok((nlink, file.mode, file.size)))?;
            }
        }
        Ok(())
    }

    async fn verify_listing(&mut self, directory: usize) -> Verdict<()> {
        let prefix = format!("{}-", self.id);
        let found = list(self.host(), ["/x", "/y"][directory]).await;
        let found = found.map(|names| names.into_iter().filter(|name| name.starts_with(&prefix)).collect::<Vec<_>>());
        let names = (directory..NAMES).step_by(2).filter(|&name| self.model.names[name].is_some());
        let expected = Ok(names.map(|name| format!("{prefix}{name}")).collect());
        if is_loss(&found, self.is_harsh) { Ok(()) } else { expect("listing", &found, &expected) }
    }

    async fn verify_snapshot(&mut self, name: usize) -> Verdict<()> {
        let at = below(&mut self.random, self.snapshots.len() + 1);
        let Some((snapshot, expected)) = self.snapshots.get(at).map(|(number, model)| (*number, model.seen(name)))
        else {
            return Ok(());
        };
        expect(("snapshot and name", snapshot, name), &self.see(name, snapshot).await?, &expected)
    }

    pub async fn verify_everything(&mut self) -> Verdict<()> {
        for name in 0..NAMES {
            self.verify(name).await?;
            self.verify_snapshot(name).await?;
        }
        Ok(())
    }

    /// Runs a change. Returns the number of the inode that it created, or zero.
    async fn perform(&mut self, change: &Change) -> Result<u64> {
        let (fs, none) = (self.host(), SetAttr::default());
        let set = async |ino, changes| fs.setattr(InodeId::live(ino), &changes, None, ROOT).await.map(drop);
        match *change {
            Change::Create { name, is_directory } => {
                let (directory, name) = self.place(name);
                if is_directory {
                    return Ok(fs.mkdir(directory, &name, 0o644, 0, ROOT).await?.id.ino);
                }
                let (attr, handle) = fs.create(directory, &name, 0o644, 0, READ_WRITE | EXCLUSIVE, ROOT).await?;
                return fs.close(handle).await.map(|()| attr.id.ino);
            }
            Change::Remove { name, is_directory } => match (self.place(name), is_directory) {
                ((directory, name), true) => fs.rmdir(directory, &name, ROOT).await?,
                ((directory, name), false) => fs.unlink(directory, &name, ROOT).await?,
            },
            Change::Rename { from, to, flags } => {
                let (from, to) = (self.place(from), self.place(to));
                fs.rename(from.0, &from.1, to.0, &to.1, flags, ROOT).await?;
            }
            Change::Link { ino, to } => {
                let (directory, name) = self.place(to);
                fs.link(InodeId::live(ino), directory, &name, ROOT).await?;
            }
            Change::Truncate { ino, size } => set(ino, SetAttr { size: Some(size), ..none }).await?,
            Change::Chmod { ino, mode } => set(ino, SetAttr { mode: Some(mode), ..none }).await?,
            Change::SetXattr { ino, value: Some(value) } => {
                fs.set_xattr(InodeId::live(ino), XATTR, &[value], 0, ROOT).await?
            }
            Change::SetXattr { ino, value: None } => fs.remove_xattr(InodeId::live(ino), XATTR, ROOT).await?,
        }
        Ok(0)
    }

    async fn change(&mut self, change: Change) -> Verdict<()> {
        let result = self.perform(&change).await;
        if !is_loss(&result, self.is_harsh) {
            return expect(&change, &result.map(drop), &self.model.apply(&change, result.unwrap_or(0)));
        }
        // The change has been applied entirely or not at all, at the latest when the MDS has ended the session.
        pause(4 * SESSION_TIMEOUT_MS).await;
        let mut found = Vec::new();
        for name in 0..NAMES {
            found.push(self.see(name, 0).await?);
        }
        let all = |model: &Model| (0..NAMES).map(|name| model.seen(name)).collect::<Vec<_>>();
        if found != all(&self.model) {
            let created = found.iter().flatten().map(|seen| seen.0).max().unwrap_or(0);
            expect(&change, &self.model.apply(&change, created), &Ok(()))?;
        }
        expect(("interrupted", change), &found, &all(&self.model))
    }

    async fn read_after_unlink(&mut self, name: usize, ino: u64) -> Verdict<()> {
        let fs = self.host();
        let opened = fs.open(InodeId::live(ino), READ_ONLY, ROOT).await;
        if is_loss(&opened, self.is_harsh) {
            return Ok(());
        }
        let handle = opened.map_err(|errno| format!("opening inode {ino} failed with {errno:?}"))?;
        self.change(Change::Remove { name, is_directory: false }).await?;
        pause(self.random.below(600)).await;
        let mut file = File::default();
        let read = read_zones(fs, handle, &mut file).await;
        let read = fs.close(handle).await.and(read).map(|()| file.bytes);
        // An evicted client no longer keeps the file from being purged.
        if is_loss(&read, self.is_harsh) || (self.is_harsh && read == Err(Errno::ESTALE)) {
            return Ok(());
        }
        expect(("unlinked inode", ino), &read, &Ok(self.model.files[&ino].bytes.clone()))
    }

    /// Writes through one handle while other hosts read and take snapshots.
    async fn write(&mut self, name: usize, ino: u64) -> Verdict<()> {
        let fs = self.host();
        // Every state of the file since the last flush. After an error, each byte may come from any of them.
        let mut states = vec![self.model.files[&ino].clone()];
        let (mut violation, mut snapshots) = (Ok(()), Vec::new());
        let mut result = fs.open(InodeId::live(ino), READ_WRITE, ROOT).await;
        if let Ok(handle) = result {
            for _ in 0..1 + self.random.below(4) {
                let (range, value, mut file) = (self.range(), self.value(), states.last().unwrap().clone());
                let written = if self.random.chance(1, 8) {
                    file.bytes.retain(|at, _| !range.contains(at));
                    fs.fallocate(handle, 3, range.start, range.end - range.start).await
                } else {
                    file.write(range.clone(), value);
                    fs.write(handle, range.start, &vec![value; range.count()]).await.map(drop)
                };
                self.model.files.insert(ino, file.clone());
                states.push(file);
                result = written.and(result);
                if result.is_err() {
                    break;
                }
                pause(self.random.below(150)).await;
                match self.random.below(10) {
                    0..=3 => violation = violation.and(self.verify(name).await),
                    4..=6 => {
                        let flushed = match value % 6 {
                            0 => fs.fsync(handle).await,
                            3 => fs.fdatasync(handle).await,
                            _ => fs.flush(handle, None).await,
                        };
                        result = flushed.and(result);
                        states.drain(..if result.is_ok() { states.len() - 1 } else { 0 });
                    }
                    7 => {
                        let (other, name) = (self.host(), format!("{}-{:x}", self.id, self.random.draw()));
                        let directory = InodeId { snapshot: InodeId::SNAPSHOT_DIRECTORY, ..other.root() };
                        let taken = other.mkdir(directory, name.as_bytes(), 0, 0, ROOT).await;
                        if !is_loss(&taken, self.is_harsh) {
                            let taken = taken.map_err(|errno| format!("a snapshot failed with {errno:?}"))?;
                            snapshots.push((taken.id.snapshot, self.model.clone()));
                        }
                    }
                    _ => {}
                }
            }
            result = fs.close(handle).await.and(result);
        }
        if !is_loss(&result, self.is_harsh) {
            self.snapshots.extend(snapshots);
            return expect(("writing inode", ino), &result.map(drop), &Ok(())).and(violation);
        }
        let (_, _, found) = self.see(name, 0).await?.ok_or("a written file has vanished")?;
        let is_explained = |at: u64| states.iter().any(|state| state.bytes.get(&at) == found.bytes.get(&at));
        if !ZONES.into_iter().flatten().all(is_explained)
            || !(states[0].size..=states[states.len() - 1].size).contains(&found.size)
        {
            return Err(format!("inode {ino} is {found:?} after a failed write: expected a mix of {states:?}"));
        }
        self.model.files.insert(ino, found);
        Ok(())
    }
}

/// Increments a shared counter under a lock. Returns the values whose increment was acknowledged.
pub async fn increment(fs: &FileSystem, mut random: SeededRandom, is_harsh: bool) -> Verdict<Vec<u64>> {
    let mut counted = Vec::new();
    for _ in 0..6 {
        pause(random.below(2000)).await;
        let result = async {
            let handle = create(fs, "/counter", 0).await?;
            let result = async {
                fs.flock(handle, LockKind::Write, 1, true).await?;
                let value = u64::from_be_bytes(fs.read(handle, 0, 8).await?[..].try_into().map_err(|_| Errno::ERANGE)?);
                pause(random.below(300)).await;
                fs.write(handle, 0, &(value + 1).to_be_bytes()).await?;
                fs.fsync(handle).await.map(|()| value)
            }
            .await;
            fs.close(handle).await.and(result)
        }
        .await;
        if !is_loss(&result, is_harsh) {
            counted.push(result.map_err(|errno| format!("an increment failed with {errno:?}"))?);
        }
    }
    Ok(counted)
}
