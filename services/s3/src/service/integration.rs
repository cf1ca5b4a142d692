//! Operations on a bucket's website, notification and logging configurations.

use bytes::Bytes;
use s3_http::errors::{access_denied, invalid_argument, not_implemented, refuse};
use s3_policy::{Caller, Context, account_name, parse_arn};
use s3s::{S3ErrorCode, S3Result, dto};

use super::Service;
use crate::{
    access::{
        context::of_caller,
        settings::{self, AccessSettings},
    },
    errors::of_cluster,
    notifications,
    request::Request,
    website,
};

const DOCUMENT_BYTES_MAX: usize = 60 << 10;
/// Leaves room for the generated part of a log object's key.
const LOG_PREFIX_BYTES_MAX: usize = 512;

fn stored(configuration: &impl s3s::xml::Serialize) -> S3Result<Option<Bytes>> {
    match settings::encode_document(configuration)? {
        bytes if bytes.len() <= DOCUMENT_BYTES_MAX => Ok(Some(bytes)),
        _ => Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, "The configuration may have at most 60 KiB.")),
    }
}

impl Service {
    pub(super) async fn read_website(
        &self,
        request: &Request,
        _: dto::GetBucketWebsiteInput,
    ) -> S3Result<dto::GetBucketWebsiteOutput> {
        let dto::WebsiteConfiguration { error_document, index_document, redirect_all_requests_to, routing_rules } =
            self.access_settings(request).await?.website.clone().ok_or_else(website::no_website)?;
        Ok(dto::GetBucketWebsiteOutput { error_document, index_document, redirect_all_requests_to, routing_rules })
    }

    pub(super) async fn write_website(
        &self,
        request: &Request,
        input: dto::PutBucketWebsiteInput,
    ) -> S3Result<dto::PutBucketWebsiteOutput> {
        website::check(&input.website_configuration)?;
        self.store_setting(request, settings::WEBSITE, stored(&input.website_configuration)?).await
    }

    pub(super) async fn remove_website(
        &self,
        request: &Request,
        _: dto::DeleteBucketWebsiteInput,
    ) -> S3Result<dto::DeleteBucketWebsiteOutput> {
        self.store_setting(request, settings::WEBSITE, None).await
    }

    pub(super) async fn read_notifications(
        &self,
        request: &Request,
        _: dto::GetBucketNotificationConfigurationInput,
    ) -> S3Result<dto::GetBucketNotificationConfigurationOutput> {
        let configuration = self.access_settings(request).await?.notification.clone();
        let topic_configurations = configuration.and_then(|configuration| configuration.topic_configurations);
        Ok(dto::GetBucketNotificationConfigurationOutput { topic_configurations, ..Default::default() })
    }

    pub(super) async fn write_notifications(
        &self,
        request: &Request,
        input: dto::PutBucketNotificationConfigurationInput,
    ) -> S3Result<dto::PutBucketNotificationConfigurationOutput> {
        let mut configuration = input.notification_configuration;
        notifications::complete(&mut configuration)?;
        let Some(rules) = &configuration.topic_configurations else {
            return self.store_setting(request, settings::NOTIFICATION, None).await;
        };
        for rule in rules {
            self.check_topic(request, &rule.topic_arn).await?;
        }
        self.store_setting(request, settings::NOTIFICATION, stored(&configuration)?).await
    }

    /// The topic must exist, and either the caller or S3 on behalf of the bucket must be allowed to publish to it.
    async fn check_topic(&self, request: &Request, arn: &str) -> S3Result<()> {
        let missing = || invalid_argument(format!("The topic `{arn}` does not exist."));
        let accounts = &self.gateway.storage.accounts;
        let arn = &accounts.by_name(arn).await.map_err(of_cluster)?;
        let (_, account, _) = parse_arn(arn).ok_or_else(missing)?;
        let account = &accounts.load(account).await.map_err(of_cluster)?.account;
        let (bucket, caller) = (self.bucket(request).await?, &*request.user.caller);
        let (service, mut of_service) = (Caller::service("s3.amazonaws.com"), Context::default());
        service.describe(&mut of_service);
        let owner = accounts.load(&bucket.owner).await.map_err(of_cluster)?;
        let askers = [(caller, of_caller(caller, &request.head, &request.exchange)), (&service, of_service)];
        let may_publish = askers.into_iter().any(|(caller, mut context)| {
            context.add("aws:SourceArn", format!("arn:aws:s3:::{}", bucket.name));
            context.add("aws:SourceAccount", &bucket.owner);
            owner.account.add_number_to(&mut context);
            account.permits_on_topic(caller, "sns:Publish", arn, &context)
        });
        if !may_publish {
            return Err(access_denied(format!("Neither the caller nor s3.amazonaws.com may publish to `{arn}`.")));
        }
        account.topic(arn).map(drop).ok_or_else(missing)
    }

    pub(super) async fn read_logging(
        &self,
        request: &Request,
        _: dto::GetBucketLoggingInput,
    ) -> S3Result<dto::GetBucketLoggingOutput> {
        let mut logging_enabled = self.access_settings(request).await?.logging.clone();
        let grants = logging_enabled.iter_mut().flat_map(|target| &mut target.target_grants).flatten();
        for id in grants.filter_map(|grant| grant.grantee.as_mut()?.id.as_mut()) {
            *id = account_name(id).to_owned();
        }
        Ok(dto::GetBucketLoggingOutput { logging_enabled })
    }

    pub(super) async fn write_logging(
        &self,
        request: &Request,
        input: dto::PutBucketLoggingInput,
    ) -> S3Result<dto::PutBucketLoggingOutput> {
        let mut status = input.bucket_logging_status;
        let Some(target) = &mut status.logging_enabled else {
            return self.store_setting(request, settings::LOGGING, None).await;
        };
        let simple =
            || dto::TargetObjectKeyFormat { partitioned_prefix: None, simple_prefix: Some(dto::SimplePrefix {}) };
        let format = target.target_object_key_format.get_or_insert_with(simple);
        let source = format.partitioned_prefix.as_ref().and_then(|prefix| prefix.partition_date_source.as_ref());
        if format.partitioned_prefix.is_some() == format.simple_prefix.is_some()
            || source.is_some_and(|source| !["EventTime", "DeliveryTime"].contains(&source.as_str()))
        {
            let message = "The key format must be SimplePrefix, or PartitionedPrefix by EventTime or DeliveryTime.";
            return Err(refuse(S3ErrorCode::MalformedXML, message));
        }
        if target.target_prefix.len() > LOG_PREFIX_BYTES_MAX {
            return Err(invalid_argument("The TargetPrefix may have at most 512 bytes."));
        }
        let bucket = self.gateway.log_target(&*self.bucket(request).await?, target).await?;
        if let Some(grants) = target.target_grants.take().filter(|grants| !grants.is_empty()) {
            // A gateway that knows no partitions would ignore the grants.
            if !self.gateway.storage.is_partitioned().await.map_err(of_cluster)? {
                return Err(not_implemented("TargetGrants need a finished upgrade of all gateways to release 4."));
            }
            target.target_grants = Some(self.bind_log_grants(grants, &bucket.access_settings()?.access).await?);
        }
        self.store_setting(request, settings::LOGGING, stored(&status)?).await
    }
}
