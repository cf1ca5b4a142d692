//! The cluster log. The monitors send a manager the audit log too, and the manager shows that only to administrators.

use client::{CommandArguments, DashboardRole, Error, Result};
use replies::cluster::AUDIT_PREFIX;
use serde_json::Value;

use super::{Access::View, Call, Endpoint, Handler, Reply, Verb::Get};

/// The monitors' default and their limit.
const ENTRIES_DEFAULT: usize = 20;
const ENTRIES_MAX: usize = 1000;

pub(super) const ENDPOINTS: &[Endpoint] = &[Endpoint::new(
    (Get, "/log"),
    &["num?"],
    View,
    "Show the last entries of the cluster log; an administrator also gets those of the audit log",
    Handler::Function(|call| Box::pin(last(call))),
)];

/// Monitors before release 7 neither name the channel of an entry nor select by it.
fn is_audit(entry: &Value) -> bool {
    entry["channel"] == "audit" || entry["message"].as_str().is_none_or(|text| text.starts_with(AUDIT_PREFIX))
}

async fn last(call: Call) -> Result<Reply> {
    let invalid = || Error::invalid(format!("invalid num `{}`: expected 1 to {ENTRIES_MAX}", call.text("num")));
    let wanted = call.given("num").map_or(Ok(ENTRIES_DEFAULT), str::parse).ok();
    let wanted = wanted.filter(|wanted| (1..=ENTRIES_MAX).contains(wanted)).ok_or_else(invalid)?;
    let is_admin = call.account.role() == Some(DashboardRole::Admin);
    let command = format!("log last {}", if is_admin { wanted } else { ENTRIES_MAX });
    let mut entries: Vec<Value> = call.cluster.command_as(&command, CommandArguments::new()).await?;
    entries.retain(|entry| is_admin || !is_audit(entry));
    Ok(Reply::Json(String::new(), entries.split_off(entries.len().saturating_sub(wanted)).into()))
}

#[cfg(test)]
#[test]
fn an_audit_entry_from_an_older_monitor_is_recognized() {
    let entries = ["audit: user ada", "osd.0 is down"].map(|text| serde_json::json!({ "message": text }));
    assert_eq!(entries.each_ref().map(is_audit), [true, false]);
}
