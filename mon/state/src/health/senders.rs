//! Who may send a report. Each function refuses other senders, and returns the subject under which it is stored.

use auth::{CommandAccess, OsdCapabilities, Permissions, Service};
use protection::records::VAULT_TOKEN_PREFIX;
use records::HOST_STATUS;
use types::{EntityName, Error, Result};
use wire::ConditionReport;

use crate::model::{
    daemon_keys::{Enrollment, enrollment_state_key, may_report_as_daemon},
    gateways::{check_gateway, is_gateway},
    state::State,
};

pub(super) type Admit = fn(&State, &EntityName, &ConditionReport) -> Result<String>;

fn no_daemon(sender: &EntityName) -> Error {
    Error::denied(format!("{sender} is not a daemon, and cannot affect the cluster's health"))
}

/// The name in ika of the sender's host, if its key shows that. A process itself knows only the kernel's hostname.
fn host_of_key(state: &State, sender: &EntityName) -> Result<Option<String>> {
    if let Some(stored) = state.keys().get(&enrollment_state_key(sender)) {
        return Ok(Some(Enrollment::decode(stored)?.host));
    }
    // The job worker, NBD and NFS of a managed host are not enrolled. Their keys are `client.ROLE.HOST`.
    let host = sender.id.split_once('.').map(|(_, host)| host.to_owned());
    Ok(host.filter(|host| state.keys().contains_key(&*HOST_STATUS.of(host))))
}

/// The subject is `on host HOST cannot ACTION`. Only an OSD has been told the name of its host.
pub(super) fn daemon_with_task(state: &State, sender: &EntityName, report: &ConditionReport) -> Result<String> {
    if !may_report_as_daemon(state, sender) && !is_gateway(state, sender)? {
        return Err(no_daemon(sender));
    }
    Ok(match (host_of_key(state, sender)?, report.subject.split_once(" cannot ")) {
        (Some(host), Some((_, action))) if sender.osd_id().is_none() => format!("on host {host} cannot {action}"),
        _ => report.subject.clone(),
    })
}

/// The subject is a host. The key of a host's daemon can only report on that host.
pub(super) fn daemon_of_host(state: &State, sender: &EntityName, report: &ConditionReport) -> Result<String> {
    if !state.keys().contains_key(&enrollment_state_key(sender)) && !may_report_as_daemon(state, sender) {
        return Err(no_daemon(sender));
    }
    Ok(host_of_key(state, sender)?.unwrap_or_else(|| report.subject.clone()))
}

fn host_of_osd(state: &State, sender: &EntityName) -> Result<String> {
    let osd = state.map().zip(sender.osd_id()).and_then(|(map, osd)| map.osds.get(&osd));
    osd.map(|osd| osd.host.clone()).ok_or_else(|| Error::denied(format!("{sender} is not an OSD of the cluster")))
}

/// The report is about its sender, and has no subject.
pub(super) fn osd(state: &State, sender: &EntityName, _: &ConditionReport) -> Result<String> {
    host_of_osd(state, sender).map(|_| String::new())
}

/// The subject is the OSD's host in the map. The detail is the address.
pub(super) fn osd_without_address(state: &State, sender: &EntityName, _: &ConditionReport) -> Result<String> {
    host_of_osd(state, sender)
}

/// The subject is the OSD's host in the map. The detail is the number of free bytes.
pub(super) fn osd_of_host(state: &State, sender: &EntityName, report: &ConditionReport) -> Result<String> {
    let host = host_of_osd(state, sender)?;
    if !report.detail.is_empty() && report.detail.parse::<u64>().is_err() {
        return Err(Error::invalid(format!("invalid <free_bytes> `{:.64}`: expected a number", report.detail)));
    }
    Ok(host)
}

pub(super) fn gateway(state: &State, sender: &EntityName, report: &ConditionReport) -> Result<String> {
    check_gateway(state, sender).map(|()| report.subject.clone())
}

/// A gateway that may also change the records of S3.
pub(super) fn trusted_gateway(state: &State, sender: &EntityName, report: &ConditionReport) -> Result<String> {
    let argument = &|name: &str| (name == "key").then(|| format!("{VAULT_TOKEN_PREFIX}{}", report.subject));
    let (service, needs) = (Service::Mon, Permissions::WRITE);
    let access = CommandAccess { service, family: "config-key", prefix: "config-key set", argument, needs };
    state.check_access(sender, &access).and_then(|()| gateway(state, sender, report))
}

/// A key that may register in the service map.
pub(super) fn service(state: &State, sender: &EntityName, report: &ConditionReport) -> Result<String> {
    let (service, needs) = (Service::Mon, Permissions::READ);
    let access = CommandAccess { service, family: "mon", prefix: "service beacon", argument: &|_| None, needs };
    state.check_access(sender, &access).map(|()| report.subject.clone())
}

/// The subject is an image, and begins with `POOL/`. Any user of that pool can run an NBD server.
pub(super) fn user_of_pool(state: &State, sender: &EntityName, report: &ConditionReport) -> Result<String> {
    let on_osds: OsdCapabilities = state.capabilities(sender, Service::Osd)?.parse()?;
    let mut pools = state.map().into_iter().flat_map(|map| map.pools.values());
    let is_user = pools.any(|pool| {
        let rights = on_osds.in_pool(&pool.name, &pool.applications);
        report.subject.strip_prefix(&pool.name).is_some_and(|rest| rest.starts_with('/'))
            && (rights.may(b"", b"", Permissions::READ).is_ok() || rights.may_write_a_namespace().is_ok())
    });
    let pool = report.subject.split('/').next().unwrap_or_default();
    let refusal = || Error::denied(format!("{sender} cannot serve the images of pool '{pool}'"));
    is_user.then(|| report.subject.clone()).ok_or_else(refusal)
}
