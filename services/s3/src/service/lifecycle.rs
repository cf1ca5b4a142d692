//! The lifecycle configuration of a bucket.

use client::classes::s3_index::encode;
use s3_http::errors::{invalid_argument, no_such_bucket, refuse};
use s3_store::{
    attributes::STANDARD,
    buckets::SettingsChange,
    lifecycle::{Configuration, Pass, SETTING},
    objects::records::random,
    storage_classes::BUILT_IN,
};
use s3s::{S3ErrorCode, S3Result, dto};

use super::Service;
use crate::{
    errors::{of_cluster, of_store},
    lifecycle,
    request::Request,
};

/// Bytes of the stored lifecycle rules of a bucket. Gateways read them with the bucket.
const STORED_BYTES_MAX: usize = 512 << 10;
const SKIP_SMALL: &str = "all_storage_classes_128K";
const MOVE_ALL: &str = "varies_by_storage_class";

fn minimum_size(rules: &Configuration) -> Option<dto::TransitionDefaultMinimumObjectSize> {
    Some(dto::TransitionDefaultMinimumObjectSize::from_static(if rules.skips_small_objects {
        SKIP_SMALL
    } else {
        MOVE_ALL
    }))
}

impl Service {
    pub(super) async fn read_lifecycle(
        &self,
        request: &Request,
        _: dto::GetBucketLifecycleConfigurationInput,
    ) -> S3Result<dto::GetBucketLifecycleConfigurationOutput> {
        let bucket = self.bucket(request).await?;
        let missing =
            || refuse(S3ErrorCode::NoSuchLifecycleConfiguration, "The bucket has no lifecycle configuration.");
        let stored = bucket.lifecycle().map_err(of_cluster)?.ok_or_else(missing)?;
        Ok(dto::GetBucketLifecycleConfigurationOutput {
            rules: Some(stored.rules.iter().map(lifecycle::show).collect()),
            transition_default_minimum_object_size: minimum_size(stored),
        })
    }

    pub(super) async fn write_lifecycle(
        &self,
        request: &Request,
        input: dto::PutBucketLifecycleConfigurationInput,
    ) -> S3Result<dto::PutBucketLifecycleConfigurationOutput> {
        let generation = random().map_err(of_cluster)?;
        let rules =
            lifecycle::parse(input.lifecycle_configuration.map(|all| all.rules).unwrap_or_default(), generation)?;
        let skips_small_objects = match input.transition_default_minimum_object_size.as_ref().map(|size| size.as_str())
        {
            None | Some(MOVE_ALL) => false,
            Some(SKIP_SMALL) => true,
            Some(other) => {
                return Err(invalid_argument(format!(
                    "Invalid minimum object size `{other}`: expected {SKIP_SMALL} or {MOVE_ALL}."
                )));
            }
        };
        let mut classes = std::collections::BTreeSet::new();
        for rule in &rules {
            classes.extend(rule.transitions.iter().map(|(_, class)| class.clone()));
            classes.extend(rule.noncurrent_transitions.iter().map(|(_, class)| class.clone()));
        }
        // Objects return to STANDARD only from the operator's own classes, which have no order.
        if classes.contains(STANDARD) {
            let options = self.gateway.storage.options.read().await.map_err(of_cluster)?;
            if options.storage_classes.keys().all(|class| BUILT_IN.contains(&class.as_str())) {
                let message = "A transition cannot move objects from a storage class of AWS to STANDARD.";
                return Err(refuse(S3ErrorCode::InvalidStorageClass, message));
            }
        }
        for class in classes {
            self.gateway.storage.pool_of(Some(&class)).await.map_err(of_store)?;
        }
        let configuration = Configuration { generation, rules, skips_small_objects };
        let stored = encode(&configuration);
        if stored.len() > STORED_BYTES_MAX {
            return Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, "The lifecycle rules have more than 512 KiB."));
        }
        let (buckets, bucket) = (
            &self.gateway.storage.buckets,
            self.gateway.storage.converted(&*self.bucket(request).await?).await.map_err(of_store)?,
        );
        let pass = Pass { bucket: bucket.name.clone(), id: bucket.id, generation, after: String::new() };
        let task = Some(encode(&pass));
        let change = SettingsChange { values: vec![(SETTING, Some(stored))], unchanged: &[], task };
        if !buckets.change_settings(&bucket, change, request).await.map_err(of_cluster)? {
            return Err(no_such_bucket());
        }
        Ok(dto::PutBucketLifecycleConfigurationOutput {
            transition_default_minimum_object_size: minimum_size(&configuration),
        })
    }

    pub(super) async fn remove_lifecycle(
        &self,
        request: &Request,
        _: dto::DeleteBucketLifecycleInput,
    ) -> S3Result<dto::DeleteBucketLifecycleOutput> {
        self.gateway
            .storage
            .set_setting(&*self.bucket(request).await?, SETTING, None, request)
            .await
            .map_err(of_store)?;
        Ok(dto::DeleteBucketLifecycleOutput {})
    }
}
