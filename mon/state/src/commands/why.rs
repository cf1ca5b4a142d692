//! `ika why`: what is wrong with the cluster, an OSD, a pool, a PG or an object, with the evidence and the next command.
//!
//! Ceph has no such command. Every finding follows from the map and the manager's statistics. For what only a daemon
//! knows, a finding names the command that asks it.

use map::{ClusterFlags, Pool, PoolFlags};
use replies::cluster::Finding;
use types::{Error, ObjectName, OsdId, PgId, Result};
use wire::{PgStateFlags, PgStatistics};

use super::{Arguments, CommandAnswer, View, answer_value, arguments::parse_osd, cluster_log};
use crate::{
    health,
    model::{availability, hierarchy},
    planning::{usage, view::pool_by_name},
};

/// Lines of the cluster log that are shown as evidence.
const LOG_LINES: usize = 3;

fn finding(says: impl Into<String>, next: impl Into<String>) -> Finding {
    Finding { says: says.into(), evidence: Vec::new(), next: next.into() }
}

fn explain((check, mut problem): (&health::Condition, health::Problem)) -> Finding {
    if problem.detail.iter().all(|line| line.starts_with("pg ")) {
        health::pgs::shorten_pg_list(&mut problem.detail, "`ika health detail` lists more PGs".to_owned());
    }
    let says = format!("{}: {}: {}", check.code, problem.summary, problem.fill(check.effect));
    Finding { says, next: problem.fill(check.next), evidence: problem.detail }
}

fn of_health(view: &View<'_>) -> Vec<Finding> {
    health::checks(view).into_iter().map(explain).collect()
}

/// Explains a check, whether or not it is raised.
fn of_check(view: &View<'_>, check: &health::Condition) -> Vec<Finding> {
    let raised = health::checks(view).into_iter().find(|(raised, _)| raised.code == check.code);
    let remedy = raised.as_ref().map_or_else(|| check.remedy.to_owned(), |(_, problem)| problem.fill(check.remedy));
    vec![
        raised.map_or_else(|| finding(format!("the monitors do not report {} now", check.code), ""), explain),
        finding(format!("cause: {}", check.cause), ""),
        Finding { evidence: vec![format!("see {}", check.guide)], ..finding(format!("remedy: {remedy}"), "") },
    ]
}

fn of_slow(view: &View<'_>) -> Vec<Finding> {
    const SLOW: [&str; 11] = [
        "MDS_ALL_DOWN",
        "FS_DEGRADED",
        "POOL_UNPLACEABLE",
        "SLOW_OPS",
        "OSD_SLOW_DEVICE",
        "OSD_SLOW_PING_TIME_BACK",
        "OSD_FULL",
        "POOL_FULL",
        "PG_AVAILABILITY",
        "OSDMAP_FLAGS",
        "OSD_BACKFILLFULL",
    ];
    let mut findings = of_health(view);
    findings.retain(|finding| SLOW.iter().any(|code| finding.says.starts_with(&format!("{code}: "))));
    findings.extend(health::symptoms::stuck_osds(view));
    let Some(digest) = view.fresh_digest() else { return findings };
    for osd in digest.osds.iter().filter(|osd| osd.slow_ops > 0) {
        let says =
            format!("osd.{} has {} operations that have been blocked for more than 30 seconds", osd.osd, osd.slow_ops);
        findings.push(finding(says, format!("ika tell osd.{} ops", osd.osd)));
    }
    if digest.copying.is_some() {
        findings.push(finding(
            "recovery or backfill is running and uses the device time that clients leave idle",
            "ika progress",
        ));
    }
    findings
}

/// Lines of the log that name the subject as a word, the newest last.
fn log_of(view: &View<'_>, subject: &str) -> Vec<String> {
    let is_part = |letter: char| letter.is_ascii_alphanumeric();
    let names =
        |text: &str| text.match_indices(subject).any(|(at, _)| !text[at + subject.len()..].starts_with(is_part));
    let lines = cluster_log::quotable(view).rev().filter(|line| names(&line.text)).take(LOG_LINES);
    let mut lines: Vec<String> =
        lines.map(|line| format!("{} {}", map::views::timestamp(line.time_ms), line.text)).collect();
    lines.reverse();
    lines
}

fn of_osd(view: &View<'_>, osd: OsdId) -> Result<Vec<Finding>> {
    let map = view.map.map();
    let state = map.osds.get(&osd).ok_or_else(|| Error::not_found(format!("osd.{osd} does not exist")))?;
    let mut findings = Vec::new();
    if state.up {
        findings.push(finding(format!("osd.{osd} has been up since epoch {}", state.up_from), ""));
        findings.extend(health::symptoms::findings(view, osd));
    } else if let Some(down) = health::symptoms::down_cause(view, osd) {
        findings.push(Finding {
            says: format!("osd.{osd} has been down since epoch {} although it runs: {}", state.down_at, down.cause),
            evidence: log_of(view, &format!("osd.{osd}")),
            next: down.advice,
        });
    } else {
        let host = &state.host;
        let has_exited = state.dead_epoch >= state.down_at && state.dead_epoch.0 > 0;
        let cause = match has_exited {
            true => format!("its process on host {host} has exited"),
            false => format!("it is not responding on host {host}"),
        };
        let next = match has_exited || map.osds.values().any(|other| other.up && other.host == *host) {
            true => format!("check the OSD's log on host {host} and start the OSD"),
            false => format!(
                "check the power and network of host {host}, and the OSD's log; if the host is gone for good, join a \
                 replacement, and run `ika host rm {host} --drain`"
            ),
        };
        let says = format!("osd.{osd} has been down since epoch {}: {cause}", state.down_at);
        findings.push(Finding { says, evidence: log_of(view, &format!("osd.{osd}")), next });
    }
    let drain_step = crate::planning::drain::describe(view).remove(&osd);
    match (state.is_in(), state.weight_before_out) {
        (true, _) => findings.extend(drain_step.map(|step| finding(step, ""))),
        (false, _) if let Some(step) = drain_step => {
            let advice = health::symptoms::replacement_advice(map, osd);
            findings.push(finding(step, format!("{advice}; `ika osd out {osd}` keeps the OSD out until then")));
        }
        (false, Some(_)) => findings.push(finding(
            "the OSD was marked out because it was down for too long; it is marked in again when it boots",
            "",
        )),
        (false, None) => {
            findings.push(finding("the OSD is marked out, so no data is placed on it", format!("ika osd in {osd}")))
        }
    }
    if state.flags != ClusterFlags::default() {
        let next = format!("ika osd unset-group {} {osd}", state.flags);
        findings.push(finding(format!("the OSD has per-OSD flags set: {}", state.flags), next));
    }
    if !hierarchy::contains_osd(&map.crush, osd) {
        findings.push(finding("the OSD is not in the CRUSH hierarchy, so it receives no data", "ika osd tree"));
    }
    if let Some(usage) = usage::usages(view).get(&osd).filter(|usage| usage.total_bytes > 0) {
        let permille = u128::from(usage.used_bytes) * 1000 / u128::from(usage.total_bytes);
        if permille >= u128::from(map.full_ratios.nearfull_permille) {
            findings
                .push(finding(format!("the OSD's device is {}.{}% full", permille / 10, permille % 10), "ika osd df"));
        }
    }
    Ok(findings)
}

/// What a state of a placement group means, in the order of importance; `{}` is the group.
const STATES: [(PgStateFlags, &str, &str); 13] = [
    (PgStateFlags::DIVERGED, "replicas have conflicting acknowledged writes", "ika why PG_DIVERGED"),
    (PgStateFlags::DOWN, "OSDs that are down may hold acknowledged writes that no running OSD has", "ika pg query {}"),
    (PgStateFlags::INCOMPLETE, "no running OSD has a complete replica with the PG's latest history", "ika pg query {}"),
    (
        PgStateFlags::PEERING,
        "the OSDs are agreeing on the PG's history, which normally takes seconds",
        "ika pg query {}",
    ),
    (PgStateFlags::RECOVERY_UNFOUND, "no running OSD has the latest version of some objects", "ika pg query {}"),
    (PgStateFlags::INCONSISTENT, "the replicas of some objects differ", "ika object list-inconsistent-obj {}"),
    (PgStateFlags::UNDERSIZED, "the PG has fewer acting OSDs than the pool size", "ika osd tree"),
    (PgStateFlags::BACKFILL_TOOFULL, "a backfill target is too full", "ika osd df"),
    (
        PgStateFlags::BACKFILL_WAIT,
        "the PG is waiting for a backfill reservation, or for `nobackfill` and `norebalance` to be unset",
        "ika pg force-backfill {}",
    ),
    (PgStateFlags::RECOVERY_WAIT, "the PG is waiting for a recovery reservation", "ika pg force-recovery {}"),
    (PgStateFlags::BACKFILLING, "a replica is being backfilled", "ika progress"),
    (PgStateFlags::RECOVERING, "outdated replicas are being recovered", "ika progress"),
    (PgStateFlags::SCRUBBING, "a scrub is comparing the replicas", ""),
];

/// Why CRUSH yields too few OSDs for the pool, if it does.
fn of_placement(view: &View<'_>, pool: &Pool, pgs: impl IntoIterator<Item = PgId> + Clone) -> Option<Finding> {
    let shortage = |needed| availability::shortage(view.map, pool, needed, pgs.clone());
    let min_size = pool.write_min_size();
    let says = match shortage(min_size) {
        Some(cause) => format!("client I/O blocks because PGs have fewer OSDs than min_size {min_size}: {cause}"),
        None => format!("PGs have fewer OSDs than the pool size {}: {}", pool.size, shortage(pool.size)?),
    };
    let rule = view.map.map().crush.rule_name(pool.crush_rule).unwrap_or_default();
    Some(finding(says, format!("ika osd crush rule dump {rule}")))
}

fn of_pg(view: &View<'_>, pg: PgId) -> Result<Vec<Finding>> {
    let map = view.map.map();
    let pool = map.pools.get(&pg.pool).filter(|pool| pg.seed < pool.pg_num);
    let pool = pool.ok_or_else(|| Error::not_found(format!("pg {pg} does not exist")))?;
    let place = view.map.place(pg);
    let there = place.acting_osds().count();
    let name = |osd: &Option<OsdId>| osd.map_or_else(|| "none".to_owned(), |osd| format!("osd.{osd}"));
    let names: Vec<String> = place.acting.iter().map(name).collect();
    let members = if pool.erasure().is_some() { "shards" } else { "replicas" };
    let mut findings = vec![finding(
        format!("the acting set of pg {pg} is [{}] ({there} of {} {members})", names.join(", "), pool.size),
        "",
    )];
    let (min_size, k) = (pool.write_min_size(), pool.data_shards());
    if there < min_size as usize {
        let says = match pool.erasure() {
            None => format!("client I/O is blocked: the PG has fewer acting OSDs than min_size {min_size}"),
            Some(_) if there < k as usize => format!("client I/O is blocked: decoding needs {k} shards"),
            Some(_) => {
                format!("writes are blocked, but reads are served: the PG has fewer shards than min_size {min_size}")
            }
        };
        // If CRUSH is the cause, the next finding says so.
        let next = if availability::mapped(&place) < min_size as usize { "" } else { "ika osd tree down" };
        findings.push(finding(says, next));
    }
    if availability::mapped(&place) < pool.size as usize {
        findings.extend(of_placement(view, pool, [pg]));
    }
    let Some(digest) = view.fresh_digest() else {
        findings.push(finding("the PG's state is unknown because no manager is reporting", "ika mgr stat"));
        return Ok(findings);
    };
    let reported: Option<&PgStatistics> = digest.pgs_not_clean.iter().find(|row| row.pg == pg);
    match reported {
        Some(row) => {
            findings.push(finding(format!("the PG is {}", row.state), ""));
            let holds = STATES.iter().filter(|(state, ..)| row.state.contains(*state));
            findings.extend(holds.map(|(_, says, next)| finding(*says, next.replace("{}", &pg.to_string()))));
        }
        None => findings.push(finding("no problem is reported for the PG", format!("ika pg query {pg}"))),
    }
    Ok(findings)
}

fn of_pool(view: &View<'_>, name: &str) -> Result<Vec<Finding>> {
    let map = view.map.map();
    let pool = pool_by_name(map, name)?;
    let mut findings = Vec::from_iter(of_placement(view, pool, health::pgs::inactive_pgs(view).collect::<Vec<_>>()));
    if pool.flags.contains(PoolFlags::FULL_QUOTA) {
        findings.push(finding(
            "the pool has reached its quota, so writes block or fail",
            format!("ika osd pool get-quota {name}"),
        ));
    }
    if map.osds.values().filter(|osd| osd.up && osd.is_in()).count() < usize::try_from(pool.size).unwrap_or(usize::MAX)
    {
        findings.push(finding(format!("fewer OSDs are up and in than the pool size {}", pool.size), "ika osd tree"));
    }
    let rows = view.fresh_digest().into_iter().flat_map(|digest| &digest.pgs_not_clean);
    let rows: Vec<&PgStatistics> = rows.filter(|row| row.pg.pool == pool.id).collect();
    if let Some(first) = rows.first() {
        let says = format!("{} of the pool's {} PGs are not clean or are being scrubbed", rows.len(), pool.pg_num);
        let evidence = rows.iter().map(|row| format!("pg {} is {}", row.pg, row.state)).collect();
        findings.push(Finding { says, evidence, next: format!("ika why pg {}", first.pg) });
    }
    Ok(findings)
}

fn of_object(view: &View<'_>, path: &str) -> Result<Vec<Finding>> {
    let example = || Error::invalid(format!("invalid object `{path}`: expected POOL/OBJECT"));
    let (pool, object) = path.split_once('/').ok_or_else(example)?;
    let pool = pool_by_name(view.map.map(), pool)?;
    let name = ObjectName::new(object);
    name.check()?;
    let (pg, _) = view.map.object_pg(pool.id, &name)?;
    let mut findings = vec![finding(format!("the object belongs to pg {pg}"), "")];
    findings.extend(of_pg(view, pg)?);
    Ok(findings)
}

pub(super) fn why(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    // Everything after the first word is one name: an object name may contain spaces.
    let words: Vec<&str> = arguments.text_if("what").map_or_else(Vec::new, |what| what.splitn(2, ' ').collect());
    let findings = match words[..] {
        [] | ["health"] => of_health(view),
        ["slow"] => of_slow(view),
        ["osd", osd] | [osd] if let Some(osd) = parse_osd(osd) => of_osd(view, osd)?,
        ["pg", pg] => of_pg(view, pg.parse()?)?,
        ["pool", pool] => of_pool(view, pool)?,
        ["object", path] => of_object(view, path)?,
        [code] if let Some(check) = health::find(code) => of_check(view, check),
        _ => {
            return Err(Error::invalid(format!(
                "invalid subject `{}`: expected health, a health check, slow, osd N, pg X.Y, pool P or object P/O",
                words.join(" ")
            )));
        }
    };
    answer_value(&findings)
}
