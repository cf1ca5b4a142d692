//! The records through which the dashboard runs disk commands on a host: JSON in the monitors' key-value store.
//!
//! | Key | Writer | Value |
//! | --- | --- | --- |
//! | `host/HOST/disk-request` | the manager | the last [`Request`] |
//! | `host/HOST/disk-operations` | the host's agent | the last [`Operation`]s, oldest first |
//!
//! Like the other records of hosts, they have the version in `host-planner/cluster`, and readers ignore unknown fields.

use client::{Cluster, Result, records::DISK_OPERATIONS};
use serde::{Deserialize, Serialize};
use types::OsdId;

/// With the two limits below, this keeps the record under the 64 KiB of a `config-key` value.
pub(super) const OPERATIONS_MAX: usize = 8;
const LINES_MAX: usize = 10;
const LINE_BYTES_MAX: usize = 500;

/// A disk command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Add { device: String, encrypt: bool },
    Retire { osd: OsdId },
    Replace { osd: OsdId, device: Option<String> },
}

impl Action {
    pub fn device(&self) -> Option<&str> {
        match self {
            Self::Add { device, .. } => Some(device),
            Self::Retire { .. } => None,
            Self::Replace { device, .. } => device.as_deref(),
        }
    }

    /// The arguments of `ika`.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = match self {
            Self::Add { .. } => vec!["join".to_owned()],
            Self::Retire { osd } => vec!["disk".to_owned(), "retire".to_owned(), osd.to_string()],
            Self::Replace { osd, .. } => vec!["disk".to_owned(), "replace".to_owned(), osd.to_string()],
        };
        arguments.extend(self.device().map(|device| format!("--device={device}")));
        arguments.extend(matches!(self, Self::Add { encrypt: true, .. }).then(|| "--encrypt".to_owned()));
        arguments
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    /// Random.
    pub id: String,
    /// The cluster time after which the agent ignores the request.
    pub expires_ms: u64,
    pub is_dry_run: bool,
    pub action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Running,
    Done,
    Failed,
    /// The agent restarted. Repeating the command continues it.
    Interrupted,
}

/// A request that the agent has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Operation {
    pub id: String,
    /// As an operator would type it.
    pub command: String,
    pub is_dry_run: bool,
    /// In cluster time.
    pub started_ms: u64,
    pub state: State,
    /// The last lines that the command has printed.
    pub output: Vec<String>,
}

fn shortened(line: &str) -> String {
    line[..line.floor_char_boundary(LINE_BYTES_MAX)].replace(char::is_control, " ")
}

impl Operation {
    pub async fn load_all(cluster: &Cluster, host: &str) -> Result<Vec<Self>> {
        Ok(cluster.record(DISK_OPERATIONS.of(host)).get().await?.unwrap_or_default())
    }

    pub fn new(request: &Request, started_ms: u64) -> Self {
        let (id, command) = (request.id.clone(), shortened(&format!("ika {}", request.action.arguments().join(" "))));
        Self { id, command, is_dry_run: request.is_dry_run, started_ms, state: State::Running, output: Vec::new() }
    }

    /// Adds a line. A line that replaces the previous progress keeps the earlier ones, which say how to cancel.
    pub fn print(&mut self, line: &str) {
        let line = line.strip_prefix("ika: ").unwrap_or(line);
        self.output.pop_if(|last| last.starts_with("waiting: "));
        if self.output.len() == LINES_MAX {
            self.output.remove(0);
        }
        self.output.push(shortened(line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &str =
        r#"{"id":"a","expires_ms":5,"is_dry_run":false,"action":{"replace":{"osd":3,"device":"/dev/sdb"}}}"#;

    #[test]
    fn version_1_keeps_its_text() {
        let request: Request = serde_json::from_str(REQUEST).unwrap();
        assert_eq!(serde_json::to_string(&request).unwrap(), REQUEST);
        let mut operation = Operation::new(&request, 4);
        ["draining", "waiting: 2 PGs", "waiting: 1 PG"].into_iter().for_each(|line| operation.print(line));
        let expected = r#"{"id":"a","command":"ika disk replace 3 --device=/dev/sdb","is_dry_run":false,"started_ms":4,"state":"running","output":["draining","waiting: 1 PG"]}"#;
        assert_eq!(serde_json::to_string(&operation).unwrap(), expected);
    }

    #[test]
    fn long_output_fits_into_a_config_key() {
        let mut operation = Operation::new(&serde_json::from_str(REQUEST).unwrap(), 4);
        (0..100).for_each(|_| operation.print(&"é\u{1}".repeat(1000)));
        assert!(serde_json::to_string(&vec![operation; OPERATIONS_MAX]).unwrap().len() < 48 << 10);
    }
}
