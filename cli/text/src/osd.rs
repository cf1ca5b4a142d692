//! `osd tree`, `osd df` and `osd blocklist ls`, in the shape of Ceph's.

use std::collections::BTreeMap;

use replies::osd::{Blocklisted, OsdDf, OsdPerf, OsdTree, OsdUsage, PerfInfo, TreeNode};

use crate::figures::{
    Side::{Left, Right},
    bytes, table, time,
};

/// One line per entry: the client and when its entry expires.
pub(super) fn blocklist(entries: &[Blocklisted]) -> String {
    entries.iter().map(|entry| format!("{} {}\n", entry.addr, time(entry.until_ms))).collect()
}

pub(super) fn tree(OsdTree { nodes, stray }: &OsdTree) -> String {
    let by_id: BTreeMap<i32, &TreeNode> = nodes.iter().map(|node| (node.id, node)).collect();
    let parents: BTreeMap<i32, i32> =
        nodes.iter().flat_map(|node| node.children.iter().flatten().map(|child| (*child, node.id))).collect();
    let row = |node: &TreeNode| {
        let depth = std::iter::successors(Some(node.id), |id| parents.get(id).copied()).take(64).count() - 1;
        let is_osd = node.kind == "osd";
        let name = if is_osd { node.name.clone() } else { format!("{} {}", node.kind, node.name) };
        let only_osd = |weight: Option<f64>| weight.map(|weight| format!("{weight:.5}")).unwrap_or_default();
        vec![
            node.id.to_string(),
            node.device_class.clone().unwrap_or_default(),
            format!("{:.5}", weight(node, &by_id, 0)),
            format!("{}{name}", "    ".repeat(depth)),
            node.status.clone().unwrap_or_default(),
            only_osd(node.reweight),
            only_osd(node.primary_affinity),
        ]
    };
    let head = [
        ("ID", Right),
        ("CLASS", Left),
        ("WEIGHT", Right),
        ("TYPE NAME", Left),
        ("STATUS", Left),
        ("REWEIGHT", Right),
        ("PRI-AFF", Right),
    ];
    table(&head, nodes.iter().chain(stray).map(row))
}

/// `osd perf`: how long commits take.
pub(super) fn perf(perf: &OsdPerf) -> String {
    let row = |PerfInfo { id, perf_stats }: &PerfInfo| {
        vec![id.to_string(), perf_stats.commit_latency_ms.to_string(), perf_stats.apply_latency_ms.to_string()]
    };
    let head = [("osd", Right), ("commit_latency(ms)", Right), ("apply_latency(ms)", Right)];
    table(&head, perf.osdstats.osd_perf_infos.iter().map(row))
}

/// A bucket weighs what its children weigh together. Bounded in depth, should the answer hold a circle.
fn weight(node: &TreeNode, by_id: &BTreeMap<i32, &TreeNode>, depth: usize) -> f64 {
    match &node.children {
        Some(children) if depth < 64 => {
            // The sum of no floats is -0.
            let children = children.iter().filter_map(|child| by_id.get(child));
            children.fold(0.0, |sum, child| sum + weight(child, by_id, depth + 1))
        }
        _ => node.crush_weight.unwrap_or_default(),
    }
}

pub(super) fn df(OsdDf { nodes, summary, .. }: OsdDf) -> String {
    let kib = |count: u64| bytes(count.saturating_mul(1024));
    let row = |node: OsdUsage| {
        vec![
            node.id.to_string(),
            node.device_class,
            format!("{:.5}", node.crush_weight.get()),
            format!("{:.5}", node.reweight.get()),
            kib(node.kb),
            kib(node.kb_used),
            kib(node.kb_used_meta),
            bytes(node.compress_bytes_used),
            bytes(node.compress_under_bytes),
            kib(node.kb_avail),
            format!("{:.2}", node.utilization.get()),
            format!("{:.2}", node.var.get()),
            node.pgs.to_string(),
            node.status,
        ]
    };
    let head = [
        ("ID", Right),
        ("CLASS", Left),
        ("WEIGHT", Right),
        ("REWEIGHT", Right),
        ("SIZE", Right),
        ("RAW USE", Right),
        ("META", Right),
        ("USED COMPR", Right),
        ("UNDER COMPR", Right),
        ("AVAIL", Right),
        ("%USE", Right),
        ("VAR", Right),
        ("PGS", Right),
        ("STATUS", Left),
    ];
    let total = vec![
        String::new(),
        String::new(),
        String::new(),
        "TOTAL".to_owned(),
        kib(summary.total_kb),
        kib(summary.total_kb_used),
        String::new(),
        String::new(),
        String::new(),
        kib(summary.total_kb_avail),
        format!("{:.2}", summary.average_utilization.get()),
        String::new(),
        String::new(),
        String::new(),
    ];
    table(&head, nodes.into_iter().map(row).chain([total]))
}
