//! `ika s3 …`: users, keys, buckets and garbage of the S3 gateway.

mod access;
mod check;
mod keys;
mod migration;
mod public;
mod replication;
mod trace;

use std::time::Duration;

use client::{Cluster, Error, ErrorKind, Result};
use s3::{Administration, Collection, GivenKey, Profile, Repairs, UserKey};
use serde_json::{Value, json};

use crate::{
    arguments::{
        Format, S3Arguments, S3BucketCommand, S3Command, S3KeyArguments, S3KeyCommand, S3UserCommand,
        s3_storage::S3StorageCommand,
    },
    console::{Console, shell_quote},
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// Carries a command out.
pub(crate) async fn carry_out(cluster: Cluster, arguments: S3Arguments, console: Console) -> Result<()> {
    if let S3Command::Storage(S3StorageCommand::Repair { owner, data }) = &arguments.command
        && !data.unreferenced
    {
        let report = Administration::open_and_repair(cluster, owner).await?;
        return crate::affected::show_repair(console, &report.repaired, &report.failed);
    }
    let s3 = Administration::open(cluster.clone()).await?;
    match arguments.command {
        S3Command::Env { user } => environment(&s3, &user, console).await,
        S3Command::User(command) => user(&s3, command, console).await,
        S3Command::Key(command) => key(&s3, command, console).await,
        S3Command::Bucket(S3BucketCommand::Ls) => buckets(&s3, console).await,
        S3Command::Bucket(S3BucketCommand::Create { bucket, user }) => {
            let client = s3.as_user(&user).await?;
            match client.create_bucket(&bucket).await.and(client.close().await) {
                Err(error) if error.kind == ErrorKind::Exists && s3.bucket_owner(&bucket).await? == user => {}
                created => created?,
            }
            console.remark(&format!("{bucket} belongs to {user}"));
            Ok(())
        }
        S3Command::Bucket(S3BucketCommand::Rm { bucket, user, if_exists }) => {
            let client = s3.as_user(&user).await?;
            match client.remove_bucket(&bucket).await.and(client.close().await) {
                Err(error) if error.kind == ErrorKind::NotFound && if_exists => Ok(()),
                // No bucket has an invalid name.
                Err(_) if if_exists && s3::check_bucket_name(&bucket).is_err() => Ok(()),
                removed => removed.map(|()| console.remark(&format!("removed bucket {bucket}"))),
            }
        }
        S3Command::Storage(command) => crate::s3_storage::run(&s3, &cluster, command, console).await,
        S3Command::Bucket(S3BucketCommand::RmPolicy { bucket }) => {
            s3.remove_bucket_policy(&bucket).await.map(|()| console.remark(&format!("removed the policy of {bucket}")))
        }
        S3Command::Bucket(S3BucketCommand::Public { bucket, prefix, off }) => {
            public::set(&s3, &bucket, (!off).then(|| prefix.unwrap_or_default()), console).await
        }
        S3Command::Bucket(S3BucketCommand::Chown { bucket, user }) => {
            s3.set_bucket_owner(&bucket, &user).await.map(|()| console.remark(&format!("{bucket} belongs to {user}")))
        }
        S3Command::Bucket(S3BucketCommand::Check { bucket, fix, remove_damaged, .. }) => {
            let mut repairs = Repairs::default();
            (repairs.counters, repairs.remove_damaged) = (fix, remove_damaged);
            match bucket {
                Some(bucket) => check::one(&s3, &bucket, repairs, console).await,
                None => check::all(&s3, repairs, console).await,
            }
        }
        S3Command::Quota(command) => access::quota(&s3, command, console).await,
        S3Command::Ratelimit(command) => access::rate_limit(&s3, command, console).await,
        S3Command::Destination(command) => access::destination(&s3, command, console).await,
        S3Command::Import(arguments) => access::import(&s3, arguments, console).await,
        S3Command::Migrate(arguments) => migration::migrate(&s3, &cluster, *arguments, console).await,
        S3Command::Replication(command) => replication::run(&s3, &cluster, command, console).await,
        S3Command::Trace { bucket, errors } => {
            let mut filter = s3::TraceFilter::default();
            filter.bucket = bucket;
            filter.only_errors = errors;
            trace::run(&s3, filter, console).await
        }
        S3Command::Gc { half_written } => {
            let what = if half_written { Collection::GarbageAndHalfWritten } else { Collection::Garbage };
            let (collected, swept) = s3.collect(what).await?;
            let plain = || {
                format!(
                    "removed {} replaced or deleted objects ({} bytes) and {} orphaned uploads of {} dead gateways",
                    collected.removed, collected.bytes, swept.removed, swept.gateways
                )
            };
            let value = || {
                json!({
                    "garbage": { "removed": collected.removed, "bytes": collected.bytes },
                    "sweep": { "gateways": swept.gateways, "removed": swept.removed, "kept": swept.kept },
                })
            };
            console.show(plain, value)
        }
    }
}

/// `ika health --probe`: succeeds only if a gateway serves.
pub(crate) async fn probe(cluster: Cluster, console: Console) -> Result<()> {
    let check = async {
        let s3 = Administration::open_existing(cluster).await?;
        s3.ok_or_else(|| Error::retry("no S3 gateway is running"))?.check_serving().await
    };
    let stalled = |_| Error::retry(format!("the pools of S3 do not reply within {PROBE_TIMEOUT:?}"));
    tokio::time::timeout(PROBE_TIMEOUT, check).await.map_err(stalled)??;
    console.show(|| "S3 is served".to_owned(), || json!({ "s3": "served" }))
}

/// Prints shell exports. A client that may run this command may also read the key.
async fn environment(s3: &Administration, user: &str, console: Console) -> Result<()> {
    let endpoint = s3.endpoint().await?;
    let endpoint = endpoint
        .ok_or_else(|| Error::not_found("no S3 gateway is running; start one with `ika up` or `ika s3 run`"))?;
    let is_new = s3.users().user(user).await.is_err_and(|error| error.kind == ErrorKind::NotFound);
    let (_, key) = s3.provide_user(user).await?;
    if is_new {
        console.remark(&format!("ika: created the S3 user {user}, who has no bucket yet"));
    }
    let exports = [
        ("AWS_ACCESS_KEY_ID", key.access),
        ("AWS_SECRET_ACCESS_KEY", key.secret),
        ("AWS_DEFAULT_REGION", s3::REGION_DEFAULT.to_owned()),
        ("AWS_ENDPOINT_URL", endpoint),
    ];
    let export = |(name, value): &(&str, String)| format!("export {name}={}\n", shell_quote(value));
    let plain = || exports.iter().map(export).collect();
    console.show(plain, || exports.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect())
}

fn given_key(arguments: S3KeyArguments) -> Result<GivenKey> {
    let S3KeyArguments { access_key: access, secret_key: secret, secret_key_file } = arguments;
    let Some(path) = secret_key_file else { return Ok(GivenKey { access, secret }) };
    let text = client::read_text_input(&path)?;
    Ok(GivenKey { access, secret: Some(text.trim_end_matches('\n').to_owned()) })
}

/// A key with its secret: only where it is asked for.
fn shown_key(key: &UserKey) -> Value {
    json!({ "user": key.user, "access_key": key.access, "secret_key": key.secret, "created_ms": key.created_ms })
}

fn show_key(key: &UserKey, console: Console) -> Result<()> {
    let plain = || format!("user        {}\naccess key  {}\nsecret key  {}\n", key.user, key.access, key.secret);
    console.show(plain, || shown_key(key))
}

async fn user(s3: &Administration, command: S3UserCommand, console: Console) -> Result<()> {
    match command {
        S3UserCommand::Create { name, display_name, email, admin, key } => {
            if admin {
                s3.require_upgrade().await?;
            }
            show_key(
                &s3.users().create_with_key(&name, &Profile { display_name, email }, given_key(key)?).await?,
                console,
            )?;
            if admin { s3.set_admin(&name, true).await } else { Ok(()) }
        }
        S3UserCommand::Set { name, admin } => {
            s3.set_admin(&name, admin).await?;
            console.remark(&format!("{name} is {} administrator", if admin { "an" } else { "not an" }));
            Ok(())
        }
        S3UserCommand::Suspend { name } => {
            s3.set_suspended(&name, true).await.map(|()| console.remark(&format!("suspended user {name}")))
        }
        S3UserCommand::Enable { name } => {
            s3.set_suspended(&name, false).await.map(|()| console.remark(&format!("enabled user {name}")))
        }
        S3UserCommand::AssignId { name } => {
            let id = s3.assign_account_id(&name).await?;
            console.show(|| format!("{id}\n"), || json!({ "name": name, "account_id": id }))
        }
        S3UserCommand::Ls => {
            let users = s3.users().list().await?;
            let plain = || users.iter().map(|user| format!("{}\n", user.name)).collect();
            let mut values = Vec::new();
            // The details take several reads for each user, and only JSON shows them.
            for user in users.iter().filter(|_| console.format != Format::Plain) {
                let mut value = json!({ "name": user.name, "created_ms": user.created_ms });
                let Profile { display_name, email } = s3.users().profile(&user.name).await?;
                let id = s3.account_id(&user.name).await?;
                for (key, text) in [("display_name", display_name), ("email", email), ("account_id", id)] {
                    if let Some(text) = text {
                        value[key] = text.into();
                    }
                }
                if s3.is_admin(&user.name).await? {
                    value["admin"] = true.into();
                }
                if s3.is_suspended(&user.name).await? {
                    value["suspended"] = true.into();
                }
                values.push(value);
            }
            console.show(plain, || values.into())
        }
        S3UserCommand::Rm { name } => {
            s3.remove_user(&name).await?;
            console.remark(&format!("removed user {name}"));
            Ok(())
        }
    }
}

async fn key(s3: &Administration, command: S3KeyCommand, console: Console) -> Result<()> {
    match command {
        S3KeyCommand::Create { user: Some(user), key, .. } => {
            show_key(&s3.users().add_key(&user, given_key(key)?).await?, console)
        }
        S3KeyCommand::Create { user: None, scope, key } => keys::create(s3, scope, given_key(key)?, console).await,
        S3KeyCommand::Ls { user: None } => keys::list(s3, console).await,
        S3KeyCommand::Ls { user: Some(user) } => {
            s3.users().user(&user).await?;
            let keys = s3.users().keys_with_status(&user).await?;
            let line = |(key, is_active): &(UserKey, bool)| {
                format!("{}{}\n", key.access, if *is_active { "" } else { "  (inactive)" })
            };
            let entry = |(key, is_active): &(UserKey, bool)| {
                let UserKey { access, created_ms, .. } = key;
                json!({ "access_key": access, "active": is_active, "created_ms": created_ms })
            };
            let (plain, value) = (|| keys.iter().map(line).collect(), || keys.iter().map(entry).collect());
            console.show(plain, value)
        }
        S3KeyCommand::Rm { access_key } => {
            s3.remove_access_key(&access_key).await?;
            console.remark(&format!("removed key {access_key}"));
            Ok(())
        }
    }
}

async fn buckets(s3: &Administration, console: Console) -> Result<()> {
    let buckets = s3.usage_report("", usize::MAX).await?.rows;
    let plain = || {
        let line = |(usage, figures): &(s3::BucketUsage, s3::UsageFigures)| {
            let (name, owner) = (&usage.bucket.name, &usage.bucket.owner);
            let mut line = format!("{name}  owner {owner}  {} objects  {} bytes", usage.objects, usage.bytes);
            for (noun, count, bytes) in [
                ("noncurrent versions", "noncurrent_objects", "noncurrent_bytes"),
                ("unfinished uploads", "uploads", "upload_bytes"),
                ("idle uploads", "idle_uploads", "idle_upload_bytes"),
            ] {
                if let (Some(count @ 1..), Some(bytes)) = (figures.get(count), figures.get(bytes)) {
                    line += &format!("  ({bytes} in {count} {noun})");
                }
            }
            line + "\n"
        };
        buckets.iter().map(line).collect()
    };
    let value = || {
        let one = |(usage, figures): &(s3::BucketUsage, s3::UsageFigures)| {
            json!({
                "bucket": usage.bucket.name,
                "owner": usage.bucket.owner,
                "created_ms": usage.bucket.created_ms,
                "num_shards": usage.bucket.shards,
                "usage": { "num_objects": usage.objects, "size": usage.bytes },
                "breakdown": (!figures.is_empty()).then_some(figures),
            })
        };
        buckets.iter().map(one).collect()
    };
    console.show(plain, value)?;
    let damaged = buckets.iter().filter(|(_, figures)| figures.contains_key("damaged_indexes"));
    let names: Vec<&str> = damaged.map(|(usage, _)| usage.bucket.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::damaged(format!(
        "these buckets have a damaged index, so their usage may be outdated: {}; run `ika s3 repair`",
        names.join(", ")
    )))
}
