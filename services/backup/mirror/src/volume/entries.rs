//! Gives the target the directory entries of the source, and creates the missing inodes.
//!
//! An inode that changes its name waits in a staging directory meanwhile, so the order of renames does not matter. After
//! a crash, that directory is one more entry that the source does not have.

use std::collections::{HashMap, HashSet};

use client::{Error, Result};
use filesystem::{FileKind, InodeId};
use futures::{StreamExt, TryStreamExt, stream};
use platform::random_number;

use super::{
    content::{FILES_AT_ONCE, Files, ROOT},
    tree::Tree,
};

pub(super) struct Entries<'a> {
    wanted: &'a Tree,
    live: &'a Tree,
    /// The target's inode for each inode of the source.
    pairs: &'a mut HashMap<u64, u64>,
    files: &'a Files<'a>,
    /// The source's directories whose copies have changed.
    touched: Vec<u64>,
}

async fn for_each<T, U>(items: Vec<T>, work: impl AsyncFn(T) -> Result<U>) -> Result<Vec<U>> {
    stream::iter(items).map(|item| Box::pin(work(item))).buffer_unordered(FILES_AT_ONCE).try_collect().await
}

fn at(name: &[u8], error: impl Into<Error>) -> Error {
    error.into().context(format!("`{}`", String::from_utf8_lossy(name).escape_debug()))
}

fn staged_name(ino: u64) -> Vec<u8> {
    ino.to_string().into_bytes()
}

impl<'a> Entries<'a> {
    pub fn new(wanted: &'a Tree, live: &'a Tree, pairs: &'a mut HashMap<u64, u64>, files: &'a Files<'a>) -> Self {
        Self { wanted, live, pairs, files, touched: vec![wanted.directories[0]] }
    }

    /// Returns the source's directories whose copies need their attributes again.
    pub async fn arrange(mut self) -> Result<Vec<u64>> {
        let (mount, name) = (self.files.target, format!(".ika-mirror-{:016x}", random_number()?).into_bytes());
        let staging = mount.mkdir(mount.root(), &name, 0o700, 0, ROOT).await?.id;
        let staged = self.detach(staging).await?;
        self.attach(staging).await?;
        let linked = staged.into_iter().filter(|ino| self.live.attr(*ino).kind != FileKind::Directory).collect();
        for_each(linked, async |ino| Ok(mount.unlink(staging, &staged_name(ino), ROOT).await?)).await?;
        mount.rmdir(mount.root(), &name, ROOT).await?;
        Ok(self.touched)
    }

    /// Removes the entries that the source does not have, and returns the inodes that are now in `staging`.
    async fn detach(&mut self, staging: InodeId) -> Result<HashSet<u64>> {
        let sources: HashMap<u64, u64> = self.pairs.iter().map(|(&ino, &twin)| (twin, ino)).collect();
        let (mount, live, mut staged) = (self.files.target, self.live, HashSet::new());
        for directory in live.directories.iter().rev() {
            let (source, parent) = (sources.get(directory).copied(), InodeId::live(*directory));
            let wanted = |name| source.and_then(|source| self.pairs.get(&self.wanted.child(source, name)?));
            let surplus = live.nodes[directory].entries.iter().filter(|(name, ino)| wanted(name) != Some(ino));
            let surplus: Vec<_> =
                surplus.map(|(name, &ino)| (name, ino, sources.contains_key(&ino) && staged.insert(ino))).collect();
            self.touched.extend(source.filter(|_| !surplus.is_empty()));
            for_each(surplus, async |(name, ino, is_staged)| {
                let removed = match live.attr(ino).kind {
                    _ if is_staged => mount.rename(parent, name, staging, &staged_name(ino), 0, ROOT).await,
                    FileKind::Directory => mount.rmdir(parent, name, ROOT).await,
                    _ => mount.unlink(parent, name, ROOT).await,
                };
                removed.map_err(|errno| at(name, errno))
            })
            .await?;
        }
        Ok(staged)
    }

    /// Adds the entries that the target does not have.
    async fn attach(&mut self, staging: InodeId) -> Result<()> {
        let Self { wanted, live, files, .. } = *self;
        for directory in &wanted.directories {
            let parent = InodeId::live(self.pairs[directory]);
            let (mut new, mut named, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
            for (name, &ino) in &wanted.nodes[directory].entries {
                match self.pairs.get(&ino) {
                    Some(&twin) if live.child(parent.ino, name) == Some(twin) => {}
                    None if seen.insert(ino) => new.push((name, ino)),
                    _ => named.push((name, ino)),
                }
            }
            self.touched.extend((new.len() + named.len() > 0).then_some(*directory));
            let create = async |(name, ino): (&Vec<u8>, u64)| {
                Ok((ino, files.create(wanted.attr(ino), parent, name).await.map_err(|error| at(name, error))?.ino))
            };
            self.pairs.extend(for_each(new, create).await?);
            for_each(named, async |(name, ino)| {
                let twin = self.pairs[&ino];
                let attached = match wanted.attr(ino).kind {
                    FileKind::Directory => {
                        files.target.rename(staging, &staged_name(twin), parent, name, 0, ROOT).await
                    }
                    _ => files.target.link(InodeId::live(twin), parent, name, ROOT).await.map(drop),
                };
                attached.map_err(|errno| at(name, errno))
            })
            .await?;
        }
        Ok(())
    }
}
