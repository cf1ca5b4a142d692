//! Which jobs may use a remote (decision 0731).
//!
//! Every OSD can write the records of jobs, and a worker runs them with the secrets of all remotes. So the monitors keep
//! the kind and the arguments of each job that names a remote, as a JSON list under `jobs/approved/NAME`.
//!
//! Invariant: an approval is stored before its record, and replaces the former one only afterwards.

use client::{
    Error, Result,
    records::{ALLOWED_ROLES, JOB_APPROVALS, JOBS_ADOPTED},
};
use serde_json::{Value, json};
use types::Release;

use crate::{Definition, Jobs};

/// Any other job reaches nothing outside the pools. Arguments that are a list would decode without their names.
pub(crate) fn uses_remote(definition: &Definition) -> bool {
    definition.spec.is_array() || definition.spec.get("remote").is_some()
}

fn subject(definition: &Definition) -> Option<Value> {
    uses_remote(definition).then(|| json!({ "kind": definition.kind, "spec": definition.spec }))
}

/// An invalid record approves nothing.
fn decode(stored: Option<&str>) -> Vec<Value> {
    stored.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

impl Jobs {
    async fn approvals(&self, name: &str) -> Result<Vec<Value>> {
        Ok(decode(self.cluster.record(JOB_APPROVALS.of(name)).text().await?.as_deref()))
    }

    /// Leaves only `kept`, if it is approved, and adds `new`.
    async fn change_approvals(&self, name: &str, kept: Option<Value>, new: Option<Value>) -> Result<()> {
        let change = |stored: Option<&str>| {
            let mut approvals = decode(stored);
            approvals.retain(|approval| Some(approval) == kept.as_ref() && kept != new);
            approvals.extend(new.clone());
            Ok((!approvals.is_empty()).then(|| json!(approvals).to_string()))
        };
        self.cluster.record(JOB_APPROVALS.of(name)).update_text(change).await.map(drop)
    }

    /// Approves a definition that is about to be stored. `present` stays approved, if it is.
    pub(crate) async fn approve(&self, name: &str, new: &Definition, present: Option<&Definition>) -> Result<()> {
        let Some(new) = subject(new) else { return Ok(()) };
        self.change_approvals(name, present.and_then(subject), Some(new)).await
    }

    /// Withdraws all approvals of a job except that of `kept`.
    pub(crate) async fn withdraw_approvals(&self, name: &str, kept: Option<&Definition>) -> Result<()> {
        self.change_approvals(name, kept.and_then(subject), None).await
    }

    /// Approves the existing jobs, once, when the cluster has reached release 7. Returns whether it has.
    pub(crate) async fn adopt(&self) -> Result<bool> {
        if !self.cluster.map().daemons_support(Release::SEVENTH) {
            return Ok(false);
        }
        if self.cluster.record(JOBS_ADOPTED).text().await?.is_none() {
            for (name, job) in self.list().await? {
                // A name that no command accepts was not written by one.
                if let Some(job) = job.ok().filter(|_| crate::check_name("job", &name).is_ok()) {
                    self.approve(&name, job.definition(), None).await?;
                }
            }
            self.cluster.record(JOBS_ADOPTED).set(&true).await?;
        }
        Ok(true)
    }

    /// Whether the cluster has a host that is not an administrator.
    async fn has_limited_host(&self) -> Result<bool> {
        let hosts = self.cluster.list_records(&[ALLOWED_ROLES.pattern]).await?;
        let mut records = hosts.values().map(|value| serde_json::from_slice::<Value>(value).unwrap_or_default());
        Ok(records.any(|record| !record["roles"].as_array().is_some_and(|roles| roles.contains(&json!("mon")))))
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
