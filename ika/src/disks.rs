//! `ika disk`: runs the plans of the `local` crate, and prints their progress and results.

use std::{
    path::{Path, absolute},
    process::ExitCode,
};

use anyhow::{Context, Result, bail};
use cli::Console;
use local::{DiskOptions, DiskOutcome, DiskPlan, DiskRow, DiskState, Medium, Replacement, StorageOptions};
use serde_json::json;
use types::{Error, ErrorKind, OsdId};

use crate::{
    arguments::disk::{Adopt, Disk, DiskVerb, Replace, Retire, Storage},
    daemon::{current_thread, shutdown_signal},
    host_setup::data_directory,
    local_cluster::{own_program, say, start_log},
};

/// Runs a disk command. Errors and exit codes have the same form as those of cluster commands.
pub fn run(arguments: &Disk) -> ExitCode {
    let (DiskVerb::Ls(host)
    | DiskVerb::Adopt(Adopt { host, .. })
    | DiskVerb::Retire(Retire { host, .. })
    | DiskVerb::Replace(Replace { old: Retire { host, .. }, .. })) = &arguments.verb;
    let console = Console { format: host.format };
    let command = async {
        match &arguments.verb {
            DiskVerb::Ls(host) => list(&data_directory(&host.data), console).await,
            DiskVerb::Adopt(arguments) => adopt(arguments, console).await,
            DiskVerb::Retire(retire) => remove(retire, None, console).await,
            DiskVerb::Replace(replace) => remove(&replace.old, Some(replace), console).await,
        }
    };
    match start_log("disk").and_then(|()| current_thread()?.block_on(command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let kind = error.downcast_ref::<Error>().map_or(ErrorKind::Closed, |cause| cause.kind);
            console.fail(&Error { kind, message: format!("{error:#}") })
        }
    }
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
    let smart = local::read_smart_data(data).await?;
    let line = |row: &DiskRow| {
        let state = match row.state {
            DiskState::Running if row.cause.is_some() => "down",
            DiskState::Running => "running",
            DiskState::Stopped => "stopped",
            DiskState::Missing => "missing",
        };
        let notes = row.replaces.map(|old| format!("replacing osd.{old}")).into_iter().chain(row.cause.clone());
        let notes = notes.chain(smart.get(&row.osd).map(|smart| format!("SMART {smart}")));
        let notes: String = notes.map(|note| format!(" ({note})")).collect();
        format!("{:<8} {state:<8} {}{notes}\n", format!("osd.{}", row.osd), row.device.display())
    };
    let mut value = serde_json::to_value(&rows)?;
    for (index, row) in rows.iter().enumerate() {
        if let Some(smart) = smart.get(&row.osd) {
            value[index]["smart"] = json!(smart);
        }
    }
    Ok(console.show(|| format!("OSD      STATE    DEVICE\n{}", rows.iter().map(line).collect::<String>()), || value)?)
}

fn report_progress(console: Console, line: &str) {
    if console.format.is_json() { console.remark(&json!({ "progress": line }).to_string()) } else { say(line) }
}

async fn adopt(arguments: &Adopt, console: Console) -> Result<()> {
    let (osd, data) = (arguments.osd, data_directory(&arguments.host.data));
    let disks: Vec<_> = arguments.device.iter().map(absolute).collect::<Result<_, _>>()?;
    let keyring = arguments.keyring.as_ref().map(absolute).transpose()?;
    local::adopt_disk(&data, &own_program()?, osd, &disks, keyring, &mut |line| report_progress(console, line)).await?;
    Ok(console.show(|| format!("osd.{osd} runs on this host."), || json!({ "osd": osd }))?)
}

async fn remove(arguments: &Retire, replace: Option<&Replace>, console: Console) -> Result<()> {
    let osd = arguments.osd;
    let options = DiskOptions {
        data: data_directory(&arguments.host.data),
        program: own_program()?,
        name: arguments.name.clone(),
        keyring: arguments.keyring.as_ref().map(absolute).transpose()?,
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
    let progress = |line: &str| report_progress(console, line);
    let limited = async {
        match arguments.timeout {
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
