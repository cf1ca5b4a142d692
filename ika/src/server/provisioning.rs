//! What a server stores in its cluster before its gateway starts: bucket defaults, the root user and buckets.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result};
use client::{Cluster, ErrorKind};
use local::hosts::{HostRole, Server};
use s3::Administration;
use types::Release;

use super::{
    root_user::{self, Credentials},
    settings::Settings,
};
use crate::local_cluster::{print, say};

/// Leaves the operator two weeks in which an idle upload is only reported.
const UPLOAD_EXPIRY_DAYS: u32 = 30;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long the manager waits for the root user's credentials. After that, the operator needs it to find the cause.
const MANAGER_WAIT_MAX: Duration = Duration::from_secs(30);

/// Prepares a server that has never started its gateway. An interrupted call is completed by the next one.
pub(super) async fn set_up(admin: &Cluster, s3: &Administration, directory: &Path, settings: &Settings) -> Result<()> {
    // A converted or restored cluster has users, and keeps its defaults.
    if admin.map().daemons_support(Release::FIFTH) && s3.users().list().await?.is_empty() {
        s3.prepare_unused_tables().await.context("prepare the tables of S3")?;
        s3.let_new_buckets_own_uploads().await?;
        if admin.map().daemons_support(Release::SIXTH) {
            s3.set_upload_expiry_days(UPLOAD_EXPIRY_DAYS).await?;
            admin.command_line(&["config", "set", "global", map::IDLE_DISK_SLEEP, "true"], "").await?;
        }
        if settings.replaces_minio() && settings.cors_origins.is_none() {
            s3.set_default_cors_origins(&["*".to_owned()]).await?;
        }
    }
    let create_root = async || match &settings.credentials {
        Some(credentials) => apply_credentials(admin, s3, directory, credentials).await,
        None => print(&root_user::generate(admin, s3, directory).await?),
    };
    match create_root().await {
        // The record of an older gateway that was killed blocks the upgrade of S3, and no gateway runs yet to remove it.
        Err(error) if error.downcast_ref::<client::Error>().is_some_and(|error| error.kind == ErrorKind::Invalid) => {
            say("cleaning up after earlier gateways, which can take a minute");
            s3.collect(s3::Collection::GarbageAndHalfWritten).await.context("clean up after earlier gateways")?;
            create_root().await?;
        }
        outcome => outcome?,
    }
    apply_to_buckets(s3, settings).await
}

async fn apply_credentials(
    admin: &Cluster,
    s3: &Administration,
    directory: &Path,
    credentials: &Credentials,
) -> Result<()> {
    let [user, password] = credentials.variables();
    credentials.apply(admin, s3, directory).await.with_context(|| format!("apply {user} and {password}"))
}

/// Unchanged settings need no write, so a full server starts too.
async fn apply_to_buckets(s3: &Administration, settings: &Settings) -> Result<()> {
    if let Some(origins) = &settings.cors_origins {
        match s3.set_default_cors_origins(origins).await {
            // The upgrade gate can be raised only while the server runs.
            Err(error) if error.kind == ErrorKind::Invalid => {
                say(&format!("warning: cannot set the CORS origins: {error}"))
            }
            outcome => outcome.context("set the CORS origins")?,
        }
    }
    for bucket in &settings.buckets {
        let create = async {
            match s3.bucket_owner(bucket).await {
                Err(error) if error.kind == ErrorKind::NotFound => {}
                found => return found.map(drop),
            }
            let client = s3.as_user(root_user::S3_USER).await?;
            let created = client.create_bucket(bucket).await;
            created.and(client.close().await).map(|()| say(&format!("created bucket {bucket}")))
        };
        match create.await {
            // The operator needs the gateway to free space, and a running server to repair or recreate a lost user.
            Err(error) if matches!(error.kind, ErrorKind::Full | ErrorKind::Damaged | ErrorKind::NotFound) => {
                say(&format!("warning: cannot create bucket {bucket}: {error}"))
            }
            outcome => outcome.with_context(|| format!("create bucket {bucket}"))?,
        }
    }
    Ok(())
}

/// The settings of a later start. Until they are stored, neither the gateway nor the dashboard accepts an old password.
pub(super) struct Pending<'a> {
    server: &'a Server,
    settings: &'a Settings,
}

impl<'a> Pending<'a> {
    /// Call before the agent runs. `None` if there is nothing to store.
    pub fn hold_services(server: &'a Server, settings: &'a Settings) -> Result<Option<Self>> {
        if settings.credentials.is_none() && settings.buckets.is_empty() && settings.cors_origins.is_none() {
            return Ok(None);
        }
        server.hold(HostRole::S3)?;
        server.hold(HostRole::Mgr)?;
        Ok(Some(Self { server, settings }))
    }

    /// Retries until the cluster serves, and then lets the services start. Fails only if the cluster refuses a setting.
    pub async fn finish(self) -> Result<()> {
        let mut applying = Box::pin(self.apply_when_available());
        let outcome = tokio::time::timeout(MANAGER_WAIT_MAX, &mut applying).await;
        self.server.release(HostRole::Mgr)?;
        match outcome {
            Ok(outcome) => outcome?,
            Err(_) => {
                say("the gateway starts once the cluster has stored this start's settings; see `ika status`");
                applying.await?;
            }
        }
        self.server.release(HostRole::S3)
    }

    async fn has_lost_data(&self) -> bool {
        let Ok(admin) = self.server.connect().await else { return false };
        let map = admin.map();
        map.lost_pgs().next().is_some() || !map.renewed_pgs.is_empty()
    }

    async fn apply_when_available(&self) -> Result<()> {
        let mut interval = tokio::time::interval(RETRY_INTERVAL);
        loop {
            interval.tick().await;
            let attempt = async {
                let admin = self.server.connect().await?;
                let s3 = Administration::open(admin.clone()).await?;
                if let Some(credentials) = &self.settings.credentials {
                    apply_credentials(&admin, &s3, self.server.directory(), credentials).await?;
                }
                apply_to_buckets(&s3, self.settings).await
            };
            let Err(error) = attempt.await else { return Ok(()) };
            let kind = error.downcast_ref::<client::Error>().map(|error| error.kind);
            // `ika s3 repair` needs the running server.
            if matches!(kind, Some(ErrorKind::NotFound | ErrorKind::Damaged)) && self.has_lost_data().await {
                say(&format!(
                    "cannot store this start's settings: {error:#}; if S3 has lost metadata, run `ika s3 repair`"
                ));
                continue;
            }
            if matches!(kind, Some(ErrorKind::Exists | ErrorKind::Invalid | ErrorKind::Denied | ErrorKind::NotFound)) {
                return Err(error);
            }
            say(&format!("cannot store this start's settings yet: {error:#}"));
        }
    }
}
