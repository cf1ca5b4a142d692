//! What is being copied, in the shape of Ceph's `progress`: a bar, what is left, and when it will be done, if that is known.

use replies::pg::{Progress, ProgressEvent};

use crate::figures::bytes;

const BAR_WIDTH: usize = 28;

/// The answer of `progress`.
pub(super) fn text(Progress { events, .. }: &Progress) -> String {
    if events.is_empty() {
        return "no recovery or backfill is in progress".to_owned();
    }
    let mut text = String::new();
    for event in events {
        for line in lines(event) {
            text += &format!("{line}\n");
        }
        for pg in event.pgs.iter().flatten() {
            let left = bytes(pg.left_bytes);
            text += &format!("    pg {} {left} left, {}\n", pg.pgid, pg.state);
        }
    }
    text
}

/// One event as it is shown in `status`, too.
pub(super) fn lines(event: &ProgressEvent) -> [String; 2] {
    let (left, copied) = (event.left_bytes, event.copied_bytes);
    let all = u128::from(left) + u128::from(copied);
    let done = usize::try_from(u128::from(copied) * BAR_WIDTH as u128 / all.max(1)).unwrap_or(BAR_WIDTH);
    let bar = format!("{}{}", "=".repeat(done), ".".repeat(BAR_WIDTH - done));
    let end = match event.seconds_left {
        Some(seconds) => format!("done in about {}", duration(seconds)),
        None => "no estimate because nothing was copied recently".to_owned(),
    };
    let left = bytes(left);
    [format!("{} ({})", event.message, duration(event.seconds)), format!("  [{bar}] {left} left, {end}")]
}

/// `45s`, `12min`, `3h 20min`, `2d 4h`: no finer than it is known.
pub(super) fn duration(seconds: u64) -> String {
    match seconds {
        0..90 => format!("{seconds}s"),
        90..5400 => format!("{}min", seconds.div_ceil(60)),
        5400..172_800 => format!("{}h {}min", seconds / 3600, seconds / 60 % 60),
        _ => format!("{}d {}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::parse;

    #[test]
    fn there_is_a_forecast_only_where_a_rate_was_measured() {
        let mut event = json!({
            "message": "Copying", "copied_bytes": 3u64 << 30, "seconds": 75, "left_bytes": 3u64 << 30, "seconds_left": 240,
            "pgs": [{ "pgid": "1.3", "state": "active+backfilling", "left_bytes": 1 << 20 }],
        });
        let known = "Copying (75s)\n  [==============..............] 3 GiB left, done in about 4min\n    \
                     pg 1.3 1 MiB left, active+backfilling\n";
        assert_eq!(text(&parse(&json!({ "events": [event] })).unwrap()), known);
        event["seconds_left"] = Value::Null;
        let unknown = "  [==============..............] 3 GiB left, no estimate because nothing was copied \
                       recently";
        assert_eq!(lines(&parse(&event).unwrap())[1], unknown);
        assert_eq!(text(&parse(&json!({ "events": [] })).unwrap()), "no recovery or backfill is in progress");
        assert_eq!(
            [duration(89), duration(5399), duration(12_000), duration(200_000)].join(" "),
            "89s 90min 3h 20min 2d 7h"
        );
    }
}
