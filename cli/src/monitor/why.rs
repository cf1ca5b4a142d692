//! `ika why`: each finding with its evidence and the next command to try.

use serde_json::Value;

use super::scalar;

pub(super) fn text(value: &Value) -> String {
    let findings = value.as_array().map_or(&[][..], Vec::as_slice);
    if findings.is_empty() {
        return "no problems found\n".to_owned();
    }
    let mut text = String::new();
    for finding in findings {
        text += &format!("{}\n", scalar(&finding["says"]));
        for evidence in finding["evidence"].as_array().into_iter().flatten() {
            text += &format!("    {}\n", scalar(evidence));
        }
        if let Some(next) = finding["next"].as_str().filter(|next| !next.is_empty()) {
            text += &format!("  → {next}\n");
        }
    }
    text
}
