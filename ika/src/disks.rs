//! `ika disk`: runs the plans of the `local` crate, and prints their progress and results.

use std::{
    path::{Path, PathBuf, absolute},
    process::ExitCode,
};

use anyhow::{Context, Result, bail};
use cli::{Connection, Console};
use local::{DiskOptions, DiskOutcome, DiskPlan, DiskRow, DiskState, Medium, Progress, Replacement, StorageOptions};
use serde_json::json;
use types::{Error, OsdId};

use crate::{
    arguments::disk::{Adopt, Disk, DiskVerb, Replace, Retire, Storage},
    daemon::shutdown_signal,
    fleet::reported,
    local_cluster::own_program,
};

/// Runs a disk command. Errors and exit codes have the same form as those of cluster commands.
pub fn run(arguments: &Disk) -> ExitCode {
    let (connection, mut outer) = (&arguments.directory.connection, arguments.directory.connection.clone());
    // A removal has its own message for the timeout.
    outer.timeout = outer.timeout.filter(|_| matches!(arguments.verb, DiskVerb::Ls | DiskVerb::Adopt(_)));
    reported(&outer, async |console, progress| {
        let data = arguments.directory.find()?;
        match &arguments.verb {
            DiskVerb::Ls => list(&data, console).await,
            DiskVerb::Adopt(arguments) => adopt(arguments, &data, connection, progress).await,
            DiskVerb::Retire(retire) => remove(retire, None, data, connection, progress).await,
            DiskVerb::Replace(replace) => remove(&replace.old, Some(replace), data, connection, progress).await,
        }
    })
}

/// The options that `ika init`, `ika join` and `ika disk replace` have for new disks.
pub fn storage_options(arguments: &Storage) -> Result<StorageOptions> {
    let mut options = StorageOptions::default();
    options.db_device = arguments.db_device.as_ref().map(absolute).transpose().context("resolve --db-device")?;
    options.db_size_bytes = arguments.db_size;
    options.encrypt = arguments.encrypt;
    options.no_partitions = arguments.no_partitions;
    Ok(options)
}

fn replacement(arguments: &Replace) -> Result<Replacement> {
    Ok(match (&arguments.device, arguments.osd_size) {
        (Some(device), _) => Replacement::On(Medium::Device(absolute(device)?)),
        (None, Some(bytes)) => Replacement::On(Medium::SizeBytes(bytes)),
        (None, None) => Replacement::AsBefore,
    })
}

async fn list(data: &Path, console: Console) -> Result<()> {
    let rows = local::list_disks(data, &own_program()?).await?;
    let readings = local::read_smart_data_and_obstacles(data).await?;
    let smart = |row: &DiskRow| readings.get(&row.osd).and_then(|reading| reading.verdict.as_ref());
    let obstacle = |row: &DiskRow| readings.get(&row.osd).and_then(|reading| reading.obstacle.as_ref());
    let line = |row: &DiskRow| {
        let state = match row.state {
            DiskState::Running if row.cause.is_some() => "down",
            DiskState::Running => "running",
            DiskState::Stopped => "stopped",
            DiskState::Missing => "missing",
        };
        let notes = row.replaces.map(|old| format!("replacing osd.{old}")).into_iter().chain(row.cause.clone());
        let notes = notes.chain(smart(row).map(|smart| format!("SMART {smart}")));
        let notes = notes.chain(obstacle(row).map(|obstacle| format!("no SMART data: {obstacle}")));
        let notes: String = notes.map(|note| format!(" ({note})")).collect();
        format!("{:<8} {state:<8} {}{notes}\n", format!("osd.{}", row.osd), row.device.display())
    };
    let mut value = serde_json::to_value(&rows)?;
    for (index, row) in rows.iter().enumerate() {
        if let Some(smart) = smart(row) {
            value[index]["smart"] = json!(smart);
        }
        if let Some(obstacle) = obstacle(row) {
            value[index]["smart_obstacle"] = json!(obstacle);
        }
    }
    Ok(console.show(|| format!("OSD      STATE    DEVICE\n{}", rows.iter().map(line).collect::<String>()), || value)?)
}

async fn adopt(arguments: &Adopt, data: &Path, connection: &Connection, progress: Progress<'_>) -> Result<()> {
    if let Some(name) = connection.name().filter(|name| name.to_string() != "client.admin") {
        bail!(Error::invalid(format!("invalid user {name}: expected client.admin, who alone can adopt a disk")));
    }
    let (osd, disks) = (arguments.osd, arguments.device.iter().map(absolute).collect::<Result<Vec<_>, _>>()?);
    local::adopt_disk(data, &own_program()?, osd, &disks, connection.keyring()?, progress).await?;
    Ok(connection.console().show(|| format!("osd.{osd} runs on this host."), || json!({ "osd": osd }))?)
}

async fn remove(
    arguments: &Retire,
    replace: Option<&Replace>,
    data: PathBuf,
    connection: &Connection,
    progress: Progress<'_>,
) -> Result<()> {
    let (osd, console) = (arguments.osd, connection.console());
    let options = DiskOptions {
        data,
        program: own_program()?,
        name: connection.name(),
        keyring: connection.keyring()?,
        osd,
        replacement: replace.map(replacement).transpose()?,
    };
    let storage = replace.map(|replace| storage_options(&replace.storage)).transpose()?.unwrap_or_default();
    let plan = DiskPlan::make_with(options, &storage).await?;
    let steps = plan.describe();
    if arguments.dry_run {
        return Ok(console.show(|| steps.join("\n"), || json!({ "dry_run": true, "osd": osd, "steps": steps }))?);
    }
    let shutdown = shutdown_signal()?;
    let limited = async {
        match connection.timeout {
            Some(timeout) => tokio::time::timeout(timeout, plan.carry_out(progress)).await.ok(),
            None => Some(plan.carry_out(progress).await),
        }
    };
    let resume = "data keeps moving, and repeating the command continues";
    let outcome = tokio::select! {
        outcome = limited => outcome.ok_or_else(|| Error::retry(format!("timed out before osd.{osd} was removed; {resume}")))??,
        () = shutdown => bail!("interrupted before osd.{osd} was removed; {resume}"),
    };
    let mut value = serde_json::to_value(&outcome)?;
    value["osd"] = json!(osd);
    Ok(console.show(|| outcome_text(osd, &outcome), || value)?)
}

fn outcome_text(osd: OsdId, outcome: &DiskOutcome) -> String {
    let mut lines = vec![match outcome.new_osd {
        Some(new) => format!("Replaced osd.{osd} with osd.{new}."),
        None => format!("Retired osd.{osd}."),
    }];
    lines.extend(outcome.erased_device.iter().map(|path| format!("{} can be removed or reused.", path.display())));
    lines.extend(outcome.kept_directory.iter().map(|path| format!("The old data directory is {}.", path.display())));
    lines.join("\n")
}
