//! Brings a destination up to date with one key, and scans a bucket for keys that need it.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use client::{Error, Result};
use futures::future::try_join_all;
use s3_http::{
    s3_client::{Call, Chunks, S3Client},
    xml::Element,
};
use s3_store::{
    StoreResult,
    buckets::BucketInfo,
    objects::{Part, Store, Version, records::random},
    replication::{
        ATTEMPTS_MS, Configuration, Destination, Rule,
        backlog::{Entry, Scan, Stream},
        continuity::{Continuity, Succession},
        replica::{HEADER, WITH_CONTINUITY},
        state::{Outcome, Phase},
    },
};

use super::{Replicator, to_ika, to_s3};

/// How long the destination may be silent.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const REPLY_BYTES_MAX: usize = 256 << 10;
/// A return to an earlier state is noticed unless it undoes only the versions of this long a time, in a stream that
/// has not come to rest since.
const TOKEN_INTERVAL_MS: u64 = 1000;
/// Versions that a scan queues at once.
const UPDATES_AT_ONCE: usize = 8;

/// One stream's connection to its destination.
pub(super) struct Sender {
    replicator: Arc<Replicator>,
    store: Store,
    stream: Stream,
    destination: Destination,
    client: S3Client,
    is_ika: bool,
    /// When a sent version next gets a new token. `None` if the destination knows no tokens.
    token_due_ms: Option<tokio::sync::Mutex<u64>>,
    /// Whether a version has been sent since the last token.
    owes_token: AtomicBool,
    pub has_diverged: AtomicBool,
    lacks_tags: AtomicBool,
    needs_equal_parts: AtomicBool,
    lease_end_ms: Arc<AtomicU64>,
}

/// One version on its way.
pub(super) struct Transfer<'a> {
    pub store: &'a Store,
    pub client: &'a S3Client,
    /// Set once the destination has shown that it has no tags.
    pub lacks_tags: &'a AtomicBool,
    /// Set once the destination has refused an object in unequal parts, and has taken it in equal ones.
    pub needs_equal_parts: &'a AtomicBool,
    pub rule: &'a Rule,
    pub key: &'a str,
    pub version: &'a Version,
}

impl Transfer<'_> {
    pub fn call<'a>(&'a self, method: hyper::Method, query: &'a [(&str, &str)]) -> Call<'a> {
        Call { method, bucket: &self.rule.destination.bucket, key: self.key, query, headers: &[] }
    }

    pub fn owner_header(&self) -> Option<(&'static str, &str)> {
        self.rule.account.as_deref().map(|account| ("x-amz-expected-bucket-owner", account))
    }

    pub fn storage_class(&self) -> Option<&String> {
        self.rule.storage_class.as_ref().or(self.version.attributes.storage_class.as_ref())
    }

    pub async fn parts(&self) -> StoreResult<Vec<Part>> {
        let parts = self.store.parts_of(self.key, self.version).await?;
        Ok(parts.ok_or_else(|| Error::retry("the parts of the version are gone"))?)
    }

    /// A range of `parts`, decrypted unless the key is the customer's.
    pub async fn read(&self, parts: Vec<Part>, range: Range<u64>) -> StoreResult<Chunks> {
        let storage = &self.store.storage;
        let key = match &self.version.encryption {
            Some(envelope) => envelope.open(&storage.keys).await?,
            None => None,
        };
        Ok(storage.blobs.read(self.version.data, parts, range, key.as_ref())?)
    }
}

/// Garage and R2 have no versioning, but reply to `GetBucketVersioning` as if it were disabled.
async fn lists_versions(client: &S3Client, destination: &Destination) -> Result<bool> {
    let call = Call { bucket: &destination.bucket, query: &[("versions", ""), ("max-keys", "1")], ..Call::default() };
    Ok(client.send(call, bytes::Bytes::new(), IDLE_TIMEOUT).await?.status != hyper::StatusCode::NOT_IMPLEMENTED)
}

impl Sender {
    /// Finds out whether the destination is an ika cluster.
    pub async fn connect(
        replicator: Arc<Replicator>,
        bucket: &Arc<BucketInfo>,
        destination: Destination,
        client: S3Client,
        lease_end_ms: Arc<AtomicU64>,
    ) -> Result<Self> {
        let call = Call { bucket: &destination.bucket, query: &[("versioning", "")], ..Call::default() };
        let reply = client.send(call, bytes::Bytes::new(), IDLE_TIMEOUT).await?;
        let is_ika = reply.headers.contains_key(HEADER);
        let knows_tokens = reply.headers.get(HEADER).is_some_and(|value| value == WITH_CONTINUITY);
        // Some services have no versioning.
        if reply.status != hyper::StatusCode::NOT_IMPLEMENTED {
            let read = reply.document(REPLY_BYTES_MAX, IDLE_TIMEOUT).await;
            let document = read.map_err(|error| error.context(format_args!("GetBucketVersioning of {destination}")))?;
            // Otherwise versions would replace objects there, and delete markers would delete them for good.
            if !is_ika
                && Element::parse(&document).is_none_or(|root| root.text("Status") != Some("Enabled"))
                && lists_versions(&client, &destination).await?
            {
                return Err(Error::invalid(format!("{destination} does not have versioning enabled")));
            }
        }
        let (store, stream) = (replicator.storage.store(bucket).await?, Stream::new(bucket, destination.id()));
        let continuity = store.storage.backlogs.continuity(&stream).await?;
        let has_diverged =
            continuity.zip(bucket.replication()?).is_some_and(|(it, rules)| it.under(rules).has_diverged);
        Ok(Self {
            replicator,
            store,
            stream,
            destination,
            client,
            is_ika,
            token_due_ms: knows_tokens.then(Default::default),
            owes_token: AtomicBool::new(false),
            has_diverged: has_diverged.into(),
            lacks_tags: AtomicBool::new(false),
            needs_equal_parts: AtomicBool::new(false),
            lease_end_ms,
        })
    }

    fn now_ms(&self) -> u64 {
        self.store.storage.clock.now().confirmed_ms()
    }

    async fn track(&self, key: &str, old: Version, edit: impl Fn(&mut Version) + Sync) -> StoreResult<Option<Version>> {
        self.store.track(key, old, &edit, self.replicator.actor).await
    }

    /// Queues a version if a scan of all versions must send it.
    async fn adopt(&self, key: &str, old: Version, rules: &Configuration, scan: &Scan) -> StoreResult<Option<Version>> {
        let (destination, now_ms) = (self.stream.destination, self.now_ms().max(scan.resync_ms));
        let edit = |version: &mut Version| {
            if scan.is_full && version.is_due_in_scan(key, rules, destination, scan.resync_ms) {
                version.replication.queue(destination, Phase::Data, now_ms);
            }
        };
        self.track(key, old, edit).await
    }

    /// Adds the pending versions of the scan's next page to the backlog.
    pub async fn scan_page(&self, rules: &Configuration, scan: &Scan) -> StoreResult<()> {
        let (backlogs, destination) = (&self.store.storage.backlogs, self.stream.destination);
        let (page, next) = self.store.scan(scan.cursor.as_deref().unwrap_or_default(), scan.is_full).await?;
        let (mut entries, mut failed) = (Vec::new(), 0);
        for versions in page.chunks(UPDATES_AT_ONCE) {
            let updates: Vec<_> = versions.iter().map(|(key, old)| self.adopt(key, old.clone(), rules, scan)).collect();
            for ((key, _), version) in versions.iter().zip(try_join_all(updates).await?) {
                let Some(version) = version.filter(|it| rules.governing(key, it, destination).is_some()) else {
                    continue;
                };
                let Some(progress) = version.replication.to(destination) else { continue };
                entries.extend(Entry::of(key, &version, progress, rules));
                failed += u64::from(progress.phase == Phase::Failed);
            }
        }
        backlogs.append(&self.stream, &entries).await?;
        let advance = |now: &mut Scan| {
            if (now.generation, &now.cursor) == (scan.generation, &scan.cursor) {
                now.advance(next.clone(), &entries, failed);
            }
        };
        backlogs.change_scan(&self.stream, advance).await?;
        Ok(())
    }

    /// Another server takes each upload for the newest version. So if a version above `position` has been sent, the
    /// newest such version is sent again. Returns whether it did that.
    async fn keep_order(&self, key: &str, position: u64) -> StoreResult<bool> {
        let (destination, now_ms) = (self.stream.destination, self.now_ms());
        let phase = |version: &Version| {
            let progress = version.replication.to(destination);
            progress.filter(|it| it.queued_ms > 0 && it.phase != Phase::Failed).map(|progress| progress.phase)
        };
        let newest = self.store.newer_versions(key, position).await?.into_iter().find(|it| phase(it).is_some());
        let Some(newest) = newest.filter(|newest| phase(newest) != Some(Phase::Data)) else { return Ok(false) };
        self.track(key, newest, |version| version.replication.queue(destination, Phase::Data, now_ms)).await?;
        Ok(true)
    }

    /// Replaces the token that both sides have, and records it if the destination has another one.
    async fn pass_token(&self, transfer: &Transfer<'_>, rules: &Configuration) -> StoreResult<()> {
        let due_ms = self.token_due_ms.as_ref().and_then(|due_ms| due_ms.try_lock().ok());
        let Some(mut due_ms) = due_ms.filter(|due_ms| self.now_ms() >= **due_ms) else {
            self.owes_token.store(self.token_due_ms.is_some(), Relaxed);
            return Ok(());
        };
        self.owes_token.store(false, Relaxed);
        let (storage, stream) = (&self.store.storage, &self.stream);
        let stored = storage.backlogs.continuity(stream).await?;
        let mut state = stored.unwrap_or_default().under(rules);
        let new = *state.offered.get_or_insert(random()?);
        if !state.has_diverged && storage.backlogs.swap_continuity(stream, stored, state).await? {
            let succession = Succession::new(storage.cluster.map().cluster, stream, state.confirmed, new);
            let has_diverged = !to_ika::send_token(transfer, succession).await?;
            let settled = Continuity { confirmed: Some(new), offered: None, has_diverged, ..state };
            if storage.backlogs.swap_continuity(stream, Some(state), settled).await? {
                self.has_diverged.store(has_diverged, Relaxed);
            }
        }
        *due_ms = self.now_ms() + TOKEN_INTERVAL_MS;
        Ok(())
    }

    /// Runs a call that concerns no version. Its key only selects the permissions, so it must be one that a rule covers.
    async fn without_version(
        &self,
        call: impl AsyncFnOnce(&Transfer<'_>, &Configuration) -> StoreResult<()>,
    ) -> StoreResult<()> {
        let Some(rules) = self.store.bucket.replication()? else { return Ok(()) };
        let Some(rule) = rules.rules_to(self.stream.destination).next() else { return Ok(()) };
        let (key, version) = (if rule.prefix.is_empty() { "token" } else { &rule.prefix }, &Version::default());
        let Self { store, client, lacks_tags, needs_equal_parts, .. } = self;
        call(&Transfer { store, client, lacks_tags, needs_equal_parts, rule, key, version }, rules).await
    }

    /// Lets a token follow the last versions of a stream that comes to rest.
    pub async fn settle_token(&self) -> StoreResult<()> {
        if !self.owes_token.load(Relaxed) {
            return Ok(());
        }
        self.without_version(async |transfer, rules| self.pass_token(transfer, rules).await).await
    }

    /// Records a divergence if the destination lacks the token that `stored` has confirmed. The token stays, so this
    /// needs no lease: a run that replaces the token first changes the stored value.
    pub async fn compare_token(&self, stored: Continuity, token: u64) -> StoreResult<()> {
        let (storage, stream) = (&self.store.storage, &self.stream);
        let compare = async |transfer: &Transfer<'_>, _: &Configuration| {
            let succession = Succession::new(storage.cluster.map().cluster, stream, Some(token), token);
            if self.token_due_ms.is_some() && !to_ika::send_token(transfer, succession).await? {
                let diverged = Continuity { has_diverged: true, ..stored };
                storage.backlogs.swap_continuity(stream, Some(stored), diverged).await?;
                // The run stores the divergence where health finds it.
                storage.backlogs.wake(stream).await?;
            }
            Ok(())
        };
        self.without_version(compare).await
    }

    async fn send(&self, key: &str, version: &Version, rules: &Configuration) -> StoreResult<Outcome> {
        let destination = self.stream.destination;
        let (Some(rule), Some(progress)) =
            (rules.governing(key, version, destination), version.replication.to(destination))
        else {
            return Ok(Outcome::Withdrawn);
        };
        if self.now_ms() >= self.lease_end_ms.load(Relaxed) {
            return Err(Error::retry("the lease of the stream has ended").into());
        }
        let Self { store, client, lacks_tags, needs_equal_parts, .. } = self;
        let transfer = Transfer { store, client, lacks_tags, needs_equal_parts, rule, key, version };
        let outcome = match (self.is_ika, progress.phase) {
            (true, Phase::Data) if self.now_ms() > progress.queued_ms + ATTEMPTS_MS => Outcome::Impossible,
            (true, Phase::Data) => to_ika::send_version(&transfer).await.map(|()| Outcome::Sent(None))?,
            (true, _) => to_ika::send_change(&transfer).await.map(|()| Outcome::Sent(None))?,
            (false, Phase::Data) => to_s3::send_version(&transfer).await?,
            (false, _) => {
                to_s3::send_change(&transfer, progress.remote_id.as_deref()).await.map(|()| Outcome::Sent(None))?
            }
        };
        if outcome != Outcome::Impossible {
            Box::pin(self.pass_token(&transfer, rules)).await?;
        }
        if outcome == Outcome::Impossible {
            let (bucket, id, destination) = (&self.stream.bucket, version.shown_id(), self.destination.to_string());
            tracing::warn!(bucket, key, id, destination, "a version cannot be replicated");
            self.store.storage.backlogs.change_scan(&self.stream, |scan| scan.failed += 1).await?;
        } else if progress.phase == Phase::Data {
            self.replicator.sent.add(version.size);
        }
        Ok(outcome)
    }

    /// Sends the key's pending versions, the oldest first. Removes `entries` if none of those is pending any more.
    pub async fn replicate(&self, key: &str, entries: &[Entry], mut scan: Scan) -> StoreResult<()> {
        let (bucket, destination) =
            (self.store.storage.bucket_again(&self.store.bucket).await?, self.stream.destination);
        let Some(rules) = bucket.replication()?.filter(|rules| rules.destinations().contains(&destination)) else {
            return Ok(());
        };
        scan.follow(rules, destination);
        // The scan would come too late for the order of this key's versions.
        for version in if scan.is_full { self.store.history(key).await? } else { Vec::new() } {
            self.adopt(key, version, rules, &scan).await?;
        }
        let phase =
            |version: &Version| version.replication.to(destination).filter(|it| it.is_pending()).map(|it| it.phase);
        let mut pending = self.store.unreplicated(key).await?;
        pending.retain(|version| phase(version).is_some());
        let mut is_done = match pending.iter().rfind(|version| phase(version) == Some(Phase::Data)) {
            Some(oldest) if !self.is_ika => !self.keep_order(key, oldest.position).await?,
            _ => true,
        };
        for sent in pending.into_iter().rev() {
            let outcome = self.send(key, &sent, rules).await;
            let name = match &outcome {
                Ok(Outcome::Sent(_)) => "sent",
                Ok(Outcome::Withdrawn) => "withdrawn",
                Ok(Outcome::Impossible) => "failed",
                Err(_) => "error",
            };
            self.replicator.attempts.with(name).increment();
            let outcome = outcome?;
            let now = self.track(key, sent.clone(), |version| version.track_outcome(&sent, destination, &outcome));
            is_done &= now.await?.is_none_or(|now| phase(&now).is_none());
        }
        if is_done {
            self.store.storage.backlogs.remove(&self.stream, entries).await?;
        }
        Ok(())
    }
}
