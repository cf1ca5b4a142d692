//! Lists the slowest tests of a run, from the JUnit report that nextest writes.

use std::{collections::BTreeMap, fmt::Write};

/// Tests in the list.
const LISTED: usize = 20;
/// A run of one quick test needs no list.
const LISTED_SECONDS_MIN: f64 = 1.0;

/// The slowest tests, and the sums of the slowest test binaries. Empty if no test is slow.
pub(super) fn slowest(junit: &str) -> String {
    let mut tests = Vec::new();
    let mut binaries = BTreeMap::<&str, f64>::new();
    // Test output in the report has its `<` escaped.
    for element in junit.split("<testcase").skip(1) {
        let attribute = |name: &str| element.split_once(&format!(" {name}=\""))?.1.split('"').next();
        let seconds = attribute("time").and_then(|time| time.parse::<f64>().ok());
        if let (Some(binary), Some(name), Some(seconds)) = (attribute("classname"), attribute("name"), seconds) {
            tests.push((format!("{binary} {name}"), seconds));
            *binaries.entry(binary).or_default() += seconds;
        }
    }
    let binaries = binaries.into_iter().map(|(binary, seconds)| (binary.to_owned(), seconds)).collect();
    table("Slowest tests:", tests, LISTED) + &table("Sum of the tests of each binary:", binaries, LISTED / 4)
}

fn table(title: &str, mut rows: Vec<(String, f64)>, count: usize) -> String {
    rows.retain(|(_, seconds)| *seconds >= LISTED_SECONDS_MIN);
    rows.sort_by(|(_, left), (_, right)| right.total_cmp(left));
    let mut text = if rows.is_empty() { String::new() } else { format!("{title}\n") };
    for (name, seconds) in rows.iter().take(count) {
        writeln!(text, "{seconds:8.1} s  {name}").expect("a string accepts all text");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_tests_are_sorted_and_summed() {
        let junit = r#"<testsuite name="a::b" tests="3" time="99">
            <testcase name="quick" classname="a::b" timestamp="2026-01-01T00:00:00+00:00" time="0.500"/>
            <testcase name="slow" classname="a::b" time="2.000"><failure>&lt;testcase time="7"</failure></testcase>
            <testcase name="m::slower" classname="c" time="12.300"/>"#;
        let expected = "Slowest tests:\n    12.3 s  c m::slower\n     2.0 s  a::b slow\n\
                        Sum of the tests of each binary:\n    12.3 s  c\n     2.5 s  a::b\n";
        assert_eq!(slowest(junit), expected);
        assert_eq!(slowest(r#"<testcase name="quick" classname="a" time="0.1"/>"#), "");
    }
}
