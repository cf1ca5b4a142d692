//! Restores the settings and versions of a bucket. A setting that the cluster refuses becomes a remark, and a version
//! that cannot be restored becomes a loss.
//!
//! A damaged chunk of `records.jsonl` costs the versions that it describes. If a key thus loses its current version, an
//! earlier one becomes current. Of a refused policy, the bucket gets the `Deny` statements; if those are refused too,
//! its public access is blocked. A grant to a user that the cluster lacks has no effect.

use std::cell::RefCell;

use backup_repository::Node;
use bytes::Bytes;
use client::{Cluster, Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use s3::{
    Holder, Quota, RateLimit, RawRequest,
    archive::{Need, Record, Slot, Versions},
};

use super::{
    ACTIVE_SETTINGS, Bucket, EARLY_SETTINGS, LATE_SETTINGS, OBJECTS_AT_ONCE, POLICY, PROPERTIES, Properties,
    REPLICATION, administration,
    part::selects,
    records::{WholeVersions, subject},
};
use crate::{
    all::Held,
    contents::DOCUMENT_VERSION,
    findings::{Findings, concerns_one_item},
    restore::{Restorer, already_exists},
};

/// `original` is the name of the bucket that was backed up.
pub(crate) async fn restore(
    restorer: &Restorer<'_>,
    cluster: &Cluster,
    name: &str,
    original: &str,
) -> Result<Vec<String>> {
    let administration = administration(cluster).await?;
    let properties: Properties = restorer.contents.document(PROPERTIES).await?;
    let path = restorer.options.path.as_deref();
    let existing = match administration.bucket_owner(name).await {
        Err(error) if error.kind == ErrorKind::NotFound && path.is_some() => {
            return Err(error.context("--path needs an existing bucket"));
        }
        Err(error) if error.kind == ErrorKind::NotFound => None,
        Ok(_) if !restorer.options.force && path.is_none() => return Err(already_exists()),
        owner => restorer.check_may_overwrite().and(owner.map(Some))?,
    };
    // In a restore of `all`, a user who has taken the name meanwhile must not get the objects.
    let heir = existing.as_ref().filter(|_| !restorer.options.is_part_of_all);
    let owner = restorer.options.owner.as_ref().or(heir).unwrap_or(&properties.owner);
    if existing.as_ref().is_some_and(|existing| existing != owner) {
        return Err(Error::invalid(format!("the existing bucket does not belong to `{owner}`")));
    }
    let client = administration.as_privileged_user(owner).await.map_err(|error| match error.kind {
        ErrorKind::NotFound => error.context("restore the source `cluster` first, or name another owner with --owner"),
        _ => error,
    })?;
    if existing.is_some() && path.is_none() && !properties.owns_uploads {
        // Before the policy, which would otherwise publish the private uploads of other accounts.
        administration.set_owns_uploads(name, false).await?;
    }
    let now_ms = cluster.time().await?.earliest_ms();
    let target = Target { bucket: Bucket { client: &client, name }, restorer, now_ms, remarks: RefCell::default() };
    let held = Held::while_paused(cluster).await?;
    let outcome = match path {
        Some(path) => Box::pin(target.put_part(path, properties.version)).await,
        None => Box::pin(target.fill(&properties, original, existing.is_none(), held.as_ref())).await,
    };
    let remarks = target.remarks.into_inner();
    outcome.and(client.close().await)?;
    if path.is_some() {
        return Ok(remarks.lines());
    }
    if properties.quota != Quota::default() {
        administration.set_quota(Holder::Bucket(name), properties.quota).await?;
    }
    if properties.rate_limit != RateLimit::default() {
        administration.set_rate_limit(Holder::Bucket(name), properties.rate_limit).await?;
    }
    administration.set_owns_uploads(name, properties.owns_uploads).await?;
    Ok(remarks.lines())
}

pub(super) struct Target<'a> {
    pub bucket: Bucket<'a>,
    pub restorer: &'a Restorer<'a>,
    pub now_ms: u64,
    remarks: RefCell<Findings>,
}

impl Target<'_> {
    async fn fill(
        &self,
        Properties { version, settings, .. }: &Properties,
        original: &str,
        is_new: bool,
        held: Option<&Held>,
    ) -> Result<()> {
        if is_new {
            let has_lock = settings.contains_key("object-lock").to_string();
            let headers = [("x-amz-bucket-object-lock-enabled".to_owned(), has_lock)];
            let request = RawRequest { headers: &headers, ..self.bucket.request("PUT", "") };
            self.bucket.client.raw_document(request, Bytes::new()).await?;
        }
        // A restore of `all` finds only a bucket that was created during that restore.
        let has_defaults = is_new || self.restorer.options.is_part_of_all;
        for name in EARLY_SETTINGS {
            let outcome = match settings.get(name) {
                Some(document) => self.bucket.setting("PUT", "", name, document).await,
                // A new bucket may have defaults that the original did not.
                None if has_defaults && name != "versioning" => self.bucket.setting("DELETE", "", name, "").await,
                None => continue,
            };
            outcome.map_err(|failure| failure.error.context(format!("set `{name}`")))?;
        }
        // Before the objects, whose ACLs may allow what the policy denies.
        if let Some(document) = settings.get(POLICY) {
            self.put_policy(document, original).await?;
        }
        if *version == DOCUMENT_VERSION {
            Box::pin(self.put_legacy_objects(settings.get("versioning"))).await?;
        } else {
            Box::pin(self.put_versions()).await?;
        }
        for name in LATE_SETTINGS {
            let Some(document) = settings.get(name) else { continue };
            match held.filter(|_| ACTIVE_SETTINGS.contains(&name)) {
                Some(held) => held.add_bucket_setting(self.bucket.name, name, document).await?,
                None => _ = self.put_setting("", name, document).await?,
            }
        }
        match (settings.get(REPLICATION), held.filter(|_| self.restorer.options.is_part_of_all)) {
            (Some(document), Some(held)) => held.add_bucket_setting(self.bucket.name, REPLICATION, document).await?,
            (Some(_), None) if is_new => {
                self.remark("the replication rules were not restored; the backup's `bucket.json` has them".to_owned());
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether the key is to be restored.
    pub fn is_selected(&self, key: &str) -> bool {
        self.restorer.options.path.as_ref().is_none_or(|path| selects(path, key))
    }

    pub async fn put_versions(&self) -> Result<()> {
        let contents = self.restorer.contents;
        let versions = Versions::open_for_writing(self.bucket.client, self.bucket.name).await?;
        // The gateways of a cluster keep serving during a restore of `all`.
        let versions = if self.restorer.options.is_part_of_all { versions.keeping_existing() } else { versions };
        let put = async |(record, node): (Record, Node)| {
            let outcome = Box::pin(self.put_version(&versions, &record, &node)).await;
            self.restorer.meter.advance(node.size);
            match outcome.map_err(|error| error.context(subject(record.key(), &record.version_id()))) {
                Err(error) if concerns_one_item(&error) => contents.note_loss(error),
                outcome => outcome?,
            }
            Ok::<(), Error>(())
        };
        let mut saved = WholeVersions::open(contents).await?;
        let is_whole = self.restorer.options.path.is_none();
        let is_wanted = |record: &Record| {
            is_whole || (record.is_current() && !record.is_marker() && self.is_selected(record.key()))
        };
        while let Some(batch) = saved.next(&is_wanted).await? {
            stream::iter(batch).map(&put).buffer_unordered(OBJECTS_AT_ONCE).try_collect::<()>().await?;
        }
        for name in versions.unknown_accounts() {
            self.remark(format!(
                "the user `{name}` does not exist, so it has lost its objects and grants; restore the source `cluster`, \
                 and then this backup with --force"
            ));
        }
        for name in versions.replaced_accounts() {
            self.remark(format!(
                "the user `{name}` was removed and created again, so it does not get the former user's objects and grants"
            ));
        }
        Ok(())
    }

    /// The backup's current object also becomes the current one, above versions that the key has got since. A restore
    /// of `all` leaves those on top.
    async fn put_version(&self, versions: &Versions<'_>, record: &Record, node: &Node) -> Result<()> {
        let write = async |slot: Slot| {
            self.restorer.meter.transfer(node.size).await;
            let content = self.restorer.repository.content(node, false).await?;
            versions.write(record, slot, content.map_ok(|(_, chunk)| chunk).boxed()).await
        };
        if self.restorer.options.force && versions.needs_repair(record).await? {
            write(Slot::Original).await?;
        }
        let original = self.restorer.options.path.is_none().then_some(Slot::Original);
        for slot in original.into_iter().chain(record.is_current().then_some(Slot::Newest)) {
            match versions.prepare(record, slot).await? {
                Need::Write => write(slot).await?,
                Need::Taken if !record.is_current() => self.remark(format!(
                    "the earlier version {} of `{}` was not restored: the key has another one with this id",
                    record.version_id().escape_debug(),
                    record.key().escape_debug()
                )),
                Need::Taken if slot == Slot::Newest => self.remark(format!(
                    "a client has changed `{}` during the restore, and that change stays",
                    record.key().escape_debug()
                )),
                Need::Taken | Need::Nothing => {}
            }
        }
        Ok(())
    }

    pub fn remark(&self, text: String) {
        self.remarks.borrow_mut().add(text);
    }

    /// Returns whether the cluster has accepted the setting. It may name a user, a topic or a bucket that is missing.
    pub async fn put_setting(&self, key: &str, name: &str, document: &str) -> Result<bool> {
        match self.bucket.setting("PUT", key, name, document).await.map_err(Error::from) {
            Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound | ErrorKind::Denied) => {
                let holder = if key.is_empty() { "the bucket".to_owned() } else { format!("`{}`", key.escape_debug()) };
                self.remark(format!("the `{name}` of {holder} was not restored: {error}"));
                Ok(false)
            }
            outcome => outcome.map(|_| true),
        }
    }
}
