//! `ika-bench pauses`: how long writes stop when one of three OSDs fails.
//!
//! Each of 32 PGs has one 4 KiB writer, whose rest between two writes is part of the pause.

use std::{env, time::Duration};

use anyhow::{Context, Result, bail};
use clap::{Parser, ValueEnum};
use tests_daemons::{HostedCluster, OwnNetwork, PauseMeter, TestCluster, again_in_own_network};

use crate::figures::Spread;

/// A pause longer than this is a cluster that does not come back.
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Parser)]
pub(crate) struct Arguments {
    /// Repeat each failure this many times
    #[arg(default_value_t = 20)]
    trials: usize,
    /// Measure only this failure; `alone` and `silent` need root
    failure: Option<Blow>,
}

/// How an OSD fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Blow {
    Killed,
    Frozen,
    Stopped,
    /// Killed on a host without other OSDs
    Alone,
    /// Its host is cut off
    Silent,
}

impl Blow {
    fn words(self) -> &'static str {
        match self {
            Self::Killed => "killed (SIGKILL), beside others",
            Self::Frozen => "frozen (SIGSTOP): silent",
            Self::Stopped => "stopped (SIGTERM)",
            Self::Alone => "killed (SIGKILL), alone on its host",
            Self::Silent => "on a host that falls silent",
        }
    }

    /// Whether each OSD needs a host of its own.
    fn needs_hosts(self) -> bool {
        matches!(self, Self::Alone | Self::Silent)
    }
}

/// Where the OSDs are.
enum Stage {
    Machine(TestCluster),
    Hosts(HostedCluster),
}

pub(crate) async fn run(Arguments { trials, failure }: Arguments) -> Result<()> {
    let blows = failure.map_or_else(|| Blow::value_variants().to_vec(), |blow| vec![blow]);
    let needs_hosts = blows.iter().any(|blow| blow.needs_hosts());
    match if needs_hosts { again_in_own_network(env::args_os().skip(1))? } else { OwnNetwork::Inside } {
        OwnNetwork::Inside => {}
        OwnNetwork::Ran => return Ok(()),
        OwnNetwork::Impossible => bail!("hosts of their own need network namespaces (root, iproute2, util-linux)"),
    }
    println!("| an OSD is | trials | least s | median s | most s |\n| --- | --- | --- | --- | --- |");
    let (hosts, machine): (Vec<Blow>, Vec<Blow>) = blows.into_iter().partition(|blow| blow.needs_hosts());
    if !machine.is_empty() {
        measure(Stage::Machine(TestCluster::start(3, 3).await?), trials, &machine).await?;
    }
    if !hosts.is_empty() {
        measure(Stage::Hosts(HostedCluster::start(3, 3).await?), trials, &hosts).await?;
    }
    Ok(())
}

async fn measure(mut stage: Stage, trials: usize, blows: &[Blow]) -> Result<()> {
    let client = match &stage {
        Stage::Machine(cluster) => cluster.connect().await?,
        Stage::Hosts(cluster) => cluster.connect().await?,
    };
    let mut meter = PauseMeter::start(&client, "test").await?;
    for blow in blows {
        let mut pauses = Vec::with_capacity(trials);
        for trial in 0..trials {
            let pause = strike(&mut stage, &mut meter, *blow, trial % 3).await;
            let pause = pause.with_context(|| format!("trial {trial}: {}", blow.words()))?;
            eprintln!("{blow:?} {trial}: {:.3} s", pause.as_secs_f64());
            pauses.push(pause.as_secs_f64());
        }
        let Spread { least, median, most } = Spread::of(pauses.into_iter()).context("no trial was made")?;
        println!("| {} | {trials} | {least:.3} | {median:.3} | {most:.3} |", blow.words());
    }
    meter.finish().await
}

/// One trial: the pause, and everything as it was.
async fn strike(stage: &mut Stage, meter: &mut PauseMeter, blow: Blow, number: usize) -> Result<Duration> {
    let osd = format!("osd.{number}");
    meter.reset();
    meter.pause(PAUSE_MAX).await.context("before the blow")?;
    meter.reset();
    match (&mut *stage, blow) {
        (Stage::Machine(cluster), Blow::Frozen) => cluster.freeze(&osd).await?,
        (Stage::Machine(cluster), Blow::Stopped) => cluster.stop(&osd).await?,
        (Stage::Machine(cluster), _) => cluster.kill(&osd).await?,
        (Stage::Hosts(cluster), Blow::Silent) => cluster.hosts().cut_off(number)?,
        (Stage::Hosts(cluster), _) => cluster.kill(&osd)?,
    }
    let pause = meter.pause(PAUSE_MAX).await.with_context(|| format!("without {osd}"))?;
    match (&mut *stage, blow) {
        (Stage::Machine(cluster), Blow::Frozen) => cluster.thaw(&osd)?,
        (Stage::Machine(cluster), _) => cluster.start_daemon(&osd)?,
        (Stage::Hosts(cluster), Blow::Silent) => cluster.hosts().join(number)?,
        (Stage::Hosts(cluster), _) => cluster.start_daemon(&osd)?,
    }
    match stage {
        Stage::Machine(cluster) => cluster.up().await.context("become healthy").map(drop),
        Stage::Hosts(cluster) => cluster.wait_for_health(PAUSE_MAX).await.map(drop),
    }?;
    Ok(pause)
}
