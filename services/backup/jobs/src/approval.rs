//! Which jobs may use a remote (decision 0731).
//!
//! Every OSD can write the records of jobs, and a worker runs them with the secrets of all remotes. So the monitors keep
//! the kind and the arguments of each job that names a remote, as a JSON list under `jobs/approved/NAME`.
//!
//! Invariant: an approval is stored before its record, and replaces the former one only afterwards.

use client::{CommandArguments, Error, Result};
use protection::records::hosts::HOST_PREFIX;
use serde_json::{Value, json};
use types::Release;

use crate::{Definition, Jobs};

const APPROVAL_PREFIX: &str = "jobs/approved/";
/// Exists once the jobs from before `require_osd_release` 7 are approved.
const ADOPTED_KEY: &str = "jobs/adopted";

/// Any other job reaches nothing outside the pools. Arguments that are a list would decode without their names.
pub(crate) fn uses_remote(definition: &Definition) -> bool {
    definition.spec.is_array() || definition.spec.get("remote").is_some()
}

fn subject(definition: &Definition) -> Option<Value> {
    uses_remote(definition).then(|| json!({ "kind": definition.kind, "spec": definition.spec }))
}

impl Jobs {
    async fn approvals(&self, name: &str) -> Result<Vec<Value>> {
        let stored = self.cluster.key_value(&format!("{APPROVAL_PREFIX}{name}")).await?;
        Ok(stored.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }

    async fn store_approvals(&self, name: &str, approvals: &[Value]) -> Result<()> {
        let (key, text) = (format!("{APPROVAL_PREFIX}{name}"), json!(approvals).to_string());
        let (verb, input) = if approvals.is_empty() { ("rm", String::new()) } else { ("set", text) };
        self.cluster.command_line(&["config-key", verb, &key], input).await.map(drop)
    }

    /// Approves a definition that is about to be stored. `present` stays approved, if it is.
    pub(crate) async fn approve(&self, name: &str, new: &Definition, present: Option<&Definition>) -> Result<()> {
        let Some(new) = subject(new) else { return Ok(()) };
        let (mut approvals, present) = (self.approvals(name).await?, present.and_then(subject));
        approvals.retain(|approval| *approval != new && Some(approval) == present.as_ref());
        approvals.push(new);
        self.store_approvals(name, &approvals).await
    }

    /// Withdraws all approvals of a job except that of `kept`.
    pub(crate) async fn withdraw_approvals(&self, name: &str, kept: Option<&Definition>) -> Result<()> {
        let (mut approvals, kept) = (self.approvals(name).await?, kept.and_then(subject));
        let count = approvals.len();
        approvals.retain(|approval| Some(approval) == kept.as_ref());
        if approvals.len() == count { Ok(()) } else { self.store_approvals(name, &approvals).await }
    }

    /// Approves the existing jobs, once, when the cluster has reached release 7. Returns whether it has.
    pub(crate) async fn adopt(&self) -> Result<bool> {
        if !self.cluster.map().daemons_support(Release::SEVENTH) {
            return Ok(false);
        }
        if self.cluster.key_value(ADOPTED_KEY).await?.is_none() {
            for (name, job) in self.list().await? {
                // A name that no command accepts was not written by one.
                if let Some(job) = job.ok().filter(|_| crate::check_name("job", &name).is_ok()) {
                    self.approve(&name, job.definition(), None).await?;
                }
            }
            self.cluster.set_key_value(ADOPTED_KEY, "true".to_owned()).await?;
        }
        Ok(true)
    }

    /// Whether the cluster has a host that is not an administrator.
    async fn has_limited_host(&self) -> Result<bool> {
        let keys: Vec<String> = self.cluster.command_as("config-key ls", CommandArguments::new()).await?;
        for key in keys.iter().filter(|key| key.starts_with(HOST_PREFIX) && key.ends_with("/allowed-roles")) {
            let record: Value = self
                .cluster
                .key_value(key)
                .await?
                .and_then(|text| serde_json::from_str(&text).ok())
                .unwrap_or_default();
            if !record["roles"].as_array().is_some_and(|roles| roles.contains(&json!("mon"))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails unless a worker may run this definition.
    pub(crate) async fn check_approved(&self, name: &str, definition: &Definition) -> Result<()> {
        let Some(wanted) = subject(definition) else { return Ok(()) };
        if !self.adopt().await? || self.approvals(name).await?.contains(&wanted) {
            return Ok(());
        }
        // Programs before release 7 store no approval. They keep working until a host or the client gate forbids it.
        if !self.cluster.map().clients_support(Release::SEVENTH) && !self.has_limited_host().await? {
            return self.approve(name, definition, None).await;
        }
        Err(Error::denied(
            "the job uses a remote, and no administrator has created it with these arguments in release 7 or later; \
             check them, and then cancel the job or create it again with --replace",
        ))
    }
}
