//! The rules that the library and the MDS enforce for callers whose permissions no kernel has checked.

use filesystem::{
    COPIER, Credentials, Errno, FileKind, FileSystem, Flag, Lock, LockKind, MountOptions, SetAttr, SetTime, Timestamp,
};

use crate::harness::{EXCLUSIVE, Harness, READ_ONLY, READ_WRITE, ROOT, create, get, list, mkdir, put, rename, stat};

fn user(uid: u32) -> Credentials {
    Credentials::new(uid, uid, Vec::new())
}

fn acl(entries: &[(u16, u16, u32)]) -> Vec<u8> {
    let encode =
        |&(tag, bits, id): &(u16, u16, u32)| [&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat();
    2u32.to_le_bytes().into_iter().chain(entries.iter().flat_map(encode)).collect()
}

#[tokio::test]
async fn permissions_set_id_bits_and_acls() {
    let harness = Harness::start().await;
    let fs = harness.mount().await;
    let (alice, bob, none) = (&user(1), &user(2), SetAttr::default());
    assert_eq!(fs.mkdir(fs.root(), b"d", 0o777, 0, alice).await, Err(Errno::EACCES));
    let shared = mkdir(&fs, "/shared").await.unwrap();
    fs.setattr(shared, &SetAttr { mode: Some(0o3777), gid: Some(9), ..none }, None, ROOT).await.unwrap();

    let (file, handle) = fs.create(shared, b"f", 0o6777, 0o022, READ_WRITE, alice).await.unwrap();
    assert_eq!((file.uid, file.gid, file.mode), (1, 9, 0o4755));
    fs.write(handle, 0, b"x").await.unwrap();
    assert_eq!(fs.getattr(file.id).await.unwrap().mode, 0o755);
    assert_eq!(fs.mkdir(shared, b"sub", 0o777, 0o077, alice).await.unwrap().mode, 0o2700);
    assert_eq!(fs.walk(shared, b"sub/x", true, bob).await, Err(Errno::EACCES));
    assert_eq!(fs.open(file.id, READ_WRITE, bob).await, Err(Errno::EACCES));
    assert_eq!(fs.unlink(shared, b"f", bob).await, Err(Errno::EPERM));
    assert_eq!(fs.mknod(shared, b"device", 0o020_644, 0, 1, bob).await, Err(Errno::EPERM));
    let (now, at) = (Some(SetTime::Now), Timestamp { seconds: -1, nanoseconds: 5 });
    for (changes, caller, errno) in [
        (SetAttr { mode: Some(0o777), ..none }, bob, Errno::EPERM),
        (SetAttr { uid: Some(2), ..none }, alice, Errno::EPERM),
        (SetAttr { gid: Some(2), ..none }, alice, Errno::EPERM),
        (SetAttr { size: Some(0), ..none }, bob, Errno::EACCES),
        (SetAttr { size: Some(1 << 60), ..none }, alice, Errno::EFBIG),
        (SetAttr { atime: now, mtime: now, ..none }, bob, Errno::EACCES),
        (SetAttr { mtime: Some(SetTime::At(at)), ..none }, bob, Errno::EPERM),
    ] {
        assert_eq!(fs.setattr(file.id, &changes, None, caller).await, Err(errno), "{changes:?}");
    }
    let (read_only, grow) =
        (fs.mknod(shared, b"copy", 0o444, 0, 0, alice).await.unwrap().id, SetAttr { size: Some(9), ..none });
    assert_eq!(fs.setattr_as_server(read_only, &grow, bob).await, Err(Errno::EACCES));
    assert_eq!(fs.setattr_as_server(read_only, &grow, alice).await.unwrap().size, 9);
    // The buffered write must not override the explicit time when it is flushed.
    fs.setattr(file.id, &SetAttr { mtime: Some(SetTime::At(at)), ..none }, None, alice).await.unwrap();
    fs.close(handle).await.unwrap();
    assert_eq!(harness.mount().await.getattr(file.id).await.map(|attr| (attr.mtime, attr.size)), Ok((at, 1)));

    let any = u32::MAX;
    let default = acl(&[(1, 7, any), (2, 7, 2), (4, 0, any), (16, 7, any), (32, 0, any)]);
    fs.set_xattr(shared, b"system.posix_acl_default", &default, 0, ROOT).await.unwrap();
    let file = fs.mknod(shared, b"inherits", 0o666, 0o777, 0, alice).await.unwrap();
    assert_eq!((file.mode, fs.access(file.id, 6, bob).await), (0o660, Ok(())));
    assert_eq!(fs.access(file.id, 4, &user(3)).await, Err(Errno::EACCES));
    fs.setattr(file.id, &SetAttr { mode: Some(0o640), ..none }, None, alice).await.unwrap();
    assert_eq!((fs.access(file.id, 4, bob).await, fs.access(file.id, 2, bob).await), (Ok(()), Err(Errno::EACCES)));
    let masked = acl(&[(1, 6, any), (2, 7, 2), (4, 0, any), (16, 4, any), (32, 0, any)]);
    assert_eq!(fs.get_xattr(file.id, b"system.posix_acl_access", bob).await.unwrap(), masked);

    let large = vec![7; 64 << 10];
    assert_eq!(fs.set_xattr(file.id, b"user.a", b"", 2, alice).await, Err(Errno::ENODATA));
    fs.set_xattr(file.id, b"user.a", &large, 1, alice).await.unwrap();
    fs.set_xattr(file.id, b"trusted.b", b"", 0, ROOT).await.unwrap();
    assert_eq!(fs.set_xattr(file.id, b"user.a", b"", 1, alice).await, Err(Errno::EEXIST));
    assert_eq!(fs.set_xattr(file.id, b"other.a", b"", 0, ROOT).await, Err(Errno::EOPNOTSUPP));
    assert_eq!(fs.get_xattr(file.id, b"user.a", bob).await.unwrap(), large);
    assert_eq!(fs.list_xattrs(file.id, alice).await.unwrap(), [&b"user.a"[..], b"system.posix_acl_access"]);
    fs.remove_xattr(file.id, b"user.a", alice).await.unwrap();
    assert_eq!(fs.get_xattr(file.id, b"user.a", bob).await, Err(Errno::ENODATA));
    harness.assert_consistent().await;
}

#[tokio::test]
async fn names_links_listings_and_range_locks() {
    let harness = Harness::start().await;
    let (fs, other) = (harness.mount().await, harness.mount().await);
    let (a, _) = (mkdir(&fs, "/a").await.unwrap(), mkdir(&fs, "/a/b").await.unwrap());
    put(&fs, "/f", "file").await.unwrap();
    for (from, to, flags, errno) in [
        ("/a", "/a/b/c", 0, Errno::EINVAL),
        ("/a/b", "/a", 0, Errno::ENOTEMPTY),
        ("/f", "/a/b", 0, Errno::EISDIR),
        ("/a/b", "/f", 0, Errno::ENOTDIR),
        ("/f", "/a", 1, Errno::EEXIST),
        ("/f", "/none", 2, Errno::ENOENT),
        ("/f", "/.snap", 0, Errno::EBUSY),
    ] {
        assert_eq!(rename(&fs, from, to, flags).await, Err(errno), "{from} {to} {flags}");
    }
    rename(&fs, "/f", "/a/b", 2).await.unwrap();
    assert_eq!((other.getattr(a).await.unwrap().nlink, stat(&other, "/f/..").await.unwrap().id), (2, fs.root()));
    assert_eq!(create(&fs, "/a/b", EXCLUSIVE).await, Err(Errno::EEXIST));
    assert_eq!(mkdir(&fs, &format!("/{}", "n".repeat(256))).await, Err(Errno::ENAMETOOLONG));

    let file = stat(&fs, "/a/b").await.unwrap().id;
    assert_eq!(fs.link(file, a, b"second", ROOT).await.unwrap().nlink, 2);
    assert_eq!(fs.symlink(a, b"up", b"../a", ROOT).await.unwrap().kind, FileKind::Symlink);
    fs.symlink(a, b"loop", b"/a/loop", ROOT).await.unwrap();
    assert_eq!(
        (get(&other, "/a/up/up/second").await.unwrap(), stat(&other, "/a/loop/").await),
        (b"file".to_vec(), Err(Errno::ELOOP))
    );

    // A listing resumes after an entry that no longer exists.
    let entries = fs.read_dir(a, 2, ROOT).await.unwrap();
    other.unlink(a, &entries[1].name, ROOT).await.unwrap();
    assert_eq!(fs.read_dir(a, entries[1].next, ROOT).await.unwrap(), entries[2..]);
    assert_eq!(list(&fs, "/a").await.unwrap().len(), 3);

    let (mine, theirs) = (create(&fs, "/locked", 0).await.unwrap(), create(&other, "/locked", 0).await.unwrap());
    let lock = |kind, start, end| Lock { kind, start, end, owner: 1, pid: 7 };
    fs.set_lock(mine, lock(LockKind::Write, 0, 99), false).await.unwrap();
    fs.set_lock(mine, lock(LockKind::Unlock, 40, 59), false).await.unwrap();
    other.set_lock(theirs, lock(LockKind::Write, 40, 59), false).await.unwrap();
    let conflict = other.get_lock(theirs, lock(LockKind::Read, 50, 70)).await.unwrap().unwrap();
    assert_eq!((conflict.start, conflict.end, conflict.pid), (60, 99, 0));
    assert_eq!(other.set_lock(theirs, lock(LockKind::Read, 0, 0), false).await, Err(Errno::EAGAIN));
    let second = fs.open(stat(&fs, "/locked").await.unwrap().id, READ_ONLY, ROOT).await.unwrap();
    fs.flush(second, Some(1)).await.unwrap();
    other.set_lock(theirs, lock(LockKind::Write, 0, 99), false).await.unwrap();
    harness.assert_consistent().await;
}

#[tokio::test]
async fn a_stranger_to_the_group_clears_the_set_group_id_bit_of_any_file() {
    let harness = Harness::start().await;
    let fs = harness.mount().await;
    put(&fs, "/f", "text").await.unwrap();
    let (file, none) = (stat(&fs, "/f").await.unwrap().id, SetAttr::default());
    for (caller, mode) in [(Credentials::new(1, 1, vec![9]), 0o2666), (user(1), 0o666)] {
        let marked = SetAttr { mode: Some(0o2666), gid: Some(9), ..none };
        fs.setattr(file, &marked, None, ROOT).await.unwrap();
        assert_eq!(fs.setattr(file, &SetAttr { size: Some(1), ..none }, None, &caller).await.unwrap().mode, mode);
        fs.setattr(file, &marked, None, ROOT).await.unwrap();
        let handle = fs.open(file, READ_WRITE, &caller).await.unwrap();
        fs.write(handle, 0, b"x").await.unwrap();
        fs.close(handle).await.unwrap();
        assert_eq!(fs.getattr(file).await.unwrap().mode, mode);
    }
}

#[tokio::test]
async fn flags_bind_the_superuser_on_every_mount_but_not_a_copier() {
    const APPEND: i32 = 0o2001;
    let harness = Harness::start().await;
    let (fs, other, none) = (harness.mount().await, harness.mount().await, SetAttr::default());
    let directory = mkdir(&fs, "/d").await.unwrap();
    put(&fs, "/d/f", "text").await.unwrap();
    put(&fs, "/g", "").await.unwrap();
    let file = stat(&other, "/d/f").await.unwrap().id;
    assert_eq!(fs.set_flag(file, Flag::Immutable, true, &user(1)).await, Err(Errno::EPERM));
    for &flag in Flag::ALL {
        let append = if flag == Flag::AppendOnly { Ok(()) } else { Err(Errno::EPERM) };
        fs.set_flag(file, flag, true, ROOT).await.unwrap();
        let time = Some(SetTime::At(Timestamp::default()));
        let mut refusals = vec![
            other.open(file, READ_WRITE, ROOT).await.map(drop),
            other.open(file, READ_WRITE | 0o2000, ROOT).await.map(drop),
            other.unlink(directory, b"f", ROOT).await,
            rename(&other, "/d/f", "/h", 0).await,
            rename(&other, "/g", "/d/f", 0).await,
            other.link(file, directory, b"second", ROOT).await.map(drop),
            other.set_xattr(file, b"trusted.a", b"", 0, ROOT).await,
        ];
        for changes in [
            SetAttr { size: Some(0), ..none },
            SetAttr { mode: Some(0o600), ..none },
            SetAttr { uid: Some(1), ..none },
            SetAttr { mtime: time, ..none },
        ] {
            refusals.push(other.setattr(file, &changes, None, ROOT).await.map(drop));
        }
        assert_eq!(refusals, [Err(Errno::EPERM); 11], "{flag:?}");
        let opened = other.open(file, APPEND, ROOT).await;
        assert_eq!(opened.map(drop), append);
        if let Ok(handle) = opened {
            other.write(handle, 0, b"!").await.unwrap();
            assert_eq!(other.write_at(handle, 0, b"x").await, Err(Errno::EPERM));
            assert_eq!(other.fallocate(handle, 3, 0, 1).await, Err(Errno::EPERM));
            other.close(handle).await.unwrap();
        }
        assert!(other.list_xattrs(file, ROOT).await.unwrap().is_empty());
        assert_eq!(other.list_xattrs(file, &COPIER).await.unwrap(), [flag.xattr()]);
        other.setattr(file, &SetAttr { uid: Some(1), ..none }, None, &COPIER).await.unwrap();
        fs.set_flag(file, flag, false, ROOT).await.unwrap();

        fs.set_flag(directory, flag, true, ROOT).await.unwrap();
        assert_eq!(mkdir(&other, "/d/new").await.map(drop), append);
        assert_eq!(other.unlink(directory, b"f", ROOT).await, Err(Errno::EPERM));
        assert_eq!(rename(&other, "/d", "/e", 0).await, Err(Errno::EPERM));
        fs.set_flag(directory, flag, false, ROOT).await.unwrap();
    }
    assert_eq!(get(&fs, "/d/f").await.unwrap(), b"text!");
    other.unlink(directory, b"f", ROOT).await.unwrap();
    harness.assert_consistent().await;
}

#[tokio::test]
async fn the_immutable_flag_stops_the_handles_that_were_open_before() {
    let harness = Harness::start().await;
    let (fs, other) = (harness.mount().await, harness.mount().await);
    put(&fs, "/f", "").await.unwrap();
    let file = stat(&fs, "/f").await.unwrap().id;
    for (writer, text) in [(&fs, b"same"), (&other, b"else")] {
        let handle = writer.open(file, READ_WRITE, ROOT).await.unwrap();
        writer.write(handle, 0, text).await.unwrap();
        fs.set_flag(file, Flag::Immutable, true, ROOT).await.unwrap();
        assert_eq!(writer.write(handle, 0, b"x").await, Err(Errno::EPERM));
        assert_eq!(writer.append(handle, b"x").await, Err(Errno::EPERM));
        writer.fsync(handle).await.unwrap();
        assert_eq!(get(&fs, "/f").await.unwrap(), text);

        let copying = writer.open(file, READ_WRITE, &COPIER).await.unwrap();
        writer.write(copying, 0, b"copy").await.unwrap();
        writer.close(copying).await.unwrap();
        fs.set_flag(file, Flag::Immutable, false, ROOT).await.unwrap();
        writer.write(handle, 0, b"h").await.unwrap();
        writer.close(handle).await.unwrap();
        assert_eq!(get(&fs, "/f").await.unwrap(), b"hopy");
    }
}

#[tokio::test]
async fn a_second_name_of_the_snapshot_directory_acts_like_the_first() {
    let harness = Harness::start().await;
    let mount = async |name: &str| {
        let mut options = MountOptions::default();
        options.snapshot_directory = Some(name.to_owned());
        FileSystem::mount(&harness.admin, "home", options).await
    };
    for invalid in ["", "..", "a/b"] {
        assert!(mount(invalid).await.unwrap_err().message.contains("invalid snapshot directory"), "{invalid}");
    }
    let fs = mount("past").await.unwrap();
    put(&fs, "/f", "old").await.unwrap();
    mkdir(&fs, "/past/past").await.unwrap();
    put(&fs, "/f", "new").await.unwrap();
    for path in ["/past/past/f", "/.snap/past/f"] {
        assert_eq!(get(&fs, path).await.unwrap(), b"old");
    }
    assert_eq!(mkdir(&fs, "/past").await, Err(Errno::EEXIST));
    assert!(rename(&fs, "/f", "/past", 0).await.is_err());
    assert_eq!(stat(&harness.mount().await, "/past").await.map(drop), Err(Errno::ENOENT));
}

#[tokio::test]
async fn rctime_is_the_latest_change_time_in_a_tree() {
    let harness = Harness::start().await;
    let (fs, other) = (harness.mount().await, harness.mount().await);
    let top = mkdir(&fs, "/top").await.unwrap();
    mkdir(&fs, "/top/d").await.unwrap();
    put(&fs, "/top/d/f", "text").await.unwrap();
    let mut latest = Timestamp::default();
    for path in ["/top/d/f", "/top/d", "/top"] {
        let (id, private) = (stat(&fs, path).await.unwrap().id, SetAttr { mode: Some(0o700), ..SetAttr::default() });
        latest = latest.max(fs.setattr(id, &private, None, ROOT).await.unwrap().ctime);
        put(&fs, "/outside", "later").await.unwrap();
        let value = String::from_utf8(other.get_xattr(top, b"ceph.dir.rctime", ROOT).await.unwrap()).unwrap();
        assert_eq!(value, format!("{}.{:09}", latest.seconds, latest.nanoseconds), "{path}");
    }
}

#[tokio::test]
async fn a_trailing_slash_requires_a_directory() {
    let harness = Harness::start().await;
    let fs = harness.mount().await;
    mkdir(&fs, "/d").await.unwrap();
    put(&fs, "/f", "").await.unwrap();
    fs.symlink(fs.root(), b"l", b"d", ROOT).await.unwrap();
    for (path, expected) in [("d/", Ok(())), ("f", Ok(())), ("f/", Err(Errno::ENOTDIR)), ("l/", Err(Errno::ENOTDIR))] {
        let path = path.as_bytes();
        assert_eq!(fs.check_slash(path, fs.root(), &path[..1], ROOT).await, expected, "{path:?}");
    }
}
