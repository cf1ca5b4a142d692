//! `ika remote`, and how other commands name a repository.

use std::{collections::BTreeSet, path::absolute, sync::Arc};

use backup::{Remote, Remotes};
use backup_repository::{Id, Repository};
use client::{Config, Error, ErrorKind, Result, read_pem_input, read_text_input};
use serde_json::json;

use crate::{
    arguments::{Place, RemoteVerb, Secrets},
    backups::remark,
    invocation::Invocation,
    text::table,
};

const PASSPHRASE_BYTES_MAX: usize = 1024;

pub(crate) fn read_passphrase(Secrets { passphrase_file, .. }: &Secrets) -> Result<String> {
    let file = passphrase_file.as_ref().ok_or_else(|| Error::invalid("a location needs --passphrase-file"))?;
    let text = read_text_input(file)?;
    // restic also ignores the blanks around a passphrase, so it can use the same file.
    let passphrase = text.trim();
    if passphrase.is_empty() || passphrase.len() > PASSPHRASE_BYTES_MAX || passphrase.contains('\n') {
        let file = file.display();
        return Err(Error::invalid(format!(
            "invalid passphrase in {file}: expected one line of 1 to {PASSPHRASE_BYTES_MAX} bytes"
        )));
    }
    Ok(passphrase.to_owned())
}

pub(crate) fn remote_at(location: &str, passphrase: &str, Secrets { region, ca_file, .. }: &Secrets) -> Result<Remote> {
    if location.starts_with("s3:") {
        let mut remote = Remote::new(location, passphrase);
        remote.find_key()?;
        remote.region = region.clone().or(remote.region.take());
        remote.authorities = ca_file.as_deref().map(read_pem_input).transpose()?;
        return Ok(remote);
    }
    if region.is_some() || ca_file.is_some() {
        return Err(Error::invalid("--region and --ca-file apply only to a location that begins with s3:"));
    }
    let has_scheme = location.split('/').next().is_some_and(|first| first.contains(':'));
    let path = absolute(location).ok().filter(|_| !has_scheme);
    let invalid = || Error::invalid("invalid location: expected a directory, or s3:https://HOST/BUCKET[/PREFIX]");
    Ok(Remote::new(path.as_ref().and_then(|path| path.to_str()).ok_or_else(invalid)?, passphrase))
}

impl Place {
    /// Whether it names a repository by itself, and not a remote of the cluster.
    pub(crate) fn is_location(&self) -> bool {
        self.remote.contains(['/', ':'])
    }

    pub(crate) async fn open(&self, call: &Invocation<'_>) -> Result<Arc<Repository>> {
        self.find(call).await?.open().await
    }

    pub(crate) async fn find(&self, call: &Invocation<'_>) -> Result<Remote> {
        let Self { remote, secrets } = self;
        if self.is_location() {
            return remote_at(remote, &read_passphrase(secrets)?, secrets);
        }
        if secrets.passphrase_file.is_some() || secrets.region.is_some() || secrets.ca_file.is_some() {
            return Err(Error::invalid(format!(
                "the remote `{remote}` has its own passphrase and settings; for a directory, write ./{remote}"
            )));
        }
        Remotes(call.cluster().await?).get(remote).await
    }
}

async fn describe_repository(call: &Invocation<'_>, remote: &Remote) -> Result<()> {
    let repository = remote.open().await?;
    backup::own_storage_warning(call.cluster().await?, &repository).await.inspect(|warning| remark(call, warning));
    match repository.object_lock().await {
        Ok(Some(lock)) => {
            let days = lock.period.as_secs() / 86_400;
            call.console.remark(&format!("note: each backup is locked in {} mode; days: {days}", lock.mode));
        }
        Ok(None) => {}
        Err(error) if error.kind == ErrorKind::Denied => call.console.remark(
            "warning: the key lacks s3:GetBucketObjectLockConfiguration, so backups do not extend any object lock",
        ),
        Err(error) => call.console.remark(&format!("warning: cannot read the bucket's object lock: {error}")),
    }
    Ok(())
}

/// Removes the snapshots and health checks of the repositories that the remotes had `before`, and no longer have.
async fn release_snapshots(call: &Invocation<'_>, before: &BTreeSet<Id>) -> Result<()> {
    let cluster = call.cluster().await?;
    let former = before - &Remotes(cluster).repositories().await?;
    for id in &former {
        backup::DamageReport(cluster).forget(*id).await?;
    }
    if let Err(error) = Box::pin(backup::remove_base_snapshots(cluster, &former)).await {
        let names: Vec<String> = former.iter().map(|id| format!("ika-backup-{}-*", id.short())).collect();
        remark(call, &format!("remove the remaining snapshots {} yourself: {error}", names.join(" ")));
    }
    Ok(())
}

pub(crate) async fn run(call: &Invocation<'_>, verb: &RemoteVerb) -> Result<()> {
    match verb {
        RemoteVerb::Add { remote: name, location, secrets, peer_config, for_replication, replace } => {
            let remote = match (peer_config, location.as_deref().unwrap_or_default()) {
                (Some(file), _) => {
                    let config = Config::load(file)?;
                    let read = async { Remote::of_cluster(&mirror::connect(&config).await?, &config).await };
                    read.await.map_err(|error| error.context("peer"))?
                }
                (None, location) if *for_replication => remote_at(location, "", secrets)?,
                (None, location) => remote_at(location, &read_passphrase(secrets)?, secrets)?,
            };
            let location = remote.location().to_owned();
            let is_temporary = remote.session_token.is_some();
            let before = Remotes(call.cluster().await?).repositories().await?;
            let is_new = Remotes(call.cluster().await?).add(name, remote.clone(), *replace).await?;
            release_snapshots(call, &before).await?;
            if remote.uses_role() {
                call.console
                    .remark("note: no key is stored; workers and gateways need a role in their own environment");
            }
            if secrets.passphrase_file.is_some() {
                describe_repository(call, &remote).await?;
            }
            if is_temporary {
                call.console
                    .remark("warning: the key is temporary, and ika does not renew it; jobs fail when it expires");
            }
            let text = || match secrets.passphrase_file {
                None => format!("Added the remote {name} at {location}."),
                Some(_) => format!(
                    "Added the remote {name}, with {} repository at {location}.\nKeep its passphrase outside the \
                     cluster: no backup can be restored without it.",
                    if is_new { "a new" } else { "the existing" }
                ),
            };
            call.console.show(text, || json!({ "name": name, "location": location, "created": is_new }))
        }
        RemoteVerb::Ls => {
            let (remotes, mut rows) = (Remotes(call.cluster().await?), Vec::new());
            for name in remotes.names().await? {
                let location = remotes.get(&name).await?.location().to_owned();
                rows.push([name, location]);
            }
            let value = || rows.iter().map(|[name, location]| json!({ "name": name, "location": location })).collect();
            call.console.show(|| table(["NAME", "LOCATION"], rows.clone()), value)
        }
        RemoteVerb::Rm { remote: name } => {
            let before = Remotes(call.cluster().await?).repositories().await?;
            Remotes(call.cluster().await?).remove(name).await?;
            release_snapshots(call, &before).await?;
            let text = || format!("Removed the remote {name}. Its backups stay.");
            call.console.show(text, || json!({ "name": name }))
        }
    }
}
