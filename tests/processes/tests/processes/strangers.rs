//! What strangers can do to a cluster by talking to its ports: nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests_daemons::TestCluster;
use tests_kit::count;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{interval, timeout},
};
use types::{Seed, SeededRandom};

use crate::operator::wait_for;

/// Streams of noise to one port at once.
const STREAMS_AT_ONCE: usize = 16;
/// Connections to each port that stay and say nothing, or too little.
const LINGERING: usize = 300;
/// For one answer, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);
/// For the end of those who linger. The gateway lets clients be idle for a minute.
const LINGERING_MAX: Duration = Duration::from_secs(120);

/// What those say who linger: some bytes at once, and then one a second of others, over and over.
const TOO_LITTLE: [(&[u8], &[u8]); 4] = [
    (b"", b""),
    (b"\x89ika\r\n\x1a\n", b"\x01\0"),
    (b"GET / HTTP/1.1\r\n", b"x: y\r\n"),
    (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", b""),
];

/// Processes of the cluster by name, and where each listens, as the kernel has it.
fn listening(cluster: &TestCluster) -> Result<BTreeMap<String, (u32, BTreeSet<SocketAddr>)>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(cluster.path().join("run")).context("list the processes")? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let text = fs::read_to_string(&path)?;
        let process: u32 = text.split_whitespace().next().context("a process has a number")?.parse()?;
        let mut sockets = BTreeSet::new();
        for descriptor in fs::read_dir(format!("/proc/{process}/fd")).context("list descriptors")? {
            // One that was closed meanwhile is of no interest.
            let Ok(link) = fs::read_link(descriptor?.path()) else { continue };
            let link = link.to_string_lossy().into_owned();
            sockets.extend(link.strip_prefix("socket:[").and_then(|link| link.strip_suffix(']')).map(str::to_owned));
        }
        let table = fs::read_to_string(format!("/proc/{process}/net/tcp")).context("read the table of sockets")?;
        let mut addresses = BTreeSet::new();
        for line in table.lines().skip(1) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let (local, state, inode) = (fields[1], fields[3], fields[9]);
            // 0A is LISTEN.
            if state == "0A" && sockets.contains(inode) {
                let (address, port) = local.split_once(':').context("an address has a port")?;
                let address = u32::from_str_radix(address, 16)?.to_ne_bytes();
                addresses.insert(SocketAddr::from((address, u16::from_str_radix(port, 16)?)));
            }
        }
        ensure!(!addresses.is_empty(), "{name} listens nowhere");
        found.insert(name, (process, addresses));
    }
    Ok(found)
}

/// Noise, and noise that begins like something known.
fn noise(random: &mut SeededRandom) -> Vec<u8> {
    let heads: [&[u8]; 6] = [
        b"",
        b"",
        b"\x89ika\r\n\x1a\n\x01\0\x01\0\x01\x01",
        b"\x89ikaok\x1a\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        b"POST /ika.control.v1.Control/Hello HTTP/1.1\r\n\r\n",
    ];
    let mut pick = |below: usize| usize::try_from(random.below(below as u64)).expect("small");
    let (head, length) = (heads[pick(heads.len())], 1 + pick(3000));
    let body = (0..length.div_ceil(8)).flat_map(|_| random.draw().to_le_bytes()).take(length);
    head.iter().copied().chain(body).collect()
}

/// Makes noise at a port. Whatever is answered, or not: the daemon ends it.
async fn say(port: SocketAddr, noise: Vec<u8>) -> Result<()> {
    let talk = async {
        let mut stream = TcpStream::connect(port).await?;
        stream.write_all(&noise).await?;
        stream.shutdown().await?;
        stream.read_to_end(&mut Vec::new()).await
    };
    // An error is an end as well.
    let _ended = timeout(PATIENCE, talk).await.with_context(|| format!("{port} lets noise stay"))?;
    Ok(())
}

async fn make_noise(port: SocketAddr, seed: Seed, streams: u64) -> Result<()> {
    let mut random = SeededRandom::new(seed);
    let mut talks = JoinSet::new();
    for _ in 0..streams {
        if talks.len() == STREAMS_AT_ONCE {
            talks.join_next().await.context("there are some")???;
        }
        talks.spawn(say(port, noise(&mut random)));
    }
    talks.join_all().await.into_iter().collect()
}

/// Says too little, until the daemon ends it.
async fn linger(port: SocketAddr, (at_once, slowly): (&[u8], &[u8])) -> Result<()> {
    let mut stream = TcpStream::connect(port).await?;
    let (mut from, mut to) = stream.split();
    let drip = async {
        to.write_all(at_once).await?;
        let mut seconds = interval(Duration::from_secs(1));
        for byte in slowly.iter().cycle() {
            seconds.tick().await;
            to.write_all(&[*byte]).await?;
        }
        std::future::pending::<std::io::Result<()>>().await
    };
    let mut heard = Vec::new();
    let end = async {
        tokio::select! {
            ended = from.read_to_end(&mut heard) => drop(ended),
            broken = drip => drop(broken),
        }
    };
    timeout(LINGERING_MAX, end).await.with_context(|| format!("{port} lets somebody stay who says {at_once:?}"))
}

/// How many connections a daemon has refused, given up or seen break, by its `perf dump`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a figure of /metrics that counts")]
fn turned_away(figures: &Value) -> u64 {
    let visitors = figures["connections"].as_object().into_iter().flatten();
    let refused = visitors.filter(|(name, _)| !["accepted", "encrypted"].contains(&name.as_str()));
    let refused: u64 = refused.filter_map(|(_, count)| count.as_u64()).sum();
    let from_browsers = figures["dashboard"]["broken"].as_u64().unwrap_or_default();
    let from_clients_of_s3 = figures["s3"]["ika_s3_broken_connections_total"].as_f64().unwrap_or_default();
    refused + from_browsers + from_clients_of_s3 as u64
}

async fn check_service(cluster: &TestCluster, what: &str) -> Result<()> {
    let serve = async {
        let object = cluster.connect().await?.pool("test").await?.object("object");
        object.write_full(what.to_owned()).await?;
        ensure!(object.read_all().await? == what, "what was written can be read");
        Ok(())
    };
    timeout(PATIENCE, serve).await.with_context(|| format!("{what}: the cluster does not serve"))?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_at_every_port_change_nothing() -> Result<()> {
    let cluster = TestCluster::start_with_s3(3, 3, None).await?;
    let before = listening(&cluster)?;
    ensure!(before.len() == 8, "three monitors, three OSDs, a manager and a gateway, not {:?}", before.keys());
    let ports: Vec<SocketAddr> = before.values().flat_map(|(_, addresses)| addresses.iter().copied()).collect();
    let (seed, streams) = (0x57a6, count(1000, 10_000));
    println!("seed {seed}, {streams} streams to each of {} ports: {before:?}", ports.len());
    let mut counted = BTreeMap::new();
    for name in before.keys() {
        counted.insert(name, turned_away(&cluster.ika_json(&["daemon", name, "perf", "dump"])?));
    }

    // Those who come and say too little do not keep others out: each has some seconds and then has to go.
    let mut lingering = JoinSet::new();
    for port in ports.iter().copied() {
        for words in TOO_LITTLE.into_iter().cycle().take(LINGERING) {
            lingering.spawn(linger(port, words));
        }
    }
    check_service(&cluster, "beside those who say nothing").await?;
    let mut noises = JoinSet::new();
    for (port, seed) in ports.iter().zip(seed..) {
        noises.spawn(make_noise(*port, Seed(seed), streams));
    }
    noises.join_all().await.into_iter().collect::<Result<()>>()?;
    check_service(&cluster, "after the noise").await?;
    lingering.join_all().await.into_iter().collect::<Result<()>>()?;

    for (name, (_, ports)) in &before {
        let all = counted[name] + (streams + LINGERING as u64) * ports.len() as u64;
        wait_for(&cluster, &["daemon", name, "perf", "dump"], |figures| turned_away(figures) >= all).await?;
    }
    ensure!(listening(&cluster)? == before, "the same processes listen at the same ports");
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}
