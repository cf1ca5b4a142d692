//! The versioning and the object lock of buckets, and the retention and legal hold of versions.

use client::classes::s3_index::encode;
use s3_http::{
    errors::{busy, custom, not_implemented, refuse},
    times::timestamp,
};
use s3_store::{
    buckets::{BucketInfo, SettingsChange, VERSIONING, Versioning},
    lock::{Configuration, Mode, Period, hold_name},
    replication::{self, replica},
    storage::BEGINNINGS_MAX,
};
use s3s::{S3Error, S3ErrorCode, S3Result, dto};

use super::Service;
use crate::{
    access::Subject,
    errors::{of_cluster, of_store},
    lock::{self, lock_configuration, new_retention},
    request::Request,
};

fn malformed(message: &'static str) -> S3Error {
    refuse(S3ErrorCode::MalformedXML, message)
}

fn mode(mode: Option<&dto::ObjectLockRetentionMode>) -> S3Result<Mode> {
    mode.and_then(|mode| Mode::parse(mode.as_str())).ok_or_else(|| malformed("The Mode is GOVERNANCE or COMPLIANCE."))
}

fn default_retention(retention: dto::DefaultRetention) -> S3Result<(Mode, Period)> {
    let count = |count: i32, limit| {
        let message = "A default retention lasts between one day and 100 years.";
        let count = u16::try_from(count).ok().filter(|count| (1..=limit).contains(count));
        count.ok_or_else(|| custom("InvalidRetentionPeriod", hyper::StatusCode::BAD_REQUEST, message))
    };
    let mode = mode(retention.mode.as_ref())?;
    match (retention.days, retention.years) {
        (Some(days), None) => Ok((mode, Period::Days(count(days, 36_500)?))),
        (None, Some(years)) => Ok((mode, Period::Years(count(years, 100)?))),
        _ => Err(malformed("A default retention has either Days or Years.")),
    }
}

fn no_lock() -> S3Error {
    refuse(S3ErrorCode::NoSuchObjectLockConfiguration, "The object has no such object lock setting.")
}

impl Service {
    /// Stores the versioning or the object lock setting, if `check` accepts the other settings at that moment.
    async fn set_checked(
        &self,
        request: &Request,
        name: &str,
        value: bytes::Bytes,
        check: impl Fn(&BucketInfo) -> S3Result<()>,
    ) -> S3Result<()> {
        let bucket = self.bucket(request).await?;
        for _ in 0..BEGINNINGS_MAX {
            let bucket = self.gateway.storage.converted(&bucket).await.map_err(of_store)?;
            check(&bucket)?;
            let values = vec![(name, Some(value.clone()))];
            let unchanged = &[VERSIONING, s3_store::lock::SETTING, replication::SETTING];
            let change = SettingsChange { values, unchanged, task: None };
            if self.gateway.storage.buckets.change_settings(&bucket, change, request).await.map_err(of_cluster)? {
                return Ok(());
            }
        }
        Err(busy())
    }

    pub(super) async fn read_versioning(
        &self,
        request: &Request,
        _: dto::GetBucketVersioningInput,
    ) -> S3Result<dto::GetBucketVersioningOutput> {
        let knows_tokens = self.gateway.storage.cluster.map().daemons_support(types::Release::SEVENTH);
        request.set_reply_header(replica::HEADER, if knows_tokens { replica::WITH_CONTINUITY } else { "1" })?;
        let status = match self.bucket(request).await?.versioning() {
            Versioning::Never => None,
            Versioning::Enabled => Some("Enabled"),
            Versioning::Suspended => Some("Suspended"),
        };
        Ok(dto::GetBucketVersioningOutput {
            status: status.map(dto::BucketVersioningStatus::from_static),
            mfa_delete: None,
        })
    }

    pub(super) async fn write_versioning(
        &self,
        request: &Request,
        input: dto::PutBucketVersioningInput,
    ) -> S3Result<dto::PutBucketVersioningOutput> {
        let dto::VersioningConfiguration { mfa_delete, status } = input.versioning_configuration;
        if mfa_delete.is_some_and(|mfa| mfa.as_str() != "Disabled") {
            return Err(not_implemented("MFA delete is not supported."));
        }
        let versioning = match status.as_ref().map(dto::BucketVersioningStatus::as_str) {
            Some("Enabled") => Versioning::Enabled,
            Some("Suspended") => Versioning::Suspended,
            Some(_) => return Err(malformed("The Status is Enabled or Suspended.")),
            None => {
                return Err(refuse(S3ErrorCode::IllegalVersioningConfigurationException, "The Status is missing."));
            }
        };
        let check = |bucket: &BucketInfo| match bucket.setting(s3_store::lock::SETTING) {
            Some(_) if versioning != Versioning::Enabled => {
                Err(refuse(S3ErrorCode::InvalidBucketState, "A bucket with object lock cannot suspend versioning."))
            }
            _ if versioning != Versioning::Enabled && bucket.setting(replication::SETTING).is_some() => Err(refuse(
                S3ErrorCode::InvalidBucketState,
                "A bucket with replication rules cannot suspend versioning.",
            )),
            _ => Ok(()),
        };
        self.set_checked(request, VERSIONING, encode(&versioning), check).await?;
        Ok(dto::PutBucketVersioningOutput {})
    }

    pub(super) async fn read_lock(
        &self,
        request: &Request,
        _: dto::GetObjectLockConfigurationInput,
    ) -> S3Result<dto::GetObjectLockConfigurationOutput> {
        let stored: Option<Configuration> =
            self.bucket(request).await?.decoded(s3_store::lock::SETTING).map_err(of_cluster)?;
        let missing = || refuse(S3ErrorCode::ObjectLockConfigurationNotFoundError, "The bucket has no object lock.");
        let rule = stored.ok_or_else(missing)?.default.map(|(mode, period)| {
            let (days, years) = match period {
                Period::Days(days) => (Some(days.into()), None),
                Period::Years(years) => (None, Some(years.into())),
            };
            let mode = Some(dto::ObjectLockRetentionMode::from_static(mode.name()));
            dto::ObjectLockRule { default_retention: Some(dto::DefaultRetention { days, mode, years }) }
        });
        let object_lock_enabled = Some(dto::ObjectLockEnabled::from_static("Enabled"));
        let object_lock_configuration = Some(dto::ObjectLockConfiguration { object_lock_enabled, rule });
        Ok(dto::GetObjectLockConfigurationOutput { object_lock_configuration })
    }

    pub(super) async fn write_lock(
        &self,
        request: &Request,
        input: dto::PutObjectLockConfigurationInput,
    ) -> S3Result<dto::PutObjectLockConfigurationOutput> {
        let dto::ObjectLockConfiguration { object_lock_enabled, rule } =
            input.object_lock_configuration.unwrap_or_default();
        if object_lock_enabled.is_none_or(|enabled| enabled.as_str() != "Enabled") {
            return Err(malformed("ObjectLockEnabled must be Enabled. Object lock cannot be disabled."));
        }
        let default = rule.map(|rule| default_retention(rule.default_retention.unwrap_or_default())).transpose()?;
        let check = |bucket: &BucketInfo| match bucket.versioning() {
            Versioning::Enabled => Ok(()),
            _ => Err(refuse(S3ErrorCode::InvalidBucketState, "Object lock needs a bucket with versioning enabled.")),
        };
        self.set_checked(request, s3_store::lock::SETTING, encode(&Configuration { default }), check).await?;
        Ok(dto::PutObjectLockConfigurationOutput::default())
    }

    /// The lock of a version in a bucket that has object lock enabled.
    async fn lock_of(&self, request: &Request, key: &str, id: Option<&str>) -> S3Result<s3_store::lock::Lock> {
        let found = self.find(request, Subject::Target, key, id).await?;
        lock_configuration(&found.bucket).map(|_| found.version.lock)
    }

    pub(super) async fn read_retention(
        &self,
        request: &Request,
        input: dto::GetObjectRetentionInput,
    ) -> S3Result<dto::GetObjectRetentionOutput> {
        let kept =
            self.lock_of(request, &input.key, input.version_id.as_deref()).await?.retention.ok_or_else(no_lock)?;
        let mode = Some(dto::ObjectLockRetentionMode::from_static(kept.mode.name()));
        let retention = dto::ObjectLockRetention { mode, retain_until_date: Some(timestamp(kept.until_ms)) };
        Ok(dto::GetObjectRetentionOutput { retention: Some(retention) })
    }

    pub(super) async fn write_retention(
        &self,
        request: &Request,
        input: dto::PutObjectRetentionInput,
    ) -> S3Result<dto::PutObjectRetentionOutput> {
        let bucket = self.bucket(request).await?;
        let now_ms = self.gateway.storage.clock.now().earliest_ms();
        let document = input.retention.ok_or_else(|| malformed("The request has no Retention."))?;
        let updated = self.update_object(request, &input.key, input.version_id.as_deref(), None, |version| {
            lock_configuration(&bucket)?;
            let retention = match (&document.mode, document.retain_until_date.clone()) {
                (None, None) => None,
                (name, Some(until)) => Some(new_retention(mode(name.as_ref())?, until, now_ms)?),
                (Some(_), None) => return Err(malformed("A retention needs a RetainUntilDate.")),
            };
            version.lock.set_retention(retention, request.bypasses_governance(&input.key), now_ms).map_err(of_store)
        });
        updated.await.map(|_| dto::PutObjectRetentionOutput::default())
    }

    pub(super) async fn read_legal_hold(
        &self,
        request: &Request,
        input: dto::GetObjectLegalHoldInput,
    ) -> S3Result<dto::GetObjectLegalHoldOutput> {
        let is_on =
            self.lock_of(request, &input.key, input.version_id.as_deref()).await?.legal_hold.ok_or_else(no_lock)?;
        let status = Some(dto::ObjectLockLegalHoldStatus::from_static(hold_name(is_on)));
        Ok(dto::GetObjectLegalHoldOutput { legal_hold: Some(dto::ObjectLockLegalHold { status }) })
    }

    pub(super) async fn write_legal_hold(
        &self,
        request: &Request,
        input: dto::PutObjectLegalHoldInput,
    ) -> S3Result<dto::PutObjectLegalHoldOutput> {
        let bucket = self.bucket(request).await?;
        let is_on = input.legal_hold.and_then(|hold| lock::parse_hold(hold.status?.as_str()));
        let is_on = is_on.ok_or_else(|| malformed("The Status of a legal hold is ON or OFF."))?;
        let updated = self.update_object(request, &input.key, input.version_id.as_deref(), None, |version| {
            version.lock.legal_hold = Some(is_on);
            lock_configuration(&bucket).map(drop)
        });
        updated.await.map(|_| dto::PutObjectLegalHoldOutput::default())
    }
}
