//! Scrub intervals that change while a PG runs.

use std::time::Duration;

use tests_machines::Script;
use wire::ScrubRecord;

fn record(script: &Script) -> ScrubRecord {
    script.primary().and_then(|pg| pg.statistics().scrub).expect("the primary has planned its scrubs")
}

fn check_interval(option: &str, stamp_ms: fn(ScrubRecord) -> u64) {
    let mut script = Script::replicated(2);
    script.write("object", "data");
    // The first round changes a PG that was never scrubbed.
    for _ in 0..2 {
        let before = stamp_ms(record(&script));
        script.command(&format!("config set global {option} 1min"));
        script.pass(Duration::from_secs(65));
        let scrubbed = stamp_ms(record(&script));
        assert!(scrubbed > before, "no scrub within the shorter interval");

        script.command(&format!("config set global {option} 1h"));
        script.pass(Duration::from_secs(120));
        assert_eq!(stamp_ms(record(&script)), scrubbed, "a scrub before the longer interval has passed");
    }
}

#[test]
fn a_changed_scrub_interval_takes_effect() {
    check_interval("osd_scrub_min_interval", |record| record.scrub_stamp_ms);
    check_interval("osd_deep_scrub_interval", |record| record.deep_stamp_ms);
}

/// The OSDs' clocks start on a Thursday at midnight.
#[test]
fn scheduled_scrubs_start_only_within_their_hours_and_days() {
    let mut script = Script::replicated(2);
    script.write("object", "data");
    script.command("config set global osd_scrub_min_interval 1min");
    for (unit, begin, end, is_open) in [
        ("hour", 1, 6, false),
        ("hour", 22, 0, false),
        ("hour", 22, 6, true),
        ("week_day", 5, 4, false),
        ("week_day", 4, 5, true),
    ] {
        script.command(&format!("config set osd osd_scrub_begin_{unit} {begin}"));
        script.command(&format!("config set global osd_scrub_end_{unit} {end}"));
        script.pass(Duration::from_secs(5));
        let before = record(&script).scrub_stamp_ms;
        script.pass(Duration::from_secs(65));
        assert_eq!(record(&script).scrub_stamp_ms > before, is_open, "{unit} {begin} to {end}");
    }
}
