//! Operations on buckets and their configuration.

use client::classes::s3_index::{Change, PAGE_ITEMS_MAX, upload_key};
use s3s::{
    S3ErrorCode, S3Result,
    dto::{
        BucketLocationConstraint, CreateBucketConfiguration, CreateBucketInput, CreateBucketOutput,
        DeleteBucketCorsInput, DeleteBucketCorsOutput, DeleteBucketInput, DeleteBucketOutput, GetBucketCorsInput,
        GetBucketCorsOutput, GetBucketLocationInput, GetBucketLocationOutput, GetBucketVersioningInput,
        GetBucketVersioningOutput, HeadBucketInput, HeadBucketOutput, ListBucketsInput, ListBucketsOutput, Owner,
        PutBucketCorsInput, PutBucketCorsOutput,
    },
};

use super::Service;
use crate::{
    auth::Identity,
    buckets::{Bucket, Made, Removed},
    cors,
    errors::{invalid_argument, invalid_request, no_such_bucket, not_implemented, of_cluster, refuse},
    head::Addressing,
    parameters::check_acl,
    request::Request,
    times::timestamp,
};

/// The region for which S3 keeps its original behavior: an empty location, and an idempotent CreateBucket.
const FIRST_REGION: &str = "us-east-1";
const REGION_BYTES_MAX: usize = 64;
/// Buckets in one page of ListBuckets, as on AWS.
const PAGE_BUCKETS_MAX: usize = 10_000;

/// The region that CreateBucket names. It is a label: it is stored and shown, and does not affect placement.
fn requested_region(request: &Request, configuration: Option<CreateBucketConfiguration>) -> S3Result<Option<String>> {
    let CreateBucketConfiguration { bucket, location, location_constraint } = configuration.unwrap_or_default();
    // The protocol library skips elements that it does not know.
    if bucket.is_some() || location.is_some() || memchr::memmem::find(&request.document(), b"<Tag>").is_some() {
        return Err(not_implemented("CreateBucket supports only LocationConstraint, not directory buckets or tags."));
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
        let user = &request.user.name;
        check_acl(&request.head)?;
        // Only a bucket's owner can write to it, so all three settings mean the same.
        let known = ["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"];
        if let Some(ownership) = input.object_ownership.filter(|ownership| !known.contains(&ownership.as_str())) {
            let (ownership, known) = (ownership.as_str(), known.join(", "));
            return Err(invalid_argument(format!("Invalid x-amz-object-ownership `{ownership}`: expected {known}.")));
        }
        let region = requested_region(request, input.create_bucket_configuration)?;
        self.check_host(request, &input.bucket).await?;
        let lease = self.gateway.ledger.take().await.map_err(of_cluster)?;
        let id = lease.tag();
        // No data is written under a bucket's id. An unfinished creation has a record of its own.
        lease.settle();
        match self.gateway.buckets.create(&input.bucket, user, region.as_deref(), id).await.map_err(of_cluster)? {
            Made::Now(_) => {}
            Made::Before(bucket) if bucket.owner == *user => {
                if region.is_some_and(|region| region != FIRST_REGION) || self.region(&bucket).await? != FIRST_REGION {
                    return Err(refuse(S3ErrorCode::BucketAlreadyOwnedByYou, "You already own this bucket."));
                }
            }
            Made::Before(_) => {
                return Err(refuse(S3ErrorCode::BucketAlreadyExists, "The requested bucket name is not available."));
            }
            Made::TooMany => return Err(refuse(S3ErrorCode::TooManyBuckets, "A user may own at most 1000 buckets.")),
        }
        Ok(CreateBucketOutput { location: Some(format!("/{}", input.bucket)) })
    }

    /// Under a domain that is not configured, `PUT /KEY` to `BUCKET.DOMAIN` looks like CreateBucket. Refuses the
    /// request if the host name begins with another bucket of the user.
    async fn check_host(&self, request: &Request, name: &str) -> S3Result<()> {
        let Addressing::UnknownHost(host) = &request.head.addressing else { return Ok(()) };
        let buckets = self.gateway.buckets.list(Some(&request.user.name)).await.map_err(of_cluster)?;
        let others = buckets.iter().filter(|bucket| bucket.name != name);
        match others.filter_map(|bucket| host.strip_prefix(&bucket.name)?.strip_prefix('.')).next() {
            Some(domain) => Err(invalid_request(format!(
                "The host name {host} begins with the name of a bucket. Start the gateway with `--domain {domain}` \
                 for virtual-hosted-style requests, or with `--domain {host}` if this is the gateway's own name."
            ))),
            None => Ok(()),
        }
    }

    /// The bucket as it is stored now, bypassing the cache.
    async fn bucket_now(&self, request: &Request, name: &str) -> S3Result<Bucket> {
        self.gateway.buckets.look(name).await.map_err(of_cluster)?;
        self.gateway.bucket(name, &request.user.name).await
    }

    async fn region(&self, bucket: &Bucket) -> S3Result<String> {
        let stored = self.gateway.buckets.region(bucket).await.map_err(of_cluster)?;
        Ok(stored.unwrap_or_else(|| self.gateway.settings.region.clone()))
    }

    pub(super) async fn stat_bucket(&self, request: &Request, input: HeadBucketInput) -> S3Result<HeadBucketOutput> {
        let region = self.region(&self.bucket_now(request, &input.bucket).await?).await?;
        Ok(HeadBucketOutput { bucket_region: Some(region), ..HeadBucketOutput::default() })
    }

    pub(super) async fn bucket_location(
        &self,
        request: &Request,
        input: GetBucketLocationInput,
    ) -> S3Result<GetBucketLocationOutput> {
        let region = self.region(&self.bucket_now(request, &input.bucket).await?).await?;
        Ok(GetBucketLocationOutput { location_constraint: (region != FIRST_REGION).then(|| region.into()) })
    }

    pub(super) async fn bucket_versioning(
        &self,
        request: &Request,
        input: GetBucketVersioningInput,
    ) -> S3Result<GetBucketVersioningOutput> {
        self.bucket_now(request, &input.bucket).await?;
        Ok(GetBucketVersioningOutput::default())
    }

    pub(super) async fn read_cors(
        &self,
        request: &Request,
        input: GetBucketCorsInput,
    ) -> S3Result<GetBucketCorsOutput> {
        self.bucket_now(request, &input.bucket).await?;
        let rules = self.gateway.cors_rules(&input.bucket).await.map_err(of_cluster)?;
        if rules.is_empty() {
            return Err(refuse(S3ErrorCode::NoSuchCORSConfiguration, "The bucket has no CORS configuration."));
        }
        Ok(GetBucketCorsOutput { cors_rules: Some(rules.into_iter().map(Into::into).collect()) })
    }

    pub(super) async fn write_cors(
        &self,
        request: &Request,
        input: PutBucketCorsInput,
    ) -> S3Result<PutBucketCorsOutput> {
        if request.document().len() > cors::DOCUMENT_BYTES_MAX {
            return Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, "A CORS configuration may have at most 64 KiB."));
        }
        self.replace_cors(request, &input.bucket, &cors::rules_of(input.cors_configuration.cors_rules)?).await?;
        Ok(PutBucketCorsOutput::default())
    }

    pub(super) async fn remove_cors(
        &self,
        request: &Request,
        input: DeleteBucketCorsInput,
    ) -> S3Result<DeleteBucketCorsOutput> {
        self.replace_cors(request, &input.bucket, &[]).await?;
        Ok(DeleteBucketCorsOutput::default())
    }

    async fn replace_cors(&self, request: &Request, name: &str, rules: &[cors::Rule]) -> S3Result<()> {
        let bucket = self.bucket_now(request, name).await?;
        match self.gateway.buckets.index(&bucket).set_cors_rules(rules).await {
            Err(error) if error.kind == client::ErrorKind::NotFound => Err(no_such_bucket()),
            outcome => outcome.map_err(of_cluster),
        }
    }

    pub(super) async fn all_buckets(&self, request: &Request, input: ListBucketsInput) -> S3Result<ListBucketsOutput> {
        let limit = input.max_buckets.map_or(Some(PAGE_BUCKETS_MAX), |limit| usize::try_from(limit).ok());
        let limit = (limit.filter(|limit| (1..=PAGE_BUCKETS_MAX).contains(limit)))
            .ok_or_else(|| invalid_argument("max-buckets must be between 1 and 10000."))?;
        let mut buckets = self.gateway.buckets.list(Some(&request.user.name)).await.map_err(of_cluster)?;
        let regions = self.gateway.buckets.regions().await.map_err(of_cluster)?;
        let region = |bucket: &Bucket| regions.get(&bucket.id).unwrap_or(&self.gateway.settings.region).clone();
        let prefix = input.prefix.clone().unwrap_or_default();
        let after = input.continuation_token.unwrap_or_default();
        buckets.retain(|bucket| bucket.name.starts_with(&prefix) && bucket.name > after);
        buckets.retain(|bucket| input.bucket_region.as_ref().is_none_or(|wanted| *wanted == region(bucket)));
        let more = buckets.len() > limit;
        buckets.truncate(limit);
        let continuation_token = buckets.last().filter(|_| more).map(|bucket| bucket.name.clone());
        let shown = buckets.into_iter().map(|bucket| s3s::dto::Bucket {
            bucket_region: Some(region(&bucket)),
            creation_date: Some(timestamp(bucket.created_ms)),
            name: Some(bucket.name),
        });
        let (buckets, owner) = (Some(shown.collect()), Some(owner(&request.user)));
        Ok(ListBucketsOutput { buckets, continuation_token, owner, prefix: input.prefix })
    }

    pub(super) async fn remove_bucket(
        &self,
        request: &Request,
        input: DeleteBucketInput,
    ) -> S3Result<DeleteBucketOutput> {
        let bucket = self.bucket_now(request, &input.bucket).await?;
        let is_empty = {
            let query = crate::index::ListingQuery { items_max: 1, ..crate::index::ListingQuery::default() };
            self.gateway.list(&input.bucket, &request.user.name, &query).await?.items.is_empty()
        };
        let not_empty = || refuse(S3ErrorCode::BucketNotEmpty, "The bucket you tried to delete is not empty");
        if !is_empty {
            return Err(not_empty());
        }
        // Incomplete multipart uploads do not prevent the removal.
        self.abort_all(&bucket).await?;
        let lease = self.gateway.ledger.take().await.map_err(of_cluster)?;
        let removed = self.gateway.buckets.remove(&input.bucket, lease.tag()).await.map_err(of_cluster)?;
        lease.settle();
        match removed {
            Removed::Done => Ok(DeleteBucketOutput::default()),
            Removed::Missing => Err(no_such_bucket()),
            Removed::NotEmpty => Err(not_empty()),
            Removed::Disturbed => {
                let sentence = "A conflicting conditional operation is currently in progress against this resource.";
                Err(refuse(S3ErrorCode::OperationAborted, sentence))
            }
        }
    }

    async fn abort_all(&self, bucket: &Bucket) -> S3Result<()> {
        let index = self.gateway.buckets.index(bucket);
        for shard in index.shards() {
            let mut after = Vec::new();
            loop {
                let found = index.uploads(shard, b"", &after, PAGE_ITEMS_MAX).await;
                let (uploads, more) = match found {
                    Err(error) if error.kind == client::ErrorKind::NotFound => break,
                    found => found.map_err(of_cluster)?,
                };
                for upload in &uploads {
                    let change = Change::Abort { key: upload.key.clone(), upload: upload.id };
                    self.gateway.change(bucket, &upload.key, &change).await?;
                }
                match uploads.last() {
                    Some(last) if more => after = upload_key(&last.key, last.id),
                    _ => break,
                }
            }
        }
        Ok(())
    }
}

/// How a user is shown.
pub(super) fn owner(user: &Identity) -> Owner {
    Owner { display_name: Some(user.display_name.clone()), id: Some(user.name.clone()) }
}
