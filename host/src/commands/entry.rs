//! Completes the options of `ika join` with the host's entry in the cluster file (decision 0814).
//!
//! Invariants
//! 1. An option on the command line overrides the entry.
//! 2. Only a join with a token reads the entry. A plain `ika join` starts the daemons, and never takes another disk.

use anyhow::{Context, Result, bail};
use client::{
    Error,
    records::{
        CLUSTER_FILE, HOST_ENTRY,
        cluster_file::{HostEntry, Roles},
    },
};
use types::Release;

use super::setup::HostOptions;
use crate::{
    daemons::{
        keys::{connect_as_host, has_host_key},
        launch::Progress,
    },
    directory::{added_osds::WantedOsds, folder::Folder},
    startup::join::{JoinOptions, connect_with_token},
    system::monitor_commands::REPLY_TIMEOUT,
};

/// Fills in the options that the command line omits, if a cluster file lists the host.
pub async fn follow_entry(options: &mut JoinOptions, more: &mut HostOptions, say: Progress<'_>) -> Result<()> {
    if options.token.is_none() {
        return Ok(());
    }
    let folder = options.data.join("ika.toml").exists().then(|| Folder::snapshot(&options.data)).transpose()?;
    let host = folder.as_ref().map_or(options.host.as_str(), Folder::host_name).to_owned();
    let cluster = match folder.as_ref().filter(|folder| has_host_key(folder)) {
        None => connect_with_token(options).await?,
        // The token may have expired, and the daemons start without a quorum.
        Some(folder) => match connect_as_host(folder, REPLY_TIMEOUT).await {
            Ok(cluster) => cluster,
            Err(error) => {
                say(&format!("warning: cannot look for host {host} in the cluster file: {error}"));
                return Ok(());
            }
        },
    };
    // Every key may ask whether a record exists, but not every key may read one.
    if !cluster.map().daemons_support(Release::SEVENTH) || !cluster.record(CLUSTER_FILE).exists().await? {
        return Ok(());
    }
    let entry = cluster.record(HOST_ENTRY.of(&host)).get().await;
    match entry.with_context(|| format!("read the entry of host {host} in the cluster file"))? {
        Some(entry) => {
            say(&format!("host {host} follows its entry in the cluster file"));
            merge(entry, options, more)
        }
        None if folder.is_none() && is_bare(options, more) => bail!(Error::not_found(format!(
            "the cluster file does not list host {host}; add it with `ika cluster apply`, give the listed name with \
             --host, or describe this host with --device or --role"
        ))),
        None => Ok(()),
    }
}

/// Whether the command line says nothing about what the host is for.
fn is_bare(options: &JoinOptions, more: &HostOptions) -> bool {
    matches!(options.osds, WantedOsds::AsBefore) && more.roles.is_none() && !more.automatic_roles
}

fn merge(entry: HostEntry, options: &mut JoinOptions, more: &mut HostOptions) -> Result<()> {
    if let Some(Roles(roles)) = entry.roles.filter(|_| more.roles.is_none() && !more.automatic_roles) {
        (more.automatic_roles, more.roles) = (roles.is_none(), roles);
    }
    if matches!(options.osds, WantedOsds::AsBefore) && !entry.devices.is_empty() {
        options.osds = WantedOsds::Devices(entry.devices);
    }
    let needs_partitions = entry.encrypt || entry.db_device.is_some();
    if needs_partitions && (more.storage.no_partitions || matches!(options.osds, WantedOsds::Count(_))) {
        bail!("the host's entry has `encrypt` or `db_device`, which exclude --osds and --no-partitions");
    }
    if !options.devices().is_empty() {
        more.storage.encrypt |= entry.encrypt;
        more.storage.db_device = more.storage.db_device.take().or(entry.db_device);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::directory::mode::HostRole;

    fn merged(osds: WantedOsds, mut more: HostOptions) -> Result<(Vec<PathBuf>, HostOptions)> {
        let entry = serde_json::from_str(r#"{"roles": ["mon"], "devices": ["/dev/a"], "encrypt": true}"#)?;
        let (data, program, monitors, host) = Default::default();
        let mut options =
            JoinOptions { data, program, monitors, token: None, host, listen: None, osds, osd_size_bytes: None };
        merge(entry, &mut options, &mut more).map(|()| (options.devices().to_vec(), more))
    }

    #[test]
    fn the_command_line_overrides_the_entry_but_never_its_encryption() {
        let (devices, more) = merged(WantedOsds::AsBefore, HostOptions::default()).unwrap();
        assert_eq!((devices, more.roles), (vec!["/dev/a".into()], Some([HostRole::Mon].into())));
        assert!(more.storage.encrypt);

        let automatic = HostOptions { automatic_roles: true, ..HostOptions::default() };
        let (devices, more) = merged(WantedOsds::Devices(vec!["/dev/b".into()]), automatic).unwrap();
        assert_eq!((devices, more.roles), (vec!["/dev/b".into()], None));
        assert!(more.storage.encrypt);
        assert!(merged(WantedOsds::Count(1), HostOptions::default()).is_err());
    }
}
