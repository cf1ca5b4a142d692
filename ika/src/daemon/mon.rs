//! Creates, rebuilds and runs a monitor.

use std::{net::SocketAddr, path::PathBuf};

use anyhow::{Context, Result};
use client::Config;
use map::MapHistory;
use mon_state::State;
use net::ClusterKey;
use osd::{StoppedOsd, StorePaths};
use store::StoreOptions;

use super::{announce_ready, begin, crash_directory, current_thread, make_private, shutdown_signal};
use crate::{
    arguments::mon::{CreateMon, MonVerb, RebuildMon, RunMon},
    crash_reports,
    local_cluster::print,
};

/// Creates or runs a monitor.
pub fn execute(verb: &MonVerb) -> Result<()> {
    match verb {
        MonVerb::Run(run) => run_mon(run),
        MonVerb::Create(create) => create_mon(create),
        MonVerb::Rebuild(rebuild) => rebuild_mon(rebuild),
    }
}

fn rebuild_mon(arguments: &RebuildMon) -> Result<()> {
    let config = Config::load(&arguments.config)?;
    let history = |place: &PathBuf| -> Result<Option<MapHistory>> {
        let open = || -> types::Result<Option<MapHistory>> {
            let osd = StoppedOsd::open(&StorePaths::of(place, None), &StoreOptions::default())?;
            let history = osd.map_history()?;
            osd.close()?;
            Ok(history)
        };
        open().with_context(|| format!("read the maps of {}", place.display()))
    };
    let histories: Vec<Option<MapHistory>> = arguments.from_osds.iter().map(history).collect::<Result<_>>()?;
    let rebuilt = current_thread()?.block_on(mon::rebuild(mon::RebuildSettings {
        cluster: config.cluster,
        key: ClusterKey::new(config.cluster_key()?.0),
        name: arguments.id.clone(),
        data: arguments.data.clone(),
        monitors: mon::members_in_order(&config.monitors),
        histories: histories.into_iter().flatten().collect(),
        backup: newest_backup(&arguments.from_backup)?,
        survivors: arguments.from_monitor.clone(),
        accept_unconfirmed_map: arguments.yes_i_really_mean_it,
    }))?;
    make_private(&arguments.data);
    if arguments.from_backup.is_empty()
        && arguments.from_monitor.is_empty()
        && let Some(kept) = local::preserve_monitor_backup(&config.folder, rebuilt.begins)?
    {
        eprintln!(
            "warning: the new monitor lacks the keys that the backup {} has; to keep them, move {} aside and repeat \
             the command with --from-backup",
            kept.display(),
            arguments.data.display()
        );
    }
    print(&format!(
        "created mon.{} in {}; the newest map found has epoch {}, and the new monitors continue at epoch {}\n\
         compared with the maps of {} OSD(s)\n",
        arguments.id,
        arguments.data.display(),
        rebuilt.found,
        rebuilt.begins,
        rebuilt.osds
    ))?;
    if let Some(epoch) = rebuilt.dropped {
        eprintln!("warning: the OSDs' map is continued, so the later map changes up to epoch {epoch} are undone");
    }
    if rebuilt.survivor_was_behind {
        eprintln!("warning: the surviving monitor missed recent changes; check `ika auth ls` and `ika config-key ls`");
    }
    print(
        "start this monitor, then move the other monitors' directories aside and recreate them with `ika mon create --join`\n",
    )
}

/// The content of the newest of these backups. An unreadable one is an error only if all are.
fn newest_backup(files: &[PathBuf]) -> Result<Option<Vec<u8>>> {
    let mut newest: Option<(State, Vec<u8>)> = None;
    for (index, file) in files.iter().enumerate() {
        let read = || -> Result<(State, Vec<u8>)> {
            let bytes = std::fs::read(file)?;
            Ok((State::from_backup(&bytes)?, bytes))
        };
        match read().with_context(|| format!("read {}", file.display())) {
            Ok(found) if newest.as_ref().is_none_or(|(best, _)| found.0.is_ahead_of(best)) => newest = Some(found),
            Ok(_) => {}
            Err(error) if newest.is_none() && index + 1 == files.len() => return Err(error),
            Err(error) => eprintln!("warning: skipping a backup: {error:#}"),
        }
    }
    Ok(newest.map(|(_, bytes)| bytes))
}

fn create_mon(arguments: &CreateMon) -> Result<()> {
    let config = Config::load(&arguments.config)?;
    let members = mon::members_in_order(&config.monitors);
    let listed = members.iter().find(|member| member.name == arguments.id).map(|member| member.address);
    let address = arguments.address.or(listed).with_context(|| {
        format!("{} lists no address for mon.{}; specify one with --address", arguments.config.display(), arguments.id)
    })?;
    mon::create(&mon::CreateSettings {
        cluster: config.cluster,
        name: arguments.id.clone(),
        data: arguments.data.clone(),
        address,
        beginning: if arguments.join { mon::Beginning::Joins } else { mon::Beginning::Founds(members) },
    })?;
    print(&format!("created mon.{} in {}\n", arguments.id, arguments.data.display()))
}

fn run_mon(arguments: &RunMon) -> Result<()> {
    let daemon = &arguments.daemon;
    let (config, admin) = begin("mon", daemon)?;
    if mon::is_created(&daemon.data) {
        make_private(&daemon.data);
    }
    let mut settings = mon::MonSettings::new(
        config.cluster,
        ClusterKey::new(config.cluster_key()?.0),
        daemon.id.clone(),
        daemon.data.clone(),
        config.monitors.clone(),
    );
    settings.admin = admin.desk.clone();
    if let Some(address) = arguments.address {
        mon::set_address(&settings, address)?;
    }
    let serving = |address: SocketAddr| announce_ready(&format!("mon.{} serves on {address}", daemon.id));
    // One worker: consensus is sequential, and every hand-over between threads costs a wake-up.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let name = format!("mon.{}", daemon.id);
    runtime.block_on(async {
        let running = mon::run_with_backups(settings, arguments.backup_to.clone(), serving, shutdown_signal()?);
        crash_reports::beside(running, config, &name, &crash_directory(daemon)).await
    })
}
