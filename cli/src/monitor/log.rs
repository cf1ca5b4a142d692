//! The cluster log: its newest lines, and `ika -w`, which goes on with those that follow.

use std::{pin::pin, time::Duration};

use client::{Cluster, CommandArguments, Result};
use replies::cluster::LogLine;
use serde_json::Value;

use super::{parse, status};
use crate::{console::Console, figures::time};

/// How often new lines are asked for.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Lines that are looked at each time. More in one second are left out; `ika log last` shows them.
const LINES_LOOKED_AT: usize = 200;

/// A line each.
pub(super) fn lines(log: &[LogLine]) -> String {
    log.iter().map(|line| format!("{} {} {}\n", time(line.stamp_ms), line.priority, line.message)).collect()
}

/// Shows the cluster at a glance, and then its log for as long as somebody looks.
pub(crate) async fn watch(cluster: &Cluster, console: Console) -> Result<()> {
    let glance = ask(cluster, "status").await?;
    let text = status::text(&parse(&glance)?);
    console.show(|| text, || glance)?;
    let newest = format!("log last {LINES_LOOKED_AT}");
    let mut known = ask(cluster, &newest).await?;
    let mut again = tokio::time::interval(LOOK_INTERVAL);
    let mut interrupted = pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            _ = &mut interrupted => return Ok(()),
            _ = again.tick() => {}
        }
        let now = ask(cluster, &newest).await?;
        let new = new_lines(&known, &now);
        if console.format.is_json() {
            new.iter().try_for_each(|line| console.json(line))?;
        } else if !new.is_empty() {
            console.data(&lines(&parse::<Vec<_>>(&Value::Array(new))?))?;
        }
        known = now;
    }
}

async fn ask(cluster: &Cluster, words: &str) -> Result<Value> {
    cluster.command_as(words, CommandArguments::new()).await
}

/// What the second window shows behind the end of the first: both show the end of one growing log.
pub fn new_lines(before: &Value, now: &Value) -> Vec<Value> {
    let lines = |window: &Value| window.as_array().cloned().unwrap_or_default();
    let (before, now) = (lines(before), lines(now));
    let is_overlap = |from: &usize| now.starts_with(&before[*from..]);
    let from = (0..=before.len()).find(is_overlap).unwrap_or(before.len());
    now[before.len() - from..].to_vec()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_line_is_shown_once() {
        let cases = [
            (json!([]), json!([]), json!([])),
            (json!([]), json!([1, 2]), json!([1, 2])),
            (json!([1, 2]), json!([1, 2]), json!([])),
            (json!([1, 2, 3]), json!([2, 3, 4]), json!([4])),
            (json!([1, 1, 1]), json!([1, 1, 2]), json!([2])),
            (json!([1, 2, 3]), json!([7, 8, 9]), json!([7, 8, 9])),
        ];
        for (before, now, new) in cases {
            assert_eq!(Value::Array(new_lines(&before, &now)), new, "{before} {now}");
        }
    }

    #[test]
    fn a_line_has_its_time_and_weight() {
        let log = json!([{ "stamp_ms": 1_700_000_000_123_u64, "priority": "[INF]", "message": "osd.3 is up" }]);
        assert_eq!(lines(&parse::<Vec<_>>(&log).unwrap()), "2023-11-14T22:13:20.123+0000 [INF] osd.3 is up\n");
    }
}
