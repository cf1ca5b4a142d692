//! kill -9 of the NBD server and of OSDs under writes loses no acknowledged write, or with a cache no flushed one.

use std::{io::Read, sync::mpsc::sync_channel, thread, time::Duration};

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use tests_daemons::{TestCluster, wait_until};

use super::{
    fixture::{Site, noise, signal},
    nbd_client::{FUA, NbdClient, READ, WRITE},
};

const WRITERS: usize = 4;
/// Blocks of one writer. They are spread over many objects, so the object map changes under the crashes too.
const BLOCKS: usize = 512;
const BLOCK_BYTES: usize = 4096;
const STRIDE_BYTES: usize = 64 << 10;
/// Acknowledged writes between two faults.
const WRITES_BETWEEN: usize = 60;

fn offset(writer: usize, number: usize) -> usize {
    (writer * BLOCKS + number % BLOCKS) * STRIDE_BYTES
}

fn block(writer: usize, number: usize) -> Vec<u8> {
    noise((number * WRITERS + writer) as u64, BLOCK_BYTES)
}

#[tokio::test]
async fn acknowledged_writes_survive_killed_servers_and_osds() -> Result<()> {
    survive_crashes(Site::start().await?, None).await
}

/// The header, the object map and the data are all erasure-coded. Writes go on without one of the four shards.
#[tokio::test]
async fn acknowledged_writes_survive_on_an_erasure_coded_pool() -> Result<()> {
    survive_crashes(Site { cluster: TestCluster::start_erasure_coded("2+2", 4).await? }, None).await
}

async fn site_with_cache() -> Result<Site> {
    let site = Site::start().await?;
    for line in
        ["pool init --force test", "config pool set test rbd_allow_cache on", "config pool set test rbd_cache on"]
    {
        site.image(line)?;
    }
    Ok(site)
}

#[tokio::test]
async fn flushed_writes_survive_with_a_write_cache() -> Result<()> {
    survive_crashes(site_with_cache().await?, Some(8)).await
}

#[tokio::test]
async fn only_plain_writes_of_a_connection_that_has_flushed_are_cached() -> Result<()> {
    let site = site_with_cache().await?;
    site.image("create disk --size 1M")?;
    let server = site.nbd("--port 0")?;
    let open = || NbdClient::open(server.address(), "test/disk");
    let (mut cached, mut forced, mut unflushed) = (open()?, open()?, open()?);
    cached.write(0, b"....")?;
    cached.flush()?;
    forced.flush()?;
    site.cluster.kill_all().await?;
    unflushed.send(WRITE, 1, 1, b"u")?;
    forced.send_with_flags(FUA, WRITE, 2, 1, b"f")?;
    (0..200).try_for_each(|_| cached.write(0, b"c"))?;
    for client in [&mut forced, &mut unflushed] {
        client.stream.set_nonblocking(true)?;
        ensure!(client.stream.peek(&mut [0]).is_err(), "a durable write was acknowledged without a cluster");
    }
    site.cluster.up().await?;
    server.stop()?;
    ensure!(site.image("export disk -")?.starts_with(b"cuf."), "a server that stopped has lost a write");
    Ok(())
}

/// A data pool at its quota keeps the writes in the cache, and still serves the older data.
#[tokio::test]
async fn a_new_connection_sees_the_cached_writes_of_an_open_and_of_a_closed_one() -> Result<()> {
    let site = site_with_cache().await?;
    let ika = |line: &str| tests_compat::run(&mut site.command(line));
    ika("osd pool create data 1")?;
    let (server, mut writers) = (site.nbd("--port 0")?, Vec::new());
    let open = |name: &str| NbdClient::open(server.address(), &format!("test/{name}"));
    for name in ["open", "closed"] {
        site.image(&format!("create {name} --size 1M --data-pool data"))?;
        let mut writer = open(name)?;
        writer.write(0, b"old")?;
        writer.flush()?;
        writers.push(writer);
    }
    ika("osd pool set-quota data max_objects 1")?;
    site.cluster.flush_pg_stats().await?;
    let is_full = || Ok(String::from_utf8(ika("osd pool ls detail")?.stdout)?.contains("full"));
    wait_until("the data pool is full", is_full).await?;
    writers.iter_mut().try_for_each(|writer| writer.write(0, b"new"))?;
    writers.truncate(1);
    let mut readers = [open("open")?, open("closed")?];
    readers.iter_mut().try_for_each(|reader| reader.send(READ, 0, 3, &[]))?;
    ika("osd pool set-quota data max_objects 0")?;
    for mut reader in readers {
        let mut reply = [0; 19];
        reader.stream.read_exact(&mut reply)?;
        ensure!(reply.ends_with(b"new"), "a new connection has received `{}`", reply.escape_ascii());
    }
    server.stop()
}

#[tokio::test]
#[ignore = "waits for the time limit of a freeze"]
async fn a_resumed_server_refuses_writes_only_to_an_image_that_another_has_used() -> Result<()> {
    let site = Site::start().await?;
    let (frozen, other) = (site.nbd("--port 0")?, site.nbd("--port 0")?);
    let create = |name: &str| {
        site.image(&format!("create {name} --size 1M"))?;
        anyhow::Ok(NbdClient::open(frozen.address(), &format!("test/{name}"))?)
    };
    let (mut owned, mut unused, mut moved) = (create("owned")?, create("unused")?, create("moved")?);
    owned.write(0, b"one")?;
    moved.read(0, 3)?;
    signal(&frozen.child, Signal::SIGSTOP)?;
    tokio::time::sleep_until(tokio::time::Instant::now() + Duration::from_secs(16)).await;
    moved.send(WRITE, 0, 3, b"old")?;
    NbdClient::open(other.address(), "test/moved")?.write(0, b"new")?;
    signal(&frozen.child, Signal::SIGCONT)?;
    ensure!(moved.stream.read_exact(&mut [0; 16]).is_err(), "the outdated write has a reply");
    let mut again = NbdClient::open(frozen.address(), "test/moved")?;
    ensure!(again.read(0, 3)? == b"new");
    [&mut owned, &mut unused, &mut again].into_iter().try_for_each(|client| client.write(0, b"two"))?;
    frozen.stop()
}

async fn survive_crashes(site: Site, writes_per_flush: Option<usize>) -> Result<()> {
    let batch = writes_per_flush.unwrap_or(1);
    site.image(&format!("create disk --size {}B --object-size 256K", WRITERS * BLOCKS * STRIDE_BYTES))?;
    // The number of each writer's first write that was not acknowledged.
    let mut next = [0; WRITERS];
    for round in 0..tests_kit::count(2, 12) {
        let server = site.nbd("--port 0")?;
        let (acknowledged, acknowledgements) = sync_channel(0);
        let mut writers = Vec::new();
        for (writer, mut number) in next.into_iter().enumerate() {
            let (mut client, acknowledged) = (NbdClient::open(server.address(), "test/disk")?, acknowledged.clone());
            writers.push(thread::spawn(move || {
                while (number..number + batch).all(|at| client.write(offset(writer, at), &block(writer, at)).is_ok())
                    && (writes_per_flush.is_none() || client.flush().is_ok())
                {
                    number += batch;
                    // Counts only while the test waits; the writer never stops for it.
                    acknowledged.try_send(()).unwrap_or_default();
                }
                number
            }));
        }
        drop(acknowledged);
        let wait_for_writes = || (0..WRITES_BETWEEN).try_for_each(|_| acknowledgements.recv());
        wait_for_writes()?;
        site.cluster.kill(&format!("osd.{}", round % 3)).await?;
        wait_for_writes()?;
        ensure!(!writers.iter().any(thread::JoinHandle::is_finished), "the loss of one OSD failed a write");
        if round % 2 == 1 {
            site.cluster.kill_all().await?;
        }
        drop(server);
        for (writer, thread) in writers.into_iter().enumerate() {
            next[writer] = thread.join().expect("the writer did not panic");
        }
        site.cluster.up().await?;

        // `export` reads only what the object map lists, so this also checks the map.
        let content = site.image("export disk -")?;
        for (writer, &end) in next.iter().enumerate() {
            // The writes in flight may have replaced the oldest blocks.
            for number in (end + batch).saturating_sub(BLOCKS)..end {
                let found = &content[offset(writer, number)..][..BLOCK_BYTES];
                ensure!(found == block(writer, number), "round {round}: write {number} of writer {writer} is lost");
            }
        }
    }
    Ok(())
}
