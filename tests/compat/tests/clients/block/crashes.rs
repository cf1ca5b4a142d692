//! kill -9 of the NBD server and of OSDs under writes loses no acknowledged write, or with a cache no flushed one.

use std::{sync::mpsc::sync_channel, thread};

use anyhow::{Result, ensure};
use tests_daemons::TestCluster;

use super::{
    fixture::{Site, noise},
    nbd_client::{FUA, NbdClient, WRITE},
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
