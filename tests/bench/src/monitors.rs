//! `ika-bench monitors`: the rate of monitor commands, the spread of a new map, and the cost of an idle cluster.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use client::{Cluster, CommandArguments, Config};
use net::{ClusterKey, Credential, Identity, control::ControlClient};
use platform::pause;
use telemetry::{ProcessStatistics, clock::boot_clock_now};
use tests_daemons::TestCluster;
use tokio::sync::mpsc;
use types::{BootNonce, Epoch, Time};

use crate::{
    figures::Figure,
    load::{Limit, keep_busy},
};

const CLIENTS: u64 = 32;
/// Subscribers, and how many share a connection.
const SUBSCRIBERS: u64 = 10_000;
const SUBSCRIBERS_PER_CONNECTION: u64 = 100;

#[derive(Debug, Clone, Parser)]
pub(crate) struct Arguments {
    /// What to measure
    #[arg(value_enum, default_value = "commands")]
    subject: Subject,
    /// Measure `commands` or `idle` for this many seconds
    #[arg(default_value_t = 10)]
    seconds: u64,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Subject {
    Commands,
    Subscribers,
    Idle,
}

pub(crate) async fn run(Arguments { subject, seconds }: Arguments) -> Result<()> {
    match subject {
        Subject::Commands => commands(Duration::from_secs(seconds)).await,
        Subject::Subscribers => subscribers().await,
        Subject::Idle => idle(Duration::from_secs(seconds)).await,
    }
}

fn seconds_since(begun: Time) -> f64 {
    boot_clock_now().since(begun).as_secs_f64()
}

/// Each client sets its own keys, one after the other; every command is an agreement with synced logs.
async fn commands(duration: Duration) -> Result<()> {
    let cluster = TestCluster::start(3, 3).await?;
    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        clients.push((client, cluster.connect().await?));
    }
    let set = async |(client, cluster): &mut &(u64, Cluster), number: u32| {
        let pairs = [("key", format!("client{client}/{}", number % 100)), ("val", number.to_string())];
        let arguments = CommandArguments::from(pairs.map(|(name, value)| (name.to_owned(), value)));
        cluster.command("config-key set", arguments, Vec::new()).await?;
        Ok(())
    };
    keep_busy(&clients, Limit::time(Duration::from_secs(2)), &set).await?;
    let rate = keep_busy(&clients, Limit::time(duration), &set).await?.of(Figure::RATE);
    let syncs = syncs_per_second(cluster.scratch())?;
    println!("{CLIENTS} clients: {rate:.0} commands/s; the disk takes {syncs:.0} synced writes of 4 KiB a second");
    Ok(())
}

fn syncs_per_second(folder: &Path) -> Result<f64> {
    let path = folder.join("syncs");
    let mut file = File::create(&path)?;
    let begun = boot_clock_now();
    let mut count = 0.0;
    while seconds_since(begun) < 2.0 {
        file.write_all(&[7; 4096])?;
        file.sync_data()?;
        count += 1.0;
    }
    let rate = count / seconds_since(begun);
    fs::remove_file(path)?;
    Ok(rate)
}

/// How long a new epoch takes to the last of many subscribers.
async fn subscribers() -> Result<()> {
    let cluster = TestCluster::start(3, 3).await?;
    let config = Config::load(&cluster.path().join("ika.toml"))?;
    let operator = cluster.connect().await?;
    let have = operator.map().epoch();
    let (heard, mut hears) = mpsc::channel(1024);
    for connection in 0..SUBSCRIBERS / SUBSCRIBERS_PER_CONNECTION {
        let identity = Identity {
            cluster: config.cluster,
            entity: config.name.clone(),
            nonce: BootNonce(connection + 1),
            credential: Credential::Entity(ClusterKey::new(config.cluster_key()?.0).admin_key()),
        };
        let client = ControlClient::new(identity, config.monitors.clone());
        for _ in 0..SUBSCRIBERS_PER_CONNECTION {
            let mut maps = client.subscribe(have).await.context("subscribe")?;
            let heard = heard.clone();
            tokio::spawn(async move {
                while let Some(share) = maps.next().await {
                    let reached = share.increments.last().map(|(epoch, _)| *epoch);
                    let reached = reached.or(share.full.map(|(epoch, _)| epoch)).unwrap_or(Epoch::ZERO);
                    if heard.send(reached).await.is_err() {
                        return;
                    }
                }
            });
        }
    }
    for round in 0..5 {
        let flag = if round % 2 == 0 { "osd set" } else { "osd unset" };
        let arguments = CommandArguments::from([("key".to_owned(), "noout".to_owned())]);
        let begun = boot_clock_now();
        operator.command(flag, arguments, Vec::new()).await?;
        let answered = seconds_since(begun);
        let mut times = Vec::new();
        for _ in 0..SUBSCRIBERS {
            hears.recv().await.context("a subscriber is left")?;
            times.push(seconds_since(begun));
        }
        let at = |part: usize| times[times.len() * part / 100 - 1];
        println!(
            "epoch {}: the operator has the answer after {answered:.3} s, half of {SUBSCRIBERS} subscribers have the map \
             after {:.3} s, all after {:.3} s",
            have.0 + round + 1,
            at(50),
            at(100)
        );
        ensure!(times.len() as u64 == SUBSCRIBERS, "everybody heard once");
        pause(Duration::from_secs(2)).await;
    }
    Ok(())
}

/// Processor time and memory of every daemon while nobody asks anything.
async fn idle(duration: Duration) -> Result<()> {
    let cluster = TestCluster::start_with_s3(3, 3, 2 << 30).await?;
    pause(Duration::from_secs(10)).await;
    let look = || -> Result<BTreeMap<String, ProcessStatistics>> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(cluster.path().join("run"))? {
            let path = entry?.path();
            let text = fs::read_to_string(&path)?;
            let id = text.split_whitespace().next().context("a process is written down")?.parse()?;
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            found.insert(name, ProcessStatistics::of_process(id)?);
        }
        Ok(found)
    };
    let before = look()?;
    let begun = boot_clock_now();
    pause(duration).await;
    let (after, seconds) = (look()?, seconds_since(begun));
    println!("| daemon | % of a core | MiB resident | threads |\n| --- | --- | --- | --- |");
    let (mut cpu_sum, mut memory_sum) = (0.0, 0.0);
    for (name, now) in &after {
        let used = now.cpu_time().saturating_sub(before[name].cpu_time());
        let (cpu, memory) = (used.as_secs_f64() / seconds * 100.0, now.resident_bytes as f64 / f64::from(1 << 20));
        println!("| {name} | {cpu:.2} | {memory:.0} | {} |", now.threads);
        (cpu_sum, memory_sum) = (cpu_sum + cpu, memory_sum + memory);
    }
    println!("| all | {cpu_sum:.2} | {memory_sum:.0} | |");
    Ok(())
}
