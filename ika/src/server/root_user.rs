//! The first user of a server: the S3 user `root`, and an administrator of the dashboard.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use client::{Cluster, DashboardRole, DashboardUser, ErrorKind, PasswordHash, records::ROOT_USER};
use s3::{Administration, GivenKey};

use crate::local_cluster::{row, say};

pub(super) const S3_USER: &str = "root";
pub(super) const PASSWORD_FILE: &str = "dashboard-password";

/// `IKA_ROOT_USER` and `IKA_ROOT_PASSWORD`, or their aliases.
pub(super) struct Credentials {
    variables: [&'static str; 2],
    name: String,
    password: String,
}

impl Credentials {
    /// Accepts only what both S3 and the dashboard accept.
    pub fn new(variables: [&'static str; 2], name: String, password: String) -> Result<Self> {
        let [name_variable, password_variable] = variables;
        ensure!(
            (3..=64).contains(&name.len())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte)),
            "invalid {name_variable} {name:?}: expected 3 to 64 letters, digits or characters of -_.@"
        );
        ensure!(
            (8..=128).contains(&password.len()) && password.bytes().all(|byte| matches!(byte, b' '..=b'~')),
            "invalid {password_variable}: expected 8 to 128 printable ASCII characters"
        );
        Ok(Self { variables, name, password })
    }

    /// The variables that gave the name and the password.
    pub fn variables(&self) -> [&'static str; 2] {
        self.variables
    }

    pub fn has_minio_names(&self) -> bool {
        self.variables[0].starts_with("MINIO_")
    }

    /// Makes these the root user's credentials, and ends the previous ones. Unchanged credentials need no write, so a
    /// full server starts too. An interrupted change is completed by the next call.
    pub async fn apply(&self, admin: &Cluster, s3: &Administration, directory: &Path) -> Result<()> {
        // The record has the last `IKA_ROOT_USER`, so that its key ends when the variable changes.
        let (users, previous) = (s3.users(), admin.record(ROOT_USER).text().await?);
        let existing = s3.active_key(&self.name).await?;
        let is_current = existing.is_some_and(|key| key.user == S3_USER && key.secret == self.password);
        if is_current && previous.as_ref() == Some(&self.name) {
            return match s3.hide_root_secret(&self.name).await {
                // The operator needs the gateway to free space.
                Err(error) if error.kind == ErrorKind::Full && users.key(&self.name).await?.is_some() => {
                    say(&format!("warning: the root user's secret stays in the pools until a later start: {error}"));
                    Ok(())
                }
                outcome => outcome.context("move the root user's secret to the monitors"),
            };
        }
        // Inactive keys and those of IAM users count too. Their holder must not become an administrator.
        let holder = s3.access_keys().await?.into_iter().find(|key| key.access_key == self.name);
        if let Some(key) = holder.filter(|key| key.account != S3_USER || key.iam_user.is_some()) {
            let user = key.iam_user.unwrap_or(key.account);
            bail!(client::Error::exists(format!("invalid {}: user {user} has that access key", self.variables[0])));
        }
        if let Some(previous) = previous.as_deref().filter(|previous| *previous != self.name) {
            admin.remove_dashboard_user(previous).await?;
        }
        end_generated_password(admin, directory).await?;
        admin.set_dashboard_user_role(&self.name, DashboardRole::Admin).await?;
        admin.set_dashboard_user_password(&self.name, &PasswordHash::of(&self.password)?).await?;
        match users.create(S3_USER).await {
            Err(error) if error.kind != ErrorKind::Exists => return Err(error.into()),
            _ => s3.set_admin(S3_USER, true).await?,
        }
        for key in users.keys(S3_USER).await? {
            if key.access == self.name || Some(&key.access) == previous.as_ref() {
                users.remove_key(&key.access).await?;
            }
        }
        admin.record(ROOT_USER).set_text(self.name.clone()).await?;
        let key = GivenKey { access: Some(self.name.clone()), secret: Some(self.password.clone()) };
        s3.add_root_key(S3_USER, key).await.context("create the root user's key")
    }
}

/// Makes the dashboard's generated password invalid, unless the operator has changed it. The user keeps a password that is
/// stored nowhere, because a start generates a missing one again.
async fn end_generated_password(admin: &Cluster, directory: &Path) -> Result<()> {
    let path = directory.join(PASSWORD_FILE);
    if !path.try_exists().with_context(|| format!("find {}", path.display()))? {
        return Ok(());
    }
    let generated = client::read_text_file(&path)?;
    if admin.dashboard_password().await?.is_some_and(|hash| hash.matches(generated.trim())) {
        admin.set_dashboard_password(&PasswordHash::generate()?.1).await?;
    }
    std::fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))
}

/// Creates the root user with a random key unless it has one, and returns the text that shows its credentials.
pub(super) async fn generate(admin: &Cluster, s3: &Administration, directory: &Path) -> Result<String> {
    let (_, key) = s3.provide_user(S3_USER).await.context("create the root user")?;
    s3.set_admin(S3_USER, true).await?;
    admin.record(ROOT_USER).provide(&key.access).await?;
    let mut text = format!("The root user has these keys; `ika s3 env --user {S3_USER}` shows them again.\n");
    row(&mut text, "access key", &key.access);
    row(&mut text, "secret key", &key.secret);
    let (user, password) = (DashboardUser::DEFAULT_NAME, directory.join(PASSWORD_FILE));
    if password.exists() {
        row(&mut text, "dashboard", format_args!("user {user}; the password is in {}", password.display()));
    }
    Ok(text)
}
