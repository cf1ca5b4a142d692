//! `ika s3 replication`.

use client::{Cluster, Result};
use s3::{
    Administration,
    replication::{AllowedRemote, RuleStatus, allowed_remotes},
};
use serde_json::json;

use crate::{
    arguments::s3::S3ReplicationCommand,
    console::Console,
    figures::{
        Side::{Left, Right},
        table,
    },
};

fn state(rule: &RuleStatus) -> String {
    let state = match (&rule.problem, &rule.last_error) {
        (Some(problem), _) => problem.clone(),
        (None, Some(error)) => format!("retrying: {error}"),
        _ if rule.is_scanning => "scanning".to_owned(),
        _ if rule.pending > 0 => "sending".to_owned(),
        _ => "up to date".to_owned(),
    };
    state.replace(char::is_control, " ")
}

fn show_status(rules: &[RuleStatus], console: Console) -> Result<()> {
    let head =
        [("BUCKET", Left), ("RULE", Left), ("DESTINATION", Left), ("PENDING", Right), ("LAG", Right), ("STATE", Left)];
    let row = |rule: &RuleStatus| {
        let lag = rule.oldest_pending.map_or("-".to_owned(), |age| format!("{}s", age.as_secs()));
        let id = rule.rule.replace(char::is_control, " ");
        vec![rule.bucket.clone(), id, rule.destination.clone(), rule.pending.to_string(), lag, state(rule)]
    };
    let value = |rule: &RuleStatus| {
        json!({
            "bucket": rule.bucket,
            "rule": rule.rule,
            "destination": rule.destination,
            "pending": rule.pending,
            "lag_seconds": rule.oldest_pending.map(|age| age.as_secs()),
            "failed": rule.failed,
            "scanning": rule.is_scanning,
            "last_error": rule.last_error,
            "problem": rule.problem,
        })
    };
    console.show(|| table(&head, rules.iter().map(row)), || rules.iter().map(value).collect())
}

pub(super) async fn run(
    s3: &Administration,
    cluster: &Cluster,
    command: S3ReplicationCommand,
    console: Console,
) -> Result<()> {
    match command {
        S3ReplicationCommand::Status => return show_status(&s3.replication_status().await?, console),
        S3ReplicationCommand::Remotes => {
            let (remotes, head) =
                (allowed_remotes(cluster).await?, [("NAME", Left), ("LOCATION", Left), ("USERS", Left)]);
            let row =
                |remote: &AllowedRemote| vec![remote.name.clone(), remote.location.clone(), remote.users.join(",")];
            let value = |remote: &AllowedRemote| json!({ "name": remote.name, "location": remote.location, "users": remote.users });
            return console.show(|| table(&head, remotes.iter().map(row)), || remotes.iter().map(value).collect());
        }
        S3ReplicationCommand::Allow { remote, user } => {
            s3.allow_replication(&remote, &user).await?;
            console.remark(&format!("the buckets of {user} may replicate to {remote}"));
        }
        S3ReplicationCommand::Revoke { remote, user } => {
            s3.revoke_replication(&remote, &user).await?;
            console.remark(&format!("the buckets of {user} may no longer replicate to {remote}"));
        }
        S3ReplicationCommand::Resync { bucket } => {
            s3.resync_bucket(&bucket).await?;
            console
                .remark(&format!("the gateways send {bucket} again; `ika s3 replication status` shows the progress"));
        }
    }
    Ok(())
}
