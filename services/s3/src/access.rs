//! Authorization of S3 requests. [`Service::authorize`] runs before every operation and asks `s3_policy` about
//! everything that the request's head implies.
//!
//! An action on an existing object also depends on the object's owner, ACL and tags. It is decided in
//! [`Request::permit`], for the very version that the operation uses, and [`Request::conclude`] discards the result of
//! an operation that has not called it.
//!
//! A read of a missing key gets 404 only with `s3:ListBucket` for that prefix, and 403 otherwise. A copy of tags needs
//! the tagging actions on both sides, and must be allowed both with and without those tags as `s3:RequestObjectTag`.

pub(crate) mod acls;
pub(crate) mod administration;
pub(crate) mod context;
pub(crate) mod principals;
pub(crate) mod settings;

use std::sync::{
    Arc, Mutex, OnceLock, PoisonError,
    atomic::{AtomicBool, Ordering},
};

use s3_http::{
    errors::{
        access_denied, internal_error, invalid_argument, invalid_request, no_such_bucket, not_implemented, refuse,
    },
    tags::Tags,
};
use s3_policy::{Acl, Context, Decision, Operation, Ownership, Resource, Scope, authorize, explain_denial};
use s3_store::{Storage, accounts::Stored, buckets::BucketInfo};
use s3s::{S3Error, S3ErrorCode, S3Result, dto::CopySource};

use crate::{
    access::settings::AccessSettings,
    access_log::AccessLog,
    auth::{CACHE_LIFETIME, Keys},
    errors::of_cluster,
    iam::SigningKeys,
    limits::Throttle,
    quotas::{Quotas, Reservation},
    request::Request,
    service::Service,
};
use settings::Settings;

/// A gateway's state for authentication, authorization, limits and access logs.
pub(crate) struct Access {
    pub keys: Keys,
    pub signing_keys: SigningKeys,

    pub throttle: Throttle,
    pub quotas: Quotas,
    pub log: AccessLog,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Access")
    }
}

impl Access {
    pub fn new(storage: &Storage) -> Self {
        Self {
            keys: Keys::new(storage.users.clone(), Arc::clone(&storage.accounts), storage.clock.clone()),
            signing_keys: SigningKeys::default(),

            throttle: Throttle::default(),
            quotas: Quotas::default(),
            log: AccessLog::default(),
        }
    }
}

/// Which of a request's objects is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Target,
    /// The source of a copy.
    Source,
}

/// What authorization needs to know of an object version.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ObjectFacts<'a> {
    /// As [`acls::encode_object_acl`] wrote it.
    pub access: &'a [u8],
    pub tags: &'a Tags,
}

/// A bucket of a request, with the key and version that the request names in it.
struct Side {
    bucket: Arc<BucketInfo>,
    settings: Arc<Settings>,
    key: String,
    version: Option<String>,
    /// Whether [`Request::permit`] has been called.
    is_looked_up: AtomicBool,
    /// Whether it has allowed an object.
    is_permitted: AtomicBool,
    /// The tags of that object, if a policy may ask for them.
    tags: Mutex<Tags>,
}

/// What [`Service::authorize`] has established.
pub(crate) struct Authorization {
    operation: &'static Operation,
    target: Option<Side>,
    source: Option<Side>,
    /// `None` when no policy applies.
    context: Option<Context>,
    /// Of the object or bucket that the request creates.
    new_acl: OnceLock<Acl>,
    reservation: Mutex<Option<Reservation>>,
}

/// The message of a denial whose reason only a trace shows.
pub(crate) const DENIED: &str = "Access Denied";

fn denied() -> S3Error {
    access_denied(DENIED)
}

/// The copy source as the protocol library receives it.
pub(crate) fn encode_copy_source(header: &str) -> String {
    percent_encoding::utf8_percent_encode(header, percent_encoding::CONTROLS).to_string()
}

impl Service {
    /// Refuses a request that its caller may not make. No operation runs without this.
    pub(crate) async fn authorize(&self, request: &Request, operation: &'static str) -> S3Result<()> {
        let operation = Operation::named(operation).ok_or_else(denied)?;
        let head = &request.head;
        request.exchange.note(|notes| notes.operation = Some(operation.name));
        let mut target = None;
        if let Some(name) = request.target.get_bucket_name().filter(|_| operation.scope != Scope::Account) {
            let key = request.target.get_object_key().unwrap_or_default();
            let side = self.side(name, key, head.parameter("versionId")).await?;
            if head.tenant.as_deref().is_some_and(|tenant| tenant != tenant_of(&side.bucket.owner)) {
                return Err(no_such_bucket());
            }
            request.exchange.note(|notes| notes.bucket = Some((Arc::clone(&side.bucket), key.to_owned())));
            self.check_owner(request, &side, head.header("x-amz-expected-bucket-owner")).await?;
            target = Some(side);
        }
        let mut source = None;
        if matches!(operation.name, "CopyObject" | "UploadPartCopy") {
            let parsed = CopySource::parse(&encode_copy_source(&head.header("x-amz-copy-source").unwrap_or_default()));
            let parsed = parsed.map_err(|_| invalid_argument("Invalid x-amz-copy-source: expected BUCKET/KEY."))?;
            let CopySource::Bucket { bucket, key, version_id } = parsed else {
                return Err(not_implemented("Access points are not supported."));
            };
            let side = self.side(&bucket, &key, version_id.as_deref()).await?;
            self.check_owner(request, &side, head.header("x-amz-source-expected-bucket-owner")).await?;
            source = Some(side);
        }
        let has_policies = request.user.caller.has_policies()
            || target.iter().chain(&source).any(|side| side.settings.access.policy.is_some());
        let copied = source.as_ref().map(|side| format!("{}/{}", side.bucket.name, side.key));
        let mut context = has_policies.then(|| context::of_request(request, operation.name, copied)).transpose()?;
        if let Some(context) = &mut context {
            for side in target.iter().chain(&source) {
                self.owner(side).await?.account.add_number_to(context);
            }
        }
        let authorization = Authorization {
            operation,
            target,
            source,
            context,
            new_acl: OnceLock::new(),
            reservation: Mutex::default(),
        };
        request.authorization.set(authorization).map_err(|_| internal_error())?;
        match operation.scope {
            Scope::Account => self.authorize_on_account(request).await?,
            Scope::Bucket | Scope::Key => self.authorize_in_bucket(request).await?,
            Scope::EachKey => {}
            Scope::Object
                if request.account().is_empty() && head.query.keys().any(|name| name.starts_with("response-")) =>
            {
                return Err(invalid_request("An anonymous request cannot override response headers."));
            }
            Scope::Object => {}
        }
        if request.exchange.is_privileged {
            return Ok(());
        }
        let bucket = request.authorization()?.target.as_ref().map(|side| (&*side.bucket, side.settings.rate_limit));
        self.gateway.access.throttle.admit(&request.user, bucket, &head.method)?;
        request.exchange.note(|notes| notes.is_admitted = true);
        Ok(())
    }

    async fn owner(&self, side: &Side) -> S3Result<Arc<Stored>> {
        self.gateway.storage.accounts.without_users(&side.bucket.owner, CACHE_LIFETIME).await.map_err(of_cluster)
    }

    /// `expected` is the name or the number of an account.
    async fn check_owner(&self, request: &Request, side: &Side, expected: Option<String>) -> S3Result<()> {
        let is_named = expected.as_ref().is_none_or(|expected| *expected == side.bucket.owner);
        if is_named || expected == self.owner(side).await?.account.number {
            return Ok(());
        }
        let bucket = &side.bucket;
        let reason =
            || format!("the request expects another owner: bucket {} belongs to {}", bucket.name, bucket.owner);
        request.exchange.note_denial(|| Some(reason()));
        Err(denied())
    }

    async fn side(&self, name: &str, key: &str, version: Option<&str>) -> S3Result<Side> {
        let bucket = self.gateway.storage.buckets.find(name).await.map_err(of_cluster)?.ok_or_else(no_such_bucket)?;
        let (settings, version) = (bucket.access_settings()?, version.filter(|id| !id.is_empty()).map(str::to_owned));
        let (is_looked_up, is_permitted, tags) = Default::default();
        Ok(Side { bucket, settings, key: key.to_owned(), version, is_looked_up, is_permitted, tags })
    }

    async fn authorize_on_account(&self, request: &Request) -> S3Result<()> {
        let (head, account, authorization) = (&request.head, request.account(), request.authorization()?);
        let arn = format!("arn:aws:s3:::{}", request.target.get_bucket_name().unwrap_or("*"));
        let require = |action: &str| {
            let resource = Resource::Other { arn: &arn, owner: account, policy: None };
            let decision = request.decide(action, resource, |context| context.add("s3:ResourceAccount", account));
            if account.is_empty() {
                request.exchange.note_denial(|| Some(format!("implicit deny of {action}: the request is not signed")));
            }
            if decision.is_allowed() && !account.is_empty() { Ok(()) } else { Err(denied()) }
        };
        require(authorization.operation.action(None))?;
        if authorization.operation.name != "CreateBucket" {
            return Ok(());
        }
        if head.tenant.as_deref().is_some_and(|tenant| tenant != tenant_of(account)) {
            return Err(refuse(S3ErrorCode::InvalidBucketName, "The part before the colon is not the user's tenant."));
        }
        if head.header("x-amz-bucket-object-lock-enabled").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            require("s3:PutBucketObjectLockConfiguration")?;
            require("s3:PutBucketVersioning")?;
        }
        if !s3_http::tags::add_to_bucket(Tags::new(), &request.document())?.is_empty() {
            require("s3:TagResource")?;
        }
        let ownership = acls::requested_ownership(head)?;
        if ownership.is_some() {
            require("s3:PutBucketOwnershipControls")?;
        }
        let acl = self.requested_acl(head, None, account, account).await?;
        if let Some(acl) = acl.filter(|acl| *acl != Acl::private(account)) {
            require("s3:PutBucketAcl")?;
            if ownership == Some(Ownership::BucketOwnerEnforced) {
                return Err(acls::conflicts_with_ownership());
            }
            authorization.new_acl.get_or_init(|| acl);
        }
        Ok(())
    }

    async fn authorize_in_bucket(&self, request: &Request) -> S3Result<()> {
        let (head, authorization) = (&request.head, request.authorization()?);
        let (operation, side) = (authorization.operation, request.side(Subject::Target)?);
        let access = &side.settings.access;
        let resource =
            if operation.scope == Scope::Key { Resource::Key(access, &side.key) } else { Resource::Bucket(access) };
        let require = |action: &str| request.require(side, action, resource);
        require(operation.action(side.version.as_deref()))?;
        if matches!(operation.name, "PutBucketLogging" | "PutBucketReplication")
            && request.account() != side.bucket.owner
        {
            // Logs and replicas would be written with the permissions of the bucket's owner.
            request
                .exchange
                .note_denial(|| Some(format!("only the account that owns the bucket may call {}", operation.name)));
            return Err(denied());
        }
        if operation.name == "CreateMultipartUpload" {
            self.reserve(request, 0).await?;
        }
        if !matches!(operation.name, "PutObject" | "CopyObject" | "CreateMultipartUpload") {
            return Ok(());
        }
        for (header, action) in [
            ("x-amz-tagging", "s3:PutObjectTagging"),
            ("x-amz-object-lock-mode", "s3:PutObjectRetention"),
            ("x-amz-object-lock-retain-until-date", "s3:PutObjectRetention"),
            ("x-amz-object-lock-legal-hold", "s3:PutObjectLegalHold"),
        ] {
            if head.header(header).is_some() {
                require(action)?;
            }
        }
        let writer = request.user.caller.id_in_acls(&side.bucket.owner);
        let acl = self.new_object_acl(head, &writer, &side.settings).await?;
        if !acl.is_limited_to(&[&acl.owner, &side.bucket.owner]) {
            require("s3:PutObjectAcl")?;
        }
        authorization.new_acl.get_or_init(|| acl);
        Ok(())
    }

    /// The authorized target bucket.
    pub(crate) async fn bucket(&self, request: &Request) -> S3Result<Arc<BucketInfo>> {
        Ok(Arc::clone(&request.side(Subject::Target)?.bucket))
    }

    /// The bucket of a copy's source. Its object is not authorized before [`Request::permit`].
    pub(crate) async fn source_bucket(&self, request: &Request) -> S3Result<Arc<BucketInfo>> {
        Ok(Arc::clone(&request.side(Subject::Source)?.bucket))
    }

    /// Reserves `bytes` in the quotas until the request ends, in place of its earlier reservation, and charges them to
    /// the rate limits. Returns the bytes that the quotas had left.
    pub(crate) async fn reserve(&self, request: &Request, bytes: u64) -> S3Result<u64> {
        let (authorization, side, access) =
            (request.authorization()?, request.side(Subject::Target)?, &self.gateway.access);
        let hold =
            |reservation| *authorization.reservation.lock().unwrap_or_else(PoisonError::into_inner) = reservation;
        hold(None);
        let objects = u64::from(!authorization.operation.name.starts_with("UploadPart"));
        let reservation = access.quotas.reserve(&self.gateway.storage, &side.bucket, (objects, bytes)).await?;
        let room = reservation.as_ref().map_or(u64::MAX, |reservation| reservation.room);
        hold(reservation);
        if request.exchange.is_privileged {
            return Ok(room);
        }
        access.throttle.charge(
            &request.user,
            Some((&side.bucket, side.settings.rate_limit)),
            &request.head.method,
            bytes,
        )?;
        request.exchange.note(|notes| notes.charged += bytes);
        Ok(room)
    }
}

/// radosgw names the user of a tenant `TENANT$USER`.
fn tenant_of(account: &str) -> &str {
    account.split_once('$').map_or("", |(tenant, _)| tenant)
}

impl Side {
    fn describe(&self, context: &mut Context) {
        context.add("s3:ResourceAccount", &self.bucket.owner);
        context.add("aws:ResourceAccount", &self.bucket.owner);
        context.replace("s3:VersionId", self.version.clone());
        for (key, value) in &*self.tags.lock().unwrap_or_else(PoisonError::into_inner) {
            context.add(&format!("s3:ExistingObjectTag/{key}"), value);
        }
    }
}

impl Request {
    fn authorization(&self) -> S3Result<&Authorization> {
        self.authorization.get().ok_or_else(denied)
    }

    fn side(&self, subject: Subject) -> S3Result<&Side> {
        let Authorization { target, source, .. } = self.authorization()?;
        if subject == Subject::Target { target } else { source }.as_ref().ok_or_else(denied)
    }

    /// `describe` adds the resource's condition keys.
    fn decide(&self, action: &str, resource: Resource<'_>, describe: impl FnOnce(&mut Context)) -> Decision {
        let Some(authorization) = self.authorization.get() else { return Decision::ImplicitDeny };
        if self.exchange.is_privileged {
            return Decision::Allow;
        }
        let mut context = authorization.context.clone();
        if let Some(context) = &mut context {
            describe(context);
        }
        let context = context.unwrap_or_default();
        let decision = authorize(&self.user.caller, action, resource, &context);
        if decision.is_allowed() {
            self.exchange.note(|notes| {
                notes.is_allowed = true;
                notes.needed_acl |= decision == Decision::AllowByAcl;
            });
        } else {
            self.exchange.note_denial(|| explain_denial(&self.user.caller, action, resource, &context));
        }
        decision
    }

    fn require(&self, side: &Side, action: &str, resource: Resource<'_>) -> S3Result<()> {
        match self.decide(action, resource, |context| side.describe(context)) {
            Decision::Allow | Decision::AllowByAcl => Ok(()),
            decision => {
                tracing::debug!(id = self.exchange.id, caller = self.user.caller.arn, action, ?decision, "denied");
                Err(denied())
            }
        }
    }

    /// The account that the caller acts for. Empty for an anonymous caller.
    pub fn account(&self) -> &str {
        &self.user.caller.account
    }

    /// Decides the action on an object version. `None` means that there is no such object.
    pub fn permit(&self, subject: Subject, object: Option<ObjectFacts<'_>>) -> S3Result<()> {
        let (authorization, side) = (self.authorization()?, self.side(subject)?);
        let (access, version) = (&side.settings.access, side.version.as_deref());
        let action_of =
            |name: &str| Operation::named(name).map(|operation| operation.action(version)).ok_or_else(denied);
        let action = action_of(if subject == Subject::Source { "GetObject" } else { authorization.operation.name })?;
        side.is_looked_up.store(true, Ordering::Relaxed);
        if authorization.context.is_some() {
            let tags = object.map(|object| object.tags.clone()).unwrap_or_default();
            *side.tags.lock().unwrap_or_else(PoisonError::into_inner) = tags;
        }
        let Some(object) = object else {
            // Only a caller that could list the key may learn that it is missing.
            let listing = self.decide("s3:ListBucket", Resource::Bucket(access), |context| {
                side.describe(context);
                context.replace("s3:prefix", Some(side.key.clone()));
            });
            self.exchange.note_denial(|| {
                let denial = self.exchange.note(|notes| notes.denial.take());
                denial.map(|denial| format!("the key does not exist, which is hidden by the {denial}"))
            });
            let decision =
                self.decide(action, Resource::Object(access, &side.key, None), |context| side.describe(context));
            return if decision != Decision::ExplicitDeny && listing.is_allowed() { Ok(()) } else { Err(denied()) };
        };
        let acl = acls::decode_object_acl(object.access)?;
        let resource = Resource::Object(access, &side.key, acl.as_ref());
        self.require(side, action, resource)?;
        let copies_tags = context::copies_tags(authorization.operation.name, &self.head);
        if subject == Subject::Source && copies_tags && !object.tags.is_empty() {
            self.require(side, action_of("GetObjectTagging")?, resource)?;
            self.permit_copied_tags(object.tags)?;
        }
        if authorization.operation.name == "GetObjectAttributes" {
            // Reading the object is sufficient, unless a policy denies the operation's own action.
            let own = if version.is_some() { "s3:GetObjectVersionAttributes" } else { "s3:GetObjectAttributes" };
            if self.decide(own, resource, |context| side.describe(context)) == Decision::ExplicitDeny {
                return Err(denied());
            }
        }
        side.is_permitted.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Decides a copy again with the tags of its source, which conditions on the new object's tags must also see.
    fn permit_copied_tags(&self, tags: &Tags) -> S3Result<()> {
        let target = self.side(Subject::Target)?;
        let is_allowed = |action| {
            let decision = self.decide(action, Resource::Key(&target.settings.access, &target.key), |context| {
                target.describe(context);
                context.add_object_tags(tags);
            });
            decision.is_allowed()
        };
        if is_allowed("s3:PutObject") && is_allowed("s3:PutObjectTagging") { Ok(()) } else { Err(denied()) }
    }

    /// Decides the deletion of one key of DeleteObjects.
    pub fn permit_deletion(&self, key: &str, version: Option<&str>) -> S3Result<()> {
        let (side, version) = (self.side(Subject::Target)?, version.filter(|id| !id.is_empty()));
        side.is_permitted.store(true, Ordering::Relaxed);
        let action = self.authorization()?.operation.action(version);
        let decision = self.decide(action, Resource::Key(&side.settings.access, key), |context| {
            side.describe(context);
            context.replace("s3:VersionId", version.map(str::to_owned));
        });
        if decision.is_allowed() { Ok(()) } else { Err(denied()) }
    }

    /// Whether the request asks to bypass governance retention of `key`, and may do so.
    pub fn bypasses_governance(&self, key: &str) -> bool {
        let is_asked = self
            .head
            .header("x-amz-bypass-governance-retention")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        is_asked && self.may_on(key, "s3:BypassGovernanceRetention")
    }

    /// Whether the caller may also perform `action` on the object that [`Request::permit`] has allowed.
    pub fn may(&self, action: &str) -> bool {
        self.side(Subject::Target).is_ok_and(|side| {
            let operation = action.strip_prefix("s3:").and_then(Operation::named);
            self.may_on(&side.key, operation.map_or(action, |operation| operation.action(side.version.as_deref())))
        })
    }

    /// Whether the caller of a listing may also run `operation` on one of the listed objects.
    pub fn may_on_listed(
        &self,
        operation: &str,
        key: &str,
        version: Option<&str>,
        object: ObjectFacts<'_>,
    ) -> S3Result<bool> {
        let (side, acl) = (self.side(Subject::Target)?, acls::decode_object_acl(object.access)?);
        let action = Operation::named(operation).ok_or_else(denied)?.action(version);
        let decision = self.decide(action, Resource::Object(&side.settings.access, key, acl.as_ref()), |context| {
            side.describe(context);
            context.replace("s3:VersionId", version.map(str::to_owned));
            object.tags.iter().for_each(|(key, value)| context.add(&format!("s3:ExistingObjectTag/{key}"), value));
        });
        Ok(decision.is_allowed())
    }

    fn may_on(&self, key: &str, action: &str) -> bool {
        self.side(Subject::Target).is_ok_and(|side| {
            let resource = Resource::Object(&side.settings.access, key, None);
            self.decide(action, resource, |context| side.describe(context)).is_allowed()
        })
    }

    /// Passes an operation's outcome on, unless it depends on an object that was never authorized.
    pub fn conclude<T>(&self, outcome: S3Result<T>) -> S3Result<T> {
        let Authorization { operation, target, source, .. } = self.authorization()?;
        let deferred = target.iter().filter(|_| matches!(operation.scope, Scope::Object | Scope::EachKey));
        let Some(side) = deferred.chain(source).find(|side| !side.is_permitted.load(Ordering::Relaxed)) else {
            return outcome;
        };
        let Err(error) = outcome else {
            tracing::error!(operation = operation.name, "an operation skipped the authorization of its object");
            return Err(internal_error());
        };
        let was_looked_up = side.is_looked_up.load(Ordering::Relaxed);
        let is_server_error = error.status_code().is_none_or(|status| status.is_server_error());
        if operation.scope == Scope::Object
            && !was_looked_up
            && !is_server_error
            && *error.code() != S3ErrorCode::NoSuchBucket
        {
            // An early error may tell how the bucket is configured.
            let resource = Resource::Object(&side.settings.access, &side.key, None);
            self.require(side, operation.action(side.version.as_deref()), resource)?;
        }
        Err(error)
    }

    /// The owner and ACL of the object that this request creates.
    pub fn new_object_access(&self) -> Vec<u8> {
        let (acl, side) =
            (self.authorization.get().and_then(|found| found.new_acl.get()), self.side(Subject::Target).ok());
        acl.zip(side).map(|(acl, side)| acls::encode_object_acl(acl, &side.bucket.owner)).unwrap_or_default()
    }

    /// The settings of the bucket that this request creates.
    pub fn new_bucket_settings(&self) -> Vec<(&'static str, Vec<u8>)> {
        let acl = self.authorization.get().and_then(|found| found.new_acl.get());
        let ownership = acls::requested_ownership(&self.head).ok().flatten();
        let acl = acl.map(|acl| (settings::ACL, settings::encode(acl).into()));
        acl.into_iter().chain(ownership.map(|value| (settings::OWNERSHIP, settings::encode(&value).into()))).collect()
    }
}

pub(crate) fn acls_are_disabled() -> S3Error {
    refuse(S3ErrorCode::AccessControlListNotSupported, "The bucket does not allow ACLs.")
}
