//! Named dashboard users and their roles.

use std::{fmt, str::FromStr};

use types::{Error, Result};

use super::{PASSWORD_KEY, PasswordHash};
use crate::{Cluster, CommandArguments};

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

fn password_key(name: &str) -> Result<String> {
    check_name(name)?;
    Ok(if name == DashboardUser::DEFAULT_NAME { PASSWORD_KEY.to_owned() } else { format!("{PASSWORD_KEY}/{name}") })
}

fn role_key(name: &str) -> Result<String> {
    check_name(name).map(|()| format!("mgr/dashboard/role/{name}"))
}

impl Cluster {
    /// The dashboard user of this name, or `None` if there is none.
    pub async fn dashboard_user(&self, name: &str) -> Result<Option<DashboardUser>> {
        let Some(password) = self.key_value(&password_key(name)?).await? else { return Ok(None) };
        let role = self.key_value(&role_key(name)?).await?.and_then(|role| role.parse().ok());
        let (role, password) = (role.unwrap_or(DashboardRole::ReadOnly), PasswordHash::parse(&password)?);
        Ok(Some(DashboardUser { name: name.to_owned(), role, password }))
    }

    /// All dashboard users, by name.
    pub async fn dashboard_users(&self) -> Result<Vec<DashboardUser>> {
        let keys: Vec<String> = self.command_as("config-key ls", CommandArguments::new()).await?;
        let names = keys.iter().filter_map(|key| match key.strip_prefix(PASSWORD_KEY)? {
            "" => Some(DashboardUser::DEFAULT_NAME),
            rest => rest.strip_prefix('/').filter(|name| check_name(name).is_ok()),
        });
        let mut users = Vec::new();
        for name in names.collect::<std::collections::BTreeSet<_>>() {
            users.extend(self.dashboard_user(name).await?);
        }
        Ok(users)
    }

    /// Sets the role of a user. Set it before the first password: the user exists from the moment it has a password.
    pub async fn set_dashboard_user_role(&self, name: &str, role: DashboardRole) -> Result<()> {
        self.set_key_value(&role_key(name)?, role.to_string()).await
    }

    /// Sets the password of a user, which ends the user's sessions within seconds.
    pub async fn set_dashboard_user_password(&self, name: &str, hash: &PasswordHash) -> Result<()> {
        self.set_key_value(&password_key(name)?, hash.to_text()).await
    }

    /// Removes a user, which ends the user's sessions within seconds.
    pub async fn remove_dashboard_user(&self, name: &str) -> Result<()> {
        for key in [password_key(name)?, role_key(name)?] {
            self.command("config-key rm", CommandArguments::from([("key".to_owned(), key)]), "").await?;
        }
        Ok(())
    }
}
