//! What a mount keeps for a kernel without open files: removed files that it references, and the inodes of snapshots.

use std::{num::NonZeroU64, ops::Range, sync::Arc};

use filesystem::{Errno, FileSystem, InodeId, kernel::KernelCache};
use futures::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};

use super::{scripted::script, world::pause};
use crate::harness::{READ_ONLY, ROOT, list, mkdir, put, stat, unlink};

/// A kernel that caches only names, and uses one file.
struct Kernel {
    fs: FileSystem,
    used: InodeId,
    can_prune: bool,
    /// How long a notice of attributes takes.
    notice_ms: Option<u64>,
}

/// Gives a mount a kernel that uses no file.
pub fn attach_kernel(fs: &FileSystem, can_prune: bool) {
    fs.attach_kernel(Arc::new(Kernel { fs: fs.clone(), used: fs.root(), can_prune, notice_ms: None })).unwrap();
}

pub fn attach_slow_kernel(fs: &FileSystem, notice_ms: u64) {
    let kernel = Kernel { fs: fs.clone(), used: fs.root(), can_prune: true, notice_ms: Some(notice_ms) };
    fs.attach_kernel(Arc::new(kernel)).unwrap();
}

impl KernelCache for Kernel {
    fn page_bytes(&self) -> u64 {
        4096
    }

    fn drop_attributes(&self, _: InodeId) -> BoxFuture<'static, bool> {
        OptionFuture::from(self.notice_ms.map(pause)).map(|_| true).boxed()
    }

    fn drop_pages(&self, _: InodeId, _: Range<u64>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    fn raise_size(&self, _: InodeId, _: NonZeroU64) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    fn expire_names(&self, _: InodeId, _: Vec<Vec<u8>>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    fn can_prune(&self) -> bool {
        self.can_prune
    }

    fn prune(&self, mut ids: Vec<InodeId>) {
        ids.retain(|&id| id != self.used);
        let fs = self.fs.clone();
        tokio::spawn(async move { ids.into_iter().for_each(|id| fs.forget(id, 1)) });
    }
}

#[test]
fn a_removed_file_lives_as_long_as_the_kernel_uses_it() {
    for (is_removed_here, can_prune) in [(true, false), (true, true), (false, true)] {
        script(false, async |world, one, other| {
            let mut ids = Vec::new();
            for name in ["used", "unused"] {
                put(&other, &format!("/{name}"), name).await?;
                ids.push(one.lookup_for_kernel(one.root(), name.as_bytes(), ROOT).await?.id);
            }
            one.attach_kernel(Arc::new(Kernel { fs: one.clone(), used: ids[0], can_prune, notice_ms: None }))?;
            pause(20_000).await;
            unlink(if is_removed_here { &one } else { &other }, "/used").await?;
            unlink(&other, "/unused").await?;
            for _ in 0..2 {
                pause(20_000).await;
                assert_eq!(other.getattr(ids[1]).await, Err(Errno::ESTALE));
                let file = one.open(ids[0], READ_ONLY, ROOT).await?;
                assert_eq!(one.read(file, 0, 9).await?, "used");
                one.close(file).await?;
            }
            one.forget(ids[0], 1);
            pause(5000).await;
            assert_eq!(world.lock().objects.data_ends(), [].into());
            Ok(())
        });
    }
}

#[test]
fn the_files_of_a_snapshot_cost_less_than_one_request_each_until_it_is_removed() {
    script(false, async |world, one, other| {
        one.attach_kernel(Arc::new(Kernel { fs: one.clone(), used: one.root(), can_prune: false, notice_ms: None }))?;
        for number in 0..40 {
            put(&other, &format!("/{number}"), number.to_string()).await?;
        }
        let snapshot = mkdir(&other, "/.snap/s").await?;
        let before = world.lock().statistics.requests;
        let mut last = snapshot;
        for name in list(&one, "/.snap/s").await? {
            last = one.lookup(snapshot, name.as_bytes(), ROOT).await?.id;
            let file = one.open(last, READ_ONLY, ROOT).await?;
            assert_eq!(one.read(file, 0, 9).await?, name);
            one.close(file).await?;
        }
        let requests = world.lock().statistics.requests - before;
        assert!(requests < 20, "{requests} requests");
        other.rmdir(stat(&other, "/.snap").await?.id, b"s", ROOT).await?;
        pause(1000).await;
        assert_eq!(one.getattr(last).await, Err(Errno::ESTALE));
        Ok(())
    });
}
