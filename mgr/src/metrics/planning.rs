//! Metrics of what each OSD serves, and of the manager's forecasts.

use std::collections::BTreeMap;

use mgr_planning::{Durability, PoolForecast};
use types::OsdId;
use wire::IoCounters;

use super::exposition::{Exposition, Kind};

/// The results of the periodic calculations.
#[derive(Debug)]
pub(crate) struct Outlook {
    pub forecast: Vec<PoolForecast>,
    pub durability: Durability,
    pub excess: f64,
}

pub(crate) fn text(served: &BTreeMap<OsdId, IoCounters>, outlook: Option<&Outlook>) -> String {
    let mut text = Exposition::default();
    type Of = fn(&IoCounters) -> u64;
    let rows: [(&str, &str, Of); 6] = [
        ("op", "Client operations", |io| io.read_ops + io.write_ops),
        ("op_r", "Client reads", |io| io.read_ops),
        ("op_w", "Client writes", |io| io.write_ops),
        ("op_r_out_bytes", "Bytes read by clients", |io| io.read_bytes),
        ("op_w_in_bytes", "Bytes written by clients", |io| io.write_bytes),
        ("recovery_ops", "Objects recovered", |io| io.recovered_objects),
    ];
    for (name, help, of) in rows {
        let help = format!("{help} with this OSD as primary, since this manager became active");
        let mut family = text.family(&format!("ceph_osd_{name}"), Kind::Counter, &help);
        for (osd, io) in served {
            family.sample(&[("ceph_daemon", &format_args!("osd.{osd}"))], of(io));
        }
    }
    let Some(Outlook { forecast, durability, excess }) = outlook else { return text.finish() };
    text.family("ika_balance_excess_ratio", Kind::Gauge, "How far the fullest OSD is above its share")
        .sample(&[], excess);
    let mut family = text.family("ika_pool_full_in_seconds", Kind::Gauge, "Time until a pool that fills up is full");
    for (pool, days) in forecast.iter().filter_map(|pool| Some((pool, pool.days_until_full?))) {
        family.sample(&[("pool_id", &pool.pool_id)], (days * 86_400.0).round());
    }
    let mut family =
        text.family("ika_pool_fatal_osd_failures", Kind::Gauge, "The fewest OSD failures that would lose data");
    for pool in &durability.pools {
        family.sample(&[("pool_id", &pool.pool_id)], pool.osd_failures);
    }
    let mut family =
        text.family("ika_pool_fatal_host_failures", Kind::Gauge, "The fewest host failures that would lose data");
    for pool in &durability.pools {
        family.sample(&[("pool_id", &pool.pool_id)], pool.hosts.len());
    }
    text.finish()
}
