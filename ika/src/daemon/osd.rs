//! Creates and runs an OSD.

use std::{cell::Cell, net::SocketAddr};

use anyhow::{Context, Result, anyhow};
use client::Config;
use osd::{CreateSettings, DeviceSettings, FreeSpace, RunSettings};
use store::StoreOptions;
use types::{OsdId, OsdUuid};

use super::{announce_ready, begin, crash_directory, make_private, memory_limit, shutdown_signal, this_host};
use crate::{
    arguments::{
        daemon::Daemon,
        osd::{CreateOsd, OsdVerb, PrepareOsd, RunOsd},
    },
    crash_reports,
    exit_watcher::{self, ExitWatcher},
    local_cluster::print,
};

/// Creates or runs an OSD.
pub fn execute(verb: &OsdVerb) -> Result<()> {
    match verb {
        OsdVerb::Run(run) => run_osd(run),
        OsdVerb::Create(create) => create_osd(create),
        OsdVerb::Prepare(prepare) => prepare_osd(prepare),
        OsdVerb::WatchExit(watch) => exit_watcher::run(watch),
    }
}

fn create_osd(arguments: &CreateOsd) -> Result<()> {
    let config = Config::load(&arguments.daemon.config)?;
    let settings = CreateSettings {
        cluster: config.cluster,
        id: osd_id(&arguments.daemon)?,
        uuid: arguments.uuid.map(OsdUuid),
        data: arguments.daemon.data.clone(),
        size: arguments.size,
        store: StoreOptions::default(),
    };
    let has_external_journal = arguments.external_journal || arguments.db_dir.is_some();
    let kind = store::StoreKind::default().growing(arguments.growing).external_journal(has_external_journal);
    osd::create_as(&settings, &osd::StoreLayout::new(kind).db_directory(arguments.db_dir.clone()))?;
    print(&format!("created osd.{} in {}\n", arguments.daemon.id, arguments.daemon.data.display()))
}

fn prepare_osd(arguments: &PrepareOsd) -> Result<()> {
    let (config, id, data) = (Config::load(&arguments.config)?, OsdId(arguments.id), arguments.data.clone());
    let mut wanted = local::Preparation::new(id, arguments.uuid, std::path::absolute(&arguments.device)?, data.clone());
    (wanted.encrypt_for, wanted.replaces) = (arguments.encrypt_for.clone(), arguments.replaces);
    super::current_thread()?.block_on(wanted.run(&crate::local_cluster::own_program()?, &config))?;
    if !osd::is_created(&data) {
        let (cluster, uuid) = (config.cluster, Some(OsdUuid(arguments.uuid)));
        osd::create(&CreateSettings { cluster, id, uuid, data, size: None, store: StoreOptions::default() })?;
        print(&format!("created osd.{id} in {}\n", arguments.data.display()))?;
    }
    Ok(())
}

fn run_osd(arguments: &RunOsd) -> Result<()> {
    let (daemon, ports) = (&arguments.daemon, arguments.ports.candidates()?);
    let (config, admin) = begin("osd", daemon)?;
    if osd::is_created(&daemon.data) {
        make_private(&daemon.data);
    }
    let host = arguments.host.clone().map_or_else(this_host, Ok)?;
    let (id, nonce) = (osd_id(daemon)?, osd::draw_nonce()?);
    let credential = Config { name: types::EntityName::osd(id), ..config.clone() }.credential()?;
    let settings = RunSettings::new(config.cluster, id, nonce, host, credential, config.monitors.clone())
        .listen(daemon.listen)
        .ports(ports)
        .local_socket(!arguments.no_local_socket)
        .admin(admin.desk.clone());
    let budget = memory_limit::adopt();
    let memory = arguments.memory.unwrap_or_else(|| budget.osd_bytes(&daemon.data));
    let memory_bytes = usize::try_from(memory).context("--memory exceeds the address space of this machine")?;
    let device = DeviceSettings {
        data: daemon.data.clone(),
        store: StoreOptions { memory_bytes, ..StoreOptions::default() },
        free_space: if arguments.discard { FreeSpace::Discarded } else { FreeSpace::Kept },
    };
    let has_served = Cell::new(false);
    let serving = |address: SocketAddr| {
        has_served.set(true);
        announce_ready(&format!("osd.{} serves on {address}", daemon.id));
    };
    let name = format!("osd.{}", daemon.id);
    let watcher = ExitWatcher::start(arguments, nonce);
    let runtime = tokio::runtime::LocalRuntime::new().context("start the runtime")?;
    // The configuration file is on the system disk. The OSD's own directory usually is not.
    runtime.spawn_local(settings.watch_system_disk(daemon.config.clone()));
    let ended = runtime.block_on(async {
        let running = settings.run(device, serving, shutdown_signal()?);
        crash_reports::beside(running, config, &name, &crash_directory(daemon)).await
    });
    // The runtime's tasks own the OSD's sockets.
    drop(runtime);
    // The monitors have never seen an OSD that failed before it served, so there is no death to report.
    if ended.is_ok() || !has_served.get() {
        watcher.into_iter().for_each(ExitWatcher::stop);
    }
    if let Some(error) = ended.as_ref().err().filter(|error| error.is::<osd::DeviceFailed>()) {
        telemetry::crash::report(&error.to_string(), "");
    }
    ended
}

/// Parses `--id` as an OSD id.
pub fn osd_id(daemon: &Daemon) -> Result<OsdId> {
    let number = daemon.id.parse().map_err(|_| anyhow!("invalid --id `{}`: expected an OSD number", daemon.id))?;
    Ok(OsdId(number))
}
