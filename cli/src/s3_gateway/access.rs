//! `ika s3 quota`, `ratelimit`, `destination` and `import`.

use std::path::{Path, PathBuf};

use client::{Error, Result};
use indicatif::{HumanBytes, ProgressBar};
use s3::{Administration, Holder, ImportOptions, ImportSource, Imported, Purpose};
use serde_json::json;

use crate::{
    arguments::s3::access::{
        S3DestinationCommand, S3Holder, S3Import, S3Limit, S3Purpose, S3QuotaCommand, S3RateLimitCommand,
    },
    console::Console,
};

/// Failed objects that the JSON summary of an import names. Standard error has them all.
pub(super) const FAILURES_LISTED_MAX: usize = 1000;

fn holder_of(holder: &S3Holder) -> Holder<'_> {
    holder.user.as_deref().map_or_else(|| Holder::Bucket(holder.bucket.as_deref().unwrap_or_default()), Holder::User)
}

fn update(limit: &mut Option<u64>, given: Option<S3Limit>) {
    *limit = given.map_or(*limit, |S3Limit(given)| given);
}

/// Shows named numbers. A missing number is an absent limit.
fn show(console: Console, rows: &[(&str, Option<u64>)]) -> Result<()> {
    let line = |(name, value): &(&str, Option<u64>)| {
        format!("{name:<16} {}\n", value.map_or("none".to_owned(), |value| value.to_string()))
    };
    console
        .show(|| rows.iter().map(line).collect(), || rows.iter().map(|(name, value)| (*name, json!(value))).collect())
}

pub(super) async fn quota(s3: &Administration, command: S3QuotaCommand, console: Console) -> Result<()> {
    let (S3QuotaCommand::Set { holder, .. } | S3QuotaCommand::Get(holder)) = &command;
    let holder = holder_of(holder);
    let (mut quota, _) = s3.limits(holder).await?;
    if let S3QuotaCommand::Set { max_size, max_objects, .. } = command {
        update(&mut quota.bytes, max_size);
        update(&mut quota.objects, max_objects);
        s3.set_quota(holder, quota).await?;
    }
    let (objects, bytes) = s3.usage(holder).await?;
    show(
        console,
        &[
            ("max_size", quota.bytes),
            ("size", Some(bytes)),
            ("max_objects", quota.objects),
            ("num_objects", Some(objects)),
        ],
    )
}

pub(super) async fn rate_limit(s3: &Administration, command: S3RateLimitCommand, console: Console) -> Result<()> {
    let (S3RateLimitCommand::Set { holder, .. } | S3RateLimitCommand::Get(holder)) = &command;
    let holder = holder_of(holder);
    let (_, mut limit) = s3.limits(holder).await?;
    if let S3RateLimitCommand::Set { rates, .. } = &command {
        update(&mut limit.read_ops, rates.max_read_ops);
        update(&mut limit.write_ops, rates.max_write_ops);
        update(&mut limit.read_bytes, rates.max_read_bytes);
        update(&mut limit.write_bytes, rates.max_write_bytes);
        s3.set_rate_limit(holder, limit).await?;
    }
    let rows = [
        ("max_read_ops", limit.read_ops),
        ("max_write_ops", limit.write_ops),
        ("max_read_bytes", limit.read_bytes),
        ("max_write_bytes", limit.write_bytes),
    ];
    show(console, &rows)
}

pub(super) async fn destination(s3: &Administration, command: S3DestinationCommand, console: Console) -> Result<()> {
    let purpose_of = |purpose| match purpose {
        S3Purpose::Webhook => Purpose::Webhook,
        S3Purpose::IdentityProvider => Purpose::IdentityProvider,
    };
    match command {
        S3DestinationCommand::Allow { purpose, url, ca_file } => {
            let authorities = ca_file.as_deref().map(client::read_pem_file).transpose()?;
            s3.destinations().allow(purpose_of(purpose), &url, authorities).await?;
            console.remark(&format!("allowed {url}"));
        }
        S3DestinationCommand::Rm { purpose, url } => {
            s3.destinations().remove(purpose_of(purpose), &url).await?;
            console.remark(&format!("removed {url}"));
        }
        S3DestinationCommand::Ls => {
            let list = s3.destinations().list().await?;
            let line = |entry: &s3::Destination| {
                let suffix = if entry.authorities.is_some() { "  (own CA)" } else { "" };
                format!("{:<17}  {}{suffix}\n", entry.purpose.name(), entry.prefix)
            };
            let value = |entry: &s3::Destination| {
                let own_ca = entry.authorities.is_some();
                json!({ "purpose": entry.purpose.name(), "url": entry.prefix, "own_ca": own_ca })
            };
            console.show(|| list.iter().map(line).collect(), || list.iter().map(value).collect())?;
        }
    }
    Ok(())
}

/// Another server. `key` is an access key with the file of its secret.
pub(super) fn source(
    endpoint: String,
    region: String,
    key: Option<(String, PathBuf)>,
    ca_file: Option<&Path>,
) -> Result<ImportSource> {
    let mut source = ImportSource::default();
    (source.endpoint, source.region) = (endpoint, region);
    source.authorities = ca_file.map(client::read_pem_file).transpose()?;
    if let Some((access, path)) = key {
        let text = client::read_text_input(&path)?;
        let mut lines = text.lines().filter(|line| !line.is_empty()).map(str::to_owned);
        let secret = lines.next().ok_or_else(|| Error::invalid(format!("{} has no secret key", path.display())))?;
        (source.credentials, source.session_token) = (Some((access, secret)), lines.next());
    }
    Ok(source)
}

pub(super) async fn import(s3: &Administration, arguments: S3Import, console: Console) -> Result<()> {
    let target = arguments.to.unwrap_or_else(|| arguments.bucket.clone());
    let key = arguments.access_key.zip(arguments.secret_key_file);
    let mut source = source(arguments.endpoint, arguments.region, key, arguments.ca_file.as_deref())?;
    source.bucket = arguments.bucket;
    let mut options = ImportOptions::default();
    (options.prefix, options.concurrency, options.overwrite) =
        (arguments.prefix, arguments.concurrency.into(), arguments.overwrite);
    let client = s3.as_user(&arguments.user).await?;
    // It is drawn only on a terminal.
    let progress = ProgressBar::new_spinner();
    let (mut copied, mut bytes, mut skipped, mut failed, mut failures) = (0_u64, 0, 0_u64, 0_u64, Vec::new());
    let outcome = client.import(source.clone(), &target, &options, |object, outcome| {
        match outcome {
            Imported::Copied => (copied, bytes) = (copied + 1, bytes + object.size),
            Imported::Failed(error) => {
                progress.suspend(|| console.remark(&format!("cannot import {:?}: {error}", object.key)));
                failed += 1;
                if failures.len() < FAILURES_LISTED_MAX {
                    failures.push(json!({ "key": object.key, "error": error.message }));
                }
            }
            _ => skipped += 1,
        }
        progress.set_message(format!(
            "{copied} copied ({}), {skipped} already present, {failed} failed",
            HumanBytes(bytes)
        ));
    });
    let outcome = outcome.await;
    progress.finish_and_clear();
    if outcome.is_ok() {
        let warnings = client.import_warnings(source, &target).await;
        for warning in warnings.unwrap_or_else(|error| vec![format!("cannot compare the buckets' protection: {error}")])
        {
            console.remark(&format!("warning: {warning}"));
        }
    }
    let closed = client.close().await;
    outcome.and(closed)?;
    console.show(
        || format!("copied {copied} objects ({bytes} bytes); {skipped} were already present; {failed} failed"),
        || json!({ "copied": copied, "bytes": bytes, "skipped": skipped, "failed": failed, "failures": failures }),
    )?;
    if failed > 0 {
        return Err(Error::retry(format!("{failed} objects were not imported; the same command retries only those")));
    }
    Ok(())
}
