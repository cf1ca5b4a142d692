//! The health check of the cluster network.

use super::{
    health::{Check, Severity},
    view::View,
};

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
