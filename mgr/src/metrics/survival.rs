//! Metrics of what the cluster survives, as the monitors have assessed it.

use protection::{Summary, Verdict};

use super::exposition::{Exposition, Kind};

/// A level whose verdict is unknown has no sample.
pub(super) fn write(text: &mut Exposition, summary: &Summary) {
    for (name, help, least) in [
        (
            "ika_protection_loses_nothing",
            "Whether the loss of any one failure domain loses no data",
            Verdict::LosesNothing,
        ),
        (
            "ika_protection_keeps_serving",
            "Whether clients continue without any one failure domain",
            Verdict::KeepsServing,
        ),
    ] {
        let mut family = text.family(name, Kind::Gauge, help);
        for (level, finding) in summary.levels.iter().filter(|(_, finding)| finding.verdict != Verdict::Unknown) {
            family.sample(&[("failure_domain", level)], u8::from(finding.verdict >= least));
        }
    }
    text.family("ika_protection_goal_met", Kind::Gauge, "Whether the cluster meets its protection goal")
        .sample(&[("goal", &summary.goal)], u8::from(summary.goal_met));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_verdict_has_no_sample() {
        let summary = r#"{"survives":"","goal":"disk","goal_met":true,"levels":{
            "disk":{"verdict":"loses_nothing","cause":""},"host":{"verdict":"unknown","cause":""}}}"#;
        let mut text = Exposition::default();
        write(&mut text, &serde_json::from_str(summary).unwrap());
        let text = text.finish();
        let expected = [
            r#"ika_protection_loses_nothing{failure_domain="disk"} 1"#,
            r#"ika_protection_keeps_serving{failure_domain="disk"} 0"#,
            r#"ika_protection_goal_met{goal="disk"} 1"#,
        ];
        assert_eq!(text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(), expected);
    }
}
