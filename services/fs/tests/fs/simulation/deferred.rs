//! Mounts that defer their changes. Each actor works in two directories of its own, for a while on one host.
//!
//! Other hosts must see each change at once. If a sync fails, each name must be in a state that it had since the
//! last successful sync.

use std::{collections::BTreeMap, sync::Arc};

use filesystem::{Attr, Errno, FileKind, FileSystem, InodeId, Result, SetAttr, SetTime, Timestamp};
use futures::future::try_join_all;
use types::SeededRandom;

use super::{
    actor::{Verdict, below, expect, is_loss},
    check_volume, faults, mount,
    scripted::{cut_off, script},
    world::{HOSTS, Path, SESSION_TIMEOUT_MS, World, pause},
};
use crate::harness::{EXCLUSIVE, READ_WRITE, ROOT, get, list, mkdir, put, rename, stat};

const XATTR: &[u8] = b"user.a";
/// The names of an actor. The first half is in its directory `0`, and the second half in `1`.
const NAMES: u64 = 6;

/// The attributes, the data and the xattr under each name.
type Tree = BTreeMap<String, (Attr, Vec<u8>, Option<Vec<u8>>)>;

/// What survives of a file whose data is lost.
fn outline(tree: &Tree) -> Vec<(&String, u32)> {
    tree.iter().map(|(name, (attr, ..))| (name, attr.mode)).collect()
}

async fn read_tree(fs: &FileSystem, path: &str) -> Result<Tree> {
    let mut tree = Tree::new();
    for half in 0..2 {
        for name in list(fs, &format!("{path}/{half}")).await? {
            let path = format!("{path}/{half}/{name}");
            let attr = stat(fs, &path).await?;
            let data = if attr.kind == FileKind::File { get(fs, &path).await? } else { Vec::new() };
            let xattr = match fs.get_xattr(attr.id, XATTR, ROOT).await {
                Err(Errno::ENODATA) => None,
                value => Some(value?),
            };
            tree.insert(name, (comparable(attr), data, xattr));
        }
    }
    Ok(tree)
}

/// A size recovery after a reconnect may advance the change time.
fn comparable(mut attr: Attr) -> Attr {
    (attr.id.snapshot, attr.ctime, attr.version) = (InodeId::LIVE, Timestamp::default(), 0);
    attr
}

/// Creates a file as tar does.
async fn unpack(fs: &FileSystem, directory: InodeId, name: &str, value: u8) -> Result<Attr> {
    let (attr, handle) = fs.create(directory, name.as_bytes(), value.into(), 0, READ_WRITE | EXCLUSIVE, ROOT).await?;
    let mtime = Some(SetTime::At(Timestamp { seconds: -i64::from(value), nanoseconds: 0 }));
    let written = fs.write(handle, 0, &[value; 3]).await;
    let attr = fs.setattr(attr.id, &SetAttr { mtime, ..SetAttr::default() }, Some(handle), ROOT).await;
    fs.close(handle).await.and(written).and(attr)
}

/// Makes a random change. `tree` gets the intended outline even if the change fails.
async fn change(fs: &FileSystem, halves: [Attr; 2], tree: &mut Tree, random: &mut SeededRandom) -> Result<()> {
    let [(id, name), (other_id, other)] = [(); 2].map(|()| {
        let number = random.below(NAMES);
        (halves[usize::from(number >= NAMES / 2)].id, number.to_string())
    });
    let value = random.draw().to_le_bytes()[0];
    let choice = random.below(12);
    let old = tree.remove(&name);
    let new = (halves[0], if choice == 0 { Vec::new() } else { vec![value; 3] }, None);
    let (mut intended, data, xattr) = old.clone().unwrap_or(new);
    intended.mode = value.into();
    let result = match (old, choice) {
        (None, 0) => fs.mkdir(id, name.as_bytes(), value.into(), 0, ROOT).await,
        (None, _) => unpack(fs, id, &name, value).await,
        (Some(old), 0..4) if tree.get(&other).is_none_or(|(attr, ..)| attr.kind == old.0.kind) => {
            tree.insert(other.clone(), old);
            return fs.rename(id, name.as_bytes(), other_id, other.as_bytes(), 0, ROOT).await;
        }
        (Some((attr, ..)), 4..7) => {
            let is_removal = choice == 4 && xattr.is_some();
            tree.insert(name, (attr, data, (!is_removal).then(|| vec![value])));
            return match is_removal {
                true => fs.remove_xattr(attr.id, XATTR, ROOT).await,
                false => fs.set_xattr(attr.id, XATTR, &[value], 0, ROOT).await,
            };
        }
        (Some((attr, ..)), 0..9) => {
            fs.setattr(attr.id, &SetAttr { mode: Some(value.into()), ..SetAttr::default() }, None, ROOT).await
        }
        (Some((attr, ..)), _) if attr.kind == FileKind::File => return fs.unlink(id, name.as_bytes(), ROOT).await,
        (Some(_), _) => return fs.rmdir(id, name.as_bytes(), ROOT).await,
    };
    tree.insert(name, (comparable(result.unwrap_or(intended)), data, xattr));
    result.map(drop)
}

async fn settled_tree(fs: &FileSystem, path: &str, is_harsh: bool) -> Verdict<Tree> {
    loop {
        let tree = read_tree(fs, path).await;
        if !is_loss(&tree, is_harsh) {
            return tree.map_err(|errno| format!("reading {path} failed with {errno:?}"));
        }
        pause(50).await;
    }
}

/// A new session may have made later changes, so each name has its own history. Such a change can also set the mode of
/// an inode whose rename was lost, or rename a directory that has lost a change. It cannot rename such a file.
fn is_explained(tree: &Tree, name: &str, states: &[Tree]) -> bool {
    let attr = |tree: &Tree| tree.get(name).map(|(attr, ..)| *attr);
    let Some(found) = attr(tree) else { return states.iter().any(|state| attr(state).is_none()) };
    let has_its_mode =
        |state: &Tree| state.values().any(|(other, ..)| (other.id, other.mode) == (found.id, found.mode));
    states.iter().enumerate().any(|(index, state)| {
        attr(state).is_some_and(|named| {
            named.mode == found.mode
                || (named.id == found.id && states[index..].iter().any(has_its_mode))
                || (found.kind == FileKind::Directory && states.iter().any(has_its_mode))
        })
    })
}

async fn act(
    mounts: &[FileSystem],
    (path, directory, halves): (&str, Attr, [Attr; 2]),
    mut random: SeededRandom,
    is_harsh: bool,
) -> Verdict<Tree> {
    let mut tree = Tree::new();
    for round in 0..10 {
        let [fs, other] = [(); 2].map(|()| &mounts[below(&mut random, HOSTS)]);
        let (mut states, mut result, mut seen) = (vec![tree.clone()], Ok(()), Ok(()));
        while result.is_ok() && states.len() < 14 {
            result = change(fs, halves, &mut tree, &mut random).await;
            states.push(tree.clone());
            pause(random.below(60)).await;
            let found = match random.below(60) {
                0..3 => read_tree(other, path).await,
                3 => {
                    let snapshot = format!("/.snap{path}-{round}-{}", states.len());
                    mkdir(other, &snapshot).await.and(read_tree(other, &format!("{snapshot}{path}")).await)
                }
                _ => continue,
            };
            if !is_loss(&found, is_harsh) {
                seen = seen.and(expect(path, &found, &Ok(tree.clone())));
            }
        }
        let result = fs.sync_directory(directory.id).await.and(result);
        if !is_loss(&result, is_harsh) {
            expect(path, &result, &Ok(())).and(seen)?;
            continue;
        }
        pause(4 * SESSION_TIMEOUT_MS).await;
        tree = settled_tree(other, path, is_harsh).await?;
        if !(0..NAMES).all(|name| is_explained(&tree, &name.to_string(), &states)) {
            return Err(format!(
                "{path} is {:?} after a loss: expected one of {:?}",
                outline(&tree),
                states.iter().map(outline).collect::<Vec<_>>()
            ));
        }
    }
    Ok(tree)
}

pub async fn scenario(world: &Arc<World>, mut random: SeededRandom, is_harsh: bool) -> Verdict<()> {
    world.start_mds();
    let mounts = futures::future::join_all((0..HOSTS).map(|host| mount(world, host, true))).await;
    let mut directories = Vec::new();
    for path in ["/a", "/b"] {
        let mut made = Vec::new();
        for path in [path.to_owned(), format!("{path}/0"), format!("{path}/1")] {
            mkdir(&mounts[0], &path).await.unwrap();
            made.push(stat(&mounts[1], &path).await.unwrap());
        }
        directories.push((path, made[0], [made[1], made[2]]));
    }
    let faults = tokio::spawn(faults::inject(Arc::clone(world), random.fork(), is_harsh));
    let trees =
        try_join_all(directories.iter().map(|&directory| act(&mounts, directory, random.fork(), is_harsh))).await?;
    faults.abort();
    drop(mounts);
    pause(40_000).await;
    world.start_mds();
    let fs = mount(world, 0, false).await;
    for ((path, ..), tree) in directories.into_iter().zip(trees) {
        expect(path, &read_tree(&fs, path).await, &Ok(tree))?;
    }
    check_volume(world).await
}

/// One host unpacks 200 files, and another one removes them.
pub async fn count_requests(world: &Arc<World>, _: SeededRandom) -> Verdict<()> {
    world.lock().cache_bytes = Some(1 << 20);
    world.start_mds();
    let (one, other) = (mount(world, 0, true).await, mount(world, 1, true).await);
    let work = async {
        let directory = mkdir(&one, "/d").await?;
        for value in 0..200u8 {
            unpack(&one, directory, &value.to_string(), value).await?;
        }
        one.unmount().await?;
        for name in list(&other, "/d").await? {
            other.unlink(directory, name.as_bytes(), ROOT).await?;
        }
        other.sync().await?;
        Ok::<_, Errno>(world.lock().statistics)
    };
    let statistics = work.await.unwrap();
    // The simulated index lists seven entries per request.
    if statistics.requests < 60 && statistics.files == 2 { Ok(()) } else { Err(format!("{statistics:?}")) }
}

/// `rsync -a` writes each file under another name first and opens it again, and `cp -a` sets an ACL.
#[test]
fn deferred_renames_and_xattrs_cost_less_than_a_fifth_of_a_request_per_file() {
    script(true, async |world, one, other| {
        let directory = mkdir(&one, "/d").await?;
        let before = world.lock().statistics.requests;
        for value in 0..200u8 {
            let temporary = format!(".{value}");
            let file = unpack(&one, directory, &temporary, value).await?;
            one.close(one.open(file.id, 0, ROOT).await?).await?;
            one.set_xattr(file.id, XATTR, &[value], 0, ROOT).await?;
            one.remove_xattr(file.id, mds_state::ACCESS_ACL, ROOT).await?;
            one.rename(directory, temporary.as_bytes(), directory, value.to_string().as_bytes(), 0, ROOT).await?;
        }
        one.sync_directory(directory).await?;
        let requests = world.lock().statistics.requests - before;
        assert!(requests < 40, "{requests} requests");
        assert_eq!(list(&other, "/d").await?.len(), 200);
        assert_eq!(get(&other, "/d/199").await?, [199; 3]);
        assert_eq!(other.get_xattr(stat(&other, "/d/199").await?.id, XATTR, ROOT).await?, [199]);
        Ok(())
    });
}

#[test]
fn a_deferred_rename_replaces_a_file_only_after_the_new_data_is_stored() {
    script(true, async |world, one, other| {
        mkdir(&one, "/d").await?;
        put(&one, "/d/config", "old").await.and(one.sync().await)?;
        cut_off(world, Path::HostToOsds(0));
        put(&one, "/d/new", "new").await?;
        let (renamed, seen) = tokio::join!(rename(&one, "/d/new", "/d/config", 0), async {
            pause(500).await;
            cut_off(world, Path::HostToMds(0));
            get(&other, "/d/config").await
        });
        assert_eq!(renamed, Err(Errno::EIO));
        assert_eq!(seen?, b"old");
        Ok(())
    });
}

#[test]
fn a_lost_change_fails_the_sync_of_a_parent_that_the_mount_has_not_looked_up() {
    script(true, async |world, one, other| {
        let parent = mkdir(&other, "/d").await?;
        let directory = mkdir(&other, "/d/e").await?;
        for name in [b"first", b"other"] {
            one.mkdir(directory, name, 0o755, 0, ROOT).await?;
            // The mount asks again for a lease that the other client has held.
            pause(1100).await;
        }
        cut_off(world, Path::HostToMds(0));
        one.mkdir(directory, b"lost", 0o755, 0, ROOT).await?;
        assert_eq!(list(&other, "/d/e").await?.len(), 2);
        // The first sync of any directory reports the loss too.
        assert_eq!(one.sync_directory(directory).await, Err(Errno::EIO));
        assert_eq!(one.sync_directory(parent).await, Err(Errno::EIO));
        Ok(())
    });
}

#[test]
fn a_lost_change_of_a_file_fails_one_sync_of_each_directory_above_it() {
    script(true, async |world, one, other| {
        let mut above = Vec::new();
        for path in ["/a", "/a/b", "/a/b/c"] {
            above.push(mkdir(&other, path).await?);
        }
        let beside = mkdir(&other, "/beside").await?;
        let file = unpack(&one, above[2], "f", 1).await?;
        one.sync_directory(above[2]).await?;
        cut_off(world, Path::HostToMds(0));
        // The mount drops the leases of the directories when it reconnects, before it learns of the loss.
        one.set_xattr(file.id, XATTR, b"lost", 0, ROOT).await?;
        assert_eq!(other.get_xattr(file.id, XATTR, ROOT).await, Err(Errno::ENODATA));
        assert_eq!(one.sync_directory(beside).await, Err(Errno::EIO));
        one.sync_directory(beside).await?;
        for directory in above {
            assert_eq!(one.sync_directory(directory).await, Err(Errno::EIO));
            one.sync_directory(directory).await?;
        }
        Ok(())
    });
}

#[test]
fn a_change_of_an_open_file_that_another_mount_has_moved_is_not_deferred() {
    script(true, async |world, one, other| {
        let directory = mkdir(&other, "/a").await?;
        mkdir(&other, "/b").await?;
        let file = unpack(&one, directory, "f", 1).await?;
        let handle = one.open(file.id, 0, ROOT).await?;
        rename(&other, "/a/f", "/b/f", 0).await?;
        pause(1100).await;
        one.set_xattr(file.id, XATTR, b"kept", 0, ROOT).await?;
        // A loss could reach only the directory that the file has left.
        cut_off(world, Path::HostToMds(0));
        assert_eq!(other.get_xattr(file.id, XATTR, ROOT).await?, b"kept");
        one.close(handle).await
    });
}
