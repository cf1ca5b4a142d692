//! Named dashboard users and their roles.

use std::{fmt, str::FromStr};

use records::{DASHBOARD_PASSWORD, DASHBOARD_ROLE, Key};
use types::{Error, Result};

use super::PasswordHash;
use crate::Cluster;

const NAME_BYTES_MAX: usize = 64;

/// What a dashboard user may do.
///
/// ```
/// assert_eq!("read-only".parse::<client::DashboardRole>()?, client::DashboardRole::ReadOnly);
/// # Ok::<(), client::Error>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DashboardRole {
    /// Sees the state of the cluster, but no stored data and no secrets.
    ReadOnly,
    /// May also change the cluster, and read and write S3 objects.
    Admin,
}

impl fmt::Display for DashboardRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReadOnly => "read-only",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for DashboardRole {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let role = [Self::ReadOnly, Self::Admin].into_iter().find(|role| role.to_string() == text);
        role.ok_or_else(|| Error::invalid(format!("invalid role `{text}`: expected read-only or admin")))
    }
}

/// A dashboard account, as [`Cluster::dashboard_user`] returns it.
///
/// ```
/// assert_eq!(client::DashboardUser::DEFAULT_NAME, "admin");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DashboardUser {
    /// The name to sign in with.
    pub name: String,
    /// What the user may do.
    pub role: DashboardRole,
    /// The hash of the user's password.
    pub password: PasswordHash,
}

impl DashboardUser {
    /// The user that signs in when no name is given.
    pub const DEFAULT_NAME: &str = "admin";
}

fn check_name(name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid user name `{}`: expected 1 to {NAME_BYTES_MAX} letters, digits or characters of `._-@`",
        name.escape_debug()
    )))
}

fn password_key(name: &str) -> Result<Key> {
    check_name(name)?;
    Ok(if name == DashboardUser::DEFAULT_NAME { DASHBOARD_PASSWORD.into() } else { DASHBOARD_PASSWORD.of(name) })
}

fn role_key(name: &str) -> Result<Key> {
    check_name(name).map(|()| DASHBOARD_ROLE.of(name))
}

impl Cluster {
    /// The dashboard user of this name, or `None` if there is none.
    pub async fn dashboard_user(&self, name: &str) -> Result<Option<DashboardUser>> {
        let Some(password) = self.record(password_key(name)?).text().await? else { return Ok(None) };
        let role = self.record(role_key(name)?).text().await?.and_then(|role| role.parse().ok());
        let (role, password) = (role.unwrap_or(DashboardRole::ReadOnly), PasswordHash::parse(&password)?);
        Ok(Some(DashboardUser { name: name.to_owned(), role, password }))
    }

    /// All dashboard users, by name.
    pub async fn dashboard_users(&self) -> Result<Vec<DashboardUser>> {
        let mut names = std::collections::BTreeSet::from_iter(self.record_names(DASHBOARD_PASSWORD).await?);
        names.insert(DashboardUser::DEFAULT_NAME.to_owned());
        let mut users = Vec::new();
        for name in names.iter().filter(|name| check_name(name).is_ok()) {
            users.extend(self.dashboard_user(name).await?);
        }
        Ok(users)
    }

    /// Sets the role of a user. Set it before the first password: the user exists from the moment it has a password.
    pub async fn set_dashboard_user_role(&self, name: &str, role: DashboardRole) -> Result<()> {
        self.record(role_key(name)?).set_text(role.to_string()).await
    }

    /// Sets the password of a user, which ends the user's sessions within seconds.
    pub async fn set_dashboard_user_password(&self, name: &str, hash: &PasswordHash) -> Result<()> {
        self.record(password_key(name)?).set_text(hash.to_text()).await
    }

    /// Removes a user, which ends the user's sessions within seconds.
    pub async fn remove_dashboard_user(&self, name: &str) -> Result<()> {
        self.record(password_key(name)?).remove().await?;
        self.record(role_key(name)?).remove().await
    }
}
