//! Invalid requests, stalled clients and fencing, at the NBD server.

use std::io::{Read, Write};

use anyhow::{Context, Result, ensure};

use super::{
    fixture::{MIB, Site, noise},
    nbd_client::{NbdClient, READ, TRIM, WRITE},
};

const EPERM: u8 = 1;
const EIO: u8 = 5;
const EINVAL: u8 = 22;
const ENOSPC: u8 = 28;

#[tokio::test]
async fn bad_and_stalled_clients_change_nothing_and_stop_no_other() -> Result<()> {
    let site = Site::start().await?;
    let mut model = site.sparse_file("disk", 8 * MIB, &[(0, MIB)])?;
    let original = model.clone();
    site.image("import disk disk")?;
    site.image("snap create disk@original")?;
    let server = site.nbd("--port 0")?;
    let open = |export| NbdClient::open(server.address(), export);
    for export in ["", "test/absent", "absent/disk", "test/disk@absent", "a/b/c/d"] {
        ensure!(open(export).is_err(), "export `{export}` does not exist");
    }

    // One client never reads its replies, and one stops inside a write.
    let (mut deaf, mut stalled) = (open("test/disk")?, open("test/disk")?);
    (0..32).try_for_each(|_| deaf.send(READ, 0, 8 * MIB, &[]))?;
    stalled.send(WRITE, 0, MIB, &[7; 100])?;

    let mut client = open("test/disk")?;
    ensure!(client.call(WRITE, 8 * MIB - 1, 2, &[1, 1])? == ENOSPC);
    ensure!(client.call(READ, 8 * MIB, 1, &[])? == EINVAL && client.call(TRIM, usize::MAX, 2, &[])? == EINVAL);
    ensure!(client.call(99, 0, 0, &[])? == EINVAL);
    ensure!(open("test/disk@original")?.call(WRITE, 0, 1, &[1])? == EPERM);
    client.scribble(&mut model, 4 * MIB - 5, 10)?;
    ensure!(open("test/disk")?.read(0, 8 * MIB)? == model, "connections see each other's writes");

    let (mut garbled, mut oversized) = (open("test/disk")?, open("test/disk")?);
    garbled.stream.write_all(&noise(1, 28))?;
    oversized.send(WRITE, 0, 32 * MIB + 1, &[])?;
    for mut closed in [garbled, oversized] {
        ensure!(closed.stream.read(&mut [0])? == 0, "the server closes a connection that it cannot follow");
    }
    drop((deaf, stalled));

    let lock = &site.json("lock ls disk")?[0];
    let [id, locker] = ["id", "locker"].map(|key| lock[key].as_str().context("the server holds the lock"));
    tests_compat::run(site.command("image lock rm test/disk").args([id?, locker?]))?;
    site.image("resize disk --size 9")?;
    site.image_with_input("import-diff --force - disk", b"rbd diff v1\nw\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0!e")?;
    model[0] = b'!';
    ensure!(client.call(WRITE, 0, 1, &[1])? == EIO, "a fenced server cannot write");
    model.resize(9 * MIB, 0);
    open("test/disk")?.scribble(&mut model, 8 * MIB, 10)?;

    site.expect_content("disk", &model)?;
    site.expect_content("disk@original", &original)?;
    server.stop()
}

#[tokio::test]
async fn queued_writes_of_a_dead_client_are_dropped_and_a_readers_export_is_read_only() -> Result<()> {
    let site = Site::start().await?;
    site.image("create disk --size 1")?;
    site.image("config image set disk rbd_qos_write_iops_limit 1")?;
    let (first, second) = (site.nbd("--port 0")?, site.nbd("--port 0")?);
    let mut dead = NbdClient::open(first.address(), "test/disk")?;
    dead.write(0, b"old")?;
    (0..300).try_for_each(|_| dead.send(WRITE, 0, 3, b"old"))?;
    drop(dead);
    NbdClient::open(second.address(), "test/disk")?.write(0, b"new")?;
    first.stop()?;
    second.stop()?;

    let key = ["client.reader", "mon", "profile rbd", "osd", "profile rbd-read-only", "-o", "reader.keyring"];
    tests_compat::run(site.command("auth get-or-create").args(key))?;
    let server = site.nbd("--port 0 --name client.reader --keyring reader.keyring")?;
    let mut reader = NbdClient::open(server.address(), "test/disk")?;
    ensure!(reader.is_read_only && reader.read(0, 3)? == b"new");
    server.stop()
}
