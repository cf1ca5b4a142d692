//! `ika backup restore REMOTE all`, `ika backup resume`, and the same restore for `ika server --restore`.

use std::{path::Path, sync::Arc, time::Duration};

use backup::{Plan, Remote, Restored, Source};
use backup_repository::Repository;
use client::{Cluster, Error, Result};
use jobs::Meter;
use serde_json::json;
use tokio::time::{Instant, interval, interval_at};

use crate::{
    arguments::{Restore, Secrets},
    backups::with_shared_lock,
    invocation::{Invocation, with_progress},
    remotes::{read_passphrase, remote_at},
    text::{bytes, time},
};

/// How often a server logs its progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const MDS_POLL_INTERVAL: Duration = Duration::from_millis(200);

fn conclusion(restored: &Restored) -> String {
    let id = restored.backup.short();
    let first = if restored.was_finished {
        format!("The backup {id} was already restored.")
    } else {
        format!("Restored the backup {id}.")
    };
    format!(
        "{first} Jobs, replication, lifecycle rules, notifications and access logs are paused until `ika backup resume`."
    )
}

fn check_whole(Restored { problems, .. }: &Restored) -> Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(Error::damaged(format!("only a part was restored: {}", problems.join("; "))))
}

pub(crate) async fn run(
    call: &Invocation<'_>,
    remote: &Remote,
    repository: &Arc<Repository>,
    Restore { backup, to, path, force, owner, data_pool, rate, .. }: &Restore,
) -> Result<()> {
    if *force || [to, path, owner, data_pool].iter().any(|option| option.is_some()) {
        return Err(Error::invalid("--to, --path, --force, --owner and --data-pool do not apply to `all`"));
    }
    let meter = Meter::new(rate.limit);
    let is_json = call.console.format.is_json();
    let say = |line: &str| {
        call.console.remark(&if is_json { json!({ "progress": line }).to_string() } else { line.to_owned() });
    };
    let work = backup::restore_all(call.cluster().await?, remote, repository, backup, &meter, &say);
    let restored = with_progress(&meter, work).await?;
    let value =
        || json!({ "backup": restored.backup, "was_finished": restored.was_finished, "problems": restored.problems });
    call.console.show(|| conclusion(&restored), value)?;
    check_whole(&restored)
}

pub(crate) async fn resume(call: &Invocation<'_>) -> Result<()> {
    let lines = Box::pin(backup::resume(call.cluster().await?)).await?;
    crate::coverage::publish(call).await?;
    let text = || lines.iter().map(|line| format!("{line}\n")).collect::<String>() + "The cluster is resumed.";
    call.console.show(text, || json!({ "changes": lines }))
}

/// The restore of a new server, after the checks that need no cluster.
#[derive(Debug)]
pub struct ServerRestore {
    remote: Remote,
    repository: Arc<Repository>,
    backup: String,
    plan: Plan,
}

impl ServerRestore {
    /// Opens the repository at `location`, and finds the run of `all`: `backup`, or else the newest. Changes nothing.
    pub async fn prepare(
        location: &str,
        passphrase_file: &Path,
        ca_file: Option<&Path>,
        backup: Option<&str>,
    ) -> Result<Self> {
        let passphrase_file = Some(passphrase_file.to_owned());
        let secrets = Secrets { passphrase_file, region: None, ca_file: ca_file.map(Path::to_owned) };
        let remote = remote_at(location, &read_passphrase(&secrets)?, &secrets)?;
        let repository = remote.open().await?;
        let backup = backup.map_or_else(|| Source::All.to_string(), str::to_owned);
        let plan = Box::pin(Plan::read(&repository, &backup)).await?;
        Ok(Self { remote, repository, backup, plan })
    }

    /// What the repository offers.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Waits without a limit until a metadata server has registered.
    pub async fn wait_for_mds(cluster: &Cluster) -> Result<()> {
        let mut ticks = interval(MDS_POLL_INTERVAL);
        while !backup::has_mds(cluster).await? {
            ticks.tick().await;
        }
        Ok(())
    }

    /// Restores or continues, and passes the progress to `say`. Parts that cannot be restored are only warnings, so
    /// that the server starts with the others.
    pub async fn run(&self, cluster: &Cluster, say: &dyn Fn(&str)) -> Result<()> {
        if backup::is_restored(cluster).await? {
            return Ok(());
        }
        let newest = time(self.plan.run().manifest.time.milliseconds());
        say(&format!("restoring from {}, whose selected backup is of {newest}", self.remote.location()));
        self.plan.wait_for_disk_report(cluster).await?;
        let meter = Meter::new(None);
        let work = backup::restore_all(cluster, &self.remote, &self.repository, &self.backup, &meter, say);
        let warn = |warning: &str| say(&format!("warning: {warning}"));
        let mut work = Box::pin(with_shared_lock(&self.repository, &warn, work));
        let mut ticks = interval_at(Instant::now() + REPORT_INTERVAL, REPORT_INTERVAL);
        let restored = loop {
            tokio::select! {
                restored = &mut work => break restored?,
                _ = ticks.tick() => say(&format!("restored {} so far", bytes(meter.progress().done))),
            }
        };
        say(&conclusion(&restored));
        if let Err(error) = check_whole(&restored) {
            warn(&error.message);
        }
        Ok(())
    }
}
