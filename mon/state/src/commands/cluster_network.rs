//! The option `cluster_network` in the `config` commands, and the health check of the cluster network.

use map::{CLUSTER_NETWORK, ClusterMap, ConfigTarget, Subnets, Who};
use replies::config::OptionHelp;
use types::{Error, Release, Result};

use super::{
    health::{Check, Severity},
    view::View,
};

pub(super) const TARGET: ConfigTarget = ConfigTarget { who: Who::Global, mask: None };

pub(super) fn is_option(name: &str) -> bool {
    name.replace('-', "_") == CLUSTER_NETWORK
}

/// The canonical form of a new value.
pub(super) fn check_value(map: &ClusterMap, target: &ConfigTarget, text: &str) -> Result<String> {
    if *target != TARGET {
        return Err(Error::invalid(format!("invalid target `{target}` for {CLUSTER_NETWORK}: expected global")));
    }
    if !map.daemons_support(Release::SECOND) {
        return Err(Error::invalid(format!(
            "{CLUSTER_NETWORK} needs require_osd_release 2 or later; upgrade all daemons and run `ika osd require-osd-release`"
        )));
    }
    Ok(text.parse::<Subnets>()?.to_string())
}

pub(super) fn value<'v>(view: &'v View<'_>) -> Option<&'v str> {
    view.map.map().configuration.get(CLUSTER_NETWORK, &TARGET)
}

pub(super) fn help() -> OptionHelp {
    OptionHelp {
        name: CLUSTER_NETWORK.to_owned(),
        kind: "subnets".to_owned(),
        accepts: "subnets such as 10.1.0.0/16 or fd00::/64, separated by commas".to_owned(),
        default: String::new(),
        desc: "Network for replication, recovery and heartbeats between OSDs".to_owned(),
        can_update_at_runtime: true,
        since: "0.1".to_owned(),
    }
}

pub(super) fn check(view: &View<'_>) -> Option<Check> {
    let map = view.map.map();
    let subnets = map.cluster_network()?;
    let lines = map.up_osds().filter_map(|(osd, state)| match map.cluster_address(osd) {
        Some(entry) if entry.is_active => None,
        Some(entry) => {
            Some(format!("osd.{osd} on {} has no stable connectivity at {}", state.host, entry.address.ip()))
        }
        None => Some(format!("osd.{osd} on {} has reported no address in {subnets}", state.host)),
    });
    let detail: Vec<String> = lines.collect();
    let summary = format!("{} OSD(s) replicate over the public network instead of the cluster network", detail.len());
    (!detail.is_empty()).then(|| Check::new("OSD_CLUSTER_NETWORK", Severity::Warning, summary, detail))
}
