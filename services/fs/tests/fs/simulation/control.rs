//! Every host writes new files while a mirror makes the volume read-only and writable, and a schedule pauses it.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use filesystem::{Errno, FileSystem, InodeId, MIRROR_SESSION, Result, VolumeAdmin};
use futures::future::try_join_all;
use types::{ErrorKind, SeededRandom};

use super::{
    actor::{Verdict, expect, is_loss},
    check_volume, faults, mount,
    world::{HOSTS, Host, World, pause},
};
use crate::harness::{APPEND, ROOT, create};

const ROUNDS: u32 = 5;

/// The size of each file.
type Sizes = BTreeMap<Vec<u8>, u64>;

struct Run<'a> {
    world: &'a Arc<World>,
    is_harsh: bool,
    /// The number of changes of the state, and whether the volume is read-only. That is unknown during a change.
    state: Cell<(u32, Option<bool>)>,
    acknowledged: RefCell<Sizes>,
    is_over: Cell<bool>,
}

async fn sizes(fs: &FileSystem, snapshot: u64) -> Result<Sizes> {
    let (root, mut sizes, mut position) = (InodeId { snapshot, ..fs.root() }, Sizes::new(), 2);
    let _preloaded = if snapshot == InodeId::LIVE { None } else { Some(fs.preload(root).await?) };
    loop {
        let page = fs.read_dir(root, position, ROOT).await?;
        let Some(last) = page.last() else { return Ok(sizes) };
        position = last.next;
        for entry in page {
            sizes.insert(entry.name, fs.getattr(entry.id).await?.size);
        }
    }
}

impl Run<'_> {
    /// A write counts when it returns. If clients can be evicted, it counts after its `fsync`.
    async fn write(&self, fs: &FileSystem, name: &str, random: &mut SeededRandom) -> Result<()> {
        let file = create(fs, &format!("/{name}"), APPEND).await?;
        let writes = async {
            for size in 1..=2 {
                fs.write(file, 0, b"x").await?;
                if self.is_harsh {
                    fs.fsync(file).await?;
                }
                self.acknowledged.borrow_mut().insert(name.into(), size);
                pause(random.below(400)).await;
            }
            Ok(())
        };
        let written = writes.await;
        fs.close(file).await.and(written)
    }

    async fn keep_writing(&self, fs: &FileSystem, host: usize, mut random: SeededRandom) -> Verdict<()> {
        for number in (0..).take_while(|_| !self.is_over.get()) {
            pause(random.below(1000)).await;
            let before = self.state.get();
            let result = self.write(fs, &format!("{host}-{number}"), &mut random).await;
            match (before.1.filter(|_| before == self.state.get()), result) {
                (None | Some(true), Err(Errno::EROFS)) | (None | Some(false), Ok(())) => {}
                _ if is_loss(&result, self.is_harsh) => {}
                (is_read_only, _) => return Err(format!("a write gave {result:?}; read-only: {is_read_only:?}")),
            }
        }
        Ok(())
    }

    /// Repeats `work` in a new session whenever its host is evicted or killed.
    async fn in_session<T>(&self, name: &str, work: impl AsyncFn(&VolumeAdmin) -> types::Result<T>) -> Verdict<T> {
        loop {
            let attempt = async {
                let admin = VolumeAdmin::open_named_on(Host::new(self.world, 0), 1, name).await?;
                let outcome = work(&admin).await;
                admin.close().await;
                outcome
            };
            match attempt.await {
                Err(error) if self.is_harsh && matches!(error.kind, ErrorKind::Damaged | ErrorKind::Denied) => {}
                outcome => return outcome.map_err(|error| error.message),
            }
        }
    }

    async fn snapshot(&self, session: &str, prefix: &str) -> Verdict<u64> {
        let name = || format!("{prefix}{:x}", self.world.lock().random.draw());
        self.in_session(session, async |admin| Ok(admin.create_snapshot(&name()).await?.number)).await
    }

    async fn set_read_only(&self, is_read_only: bool) -> Verdict<()> {
        self.state.set((self.state.get().0 + 1, None));
        self.in_session(MIRROR_SESSION, async |admin| admin.set_read_only(is_read_only).await).await?;
        self.state.set((self.state.get().0, Some(is_read_only)));
        Ok(())
    }

    async fn sizes(&self, fs: &FileSystem, snapshot: u64) -> Verdict<Sizes> {
        loop {
            match sizes(fs, snapshot).await {
                lost if is_loss(&lost, self.is_harsh) => pause(50).await,
                found => return found.map_err(|errno| format!("a listing failed with {errno:?}")),
            }
        }
    }

    fn check_has_all_writes(&self, found: &Sizes) -> Verdict<()> {
        match self.acknowledged.borrow().iter().find(|(name, size)| found.get(*name) < Some(size)) {
            Some((name, size)) => Err(format!("{} has lost some of its {size} bytes", name.escape_ascii())),
            None => Ok(()),
        }
    }

    async fn demote_and_promote(&self, fs: &FileSystem, random: &mut SeededRandom) -> Verdict<()> {
        self.set_read_only(true).await?;
        let last = self.sizes(fs, self.snapshot(MIRROR_SESSION, ".mirror.").await?).await?;
        pause(random.below(3000)).await;
        self.check_has_all_writes(&last)?;
        expect("the read-only volume", &self.sizes(fs, InodeId::LIVE).await?, &last)?;
        expect("a user's snapshot", &self.sizes(fs, self.snapshot("", "user").await?).await?, &last)?;
        self.set_read_only(false).await
    }

    /// Returns whether the pause has lasted until the snapshot.
    async fn pause_and_snapshot(&self, fs: &FileSystem, random: &mut SeededRandom) -> Verdict<bool> {
        let delay = [0, 0, 300, 11_000][usize::try_from(random.below(4)).unwrap()];
        let take = async |admin: &VolumeAdmin| {
            let taken = async {
                let paused = admin.pause().await?;
                let seen = sizes(fs, InodeId::LIVE).await?;
                pause(delay).await;
                let name = format!("group{:x}", self.world.lock().random.draw());
                Ok::<_, types::Error>((seen, paused.create_snapshot(&name).await?.number))
            };
            match taken.await {
                Err(error) if error.kind == ErrorKind::Retry => Ok(None),
                taken => taken.map(Some),
            }
        };
        let Some((seen, snapshot)) = self.in_session("", take).await? else { return Ok(false) };
        // A frozen MDS ends a pause late. The volume cannot change meanwhile, so that snapshot is valid.
        expect("a pause longer than its limit has succeeded", &(delay > 10_000 && !self.is_harsh), &false)?;
        expect("the snapshot of a pause", &self.sizes(fs, snapshot).await?, &seen).map(|()| true)
    }
}

/// Returns the number of pauses that ended with a snapshot.
pub async fn scenario(world: &Arc<World>, mut random: SeededRandom, is_harsh: bool) -> Verdict<u32> {
    world.start_mds();
    let defers = |host| !is_harsh && host == 1;
    let mounts = futures::future::join_all((0..HOSTS).map(|host| mount(world, host, defers(host)))).await;
    let (state, acknowledged, is_over) = (Cell::new((0, Some(false))), RefCell::default(), Cell::new(false));
    let run = Run { world, is_harsh, state, acknowledged, is_over };
    let faults = tokio::spawn(faults::inject(Arc::clone(world), random.fork(), is_harsh));
    let writers = try_join_all(mounts.iter().enumerate().map(|(host, fs)| run.keep_writing(fs, host, random.fork())));
    let operator = async {
        let mut snapshots = 0;
        for _ in 0..ROUNDS {
            pause(random.below(2000)).await;
            if random.chance(1, 2) {
                run.demote_and_promote(&mounts[2], &mut random).await?;
            } else {
                snapshots += u32::from(run.pause_and_snapshot(&mounts[2], &mut random).await?);
            }
        }
        run.is_over.set(true);
        Ok(snapshots)
    };
    let (_, snapshots) = futures::try_join!(writers, operator)?;
    faults.abort();
    pause(40_000).await;
    world.start_mds();
    run.check_has_all_writes(&run.sizes(&mounts[0], InodeId::LIVE).await?)?;
    check_volume(world).await.map(|()| snapshots)
}
