//! The operator's main loop: one task per cluster, so that a cluster that does not reply delays no other.
//!
//! The tasks poll. Most decisions depend on the state of the storage cluster, which no Kubernetes watch reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context, Result};
use k8s_openapi::jiff::Timestamp;
use reconciler::{Kind, cluster_name};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use crate::{
    api::{Api, describe},
    pass::{self, Progress},
};

/// The pause after a pass that changed something.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

/// Writes a line to the operator's log.
pub fn log(subject: &str, message: &str) {
    eprintln!("{:.3} {subject}: {message}", Timestamp::now());
}

/// Reconciles until SIGTERM or SIGINT. A pass may be interrupted anywhere, so nothing needs to finish.
pub async fn run(image: &str, interval: Duration, heartbeat: Option<&String>) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("install the SIGTERM handler")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("install the SIGINT handler")?;
    let api = Api::connect().await?;
    log("operator", &format!("reconciling namespace {}", api.namespace()));
    tokio::select! {
        () = supervise(&api, image, interval, heartbeat) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

/// The clusters that any resource names.
async fn cluster_names(api: &Api) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for kind in Kind::RESOURCES {
        names.extend(api.list(kind, None).await?.values().map(|resource| cluster_name(kind, resource).to_owned()));
    }
    Ok(names)
}

async fn supervise(api: &Api, image: &str, interval: Duration, heartbeat: Option<&String>) {
    let mut tasks: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
    loop {
        if let Some(Err(error)) = heartbeat.map(|file| std::fs::write(file, "")) {
            log("operator", &format!("cannot write the heartbeat file: {error}"));
        }
        match cluster_names(api).await {
            Ok(names) => {
                // A task finishes only by a panic, and is then started again.
                let ended = tasks.extract_if(.., |name, task| task.is_finished() || !names.contains(name));
                ended.for_each(|(_, task)| task.abort());
                for name in names {
                    let start =
                        |name: &String| tokio::spawn(follow(api.clone(), name.clone(), image.to_owned(), interval));
                    tasks.entry(name).or_insert_with_key(start);
                }
            }
            Err(error) => log("operator", &describe(&error)),
        }
        sleep_until(Instant::now() + interval).await;
    }
}

async fn follow(api: Api, cluster: String, image: String, interval: Duration) {
    loop {
        let pause = match pass::run(&api, &cluster, &image).await {
            Ok(Progress::Changed) => BUSY_INTERVAL,
            Ok(Progress::Idle) => interval,
            Err(error) => {
                log(&cluster, &describe(&error));
                interval
            }
        };
        sleep_until(Instant::now() + pause).await;
    }
}
