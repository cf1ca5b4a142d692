//! Accepts the reports that daemons up to release 6 send as commands, store as config-keys or add to space reports.

use std::collections::BTreeMap;

use protection::records::{TokenReport, VAULT_TOKEN_PREFIX};
use types::{Error, OsdId, Result, TimeReading};
use wire::ConditionReport;

use super::{Problem, jobs::unreadable};
use crate::planning::view::{View, below};

pub(crate) const FULL_DISK: &str = "mon report-full-disk";
pub(crate) const S3_REQUESTS: &str = "mon report-s3-requests";
pub(crate) const NBD_REQUESTS: &str = "mon report-nbd-requests";
/// A gateway stores its report every five minutes. An older one is from a gateway that has stopped.
const TOKEN_REPORT_AGE_MAX_MS: u64 = 15 * 60_000;
/// An older OSD reports every count of damaged objects. Up to this one, the count is no problem.
const HARMLESS_DAMAGED_OBJECTS: u64 = 10;

/// The report that a command carries, if any. `argument` gives an empty text for a missing argument.
pub(crate) fn report_in<'a>(prefix: &str, argument: impl Fn(&str) -> &'a str) -> Result<Option<ConditionReport>> {
    let invalid =
        |name, expected| Error::invalid(format!("invalid <{name}> `{}`: expected {expected}", argument(name)));
    Ok(Some(match prefix {
        TimeReading::COMMAND => match (argument("host"), argument("skew_ms")) {
            ("", "") => return Ok(None),
            ("", _) | (_, "") => {
                return Err(Error::invalid("a report of a wrong clock needs both <host> and <skew_ms>"));
            }
            (_, skew) if skew.parse::<i64>().is_err() => return Err(invalid("skew_ms", "an integer")),
            (host, skew) => ConditionReport::new("HOST_CLOCK_SKEW", host, skew),
        },
        FULL_DISK => ConditionReport::new("HOST_DISK_FULL", "", argument("free_bytes")),
        S3_REQUESTS => ConditionReport::new("S3_REQUESTS_FAILING", argument("name"), argument("problem")),
        NBD_REQUESTS => {
            let pool = format!("{}/", argument("pool"));
            let image = argument("name").strip_prefix(&pool).unwrap_or(argument("name"));
            ConditionReport::new("NBD_REQUESTS_FAILING", pool + image, argument("problem"))
        }
        "service beacon" if argument("service") == "nfs-export-failure" => {
            let status: BTreeMap<String, String> =
                serde_json::from_str(argument("status")).map_err(|_| invalid("status", "a JSON object of strings"))?;
            let export: String = ["cluster_id", "pseudo"].iter().filter_map(|key| status.get(*key).cloned()).collect();
            ConditionReport::new("NFS_EXPORT_DOWN", export, "cannot mount")
        }
        _ => return Ok(None),
    }))
}

pub(super) fn damaged_objects(view: &View<'_>) -> BTreeMap<OsdId, String> {
    let failing = view.memory.space.damaged_objects.iter().filter(|(_, count)| *count > HARMLESS_DAMAGED_OBJECTS);
    failing.map(|(osd, count)| (*osd, count.to_string())).collect()
}

pub(super) fn damaged_databases(view: &View<'_>) -> BTreeMap<OsdId, String> {
    view.memory.space.damaged_databases.iter().cloned().collect()
}

/// The recent problems of Vault tokens by gateway, and the warning about a record that cannot be read.
pub(super) fn stored_token_reports(view: &View<'_>) -> (BTreeMap<String, String>, Option<Problem>) {
    let now_ms = view.memory.clock.at(view.now).now_ms();
    let (mut problems, mut invalid) = (BTreeMap::new(), None);
    for (key, value) in below(view, VAULT_TOKEN_PREFIX) {
        match serde_json::from_slice::<TokenReport>(value) {
            Ok(report) if now_ms.saturating_sub(report.checked_ms) > TOKEN_REPORT_AGE_MAX_MS => {}
            Ok(report) => _ = problems.insert(key[VAULT_TOKEN_PREFIX.len()..].to_owned(), report.problem),
            Err(error) => invalid = Some(unreadable(key, &error)),
        }
    }
    (problems, invalid)
}
