//! `ika why`: each finding with its evidence and the next command to try.

use replies::cluster::Finding;

pub(super) fn text(findings: &[Finding]) -> String {
    if findings.is_empty() {
        return "no problems found\n".to_owned();
    }
    let mut text = String::new();
    for Finding { says, evidence, next } in findings {
        text += &format!("{says}\n");
        text.extend(evidence.iter().map(|line| format!("    {line}\n")));
        if !next.is_empty() {
            text += &format!("  → {next}\n");
        }
    }
    text
}
