//! Reads the health checks, with the causes and remedies of `ika why`.

use std::collections::BTreeMap;

use client::{Cluster, CommandArguments, ErrorKind, Result};
use replies::{cluster::Finding, health::Health};

use crate::tracker::{Check, Checks, Level};

const DETAIL_LINES_MAX: usize = 8;
const LINE_CHARACTERS_MAX: usize = 400;

/// The cause and the remedy of each code that was raised so far.
#[derive(Default)]
pub(crate) struct Explanations(BTreeMap<String, [String; 2]>);

impl Explanations {
    async fn get(&mut self, cluster: &Cluster, code: &str) -> Result<[String; 2]> {
        if !self.0.contains_key(code) {
            let findings: Vec<Finding> =
                match cluster.command_as("why", [("what".to_owned(), code.to_owned())].into()).await {
                    Err(error) if error.kind != ErrorKind::Retry => Vec::new(),
                    findings => findings?,
                };
            let after = |label| findings.iter().find_map(|it| it.says.strip_prefix(label)).unwrap_or("See `ika why`.");
            self.0.insert(code.to_owned(), ["cause: ", "remedy: "].map(after).map(str::to_owned));
        }
        Ok(self.0[code].clone())
    }
}

pub(crate) async fn read(cluster: &Cluster, explanations: &mut Explanations) -> Result<Checks> {
    let health: Health =
        cluster.command_as("health", CommandArguments::from([("detail".into(), "detail".into())])).await?;
    let mut checks = Checks::new();
    for (code, check) in health.checks {
        let [cause, remedy] = explanations.get(cluster, &code).await?;
        let lines =
            check.detail.iter().take(DETAIL_LINES_MAX).map(|line| format!("{:.LINE_CHARACTERS_MAX$}", line.message));
        let more = (check.detail.len() > DETAIL_LINES_MAX).then(|| "`ika health detail` lists more".to_owned());
        let level = Level { is_error: check.severity == "HEALTH_ERR", count: check.summary.count };
        let (summary, detail) = (check.summary.message, lines.chain(more).collect());
        checks.insert(code, Check { level, is_muted: check.muted, summary, detail, cause, remedy });
    }
    Ok(checks)
}

/// The check that the monitors cannot raise themselves.
pub(crate) fn no_quorum(detail: String) -> Checks {
    let check = Check {
        level: Level { is_error: true, count: 1 },
        is_muted: false,
        summary: "the monitors have no quorum, or this manager cannot reach it".to_owned(),
        detail: vec![detail],
        cause: "The manager gets no reply from a monitor quorum, so all other checks are unknown.".to_owned(),
        remedy: "Start the missing monitors, and check the network between them and the manager.".to_owned(),
    };
    Checks::from([("MON_NO_QUORUM".to_owned(), check)])
}
