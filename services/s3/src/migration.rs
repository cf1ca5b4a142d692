//! Moves a whole S3 installation into the cluster: users, buckets, settings and all versions (decision 0430).
//!
//! A pass compares the source with the cluster and keeps no position, so a repetition continues after any interruption.
//!
//! A pass ignores quotas, sends no notifications, and refuses a bucket that already has objects of its own. It encrypts
//! objects again with a new named key of the same name. Bucket names have no tenants, so the second bucket with a name
//! fails. GetObjectAttributes lists no parts of a migrated object.
//!
//! Invariants
//! 1. A version appears only after its bytes have been verified.
//! 2. A pass changes and removes only versions that a pass has stored, and none after the cut-over.
//! 3. Whatever a pass finds and does not carry over is reported. A key whose restrictions cannot be kept is left out.
//! 4. A policy that cannot be translated exactly grants less than on the source.

mod bucket;
mod data;
mod listing;
mod minio;
mod plan;
mod policies;
mod radosgw;
mod reverts;
mod settings;
pub(crate) mod versions;

use std::{
    collections::BTreeMap,
    fmt,
    panic::RefUnwindSafe,
    sync::{Arc, Mutex, PoisonError},
};

use client::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use s3_http::xml::Element;
use s3_policy::Quota;
use s3_store::{Storage, StoreError, objects::migrated};

use crate::{
    Administration, GivenKey, ImportSource, Profile, UserClient,
    import::{source::Remote, with_retries},
};

/// The kind of server, which decides how users are read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MigrationKind {
    /// The buckets of one key, from any S3 server.
    #[default]
    S3,
    /// MinIO's users become IAM users of one account.
    Minio,
    /// Each user of radosgw becomes an account.
    Radosgw,
}

/// What one pass does.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MigrationOptions {
    /// The kind of the source.
    pub kind: MigrationKind,
    /// The user that owns the buckets, unless the source is radosgw. The default is named after the access key.
    pub user: Option<String>,
    /// Only these buckets. Empty for all.
    pub buckets: Vec<String>,
    /// Keys that are copied at once. At least one is.
    pub concurrency: usize,
    /// Only report what a pass would do.
    pub dry_run: bool,
    /// Read every stored version again from both sides.
    pub verify: bool,
    /// End the migration of the buckets, if the pass is complete and the source no longer changes.
    pub cut_over: bool,
    /// Cut over although something was not carried over.
    pub accept_omissions: bool,
    /// Limits the rate at which versions are read from the source.
    pub throttle: Option<MigrationThrottle>,
}

/// Receives the number of bytes that have arrived from the source. The download waits for the returned future.
#[derive(Clone)]
pub struct MigrationThrottle(Arc<dyn Fn(u64) -> BoxFuture<'static, ()> + Send + Sync + RefUnwindSafe>);

impl MigrationThrottle {
    /// All downloads of a pass share `wait`.
    pub fn new(wait: impl Fn(u64) -> BoxFuture<'static, ()> + Send + Sync + RefUnwindSafe + 'static) -> Self {
        Self(Arc::new(wait))
    }
}

impl fmt::Debug for MigrationThrottle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MigrationThrottle")
    }
}

/// The counts of a pass. Versions include delete markers.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct MigrationReport {
    /// Accounts and IAM users.
    pub users: u64,
    /// Buckets that were examined.
    pub buckets: u64,
    /// Versions that were stored.
    pub copied: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Versions that the cluster already had.
    pub present: u64,
    /// Present versions whose tags, lock or ACL had changed.
    pub updated: u64,
    /// Present versions whose bytes were compared.
    pub verified: u64,
    /// Versions that the source no longer has.
    pub removed: u64,
    /// Versions that changed on the source while they were read.
    pub changing: u64,
    /// Things that cannot be carried over.
    pub omitted: u64,
    /// Things that a repetition tries again.
    pub failed: u64,
}

/// Something that a pass did not carry over.
#[derive(Debug, Clone, serde::Serialize)]
#[non_exhaustive]
pub struct MigrationFinding {
    /// A user, bucket, setting or version.
    pub subject: String,
    /// The cause.
    pub reason: String,
    /// Whether a repetition may succeed. Otherwise the cluster cannot represent the subject.
    pub is_failure: bool,
}

/// One line. The names come from another server, so control characters become spaces.
impl fmt::Display for MigrationFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_failure { "failed" } else { "not carried over" };
        f.write_str(&format!("{kind}: {}: {}", self.subject, self.reason).replace(char::is_control, " "))
    }
}

/// Receives the counts after each change, with the finding if there is one.
pub type MigrationObserver<'a> = &'a (dyn Fn(&MigrationReport, Option<MigrationFinding>) + Sync);

/// Why something was not carried over.
enum Problem {
    Omission(String),
    Failure(Error),
}

type Outcome<T = ()> = std::result::Result<T, Problem>;

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        Self::Failure(error)
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        Self::Failure(error.into())
    }
}

impl Problem {
    /// What is refused as invalid now is refused every time.
    fn of_refusal(error: Error) -> Self {
        if error.kind == ErrorKind::Invalid { Self::Omission(error.message) } else { Self::Failure(error) }
    }

    fn of_s3(error: s3s::S3Error) -> Self {
        Self::of_refusal(crate::access::administration::of_s3(error))
    }
}

fn omission<T>(reason: impl Into<String>) -> Outcome<T> {
    Err(Problem::Omission(reason.into()))
}

/// A bucket of the source.
struct SourceBucket {
    name: String,
    /// The user that owns it in the cluster.
    owner: String,
    remote: Arc<Remote>,
    /// `None` if the source does not report quotas.
    quota: Option<Quota>,
}

#[derive(Default)]
struct Inventory {
    buckets: Vec<SourceBucket>,
    /// The cluster's user for each canonical id of the source.
    users: BTreeMap<String, String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Inventory,
    Everything,
}

/// One pass.
struct Run<'a> {
    s3: &'a Administration,
    /// Shares the gateway of `s3`, and executes requests as the owners of buckets.
    client: &'a UserClient,
    options: &'a MigrationOptions,
    /// The URL of the source.
    origin: &'a str,
    observer: MigrationObserver<'a>,
    report: Mutex<MigrationReport>,
}

impl Run<'_> {
    fn storage(&self) -> &Arc<Storage> {
        &self.s3.gateway.storage
    }

    fn report(&self) -> MigrationReport {
        self.report.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn count(&self, change: impl FnOnce(&mut MigrationReport)) {
        change(&mut self.report.lock().unwrap_or_else(PoisonError::into_inner));
        (self.observer)(&self.report(), None);
    }

    /// Reports a problem, or else returns the value.
    fn note<T>(&self, subject: impl fmt::Display, outcome: Outcome<T>) -> Option<T> {
        let (reason, is_failure) = match outcome {
            Ok(value) => return Some(value),
            Err(Problem::Omission(reason)) => (reason, false),
            Err(Problem::Failure(error)) => (error.message, true),
        };
        self.count(|report| *if is_failure { &mut report.failed } else { &mut report.omitted } += 1);
        (self.observer)(&self.report(), Some(MigrationFinding { subject: subject.to_string(), reason, is_failure }));
        None
    }

    fn omit(&self, subject: impl fmt::Display, reason: impl Into<String>) {
        self.note::<()>(subject, omission(reason));
    }

    /// Whether any bucket of this source has been cut over. Users then no longer follow the source.
    async fn is_in_service(&self) -> Result<bool> {
        for listed in self.storage().buckets.list(None).await? {
            let bucket = self.storage().buckets.look(&listed.name).await?;
            let state = bucket.map(|bucket| bucket.decoded::<migrated::Migration>(migrated::SETTING)).transpose()?;
            if state.flatten().is_some_and(|state| state.is_finished && state.source == self.origin) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The buckets of the source's key, which all go to one user. That user gets the key.
    async fn single_account(&self, server: &Remote, source: &ImportSource, changes_users: bool) -> Result<Inventory> {
        let (access, secret) = source.credentials.clone().unwrap_or_default();
        let listing = with_retries(|| server.document("", &[])).await?;
        let root = Element::parse(&listing).filter(|root| root.name == "ListAllMyBucketsResult");
        let root = root.ok_or_else(|| Error::invalid(format!("{} does not reply as an S3 server", self.origin)))?;
        if root.text("ContinuationToken").is_some_and(|token| !token.is_empty()) {
            return Err(Error::invalid("the source lists its buckets in pages, which is not supported"));
        }
        let users = self.s3.users();
        let holder = self.s3.active_key(&access).await?;
        let owner = self.options.user.clone().or(holder.as_ref().map(|key| key.user.clone())).unwrap_or(access.clone());
        if holder.as_ref().is_some_and(|key| key.user != owner || key.secret != secret) {
            return Err(Error::exists(format!(
                "the cluster has the access key `{access}` with another user or secret"
            )));
        }
        let has_identities = self.options.kind == MigrationKind::Minio && changes_users;
        let identities = if has_identities { Some(minio::Identities::read(server, &access).await?) } else { None };
        if holder.is_none() && changes_users && !self.options.dry_run {
            let key = GivenKey { access: Some(access), secret: Some(secret) };
            match users.find(&owner).await? {
                Some(_) => users.add_key(&owner, key).await?,
                None => users.create_with_key(&owner, &Profile::default(), key).await?,
            };
        }
        self.count(|report| report.users += 1);
        let mut inventory = Inventory::default();
        inventory.users.extend(root.all("Owner").filter_map(|found| Some((found.text("ID")?.into(), owner.clone()))));
        for name in root.all("Buckets").flat_map(|list| list.all("Bucket")).filter_map(|bucket| bucket.text("Name")) {
            let (remote, mut quota) = (server.of_bucket(name, None), None);
            if self.options.kind == MigrationKind::Minio {
                quota = self.note(format!("quota of {name}"), minio::quota(server, name).await);
            }
            inventory.buckets.push(SourceBucket { name: name.to_owned(), owner: owner.clone(), remote, quota });
        }
        if let Some(identities) = identities {
            identities.store(self, &owner).await?;
        }
        Ok(inventory)
    }

    async fn inventory(&self, source: &ImportSource) -> Result<Inventory> {
        let (server, changes_users) = (Remote::of_server(source.clone())?, !self.is_in_service().await?);
        let mut inventory = match self.options.kind {
            MigrationKind::Radosgw => radosgw::inventory(self, &server, changes_users).await?,
            _ => self.single_account(&server, source, changes_users).await?,
        };
        let wanted = &self.options.buckets;
        if let Some(name) = wanted.iter().find(|name| inventory.buckets.iter().all(|bucket| bucket.name != **name)) {
            return Err(Error::not_found(format!("the source has no bucket `{name}`")));
        }
        inventory.buckets.retain(|bucket| wanted.is_empty() || wanted.contains(&bucket.name));
        Ok(inventory)
    }

    /// `None` if all buckets have been cut over before.
    async fn execute(&self, source: &ImportSource, scope: Scope) -> Result<Option<MigrationReport>> {
        let Inventory { buckets, users } = self.inventory(source).await?;
        if scope == Scope::Inventory {
            return Ok(Some(self.report()));
        }
        let (mut carried, mut finished) = (Vec::new(), 0);
        for bucket in &buckets {
            match self.note(format!("bucket {}", bucket.name), bucket::carry(self, bucket, &users).await) {
                Some(Some(rest)) => carried.push((bucket, rest)),
                Some(None) => finished += 1,
                None => {}
            }
        }
        if finished > 0 && finished == buckets.len() {
            return Ok(None);
        }
        let report = self.report();
        if !self.options.cut_over || report.failed > 0 {
            return Ok(Some(report));
        }
        if report.omitted > 0 && !self.options.accept_omissions {
            return Err(Error::invalid(format!(
                "no cut-over: {} things were not carried over; resolve them, or add --accept-omissions",
                report.omitted
            )));
        }
        let options = MigrationOptions { cut_over: false, verify: false, ..self.options.clone() };
        let again = Run { options: &options, observer: &|_, _| {}, report: Mutex::default(), ..*self };
        for (bucket, _) in &carried {
            again.note("", bucket::carry(&again, bucket, &users).await);
        }
        let late = again.report();
        if report.changing + late.changing + late.copied + late.removed + late.failed > 0 {
            return Err(Error::retry("no cut-over: the source still changes; stop its clients and repeat the command"));
        }
        for (bucket, rest) in carried {
            self.note(format!("bucket {}", bucket.name), bucket::finish(self, bucket, rest).await);
        }
        Ok(Some(self.report()))
    }
}

impl Administration {
    /// Runs one pass of a migration. `source` needs credentials, and its bucket is not used.
    ///
    /// # Errors
    /// When the source's users or buckets cannot be listed, or a cut-over is refused. Other problems go to `observer`
    /// and are counted in the report. A cut-over has happened only if the report counts no failure.
    pub fn migrate<'a>(
        &'a self,
        source: &'a ImportSource,
        options: &'a MigrationOptions,
        observer: MigrationObserver<'a>,
    ) -> BoxFuture<'a, Result<MigrationReport>> {
        let finished = || Error::exists("the buckets have been cut over, and no longer follow the source");
        Box::pin(async move { self.migrate_remaining(source, options, observer).await?.ok_or_else(finished) })
    }

    /// Acts as [`Self::migrate`], but returns `None` if all buckets have been cut over.
    pub fn migrate_remaining<'a>(
        &'a self,
        source: &'a ImportSource,
        options: &'a MigrationOptions,
        observer: MigrationObserver<'a>,
    ) -> BoxFuture<'a, Result<Option<MigrationReport>>> {
        self.run_migration(source, options, observer, Scope::Everything)
    }

    /// Fails unless the source's key can read its users and buckets. Changes nothing.
    pub async fn check_migration(&self, source: &ImportSource, options: &MigrationOptions) -> Result<()> {
        let options = MigrationOptions { dry_run: true, cut_over: false, ..options.clone() };
        self.run_migration(source, &options, &|_, _| {}, Scope::Inventory).await.map(drop)
    }

    fn run_migration<'a>(
        &'a self,
        source: &'a ImportSource,
        options: &'a MigrationOptions,
        observer: MigrationObserver<'a>,
        scope: Scope,
    ) -> BoxFuture<'a, Result<Option<MigrationReport>>> {
        Box::pin(async move {
            if source.credentials.is_none() || source.session_token.is_some() {
                return Err(Error::invalid("a migration needs a permanent access key of the source"));
            }
            if options.dry_run && options.cut_over {
                return Err(Error::invalid("a dry run cannot cut over"));
            }
            if options.kind == MigrationKind::Radosgw && options.user.is_some() {
                return Err(Error::invalid("the buckets of radosgw keep their owners, so no user can be given"));
            }
            let origin = s3_http::outbound::Url::parse(&source.endpoint)?.origin();
            // A migrated policy must not deny the settings that follow it.
            let client = UserClient::open(&self.gateway.storage.cluster, None).await?.privileged();
            let s3 = Self { gateway: Arc::clone(client.gateway()) };
            let storage = &s3.gateway.storage;
            if !options.dry_run {
                client.keep_alive();
                // Partitions keep out the gateways that would drop a foreign version id.
                if !storage.is_partitioned().await? && !storage.partition_if_unused().await? {
                    return Err(Error::invalid(
                        "a migration needs a finished upgrade: upgrade all gateways, run \
                         `ika osd require-osd-release 4`, and let a gateway run for a minute",
                    ));
                }
            }
            let run = Run { s3: &s3, client: &client, options, origin: &origin, observer, report: Mutex::default() };
            let outcome = run.execute(source, scope).await;
            let closed = client.close().await;
            outcome.and_then(|report| closed.map(|()| report))
        })
    }
}
