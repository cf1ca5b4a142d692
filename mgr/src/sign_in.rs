//! Who is signed in, and the ways to sign in that the manager is given: S3 access keys and an identity provider.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use client::{Cluster, DashboardRole, Result};

/// An S3 access key with its secret.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessKey {
    /// The half that requests name.
    pub id: String,
    /// The half that signs requests.
    pub secret: String,
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccessKey({})", self.id)
    }
}

/// How a user has signed in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Credential {
    /// A dashboard user's password.
    Password(DashboardRole),
    /// An ID token of the identity provider.
    IdToken(DashboardRole),
    /// An S3 user's key, which gives no access to the cluster.
    AccessKey(AccessKey),
}

/// A signed-in user.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Account {
    /// The name that pages show. It is unique only among users with the same kind of credential.
    pub name: String,
    /// How the user has signed in.
    pub credential: Credential,
}

impl Account {
    /// `None` for an S3 user.
    pub fn role(&self) -> Option<DashboardRole> {
        match self.credential {
            Credential::Password(role) | Credential::IdToken(role) => Some(role),
            Credential::AccessKey(_) => None,
        }
    }
}

/// The form in the audit log. An identity provider chooses its names freely, so they are quoted.
impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.credential {
            Credential::Password(_) => write!(f, "user {}", self.name),
            Credential::IdToken(_) => write!(f, "OIDC user {:?}", self.name),
            Credential::AccessKey(key) => write!(f, "S3 user {} (key {})", self.name, key.id),
        }
    }
}

/// The secrets of one sign-in at an identity provider.
#[non_exhaustive]
pub struct Attempt {
    /// Ties the provider's redirect to the browser that began the attempt.
    pub state: String,
    /// Ties the ID token to the attempt.
    pub nonce: String,
    /// The PKCE code verifier of RFC 7636.
    pub verifier: String,
    /// This manager's callback address.
    pub redirect_uri: String,
}

/// An OpenID Connect provider.
#[async_trait]
pub trait IdentityProvider: Send + Sync {
    /// Changes whenever the provider's settings do, which ends its users' sessions.
    fn fingerprint(&self) -> Vec<u8>;

    /// The address to which the browser goes to sign in.
    async fn authorization_url(&self, attempt: &Attempt) -> Result<String>;

    /// Exchanges an authorization code for the user's name and role. `now_ms` is the cluster time.
    async fn redeem(&self, attempt: &Attempt, code: &str, now_ms: u64) -> Result<(String, DashboardRole)>;
}

/// Knows the users that have no dashboard password.
#[async_trait]
pub trait Directory: Send + Sync + fmt::Debug {
    /// The name of the S3 user with this access key, and the key's secret. `None` if the key cannot be used.
    async fn key_holder(&self, cluster: &Cluster, access_key: &str) -> Result<Option<(String, String)>>;

    /// The identity provider, if one is configured.
    async fn identity_provider(&self, cluster: &Cluster) -> Result<Option<Arc<dyn IdentityProvider>>>;
}
