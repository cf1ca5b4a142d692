//! Slow links, and the reasons why running OSDs stay down (decision 0560).
//!
//! A link is named only if most links between the other hosts are quiet.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use map::{ClusterMap, OsdState};
use replies::cluster::Finding;
use types::OsdId;
use wire::{SlowLink, SlowOsd};

use super::Problem;
use crate::planning::{
    boot::{self, DownCause},
    slow,
    symptoms::{affinity_note, host_of, report_of, reports, stalling_devices},
    view::View,
};

/// A link is named from this many slow heartbeats within the window on. OSDs report links with far fewer, so a cluster
/// whose links are all near this number has no quiet ones to compare with.
const SLOW_PINGS_MIN: u32 = 8;

/// A link with fewer slow heartbeats is quiet. When a loss begins on all links, those that carry data reach
/// [`SLOW_PINGS_MIN`] while the idle ones have only two or three.
const QUIET_PINGS: u32 = 2;

/// From this many excused heartbeats on, `ika why osd` mentions the scheduling delays.
const EXCUSED_PINGS_MIN: u32 = 3;

/// A host is named if its links with most other hosts have this many slow heartbeats together, and per pair of hosts
/// [`HOST_SLOWER_BY`] times as many as the other links.
const HOST_SLOW_PINGS_MIN: u64 = 12;

const HOST_SLOWER_BY: u64 = 4;

/// The sum of a host counts only after this long. When a loss begins on all links, the busiest host reaches
/// [`HOST_SLOW_PINGS_MIN`] within seconds, while most other links have too few slow heartbeats to be reported.
const HOST_SLOW_FOR: Duration = Duration::from_secs(20);

/// The slow heartbeats from which a link counts against its hosts.
const POOLED_PINGS_MIN: u32 = 2;

/// A second of waiting for a CPU delays one heartbeat of a link on average. The rest is a margin for chance.
const PINGS_PER_CPU_SECOND: u32 = 2;

/// In a large cluster, a host exchanges heartbeats with at least about this many others. Only those links can be quiet.
const WATCHED_HOSTS: usize = 10;

/// The evidence against a device that the manager has found evenly slow.
pub(crate) fn describe_slow_device(map: &ClusterMap, slow: &SlowOsd) -> String {
    let milliseconds = |microseconds: u64| format!("{}.{} ms", microseconds / 1000, microseconds / 100 % 10);
    format!(
        "the device of osd.{} takes {} per operation, and comparable devices take {} ({} times as long){}",
        slow.osd,
        milliseconds(slow.cost_microseconds),
        milliseconds(slow.usual_microseconds),
        slow.cost_microseconds / slow.usual_microseconds.max(1),
        affinity_note(map, slow.osd),
    )
}

/// The slow heartbeats on each link of an OSD that its own scheduling delays explain.
fn excused_pings(view: &View<'_>, osd: OsdId) -> u32 {
    report_of(view, osd).map_or(0, |report| {
        let by_waits = report.cpu_wait.saturating_mul(PINGS_PER_CPU_SECOND).as_secs();
        report.delayed_rounds.saturating_add(u32::try_from(by_waits).unwrap_or(u32::MAX))
    })
}

fn unexplained_pings(view: &View<'_>, osd: OsdId, link: &SlowLink) -> u32 {
    link.slow_pings.saturating_sub(excused_pings(view, osd)).saturating_sub(excused_pings(view, link.peer))
}

/// The hosts whose links with most of the `watched` other hosts are slow. A loss that is too rare to name any one link
/// shows in their sum. `other_pairs` counts the pairs of hosts that exchange heartbeats and avoid one host.
fn lossy_hosts<'a>(
    view: &'a View<'_>,
    links: &[(OsdId, SlowLink)],
    watched: usize,
    other_pairs: usize,
) -> BTreeSet<&'a str> {
    let map = view.map.map();
    // For each host, all slow heartbeats and the unexplained ones.
    let mut sums: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for (osd, link) in links {
        for end in [*osd, link.peer] {
            let (all, unexplained) = sums.entry(host_of(map, end)).or_default();
            *all += u64::from(link.slow_pings);
            *unexplained += u64::from(unexplained_pings(view, *osd, link));
        }
    }
    let total: u64 = links.iter().map(|(_, link)| u64::from(link.slow_pings)).sum();
    let suspects = links.iter().filter(|(osd, link)| unexplained_pings(view, *osd, link) >= POOLED_PINGS_MIN);
    let has_lasted =
        |(osd, _): &&(OsdId, SlowLink)| view.memory.symptoms.slow_links_age(view.now, *osd) >= HOST_SLOW_FOR;
    let lasting = neighbours(map, suspects.clone().filter(has_lasted));
    let mut hosts = neighbours(map, suspects);
    hosts.retain(|host, far| {
        let (all, unexplained) = sums[host];
        lasting.contains_key(host)
            && far.len() * 2 > watched
            && unexplained >= HOST_SLOW_PINGS_MIN
            && unexplained * other_pairs as u64 >= HOST_SLOWER_BY * (total - all) * watched as u64
    });
    hosts.into_keys().collect()
}

/// The links that are often slow, alone or with the others of their host, while most links that avoid that host are not.
fn slow_links(view: &View<'_>) -> Vec<(OsdId, SlowLink)> {
    let map = view.map.map();
    let mut links = Vec::new();
    for (osd, report) in reports(view) {
        let crosses_hosts = |link: &&SlowLink| map.is_up(link.peer) && host_of(map, link.peer) != host_of(map, osd);
        links.extend(report.slow_links.iter().filter(crosses_hosts).map(|link| (osd, *link)));
    }
    if links.is_empty() {
        return links;
    }
    let neighbours = neighbours(map, links.iter().filter(|(_, link)| link.slow_pings >= QUIET_PINGS));
    let pairs = neighbours.values().map(BTreeSet::len).sum::<usize>() / 2;
    let hosts: BTreeSet<&str> = map.up_osds().map(|(_, state)| state.host.as_str()).collect();
    let others = hosts.len().saturating_sub(1);
    let pairs_without_one = others * others.saturating_sub(1).min(WATCHED_HOSTS) / 2;
    let stands_out = |host: &str| (pairs - neighbours.get(host).map_or(0, BTreeSet::len)) * 2 < pairs_without_one;
    let lossy_hosts = lossy_hosts(view, &links, others.min(WATCHED_HOSTS), pairs_without_one);
    links.retain(|(osd, link)| {
        let slow_pings = unexplained_pings(view, *osd, link);
        let least = |host: &str| if lossy_hosts.contains(host) { POOLED_PINGS_MIN } else { SLOW_PINGS_MIN };
        [*osd, link.peer]
            .map(|end| host_of(map, end))
            .into_iter()
            .any(|host| stands_out(host) && slow_pings >= least(host))
    });
    links
}

/// For each host, the hosts at the other end of these links.
fn neighbours<'a, 'l>(
    map: &'a ClusterMap,
    links: impl IntoIterator<Item = &'l (OsdId, SlowLink)>,
) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut neighbours: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (osd, link) in links {
        let near = host_of(map, *osd);
        let far = host_of(map, link.peer);
        neighbours.entry(near).or_default().insert(far);
        neighbours.entry(far).or_default().insert(near);
    }
    neighbours
}

fn describe_link(map: &ClusterMap, osd: OsdId, link: &SlowLink) -> String {
    format!(
        "{} of {} heartbeats from osd.{osd} on host {} to osd.{} on host {} took {} ms or more, and up to {} ms",
        link.slow_pings,
        link.pings,
        host_of(map, osd),
        link.peer,
        host_of(map, link.peer),
        SlowLink::SLOW_PING.as_millis(),
        link.longest.as_millis()
    )
}

/// Unlike Ceph: the check counts slow heartbeats. An average hides packet loss, which delays only some of them.
pub(super) fn check_links(view: &View<'_>) -> Option<Problem> {
    let map = view.map.map();
    let links = slow_links(view);
    let neighbours = neighbours(map, &links);
    let most = neighbours.values().map(BTreeSet::len).max()?;
    let suspects: Vec<&str> = neighbours.iter().filter(|(_, far)| far.len() == most).map(|(host, _)| *host).collect();
    let summary = format!("OSD heartbeats are often slow to and from {}", suspects.join(", "));
    let detail = links.iter().map(|(osd, link)| describe_link(map, *osd, link)).collect();
    let mut ends = links.iter().flat_map(|(osd, link)| [*osd, link.peer]);
    Some(Problem::new(summary, detail).with("N", ends.find(|osd| suspects.contains(&host_of(map, *osd)))?))
}

/// The evidence that the device of an OSD hangs, whether the OSD is up or down.
fn hang(view: &View<'_>, osd: OsdId) -> Option<String> {
    let wait = report_of(view, osd)?.device_wait;
    (!wait.is_zero()).then(|| format!("its device has not completed a request for {} s", wait.as_secs()))
}

/// The next step for a device that is slow or hangs. Only its host knows the device's path.
pub(crate) fn replacement_advice(map: &ClusterMap, osd: OsdId) -> String {
    format!("on host {}, `ika disk ls` shows the device, and `ika disk replace {osd}` replaces it", host_of(map, osd))
}

fn hang_advice(map: &ClusterMap, osd: OsdId) -> String {
    format!("check the kernel log and the cable; {}", replacement_advice(map, osd))
}

/// Why an OSD stays down although its process runs.
pub(crate) fn down_cause(view: &View<'_>, osd: OsdId) -> Option<DownCause> {
    let map = view.map.map();
    // An OSD asks to boot only after its proof, so a report of an obstacle is then outdated.
    if let Some(hold) = boot::current_hold(view, osd) {
        return Some(hold);
    }
    if let Some(cause) = hang(view, osd) {
        return Some(DownCause { cause, advice: hang_advice(map, osd) });
    }
    let report = report_of(view, osd).filter(|report| !report.unreachable.is_empty())?;
    let name = |peer: &OsdId| format!("osd.{peer} on host {}", host_of(map, *peer));
    let peers = report.unreachable.iter().map(name).collect::<Vec<_>>().join(", ");
    Some(DownCause {
        cause: format!("its large heartbeats get no reply from {peers}; check the network and its MTU"),
        advice: format!(
            "check the links, and compare the MTU of host {}, its peers and the switch ports; the OSD boots when it \
             gets replies",
            host_of(map, osd)
        ),
    })
}

/// The OSDs that hang, or that run but stay down, for `ika why slow`: clients have waited for each of them.
pub(crate) fn stuck_osds(view: &View<'_>) -> Vec<Finding> {
    let describe = |(osd, state): (&OsdId, &OsdState)| {
        let says = if state.up {
            format!("osd.{osd} on host {} is up, but {}", state.host, hang(view, *osd)?)
        } else {
            format!("osd.{osd} on host {} is down although it runs: {}", state.host, down_cause(view, *osd)?.cause)
        };
        Some(Finding { says, evidence: Vec::new(), next: format!("ika why osd {osd}") })
    };
    view.map.osds.iter().filter_map(describe).collect()
}

/// What `ika why osd` says about the device and the links of an OSD.
pub(crate) fn findings(view: &View<'_>, osd: OsdId) -> Vec<Finding> {
    let map = view.map.map();
    let mut findings = Vec::new();
    let is_in = map.osds.get(&osd).is_some_and(OsdState::is_in);
    let mark_out = if is_in { format!("ika osd out {osd}") } else { String::new() };
    if let Some(evidence) = stalling_devices(view).remove(&osd) {
        let says = "the OSD's device stalls, which delays all writes to its PGs".to_owned();
        findings.push(Finding { says, evidence: vec![evidence], next: mark_out.clone() });
    }
    if let Some(found) = view.fresh_digest().and_then(|digest| digest.slow_osds.iter().find(|found| found.osd == osd)) {
        let times = found.cost_microseconds / found.usual_microseconds.max(1);
        findings.push(Finding {
            says: format!("the OSD's device is {times} times slower than the other devices of its class"),
            evidence: vec![describe_slow_device(map, found)],
            next: mark_out,
        });
    }
    if let Some(says) = slow::describe(view, osd, !findings.is_empty()) {
        findings.push(Finding { says, evidence: Vec::new(), next: String::new() });
    }
    if let Some(cause) = hang(view, osd) {
        let says = format!("the OSD hangs: {cause}");
        findings.push(Finding { says, evidence: Vec::new(), next: hang_advice(map, osd) });
    }
    let links = slow_links(view).into_iter().filter(|(from, link)| *from == osd || link.peer == osd);
    let evidence: Vec<String> = links.map(|(from, link)| describe_link(map, from, &link)).collect();
    if !evidence.is_empty() {
        let says = "the OSD's heartbeats are often slow; a link may be losing packets".to_owned();
        let next = "check the cables, the switch ports and the load of these hosts".to_owned();
        findings.push(Finding { says, evidence, next });
    }
    let excused = excused_pings(view, osd);
    if excused >= EXCUSED_PINGS_MIN {
        findings.push(Finding {
            says: format!(
                "the OSD is often delayed, as by busy CPUs; this excuses {excused} slow heartbeats a minute on each link"
            ),
            evidence: Vec::new(),
            next: format!("check the load of host {}", host_of(map, osd)),
        });
    }
    findings
}
