//! Endpoints of remotes, backup schedules, backups and restores. The checks and refusals are those of the command line.

mod listing;
mod program;
mod restores;

use backup::{BackupJob, Source};
use client::{Error, Result};
use jobs::{Jobs, Kind};
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use serde_json::Value;

use self::program::{Invocation, Printed};
use crate::api::{data, function};

/// The audit log hides the parameters whose names end with `secret`.
const REMOTE_PARAMETERS: &[&str] = &["name", "location", "passphrase_secret", "access_key?", "secret?", "region?"];

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/remotes"),
        &[],
        Inspect,
        "List the remotes; null until the dashboard has a key for backups",
        function!(remotes),
    ),
    Endpoint::new((Post, "/remotes"), REMOTE_PARAMETERS, Audited, "Add a remote for backups", function!(add_remote)),
    Endpoint::new((Delete, "/remotes/{remote}"), &[], Audited, "Forget a remote", function!(remove_remote)),
    Endpoint::new((Get, "/remotes/{remote}/backups"), &[], Inspect, "List the backups", function!(backups)),
    Endpoint::new(
        (Get, "/remotes/{remote}/backups/{backup}/files"),
        &["path?"],
        Inspect,
        "List one directory of a backup",
        function!(listing::directory),
    ),
    Endpoint::new(
        (Post, "/remotes/{remote}/backups/{backup}/restore"),
        &["to", "path?", "force?"],
        Audited,
        "Begin to restore the backup of a bucket, an image or a volume",
        function!(restores::begin),
    ),
    Endpoint::new(
        (Get, "/backup/restores"),
        &[],
        Inspect,
        "List the restores that this manager has begun",
        function!(restores::list),
    ),
    Endpoint::new(
        (Post, "/backup/schedules"),
        &["name", "remote", "sources", "every", "at?", "keep?"],
        Audited,
        "Create a backup schedule; spaces separate the `sources`",
        function!(schedule),
    ),
    Endpoint::new((Delete, "/backup/schedules/{name}"), &[], Audited, "Remove a backup schedule", function!(cancel)),
];

/// The commands would take a name with a slash for a directory.
fn remote_of(call: &Call) -> Result<&str> {
    jobs::check_name("remote", call.text("remote")).map(|()| call.text("remote"))
}

fn report(message: String, Printed { result, remarks }: Printed) -> Result<Reply> {
    Ok(Reply::Json([vec![message], remarks].concat().join("\n"), result))
}

async fn remotes(call: Call) -> Result<Reply> {
    if !program::has_key(&call.cluster).await? {
        return data(Value::Null);
    }
    data(Invocation::new(["remote", "ls"], &[]).run(&call.cluster).await?.result)
}

async fn add_remote(call: Call) -> Result<Reply> {
    let (name, location) = (call.text("name"), call.text("location").trim());
    let mut invocation = Invocation::new(["remote", "add"], &[name, location]).option("region", call.given("region"));
    match (location.starts_with("s3:"), call.given("access_key"), call.given("secret")) {
        (true, Some(access), Some(secret)) => {
            invocation.environment = vec![
                ("AWS_ACCESS_KEY_ID", access.trim().to_owned()),
                ("AWS_SECRET_ACCESS_KEY", secret.trim().to_owned()),
            ];
        }
        (true, ..) => return Err(Error::invalid("an S3 location needs an access key and its secret")),
        (false, None, None) if location.starts_with('/') => {}
        (false, None, None) => {
            return Err(Error::invalid(format!(
                "invalid location `{location}`: expected an absolute path, or s3:https://HOST/BUCKET[/PREFIX]"
            )));
        }
        (false, ..) => return Err(Error::invalid("an access key applies only to a location that begins with s3:")),
    }
    invocation.passphrase = Some(call.text("passphrase_secret").to_owned());
    let printed = invocation.run(&call.cluster).await?;
    let repository = if printed.result["created"] == true { "a new" } else { "the existing" };
    report(format!("added the remote {name}, with {repository} repository"), printed)
}

async fn remove_remote(call: Call) -> Result<Reply> {
    let name = remote_of(&call)?;
    let printed = Invocation::new(["remote", "rm"], &[name]).run(&call.cluster).await?;
    report(format!("removed the remote {name}; its backups stay"), printed)
}

async fn read_backups(call: &Call) -> Result<Printed> {
    Invocation::new(["backup", "ls"], &[remote_of(call)?]).run_despite_damage(&call.cluster).await
}

async fn backups(call: Call) -> Result<Reply> {
    let Printed { result, remarks } = read_backups(&call).await?;
    data(serde_json::json!({ "backups": result, "warnings": remarks }))
}

async fn schedule(call: Call) -> Result<Reply> {
    let (name, sources) = (call.text("name"), Vec::from_iter(call.text("sources").split_whitespace()));
    if sources.is_empty() {
        return Err(Error::invalid("invalid sources: expected `all`, or sources such as bucket:NAME"));
    }
    for source in &sources {
        source.parse::<Source>()?;
    }
    let mut invocation = Invocation::new(["backup", "schedule"], &[vec![name, remote_of(&call)?], sources].concat());
    for option in ["every", "at", "keep"] {
        invocation = invocation.option(option, call.given(option).map(str::trim));
    }
    report(format!("created the schedule {name}"), invocation.run(&call.cluster).await?)
}

async fn cancel(call: Call) -> Result<Reply> {
    let name = call.text("name");
    if Jobs::new(&call.cluster).get(name).await?.definition().kind != BackupJob.name() {
        return Err(Error::invalid(format!("job `{name}` is not a backup schedule")));
    }
    let printed = Invocation::new(["job", "cancel"], &[name]).run(&call.cluster).await?;
    report(format!("removed the schedule {name}; its backups stay"), printed)
}
