//! Lines of the cluster log.

use replies::cluster::LogLine;
use serde_json::Value;

use crate::figures::time;

/// A line each.
pub(super) fn lines(log: &[LogLine]) -> String {
    log.iter().map(|line| format!("{} {} {}\n", time(line.stamp_ms), line.priority, line.message)).collect()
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
    use crate::parse;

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
