//! Reports of earlier crashes, on their way to the monitors while the daemon does its work again.
//!
//! Gateways have no data directory, and therefore write no reports.

use std::{
    convert::Infallible,
    fs,
    future::pending,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use client::{Cluster, CommandArguments, Config, ErrorKind};
use types::EntityName;

/// Runs a daemon, and hands over meanwhile what its earlier lives left in the folder.
pub async fn beside<T>(
    daemon: impl Future<Output = Result<T>>,
    config: Config,
    name: &str,
    folder: &Path,
) -> Result<T> {
    tokio::select! {
        ended = daemon => ended,
        never = hand_over(config, name, folder) => match never {},
    }
}

async fn hand_over(config: Config, name: &str, folder: &Path) -> Infallible {
    if let Err(error) = try_to(config, name, folder).await {
        tracing::warn!(error = format!("{error:#}"), "cannot post crash reports; they remain in {}", folder.display());
    }
    pending().await
}

async fn try_to(config: Config, name: &str, folder: &Path) -> Result<()> {
    let reports: Vec<PathBuf> = telemetry::crash::waiting(folder).context("list crash reports")?;
    if reports.is_empty() {
        return Ok(());
    }
    // As the daemon itself. Waits for a quorum as long as it takes.
    let name: EntityName = name.parse()?;
    let cluster = Cluster::connect(&Config { name, ..config }).await?;
    for path in reports {
        let report = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        let reply = cluster.command("crash post", CommandArguments::new(), report).await;
        finish_report(&path, reply.map(|reply| reply.status))?;
    }
    Ok(())
}

/// Removes a report that the monitors have stored or will never accept, such as one that a power loss has left empty.
fn finish_report(path: &Path, reply: client::Result<String>) -> Result<()> {
    match reply {
        Ok(status) => tracing::info!("{status}"),
        Err(error) if error.kind == ErrorKind::Invalid => {
            let report = fs::read(path).with_context(|| format!("read {}", path.display()))?;
            let report = format!("{:.2000}", String::from_utf8_lossy(&report));
            tracing::warn!(%error, report, "discarding the crash report {}", path.display());
        }
        Err(error) => return Err(error.into()),
    }
    fs::remove_file(path).with_context(|| format!("remove {}", path.display()))
}

#[cfg(test)]
#[test]
fn an_invalid_report_does_not_hold_up_later_ones() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("1.json");
    fs::write(&path, "").unwrap();
    finish_report(&path, Err(client::Error::retry("no quorum"))).unwrap_err();
    assert!(path.exists());
    finish_report(&path, Err(client::Error::invalid("invalid crash report"))).unwrap();
    assert!(!path.exists());
}
