//! The rules that the library and the MDS enforce for callers whose permissions no kernel has checked.

use filesystem::{Credentials, Errno, FileKind, Lock, LockKind, SetAttr, SetTime, Timestamp};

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
