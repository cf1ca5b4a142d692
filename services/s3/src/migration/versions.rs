//! Copies, updates, verifies and removes single versions.

use std::{collections::BTreeMap, sync::Arc};

use client::{Error, ErrorKind, classes::s3_index::KEY_BYTES_MAX};
use futures::future::BoxFuture;
use hyper::Method;
use s3_http::{
    head::{Head, header_text},
    times::parse_iso_time,
    xml::Element,
};
use s3_store::{
    StoreError,
    attributes::Attributes,
    body::Body,
    checksum::{ALL, Checksum, Scope},
    lock::{Lock, Mode, Retention},
    objects::{Actor, Deletion, Event, Precondition, Store, Version, VersionId, records::random},
};

use super::{
    MigrationKind, Outcome, Problem, Run, SourceBucket,
    data::{ByteStream, PartSums, download, md5_of},
    listing::{Listed, NULL},
    omission,
    plan::Step,
    reverts::Removals,
    settings::{provide_key, translate_acl},
};
use crate::{
    access::acls::encode_object_acl,
    attributes::requested_attributes,
    encryption::{self, Headers},
    import::{md5_in, with_retries},
    lock::parse_hold,
    service::Service,
};

/// Bytes of an object's metadata. A PUT allows 2,048, but radosgw stores more.
const METADATA_BYTES_MAX: usize = 16 << 10;
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// A migration or a restore causes no notifications.
pub(crate) struct Silent;

impl Actor for Silent {
    fn events(&self, _: &s3_store::buckets::BucketInfo, _: &Event<'_>) -> Vec<Vec<u8>> {
        Vec::new()
    }
}

/// The versions of one bucket.
pub(super) struct Versions<'a> {
    pub run: &'a Run<'a>,
    pub source: &'a SourceBucket,
    pub users: &'a BTreeMap<String, String>,
    /// `None` in a dry run for a bucket that does not exist yet.
    pub store: Option<&'a Store>,
    /// Whether the source's bucket has ever had versioning. Otherwise requests name no version.
    pub is_versioned: bool,
    pub removals: &'a Removals,
}

/// What the source says about a version, apart from its bytes.
struct Described {
    head: Head,
    attributes: Attributes,
    lock: Lock,
    access: Vec<u8>,
}

fn lock_of(head: &Head) -> Outcome<Lock> {
    let [mode, until, hold] =
        ["mode", "retain-until-date", "legal-hold"].map(|name| head.header(&format!("x-amz-object-lock-{name}")));
    let retention = match (mode.filter(|mode| !mode.is_empty()), until) {
        (None, _) => None,
        (Some(mode), until) => match Mode::parse(&mode).zip(until.as_deref().and_then(parse_iso_time)) {
            Some((mode, until_ms)) => Some(Retention { mode, until_ms }),
            None => return omission(format!("invalid retention `{mode}` until {until:?}")),
        },
    };
    let parse =
        |text: String| parse_hold(&text).ok_or_else(|| Problem::Omission(format!("invalid legal hold `{text}`")));
    Ok(Lock { retention, legal_hold: hold.map(parse).transpose()? })
}

fn checksum_of(head: &Head, etag: &str) -> Option<Checksum> {
    let (algorithm, value) = ALL.into_iter().find_map(|algorithm| {
        Some((algorithm, head.header(&format!("x-amz-checksum-{}", algorithm.name().to_ascii_lowercase()))?))
    })?;
    let is_whole = head.header("x-amz-checksum-type").as_deref() == Some(Scope::Whole.name());
    Some(match etag.split_once('-') {
        _ if value.contains('-') => Checksum { algorithm, scope: Scope::Composite, value },
        // Some servers omit the type of a multipart object's checksum, so it must not be taken for that of all bytes.
        Some((_, count)) if !is_whole => {
            Checksum { algorithm, scope: Scope::Composite, value: format!("{value}-{count}") }
        }
        _ => Checksum { algorithm, scope: Scope::Whole, value },
    })
}

impl Versions<'_> {
    fn id<'a>(&self, id: &'a str) -> Option<&'a str> {
        (self.is_versioned || id != NULL).then_some(id)
    }

    fn query<'a>(&self, id: &'a str, subresource: Option<&'a str>) -> Vec<(&'a str, &'a str)> {
        self.id(id).map(|id| ("versionId", id)).into_iter().chain(subresource.map(|name| (name, ""))).collect()
    }

    fn download(&self, key: &str, listed: &Listed) -> ByteStream {
        download(&self.source.remote, key, self.id(&listed.id), listed, self.run.options.throttle.clone())
    }

    /// The store, unless this is a dry run.
    fn writable(&self) -> Option<&Store> {
        self.store.filter(|_| !self.run.options.dry_run)
    }

    pub fn execute<'a>(&'a self, key: &'a str, step: Step<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (id, outcome) = match step {
                Step::Keep(listed, stored) => (listed.id.clone(), self.check(key, listed, stored).await),
                Step::Copy { listed, position, replaces } => {
                    (listed.id.clone(), self.copy(key, listed, position, replaces).await)
                }
                Step::Refuse(listed, reason) => (listed.id.clone(), Err(Error::exists(reason).into())),
                Step::Remove(stored) => (stored.shown_id(), self.remove(key, stored).await),
            };
            self.run.note(format_args!("{} {key:?} version {id}", self.source.name), outcome);
        })
    }

    async fn subresource(&self, key: &str, id: &str, name: &str) -> Outcome<Option<Element>> {
        let query = self.query(id, Some(name));
        let Some(document) = with_retries(|| self.source.remote.optional(key, &query)).await? else { return Ok(None) };
        Ok(Some(Element::parse(&document).ok_or_else(|| Error::invalid(format!("the {name} is not valid XML")))?))
    }

    /// `None` if the version has changed since it was listed.
    async fn describe(&self, key: &str, listed: &Listed) -> Outcome<Option<Described>> {
        let (query, mut head) = (self.query(&listed.id, None), Head::internal(Method::PUT));
        head.headers = match with_retries(|| self.source.remote.head(key, &query)).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind == ErrorKind::Invalid => {
                // The refusal of a HEAD has no body, so only a GET names the cause.
                let cause =
                    self.source.remote.read(key, self.id(&listed.id), &listed.etag, None).await.err().unwrap_or(error);
                if cause.kind == ErrorKind::Invalid && cause.message.to_ascii_lowercase().contains("encrypt") {
                    return omission(format!(
                        "the source refuses to read it without a customer's key (SSE-C): {cause}"
                    ));
                }
                return Err(cause.into());
            }
            headers => headers?,
        };
        if head.header("etag").is_none_or(|etag| etag.trim_matches('"') != listed.etag) {
            return Ok(None);
        }
        let mut attributes = requested_attributes(&head, None).map_err(Problem::of_s3)?;
        for (name, value) in &head.headers {
            let name = name.as_str().strip_prefix("x-amz-meta-");
            attributes.metadata.extend(name.map(|name| (name.to_owned(), header_text(value).into_owned())));
        }
        if attributes.metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > METADATA_BYTES_MAX
        {
            return omission(format!("its metadata has more than {METADATA_BYTES_MAX} bytes"));
        }
        attributes.checksum = checksum_of(&head, &listed.etag);
        // MinIO has no ACLs, and always counts the tags.
        let is_minio = self.run.options.kind == MigrationKind::Minio;
        if (!is_minio || head.headers.contains_key("x-amz-tagging-count"))
            && let Some(root) = self.subresource(key, &listed.id, "tagging").await?
        {
            let text = |tag: &Element, name| tag.text(name).unwrap_or_default().to_owned();
            let tags = root.all("TagSet").flat_map(|set| set.all("Tag"));
            attributes.extension.tags = tags.map(|tag| (text(tag, "Key"), text(tag, "Value"))).collect();
        }
        let mut access = Vec::new();
        if !is_minio && let Some(root) = self.subresource(key, &listed.id, "acl").await? {
            let subject = format!("ACL of {} {key:?} version {}", self.source.name, listed.id);
            let acl = translate_acl(self.run, &subject, &root, &self.source.owner, self.users).await?;
            access = encode_object_acl(&acl, &self.source.owner);
        }
        // The id `null` also names the version's successor, whose tags and ACL must not go with these bytes.
        if listed.id == NULL && (!is_minio || head.headers.contains_key("x-amz-tagging-count")) {
            let again = match with_retries(|| self.source.remote.head(key, &query)).await {
                Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
                headers => headers?,
            };
            if ["etag", "last-modified"].into_iter().any(|name| again.get(name) != head.headers.get(name)) {
                return Ok(None);
            }
        }
        Ok(Some(Described { lock: lock_of(&head)?, head, attributes, access }))
    }

    async fn copy(&self, key: &str, listed: &Listed, position: u64, replaces: Option<&Version>) -> Outcome {
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return omission(format!("a key has 1 to {KEY_BYTES_MAX} bytes"));
        }
        if !self.removals.horizon.includes(listed) {
            return self.changing();
        }
        let id = if listed.id == NULL { VersionId::Null } else { VersionId::Unique { position, nonce: random()? } };
        let Listed { is_marker, modified_ms, .. } = *listed;
        let (foreign_id, etag) = (Some(listed.id.clone()), listed.etag.clone());
        let mut version = Version { id, foreign_id, position, is_marker, etag, modified_ms, ..Version::default() };
        let mut copied = None;
        if !is_marker {
            let Some(described) = self.describe(key, listed).await? else { return self.changing() };
            match self.run.storage().pool_of(described.attributes.storage_class.as_deref()).await {
                Err(StoreError::UnknownStorageClass { class, .. }) => {
                    return omission(format!(
                        "its storage class needs a pool: `ika s3 storage-class set {class} POOL`"
                    ));
                }
                pool => drop(pool?),
            }
            if let Some(store) = self.writable() {
                match self.copy_bytes(store, key, listed, described, &mut version).await {
                    // A version that is replaced or deleted during its download is not a failure.
                    Err(_) if matches!(self.describe(key, listed).await, Ok(None)) => return self.changing(),
                    outcome => copied = Some(outcome?),
                }
            }
        }
        if let Some(store) = self.writable() {
            let (written, chosen) = copied.unzip();
            let outcome = store.insert(key, replaces, &version, &Silent).await;
            if !store.storage.settle(written, matches!(outcome, Ok(true)), outcome).await? {
                return Err(Error::retry("the key was changed here meanwhile").into());
            }
            s3_workers::follow_storage_class(store, key, &version, chosen.flatten(), &Silent).await?;
        }
        self.run.count(|report| (report.copied, report.bytes) = (report.copied + 1, report.bytes + listed.size));
        Ok(())
    }

    fn changing(&self) -> Outcome {
        if self.run.options.cut_over {
            return Err(Error::retry("the source lists the version, but then has another one or none").into());
        }
        self.run.count(|report| report.changing += 1);
        Ok(())
    }

    /// Stores and verifies the bytes, and completes `version`. Also returns the pool that its storage class had.
    async fn copy_bytes(
        &self,
        store: &Store,
        key: &str,
        listed: &Listed,
        Described { head, mut attributes, lock, access }: Described,
        version: &mut Version,
    ) -> Outcome<(s3_store::blobs::Written, Option<u64>)> {
        let (remote, id) = (&self.source.remote, self.id(&listed.id));
        let sizes = with_retries(|| remote.part_sizes(key, id, &listed.etag, listed.size)).await?;
        attributes.part_sizes = sizes.clone().unwrap_or_default();
        let service = Service { gateway: Arc::clone(&self.run.s3.gateway) };
        let mut target =
            service.new_object(None, &store.bucket, key, attributes.clone()).await.map_err(Problem::of_s3)?;
        let is_encrypted = head.headers.contains_key(ENCRYPTION);
        if is_encrypted {
            provide_key(self.run, head.header(KEY_ID).as_deref()).await?;
            if let Some(choice) = encryption::choose(Some(&head), &store.bucket).map_err(Problem::of_s3)? {
                let (envelope, key) = choice.seal(&store.storage.keys).await?;
                (target.object.encryption, target.object_key) = (Some(envelope), Some(key));
            }
        }
        // An object whose parts are unknown is summed as one part.
        let parts = sizes.clone().unwrap_or_else(|| vec![listed.size]);
        let (bytes, etag_of_parts) = PartSums::new(&parts).observe(self.download(key, listed));
        let whole = attributes.checksum.as_ref().filter(|checksum| checksum.scope == Scope::Whole);
        let body = Body::of_object(bytes, listed.size, whole.map(|checksum| checksum.algorithm));
        let (written, part) = service.write_data(&target, body).await?;
        let verifying = async {
            let expected = match (&sizes, md5_in(&listed.etag)) {
                (Some(_), _) => Some(listed.etag.clone()),
                (None, md5) => md5.map(PartSums::of_single),
            };
            let is_proven = expected.as_ref() == Some(&etag_of_parts());
            // The ETag of an encrypted object may only look like an MD5 sum.
            let is_repeated = !is_proven && (expected.is_none() || is_encrypted) && {
                let (again, etag_again) = PartSums::new(&parts).observe(self.download(key, listed));
                md5_of(again).await?;
                etag_again() == etag_of_parts()
            };
            if (is_proven || is_repeated) && whole.is_none_or(|stated| part.checksum.as_ref() == Some(stated)) {
                return Ok(());
            }
            Err(Error::damaged("the bytes from the source do not match its ETag, its checksum or a second read"))
        };
        if let Err(error) = verifying.await {
            store.storage.blobs.undo(written).await?;
            return Err(error.into());
        }
        (version.data, version.placement, version.size) = (part.data, part.placement, part.size);
        (version.attributes, version.lock, version.access) = (attributes, lock, access);
        (version.encryption, version.inline) = (target.object.encryption, part.inline);
        Ok((written, target.object.placement.pool))
    }

    /// A listing does not show changed tags, locks or ACLs, so only a verification and a cut-over look for them.
    async fn check(&self, key: &str, listed: &Listed, stored: &Version) -> Outcome {
        self.run.count(|report| report.present += 1);
        let options = self.run.options;
        let Some(store) = self.store.filter(|_| !stored.is_marker && (options.verify || options.cut_over)) else {
            return Ok(());
        };
        let Some(described) = self.describe(key, listed).await? else { return self.changing() };
        let missing = || Error::damaged("the data of the copy is missing; see `ika s3 bucket check`");
        let parts = store.parts_of(key, stored).await?.ok_or_else(missing)?;
        for part in &parts {
            store.storage.blobs.is_complete(part).await?.then_some(()).ok_or_else(missing)?;
        }
        if options.verify {
            let (keys, head) = (&store.storage.keys, Head::internal(Method::GET));
            let object_key = encryption::open(stored.encryption.as_ref(), keys, &head, Headers::Target).await;
            let object_key = object_key.map_err(crate::access::administration::of_s3)?;
            let ours = md5_of(store.storage.blobs.read(stored.data, parts, 0..stored.size, object_key.as_ref())?);
            let theirs = md5_of(self.download(key, listed));
            let (ours, theirs) = futures::try_join!(ours, theirs)?;
            if ours != theirs {
                return Err(Error::damaged("the bytes of the copy differ from the source's").into());
            }
            self.run.count(|report| report.verified += 1);
        }
        let Attributes { storage_class, part_sizes, checksum, .. } = stored.attributes.clone();
        let attributes = Attributes { storage_class, part_sizes, checksum, ..described.attributes };
        let mut new =
            Version { attributes, access: described.access, modified_ms: listed.modified_ms, ..stored.clone() };
        new.lock.set_retention(described.lock.retention, true, store.storage.clock.now().earliest_ms())?;
        new.lock.legal_hold = described.lock.legal_hold;
        if new != *stored {
            if !options.dry_run && !store.replace(key, stored, &new, (&Silent, None)).await? {
                return Err(Error::retry("the version was changed here meanwhile").into());
            }
            self.run.count(|report| report.updated += 1);
        }
        Ok(())
    }

    async fn remove(&self, key: &str, stored: &Version) -> Outcome {
        let id = stored.shown_id();
        let query = self.query(&id, None);
        // A listing that overlaps a deletion can miss versions, so the source must confirm that the data is gone.
        if !stored.is_marker {
            match with_retries(|| self.source.remote.head(key, &query)).await {
                Err(error) if error.kind == ErrorKind::NotFound => {}
                found => return found.map_err(Problem::from).and_then(|_| self.changing()),
            }
        }
        if !self.removals.allow(self.source, stored).await? {
            return self.changing();
        }
        if let Some(store) = self.writable() {
            let condition = Precondition { unchanged: Some(stored.guard.clone()), ..Precondition::default() };
            let deletion =
                Deletion { id: Some(stored.id), condition, bypasses_governance: true, ..Deletion::default() };
            match store.delete(key, &deletion, &Silent).await {
                Err(StoreError::Locked) => return omission("the source has deleted it, but its copy is locked"),
                removed => drop(removed?),
            }
        }
        self.run.count(|report| report.removed += 1);
        Ok(())
    }
}
