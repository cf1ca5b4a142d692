//! `ika server --restore`: fills a new server from a backup of `all` before its gateway starts (decision 0570).
//!
//! Files in the cluster directory say whether a restore has begun or ended, so that a later start needs neither the
//! remote nor a quorum to know. The cluster itself records how far the restore is.
//!
//! The option can therefore stay in a service's command line. A server that has served without the option refuses it.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use cli_backup::ServerRestore;
use client::{Cluster, ErrorKind};
use local::hosts::{HostRole, Server};
use s3::Administration;

use super::{provisioning::Pending, root_user, settings::Settings};
use crate::{
    arguments,
    local_cluster::{print, say},
};

const BEGUN_FILE: &str = "restore-begun";
const FINISHED_FILE: &str = "restore-finished";
/// How long a new metadata server may take to register.
const MDS_WAIT_MAX: Duration = Duration::from_mins(5);

/// A restore that this start must begin or continue.
pub(super) struct Restore(ServerRestore);

impl Restore {
    /// Checks the remote and the space before the server creates anything. `None` if there is nothing to restore.
    pub async fn prepare(arguments: &arguments::server::Server) -> Result<Option<Self>> {
        let has = |name: &str| arguments.directories.iter().any(|directory| directory.join(name).exists());
        if has(FINISHED_FILE) {
            return Ok(None);
        }
        let Some((location, passphrase_file)) = arguments.restore.as_ref().zip(arguments.passphrase_file.as_ref())
        else {
            return arguments.directories.iter().try_for_each(|path| Self::check_finished(path)).map(|()| None);
        };
        let ca_file = arguments.restore_ca_file.as_deref();
        let prepare = ServerRestore::prepare(location, passphrase_file, ca_file, arguments.restore_backup.as_deref());
        let restore = Box::pin(prepare).await.context("read the backup for --restore")?;
        if !has("ika.toml")
            && let Some(warning) = restore.plan().check_space(local::total_free_bytes(&arguments.directories)?)?
        {
            say(&format!("warning: {warning}"));
        }
        Ok(Some(Self(restore)))
    }

    /// Refuses a directory whose restore has begun and not ended. A lost cluster directory gets these files back only
    /// when the server is opened.
    pub fn check_finished(directory: &Path) -> Result<()> {
        ensure!(
            !directory.join(BEGUN_FILE).exists() || directory.join(FINISHED_FILE).exists(),
            "the restore of this server is unfinished; start it with --restore again"
        );
        Ok(())
    }

    /// Refuses a server that has served before. Call it before the server changes anything.
    pub fn check_unused(server: &Server) -> Result<()> {
        let directory = server.directory();
        let is_new = !directory.join("ika.toml").exists() || directory.join(BEGUN_FILE).exists();
        ensure!(
            is_new || server.is_first_start()?,
            "{} holds a server that was not restored, and --restore never overwrites one; omit the option, or name an \
             empty directory",
            directory.display()
        );
        Ok(())
    }

    /// Gives the server its roles, and keeps the gateway and the dashboard from starting. Call before the agent runs.
    /// Returns `false` if the restore has finished meanwhile.
    pub async fn begin(&self, server: &Server) -> Result<bool> {
        if server.directory().join(FINISHED_FILE).exists() {
            return Ok(false);
        }
        server.set_marker(BEGUN_FILE).await?;
        server.hold(HostRole::S3)?;
        server.hold(HostRole::Mgr)?;
        if self.0.plan().has_file_systems() {
            server.add_role(HostRole::Mds)?;
        }
        server.enable_services(&server.connect().await?).await.map(|()| true)
    }

    /// Restores while the agent runs, and then lets the services start.
    pub async fn finish(&self, server: &Server, settings: &Settings) -> Result<()> {
        let admin = server.connect().await?;
        if self.0.plan().has_file_systems() {
            let waiting = tokio::time::timeout(MDS_WAIT_MAX, ServerRestore::wait_for_mds(&admin));
            let logs = server.directory().join("log");
            waiting.await.with_context(|| format!("no metadata server has started; see {}", logs.display()))??;
        }
        if let Err(error) = Box::pin(self.0.run(&admin, &say)).await {
            bail!("{error}; the next start with --restore continues the restore");
        }
        let s3 = Administration::open(admin.clone()).await.context("open the S3 pools")?;
        s3.prepare_unused_tables().await.context("prepare the tables of S3")?;
        remove_replaced_password(&admin, server.directory()).await?;
        match s3.users().user(root_user::S3_USER).await {
            Err(error) if error.kind != ErrorKind::NotFound => return Err(error.into()),
            // The backup is of a cluster that was not a server.
            Err(_) if settings.credentials.is_none() => {
                print(&root_user::generate(&admin, &s3, server.directory()).await?)?;
            }
            _ => {}
        }
        server.set_marker(FINISHED_FILE).await?;
        match Pending::hold_services(server, settings)? {
            Some(pending) => pending.finish().await,
            None => [HostRole::Mgr, HostRole::S3].into_iter().try_for_each(|role| server.release(role)),
        }
    }
}

/// Removes the file with the dashboard's generated password if the backup has replaced that password.
async fn remove_replaced_password(admin: &Cluster, directory: &Path) -> Result<()> {
    let path = directory.join(root_user::PASSWORD_FILE);
    if !path.exists() {
        return Ok(());
    }
    let generated = client::read_text_file(&path)?;
    if admin.dashboard_password().await?.is_some_and(|hash| hash.matches(generated.trim())) {
        return Ok(());
    }
    say("the dashboard has its passwords from the backup; `ika dashboard password` sets a new one");
    fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))
}

#[cfg(test)]
#[test]
fn only_a_restore_that_has_begun_and_not_ended_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    Restore::check_finished(directory.path()).unwrap();
    fs::write(directory.path().join(BEGUN_FILE), "").unwrap();
    Restore::check_finished(directory.path()).unwrap_err();
    fs::write(directory.path().join(FINISHED_FILE), "").unwrap();
    Restore::check_finished(directory.path()).unwrap();
}
