//! `ika join --role` on a host that has joined: asks the monitors for further roles, and gives up the others.
//!
//! A host with the cluster key may run all roles, so nothing here applies to it.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail};
use client::{Cluster, Error};
use types::Release;

use crate::{
    cluster::{
        allowed_roles::{AllowedRoles, check_token, send_roles},
        maintenance::wait_until,
    },
    daemons::{
        keys::{connect_as_host, has_host_key},
        launch::Launcher,
    },
    directory::{
        folder::{Folder, managed},
        mode::HostRole,
    },
    startup::join::{JoinOptions, connect_with_token},
    system::monitor_commands::REPLY_TIMEOUT,
};

/// How long the agent has to stop the daemons of former roles, before their keys are revoked.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

fn wanted(chosen: Option<&BTreeSet<HostRole>>) -> BTreeSet<HostRole> {
    let automatic = HostRole::ALL.into_iter().filter(|role| *role != HostRole::Mon && !role.is_explicit());
    chosen.cloned().unwrap_or_else(|| automatic.collect())
}

/// The host's connection and its allowed roles. `None` if the monitors do not limit this host.
async fn load(folder: &Folder) -> Result<Option<(Cluster, BTreeSet<HostRole>)>> {
    if folder.config().key.is_some() || !has_host_key(folder) {
        return Ok(None);
    }
    let cluster = connect_as_host(folder, REPLY_TIMEOUT).await.context("ask the monitors for the host's roles")?;
    if !cluster.map().daemons_support(Release::SEVENTH) {
        return Ok(None);
    }
    let record: Option<AllowedRoles> =
        cluster.record(client::records::ALLOWED_ROLES.of(folder.host_name())).get().await?;
    Ok(Some((cluster, record.map_or_else(|| AllowedRoles::unlimited(false), |record| record.roles))))
}

/// Obtains the roles that the host lacks with the token of `options`. `chosen` is `None` for automatic placement.
pub(super) async fn obtain_roles(
    folder: &Folder,
    options: &JoinOptions,
    chosen: Option<&BTreeSet<HostRole>>,
    is_dry_run: bool,
    launcher: &mut Launcher<'_>,
) -> Result<()> {
    let (host, wanted) = (folder.host_name(), wanted(chosen));
    let allowed = match load(folder).await {
        Ok(Some((_, allowed))) if !wanted.is_subset(&allowed) => allowed,
        // A repeated command starts the daemons without a quorum.
        Err(error) if managed(folder)?.roles.as_ref() != chosen => return Err(error),
        _ => return Ok(()),
    };
    if options.token.is_none() {
        let option = if wanted.contains(&HostRole::Mon) { " --monitor" } else { "" };
        let cause = format!(
            "host {host} may run only {}; for more roles, add a token from `ika auth join-token{option}`, or \
             run `ika auth set-host-roles {host} {}` as an administrator",
            HostRole::list(&allowed),
            HostRole::list(&wanted)
        );
        if chosen.is_some() {
            bail!(Error::denied(cause));
        }
        launcher.say(&format!("warning: {cause}"));
        return Ok(());
    }
    let token = connect_with_token(options).await?;
    let missing = chosen.map(|chosen| chosen - &allowed);
    check_token(&token, &missing.clone().unwrap_or_default()).await?;
    if is_dry_run { Ok(()) } else { send_roles(&token, host, missing.as_ref()).await }
}

/// Gives up the roles that the host no longer wants. The monitors refuse that while it runs the only manager.
pub(super) async fn give_up_other_roles(folder: &Folder) -> Result<()> {
    let chosen = managed(folder)?.roles;
    let wanted = wanted(chosen.as_ref());
    let Some((cluster, allowed)) = load(folder).await?.filter(|(_, allowed)| !allowed.is_subset(&wanted)) else {
        return Ok(());
    };
    let running = async || {
        let services = managed(&Folder::snapshot(folder.path())?)?.services;
        Ok(services.difference(&wanted).next().map(|role| format!("the role {role} still runs")))
    };
    // A daemon that is still running afterwards loses its key.
    if let Ok(waited) = tokio::time::timeout(STOP_TIMEOUT, wait_until(&mut |_| {}, running)).await {
        waited?;
    }
    send_roles(&cluster, folder.host_name(), Some(&(&wanted & &allowed))).await
}
