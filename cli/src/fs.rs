//! The `ika fs` commands that go to a metadata server. The monitors execute the others.

use std::{process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use client::{Cluster, CommandReply, Error, ErrorCode, ErrorKind, Result, mds::FsMap};
use filesystem::{SnapshotInfo, VolumeAdmin};
use replies::commands::{Syntax, find};
use serde_json::{Value, json};

use crate::{
    Declare,
    Effect::{Creates, Reads},
    Runner::Client,
    call::Call,
    console::Console,
    figures::{
        Side::{Left, Right},
        table, time,
    },
    monitor::{self, describe_commands},
};

#[derive(Debug, Subcommand)]
pub(crate) enum FsCommand {
    /// Verify the metadata and snapshots of a file system or of one subvolume, and list files with lost data
    #[command(effect = Reads, runner = Client, changes_with = ["repair"])]
    Check {
        /// The file system
        vol_name: String,
        /// Check only this subvolume [default: the root volume and all subvolumes]
        sub_name: Option<String>,
        /// Repair the problems that are found; changes to a volume wait meanwhile
        #[arg(long)]
        repair: bool,
    },
    /// List or evict the clients of a file system
    #[command(subcommand, runner = Client)]
    Client(ClientCommand),
    /// Manage subvolumes, which have their own quota, snapshots and access rights
    #[command(subcommand)]
    Subvolume(SubvolumeCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
    /// List the sessions of a file system; a mount has one for each volume that it uses
    #[command(effect = Reads)]
    Ls {
        /// The file system
        vol_name: String,
        /// List only the sessions of this subvolume
        sub_name: Option<String>,
    },
    /// Blocklist a client and end its session; its unsynced data is lost
    Evict {
        /// The file system
        vol_name: String,
        /// The id from `ika fs client ls`
        client: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SubvolumeCommand {
    /// Manage the snapshots of a subvolume; they appear in its directory `.snap`
    #[command(subcommand, runner = Client)]
    Snapshot(SnapshotCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Take a snapshot
    #[command(effect = Creates)]
    Create(NamedSnapshot),
    /// List the snapshots
    #[command(effect = Reads)]
    Ls(Subvolume),
    /// Show when a snapshot was taken
    #[command(effect = Reads)]
    Info(NamedSnapshot),
    /// Remove a snapshot
    Rm {
        #[command(flatten)]
        snapshot: NamedSnapshot,
        /// Succeed if the snapshot does not exist
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Subvolume {
    /// The file system
    vol_name: String,
    /// The subvolume
    sub_name: String,
    /// The group of the subvolume
    #[arg(long = "group_name", alias = "group-name", value_name = "GROUP")]
    group: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct NamedSnapshot {
    #[command(flatten)]
    subvolume: Subvolume,
    /// The snapshot
    snap_name: String,
}

pub(crate) async fn execute(
    cluster: &Cluster,
    command: FsCommand,
    timeout: Option<Duration>,
    console: Console,
) -> Result<ExitCode> {
    const MDS: &str = "the metadata server";
    let work = async {
        match command {
            FsCommand::Check { vol_name, sub_name, repair } => {
                return check(cluster, &vol_name, sub_name, repair, console).await;
            }
            FsCommand::Client(command) => console.wait_for(MDS, clients(cluster, command, console)).await?,
            FsCommand::Subvolume(SubvolumeCommand::Snapshot(command)) => {
                console.wait_for(MDS, snapshots(cluster, command, console)).await?
            }
        }
        Ok(ExitCode::SUCCESS)
    };
    let Some(timeout) = timeout else { return work.await };
    let late = |_| Error::retry("timed out waiting for the metadata server; the command may have taken effect");
    tokio::time::timeout(timeout, work).await.map_err(late)?
}

/// Runs `work` in a session with the owner of a volume. `None` is the root volume.
async fn in_volume<T>(
    cluster: &Cluster,
    file_system: &str,
    subvolume: Option<&str>,
    work: impl AsyncFnOnce(&VolumeAdmin) -> Result<T>,
) -> Result<T> {
    let admin = VolumeAdmin::open(cluster, file_system, subvolume).await?;
    let outcome = work(&admin).await;
    admin.close().await;
    outcome
}

/// The name and path of the given subvolume, or of all volumes.
fn volumes(cluster: &Cluster, file_system: &str, only: Option<String>) -> Result<Vec<(Option<String>, String)>> {
    let fs_map = FsMap::of(&cluster.map())?;
    let selected = match only {
        Some(name) => vec![fs_map.subvolume(file_system, &name)?],
        None => fs_map.volumes_of(&fs_map.file_system(file_system)?.name).filter(|volume| !volume.is_removed).collect(),
    };
    Ok(selected.into_iter().map(|volume| (volume.subvolume.clone(), volume.path())).collect())
}

/// The problems that no repair can solve: damaged snapshots, and files with lost data.
async fn find_losses(cluster: &Cluster, name: &str, path: &str, console: Console) -> Result<Vec<String>> {
    let fs_map = FsMap::of(&cluster.map())?;
    let volume = fs_map.resolve(name, path)?.0;
    let snapshots =
        in_volume(cluster, name, volume.subvolume.as_deref(), async |admin| admin.check_snapshots().await).await?;
    if snapshots.is_none() {
        console
            .remark(&format!("{name}:{path}: the snapshots were not checked, because the MDS is too old; upgrade it"));
    }
    Ok([snapshots.unwrap_or_default(), Box::pin(crate::affected::lost_files(cluster, volume)).await].concat())
}

/// Exits with 1 if a problem remains.
async fn check(
    cluster: &Cluster,
    name: &str,
    only: Option<String>,
    repair: bool,
    console: Console,
) -> Result<ExitCode> {
    let (mut reports, mut has_problems) = (Vec::new(), false);
    for (subvolume, path) in volumes(cluster, name, only)? {
        let mut report = VolumeAdmin::check_volume(cluster, name, subvolume.as_deref(), repair).await?;
        let repaired = if report.is_repaired { report.problem_count } else { 0 };
        // A volume whose index is lost accepts no session.
        if report.inodes > 0 || report.is_repaired {
            let losses = find_losses(cluster, name, &path, console).await?;
            report.is_repaired &= losses.is_empty();
            report.problem_count += losses.len() as u64;
            report.problems.extend(losses);
        }
        has_problems |= report.problem_count > 0 && !report.is_repaired;
        if !console.format.is_json() {
            let (inodes, entries, count) = (report.inodes, report.entries, report.problem_count);
            let repaired = match repaired {
                0 => String::new(),
                _ if report.is_repaired => ", repaired".to_owned(),
                _ => format!(", {repaired} of them repaired"),
            };
            let problems: String = report.problems.iter().map(|problem| format!("  {problem}\n")).collect();
            console.data(&format!(
                "{name}:{path}: {inodes} inodes, {entries} entries, {count} problems{repaired}\n{problems}"
            ))?;
        }
        let mut report = json!(report);
        report["path"] = json!(path);
        reports.push(report);
    }
    if console.format.is_json() {
        console.json(&Value::Array(reports))?;
    }
    Ok(ExitCode::from(u8::from(has_problems)))
}

async fn clients(cluster: &Cluster, command: ClientCommand, console: Console) -> Result<()> {
    let (name, only, evicted) = match command {
        ClientCommand::Ls { vol_name, sub_name } => (vol_name, sub_name, None),
        ClientCommand::Evict { vol_name, client } => (vol_name, None, Some(client)),
    };
    let mut rows = Vec::new();
    for (subvolume, path) in volumes(cluster, &name, only)? {
        let status = in_volume(cluster, &name, subvolume.as_deref(), async |admin| admin.status().await).await?;
        if let Some(client) = evicted.filter(|client| status.sessions.iter().any(|session| session.client == *client)) {
            in_volume(cluster, &name, subvolume.as_deref(), async |admin| admin.evict(client).await).await?;
            console.remark(&format!("evicted client {client}"));
            return Ok(());
        }
        rows.extend(status.sessions.into_iter().map(|session| (path.clone(), session)));
    }
    if let Some(client) = evicted {
        return Err(Error::not_found(format!("client {client} has no session with file system `{name}`")));
    }
    let head = [("ID", Right), ("ENTITY", Left), ("VOLUME", Left), ("STATE", Left), ("LEASES", Right)];
    let state = |is_connected| if is_connected { "open" } else { "disconnected" };
    let plain = rows.iter().map(|(path, session)| {
        let (id, leases) = (session.client.to_string(), session.leases.to_string());
        vec![id, session.entity.clone(), path.clone(), state(session.is_connected).to_owned(), leases]
    });
    let described = rows.iter().map(|(path, session)| {
        json!({
            "id": session.client,
            "entity": session.entity,
            "path": path,
            "state": state(session.is_connected),
            "num_leases": session.leases,
            "num_write_grants": session.write_grants,
        })
    });
    console.show(|| table(&head, plain), || described.collect())
}

async fn snapshots(cluster: &Cluster, command: SnapshotCommand, console: Console) -> Result<()> {
    let Subvolume { vol_name, sub_name, group } = match &command {
        SnapshotCommand::Ls(subvolume) => subvolume,
        SnapshotCommand::Create(snapshot) | SnapshotCommand::Info(snapshot) | SnapshotCommand::Rm { snapshot, .. } => {
            &snapshot.subvolume
        }
    };
    let sub_name = &client::mds::subvolume_name(group.as_deref(), sub_name);
    let created =
        |snapshot: &SnapshotInfo| time(u64::try_from(snapshot.created.seconds).unwrap_or(0).saturating_mul(1000));
    let describe = |snapshot: &SnapshotInfo| json!({ "name": snapshot.name, "created_at": created(snapshot) });
    let list = |snapshots: &[SnapshotInfo]| {
        let rows = snapshots.iter().map(|snapshot| vec![snapshot.name.clone(), created(snapshot)]);
        table(&[("NAME", Left), ("CREATED", Left)], rows)
    };
    in_volume(cluster, vol_name, Some(sub_name), async |admin| match &command {
        SnapshotCommand::Create(snapshot) => {
            admin.create_snapshot(&snapshot.snap_name).await?;
            await_report(cluster, admin, vol_name, sub_name, console).await;
            Ok(())
        }
        SnapshotCommand::Ls(_) => {
            let snapshots = admin.snapshots().await?;
            console.show(|| list(&snapshots), || snapshots.iter().map(describe).collect())
        }
        SnapshotCommand::Info(NamedSnapshot { snap_name, .. }) => {
            let found = admin.snapshots().await?.into_iter().find(|snapshot| snapshot.name == *snap_name);
            let found = found.ok_or_else(|| Error::not_found(format!("snapshot `{snap_name}` does not exist")))?;
            console.show(|| list(std::slice::from_ref(&found)), || describe(&found))
        }
        SnapshotCommand::Rm { snapshot, force } => match admin.remove_snapshot(&snapshot.snap_name).await {
            Err(error) if *force && error.kind == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(()) => {
                await_report(cluster, admin, vol_name, sub_name, console).await;
                Ok(())
            }
        },
    })
    .await
}

/// Runs `fs subvolume rm`. If only the snapshots of backups keep the subvolume, this removes them first.
pub(crate) async fn remove_subvolume(call: &Call<'_>) -> Result<()> {
    let removal = remove_with_backup_snapshots(call.cluster().await?, &call.words, call.console);
    monitor::print(call, &call.console.wait_for("the metadata server", removal).await?).await
}

async fn remove_with_backup_snapshots(cluster: &Cluster, words: &[&str], console: Console) -> Result<CommandReply> {
    let refusal = match cluster.command_line(words, "").await {
        Err(error) if error.code() == Some(ErrorCode::NotEmpty) => error,
        outcome => return outcome,
    };
    let table = describe_commands(cluster).await?;
    let named = find(&table, |row| &row.prefix, words).and_then(|command| command.bind(words, Syntax::Exact).ok());
    let names = named.as_ref().and_then(|named| named.get("vol_name").zip(named.get("sub_name")));
    let Some((file_system, subvolume)) = names else { return Err(refusal) };
    let group = named.as_ref().and_then(|named| named.get("group_name"));
    let subvolume = &client::mds::subvolume_name(group.map(String::as_str), subvolume);
    let clear = async |admin: &VolumeAdmin| {
        let snapshots = admin.snapshots().await?;
        if !snapshots.iter().all(|snapshot| block::is_backup_snapshot(&snapshot.name)) {
            return Err(refusal.clone());
        }
        for snapshot in snapshots {
            admin.remove_snapshot(&snapshot.name).await?;
        }
        await_report(cluster, admin, file_system, subvolume, console).await;
        Ok(())
    };
    in_volume(cluster, file_system, Some(subvolume.as_str()), clear).await?;
    cluster.command_line(words, "").await
}

/// Creates a file system. The monitors do not know that a server starts a metadata server by itself.
pub(crate) async fn create(call: &Call<'_>) -> Result<()> {
    let mut reply = monitor::send(call).await?;
    if let (Some(end), Some(host)) = (reply.status.find("; no metadata server runs yet"), call.program.host)
        && host.starts_mds(&call.options.connection.load_config()?.folder)
    {
        reply.status.truncate(end);
    }
    monitor::print(call, &reply).await
}

async fn await_report(cluster: &Cluster, admin: &VolumeAdmin, file_system: &str, subvolume: &str, console: Console) {
    if !admin.await_report(cluster, file_system, subvolume).await {
        console.remark("the change is durable, but the monitors have not confirmed the new number of snapshots");
    }
}
