//! The users that sign in without a dashboard password.

use std::sync::Arc;

use async_trait::async_trait;
use client::{Cluster, Result};
use mgr::sign_in::{Directory, IdentityProvider};
use s3::Administration;

use crate::{Services, oidc::Settings};

#[async_trait]
impl Directory for Services {
    async fn key_holder(&self, cluster: &Cluster, access_key: &str) -> Result<Option<(String, String)>> {
        let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(None) };
        Ok(s3.key_holder(access_key).await?.map(|(arn, secret)| (short_name(&arn), secret)))
    }

    async fn identity_provider(&self, cluster: &Cluster) -> Result<Option<Arc<dyn IdentityProvider>>> {
        Ok(Settings::load(cluster).await?.map(|settings| Arc::new(settings) as _))
    }
}

/// `ACCOUNT` for the root user of an account, and `ACCOUNT/USER` for an IAM user.
fn short_name(arn: &str) -> String {
    let (account, resource) = arn.trim_start_matches("arn:aws:iam::").split_once(':').unwrap_or((arn, ""));
    resource.rsplit_once('/').map_or_else(|| account.to_owned(), |(_, user)| format!("{account}/{user}"))
}
