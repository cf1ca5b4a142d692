//! `ika init`, and `ika join` for a cluster that `ika init` created: options and output.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use client::CommandArguments;
use local::{
    JoinOptions, WantedOsds,
    hosts::{self, HostOptions, SYSTEM_DIRECTORY, SetUp, Supervisor},
};
use protection::Stage;
use serde_json::Value;

use crate::{
    arguments::host::{HostSetup, Init, Join, SupervisorChoice},
    daemon::{current_thread, this_host},
    disks::storage_options,
    host_network::{connect_from, resolve_listen, set_cluster_network},
    host_options::url_scheme,
    local_cluster::{own_program, print, row, say, start_log},
};

/// The default cluster directory of `ika up`.
pub const LOCAL_DIRECTORY: &str = "ika-data";
const MONITOR_PORT: u16 = 3300;

/// The directory that `--data` means: if the default `ika-data` does not exist, that of a managed host.
pub fn data_directory(data: &Path) -> PathBuf {
    let is_unused_default = data == Path::new(LOCAL_DIRECTORY) && !data.exists();
    let system = Path::new(SYSTEM_DIRECTORY);
    if is_unused_default && system.join("ika.toml").exists() { system } else { data }.to_owned()
}

/// Resolves `HOST` or `HOST:PORT`, where HOST is an IP address or a DNS name.
pub fn resolve(text: &str) -> Result<Vec<SocketAddr>> {
    let text = text.trim();
    let has_port = text.parse::<std::net::IpAddr>().is_err() && !text.ends_with(']') && text.contains(':');
    let resolved =
        if has_port { text.to_socket_addrs() } else { (text.trim_matches(['[', ']']), MONITOR_PORT).to_socket_addrs() };
    let addresses: Vec<SocketAddr> = resolved.with_context(|| format!("invalid address `{text}`"))?.collect();
    ensure!(!addresses.is_empty(), "invalid address `{text}`: the name has no IP address");
    Ok(addresses)
}

/// The options that `ika init` and `ika join` share.
pub fn join_options(setup: &HostSetup, data: PathBuf) -> Result<JoinOptions> {
    let osds = match (setup.osds, setup.device.as_slice()) {
        (Some(count), _) => WantedOsds::Count(count),
        (None, []) => WantedOsds::AsBefore,
        (None, devices) => {
            // The path becomes the target of a link in the OSD's data directory.
            let absolute = |device| std::path::absolute(device).context("resolve --device");
            WantedOsds::Devices(devices.iter().map(absolute).collect::<Result<_>>()?)
        }
    };
    Ok(JoinOptions {
        data,
        program: own_program()?,
        monitors: Vec::new(),
        token: None,
        host: setup.host.clone().map_or_else(this_host, Ok)?,
        listen: setup.listen.as_deref().map(resolve_listen).transpose()?,
        osds,
        osd_size_bytes: setup.osd_size,
    })
}

fn host_options(setup: &HostSetup) -> Result<HostOptions> {
    let mut options = HostOptions::default();
    options.given_host.clone_from(&setup.host);
    options.automatic_roles = setup.role.iter().any(|role| role == "auto");
    if options.automatic_roles && setup.role.len() > 1 {
        bail!("invalid --role: `auto` cannot be combined with other roles");
    }
    if !options.automatic_roles && !setup.role.is_empty() {
        let roles = setup.role.iter().filter(|role| *role != "osd").map(|role| role.parse());
        options.roles = Some(roles.collect::<Result<_, _>>()?);
    }
    if setup.role.iter().any(|role| role == "nfs") {
        nfs::find_program()?;
    }
    options.supervisor = setup.supervisor.map(|choice| match choice {
        SupervisorChoice::Systemd => Supervisor::Systemd,
        SupervisorChoice::Agent => Supervisor::Agent,
    });
    (options.monitor_port, options.s3_port, options.dashboard_port) =
        (setup.mon_port, setup.s3_port, setup.dashboard_port);
    if setup.device.is_empty() && setup.storage.needs_partitions() {
        bail!("--encrypt, --db-device and --db-size need --device: they apply only to the disks of this command");
    }
    options.storage = storage_options(&setup.storage)?;
    options.storage.osds_per_device = setup.osds_per_device;
    options.location.clone_from(&setup.location);
    options.create_location = setup.create_location;
    options.dry_run = setup.dry_run;
    Ok(options)
}

/// Creates a cluster, or completes and starts it.
pub fn init(arguments: &Init) -> Result<()> {
    start_log("init")?;
    let (options, more) =
        (join_options(&arguments.setup, std::path::absolute(&arguments.data)?)?, host_options(&arguments.setup)?);
    let set_up = current_thread()?.block_on(hosts::init(options, &more, &mut say))?;
    if let (Some(set_up), Some(subnets)) = (&set_up, &arguments.cluster_network) {
        current_thread()?.block_on(set_cluster_network(&set_up.directory, subnets))?;
    }
    finish(set_up)
}

/// Adds this host to a managed cluster, or adds disks to it and starts its daemons.
pub async fn join(arguments: &Join, mut options: JoinOptions) -> Result<()> {
    if options.data == Path::new(LOCAL_DIRECTORY) && !options.data.exists() {
        options.data = SYSTEM_DIRECTORY.into();
    }
    options.data = std::path::absolute(&options.data)?;
    let mut more = host_options(&arguments.setup)?;
    if arguments.tie_breaker {
        more.roles = Some([hosts::HostRole::Mon].into());
    }
    hosts::follow_entry(&mut options, &mut more, &mut say).await?;
    if more.roles.as_ref().is_some_and(|roles| roles.contains(&hosts::HostRole::Nfs)) {
        nfs::find_program()?;
    }
    let set_up = hosts::join(options, &more, &mut say).await?;
    if let Some(set_up) = set_up.as_ref().filter(|set_up| arguments.tie_breaker && set_up.report.check().is_ok()) {
        let advice = "the host has joined, but the goal is not set; run `ika protection set host` on the first host";
        raise_goal_to_host(&set_up.directory).await.context(advice)?;
    }
    finish(set_up)
}

/// Whether the goal must be set. Only a goal `host` that the operator has stated gives each of two hosts one replica.
fn must_state_goal(goal: &str, is_stated: bool, has_erasure_code: bool) -> Result<bool> {
    let is_lower = matches!(goal, "none" | "disk");
    ensure!(
        !(is_lower && has_erasure_code),
        "the S3 data is erasure-coded, and that command moves it back to replicas"
    );
    Ok(is_lower || (goal == "host" && !is_stated && !has_erasure_code))
}

async fn raise_goal_to_host(directory: &Path) -> Result<()> {
    let cluster = connect_from(directory).await?;
    let report: Value = cluster.command_as("protection", CommandArguments::new()).await?;
    let goal = report["goal"].as_str().context("the monitors name no goal")?;
    let has_erasure_code = cluster.map().pools.values().any(|pool| Stage::of(pool).is_some_and(Stage::is_target));
    if must_state_goal(goal, report["goal_stated"] == true, has_erasure_code)? {
        cluster.command_line(&["protection", "set", "host"], Vec::new()).await?;
        say("the protection goal is now `host`; `ika protection` shows when the data has moved");
    }
    Ok(())
}

fn finish(set_up: Option<SetUp>) -> Result<()> {
    let Some(set_up) = set_up else { return print("The checks passed; nothing was changed.\n") };
    let mut text = format!("Host {} runs {}.\n", set_up.host, set_up.daemons.join(", "));
    let monitors = set_up.monitors.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    row(&mut text, "directory", set_up.directory.display());
    row(&mut text, "monitors", &monitors);
    if let Some(address) = set_up.s3 {
        row(&mut text, "s3", format_args!("{}://{address}", url_scheme(&set_up, "s3")?));
    }
    if let Some(address) = set_up.dashboard {
        let password = set_up.directory.join("dashboard-password");
        let note =
            if password.exists() { format!(" (the password is in {})", password.display()) } else { String::new() };
        row(&mut text, "dashboard", format_args!("{}://{address}/{note}", url_scheme(&set_up, "mgr")?));
    }
    if let Some(token) = &set_up.token {
        text += &format!(
            "\nTo add a host, run this there within an hour. The token grants full access, so keep it private:\n  \
             echo {token} | ika join --mon '{monitors}' --token - --device /dev/DISK\n"
        );
    }
    print(&text)?;
    set_up.report.check()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tie_breaker_states_the_goal_host_but_lowers_none_and_ends_no_erasure_code() {
        let decide = |goal, is_stated, is_coded| must_state_goal(goal, is_stated, is_coded).ok();
        assert_eq!([decide("disk", true, false), decide("host", false, false)], [Some(true); 2]);
        assert_eq!([decide("host", true, false), decide("rack", false, false)], [Some(false); 2]);
        assert_eq!([decide("host", false, true), decide("disk", true, true)], [Some(false), None]);
    }

    #[test]
    fn an_address_may_lack_its_port() {
        let first = |text| resolve(text).unwrap()[0].to_string();
        assert_eq!([first("192.0.2.1"), first(" 192.0.2.1:7 ")], ["192.0.2.1:3300", "192.0.2.1:7"]);
        assert_eq!(
            [first("2001:db8::1"), first("[::1]"), first("[::1]:7")],
            ["[2001:db8::1]:3300", "[::1]:3300", "[::1]:7"]
        );
        assert!(resolve("localhost").unwrap()[0].ip().is_loopback());
        assert!(resolve("192.0.2.1:port").unwrap_err().to_string().contains("invalid address"));
    }
}
