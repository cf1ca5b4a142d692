//! Operations on buckets and their configuration.

use client::classes::s3_index::encode;
use s3_http::{
    errors::{invalid_argument, invalid_request, no_such_bucket, not_implemented, refuse},
    head::Addressing,
    tags::{self, Tags},
    times::timestamp,
};
use s3_store::{
    buckets::{BUCKETS_OF_USER_MAX, BucketInfo, Made, NewBucket, Removed, VERSIONING, Versioning},
    lock,
    objects::{Query, VersionsAfter},
};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        BucketLocationConstraint, CreateBucketConfiguration, CreateBucketInput, CreateBucketOutput,
        DeleteBucketCorsInput, DeleteBucketCorsOutput, DeleteBucketInput, DeleteBucketOutput, GetBucketCorsInput,
        GetBucketCorsOutput, GetBucketLocationInput, GetBucketLocationOutput, HeadBucketInput, HeadBucketOutput,
        ListBucketsInput, ListBucketsOutput, PutBucketCorsInput, PutBucketCorsOutput,
    },
};

use super::Service;
use crate::{
    access::settings::{ACL, OWNERSHIP, OWNS_UPLOADS},
    cors,
    errors::{not_upgraded, of_cluster, of_store},
    request::Request,
};

/// The region for which S3 keeps its original behavior: an empty location, and an idempotent CreateBucket.
const FIRST_REGION: &str = "us-east-1";
const REGION_BYTES_MAX: usize = 64;
/// Buckets in one page of ListBuckets, as on AWS.
const PAGE_BUCKETS_MAX: usize = 10_000;

/// The region that CreateBucket names. It is a label: it is stored and shown, and does not affect placement.
fn requested_region(configuration: Option<CreateBucketConfiguration>) -> S3Result<Option<String>> {
    let CreateBucketConfiguration { bucket, location, location_constraint } = configuration.unwrap_or_default();
    if bucket.is_some() || location.is_some() {
        return Err(not_implemented("CreateBucket supports LocationConstraint and Tags, not directory buckets."));
    }
    let is_valid = |region: &str| {
        region.len() <= REGION_BYTES_MAX && region.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/')
    };
    match location_constraint.as_ref().map(BucketLocationConstraint::as_str).filter(|region| !region.is_empty()) {
        Some(region) if !is_valid(region) => Err(refuse(
            S3ErrorCode::InvalidLocationConstraint,
            format!("Invalid region `{region}`: expected at most 64 ASCII characters without spaces or slashes."),
        )),
        region => Ok(region.map(str::to_owned)),
    }
}

impl Service {
    pub(super) async fn add_bucket(&self, request: &Request, input: CreateBucketInput) -> S3Result<CreateBucketOutput> {
        let user = request.account();
        let region = requested_region(input.create_bucket_configuration)?;
        self.check_host(request, &input.bucket).await?;
        let mut settings = request.new_bucket_settings();
        let tags = tags::add_to_bucket(Tags::new(), &request.document())?;
        if !tags.is_empty() {
            settings.push((super::tagging::SETTING, encode(&tags).into()));
        }
        if input.object_lock_enabled_for_bucket == Some(true) {
            settings.push((VERSIONING, encode(&Versioning::Enabled).into()));
            settings.push((lock::SETTING, encode(&lock::Configuration::default()).into()));
        }
        let storage = &self.gateway.storage;
        // Only its owner can use a bucket in the released format, so all ownership controls mean the same there.
        let has_settings = settings.iter().any(|(name, _)| *name != OWNERSHIP);
        let requested = settings.clone();
        // A restored bucket gets the rule of its original.
        if !request.exchange.is_privileged && self.gateway.defaults.read().await.map_err(of_cluster)?.owns_uploads {
            settings.push((OWNS_UPLOADS, encode(&true).into()));
        }
        let new = NewBucket {
            name: &input.bucket,
            id: storage.unique_id().await.map_err(of_store)?,
            owner: user,
            region: region.as_deref(),
            settings,
        };
        let made = if storage.upgrade().await.map_err(of_cluster)? {
            let leaf_keys = storage.options.read().await.map_err(of_cluster)?.leaf_keys;
            storage.buckets.create(new, &storage.indexes, leaf_keys, request).await
        } else if has_settings {
            return Err(not_upgraded());
        } else {
            storage.buckets.create_sharded(new).await
        };
        match made.map_err(of_cluster)? {
            Made::Now => {}
            Made::Before(bucket) if bucket.owner == user => {
                // Success would claim that the bucket has the requested settings.
                let requested_acl = requested.iter().find(|(name, _)| *name == ACL).map(|(_, value)| value.as_slice());
                if bucket.setting(ACL).map(|value| &**value) != requested_acl {
                    return Err(refuse(
                        S3ErrorCode::BucketAlreadyExists,
                        "You own this bucket, and it has another ACL.",
                    ));
                }
                if (bucket.can_have_settings()
                    && requested.iter().any(|(name, value)| bucket.setting(name).is_none_or(|stored| stored != value)))
                    || region.is_some_and(|region| region != FIRST_REGION)
                    || self.region(&bucket).await? != FIRST_REGION
                {
                    return Err(refuse(S3ErrorCode::BucketAlreadyOwnedByYou, "You already own this bucket."));
                }
            }
            Made::Before(_) => {
                return Err(refuse(S3ErrorCode::BucketAlreadyExists, "The requested bucket name is not available."));
            }
            Made::TooMany => {
                let message =
                    format!("A user may own at most {BUCKETS_OF_USER_MAX} buckets. `ika s3 user create` adds a user.");
                return Err(refuse(S3ErrorCode::TooManyBuckets, message));
            }
        }
        Ok(CreateBucketOutput { location: Some(format!("/{}", input.bucket)) })
    }

    /// Under a domain that is not configured, `PUT /KEY` to `BUCKET.DOMAIN` looks like CreateBucket. Refuses the
    /// request if the host name begins with another bucket of the user.
    async fn check_host(&self, request: &Request, name: &str) -> S3Result<()> {
        let Addressing::UnknownHost(host) = &request.head.addressing else { return Ok(()) };
        let buckets = self.gateway.storage.buckets.list(Some(request.account())).await.map_err(of_cluster)?;
        let others = buckets.iter().filter(|bucket| bucket.name != name);
        match others.filter_map(|bucket| host.strip_prefix(&bucket.name)?.strip_prefix('.')).next() {
            Some(domain) => Err(invalid_request(format!(
                "The host name {host} begins with the name of a bucket. Start the gateway with `--domain {domain}` \
                 for virtual-hosted-style requests, or with `--domain {host}` if this is the gateway's own name."
            ))),
            None => Ok(()),
        }
    }

    async fn region(&self, bucket: &BucketInfo) -> S3Result<String> {
        let stored = self.gateway.storage.buckets.region(bucket).await.map_err(of_cluster)?;
        Ok(stored.unwrap_or_else(|| self.gateway.settings.region.clone()))
    }

    pub(super) async fn stat_bucket(&self, request: &Request, _: HeadBucketInput) -> S3Result<HeadBucketOutput> {
        let region = self.region(&*self.bucket(request).await?).await?;
        Ok(HeadBucketOutput { bucket_region: Some(region), ..HeadBucketOutput::default() })
    }

    pub(super) async fn bucket_location(
        &self,
        request: &Request,
        _: GetBucketLocationInput,
    ) -> S3Result<GetBucketLocationOutput> {
        let region = self.region(&*self.bucket(request).await?).await?;
        Ok(GetBucketLocationOutput { location_constraint: (region != FIRST_REGION).then(|| region.into()) })
    }

    pub(super) async fn read_cors(
        &self,
        request: &Request,
        input: GetBucketCorsInput,
    ) -> S3Result<GetBucketCorsOutput> {
        self.bucket(request).await?;
        let rules = self.gateway.storage.cors_rules(&input.bucket).await.map_err(of_cluster)?;
        if rules.is_empty() {
            return Err(refuse(S3ErrorCode::NoSuchCORSConfiguration, "The bucket has no CORS configuration."));
        }
        Ok(GetBucketCorsOutput { cors_rules: Some(rules.into_iter().map(cors::show).collect()) })
    }

    pub(super) async fn write_cors(
        &self,
        request: &Request,
        input: PutBucketCorsInput,
    ) -> S3Result<PutBucketCorsOutput> {
        if request.document().len() > cors::DOCUMENT_BYTES_MAX {
            return Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, "A CORS configuration may have at most 64 KiB."));
        }
        let rules = cors::rules_of(input.cors_configuration.cors_rules)?;
        self.gateway.storage.set_cors_rules(&*self.bucket(request).await?, &rules, request).await.map_err(of_store)?;
        Ok(PutBucketCorsOutput::default())
    }

    pub(super) async fn remove_cors(
        &self,
        request: &Request,
        _: DeleteBucketCorsInput,
    ) -> S3Result<DeleteBucketCorsOutput> {
        self.gateway.storage.set_cors_rules(&*self.bucket(request).await?, &[], request).await.map_err(of_store)?;
        Ok(DeleteBucketCorsOutput::default())
    }

    pub(super) async fn all_buckets(&self, request: &Request, input: ListBucketsInput) -> S3Result<ListBucketsOutput> {
        let limit = input.max_buckets.map_or(Some(PAGE_BUCKETS_MAX), |limit| usize::try_from(limit).ok());
        let limit = (limit.filter(|limit| (1..=PAGE_BUCKETS_MAX).contains(limit)))
            .ok_or_else(|| invalid_argument("max-buckets must be between 1 and 10000."))?;
        let prefix = input.prefix.clone().unwrap_or_default();
        let (mut next, mut buckets) = (Some(input.continuation_token.unwrap_or_default()), Vec::new());
        // No index has the regions.
        let count = if input.bucket_region.is_some() { PAGE_BUCKETS_MAX } else { limit } + 1;
        let catalog = &self.gateway.storage.buckets;
        while let Some(after) = next.filter(|_| buckets.len() <= limit) {
            let page;
            (page, next) =
                catalog.page_of_owner(request.account(), &prefix, &after, count).await.map_err(of_cluster)?;
            for bucket in page {
                let region = self.region(&bucket).await?;
                if input.bucket_region.as_ref().is_none_or(|wanted| *wanted == region) {
                    let (creation_date, name) = (Some(timestamp(bucket.created_ms)), Some(bucket.name.clone()));
                    buckets.push(s3s::dto::Bucket { bucket_region: Some(region), creation_date, name });
                }
            }
        }
        let more = buckets.len() > limit;
        buckets.truncate(limit);
        let continuation_token = buckets.last().filter(|_| more).and_then(|bucket| bucket.name.clone());
        let owner = self.show_account(request.account()).await?;
        Ok(ListBucketsOutput { buckets: Some(buckets), continuation_token, owner: Some(owner), prefix: input.prefix })
    }

    /// Incomplete multipart uploads do not prevent the removal.
    pub(super) async fn remove_bucket(&self, request: &Request, _: DeleteBucketInput) -> S3Result<DeleteBucketOutput> {
        let storage = &self.gateway.storage;
        let bucket = storage.bucket_now(&*self.bucket(request).await?).await.map_err(of_store)?;
        let store = storage.store(&bucket).await.map_err(of_store)?;
        let not_empty = || {
            refuse(
                S3ErrorCode::BucketNotEmpty,
                "The bucket you tried to delete is not empty; old versions and delete markers count too",
            )
        };
        if !store
            .list(&Query { items_max: 1, ..Query::default() }, Some(VersionsAfter::Key))
            .await
            .map_err(of_store)?
            .items
            .is_empty()
        {
            return Err(not_empty());
        }
        match store.remove_bucket(request).await.map_err(of_store)? {
            // The streams of its replication rules remove their own records.
            Removed::Done => {
                storage.backlogs.wake_bucket(&bucket).await.map(|()| DeleteBucketOutput::default()).map_err(of_cluster)
            }
            Removed::Missing => Err(no_such_bucket()),
            Removed::NotEmpty => Err(not_empty()),
            Removed::Disturbed => {
                let sentence = "A conflicting conditional operation is currently in progress against this resource.";
                Err(refuse(S3ErrorCode::OperationAborted, sentence))
            }
        }
    }
}
