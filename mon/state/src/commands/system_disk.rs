//! The hosts whose OSDs report a full system disk. The reports live in the leader's memory.

use std::{collections::BTreeMap, time::Duration};

use types::{EntityName, Error, OsdId, Result, Time};
use wire::CommandAnswer;

use super::{Arguments, output::answer_status};
use crate::{
    health::{Check, Severity},
    model::state::State,
    planning::view::View,
};

pub(crate) const REPORT: &str = "mon report-full-disk";
/// An OSD repeats its report every 2 s.
const LIFETIME: Duration = Duration::from_secs(8);

/// The time of the last report and the free bytes, by host.
#[derive(Debug, Clone, Default)]
pub(crate) struct FullDisks(BTreeMap<String, (Time, u64)>);

impl FullDisks {
    /// Notes a report. Only an OSD of the map can send one, and only for its own host.
    pub fn note(&mut self, now: Time, state: &State, sender: &EntityName, arguments: &Arguments) -> Result<()> {
        let is_sender = |osd: &OsdId| EntityName::osd(*osd) == *sender;
        let Some((_, osd)) = state.map().and_then(|map| map.osds.iter().find(|(osd, _)| is_sender(osd))) else {
            return Err(Error::denied(format!("{sender} is not an OSD of the cluster")));
        };
        let text = arguments.text("free_bytes");
        let free_bytes =
            text.parse().map_err(|_| Error::invalid(format!("invalid <free_bytes> `{text}`: expected a number")))?;
        self.0.retain(|_, (at, _)| now.since(*at) < LIFETIME);
        self.0.insert(osd.host.clone(), (now, free_bytes));
        Ok(())
    }
}

/// The reply to a report, after the leader has noted it.
pub(super) fn noted(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_status("noted"))
}

pub(crate) fn check(view: &View<'_>) -> Option<Check> {
    let recent = view.memory.full_disks.0.iter().filter(|(_, (at, _))| view.now.since(*at) < LIFETIME);
    let (hosts, detail): (Vec<&str>, Vec<String>) = recent
        .map(|(host, (_, free_bytes))| {
            let free = free_bytes >> 20;
            (host.as_str(), format!("host {host} has {free} MiB free; it cannot run a monitor, and may lose its logs"))
        })
        .unzip();
    let summary = format!("the system disk is full on {}", hosts.join(", "));
    (!hosts.is_empty()).then(|| Check::new("HOST_DISK_FULL", Severity::Warning, summary, detail))
}
