//! Finds an S3 key as the AWS tools do, and renews a temporary one.
//!
//! The order is: the variables with a key, a web identity, the profile in the shared files, the container endpoint, and
//! the instance metadata. Unlike the AWS tools, this reads a profile or the instance metadata only if the
//! operator has selected it: a remote stores its key, which must not be a personal one by accident.
//!
//! A profile that uses SSO, `credential_process`, or `role_arn` without a web identity is refused. A profile without a
//! key sets only the region.

mod profile;
mod role;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use profile::Profile;
use role::Role;
use telemetry::clock::wall_clock_milliseconds;
use tokio::sync::Mutex;
use types::{Error, Result};

use crate::s3_client::Credentials;

/// How often a key without an expiry is looked up again.
const LOOKUP_INTERVAL_MS: u64 = 15 * 60_000;
/// The shortest time between two attempts to renew a key that is still valid.
const RENEWAL_PAUSE_MS: u64 = 10_000;

/// The variables that select a key. An empty variable counts as unset.
struct Environment(BTreeMap<String, String>);

enum Source {
    Fixed(Credentials),
    Role(Role),
}

impl Environment {
    fn of_process() -> Self {
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let names = names.filter(|name| name.starts_with("AWS_") || name == "HOME");
        Self(names.filter_map(|name| std::env::var(&name).ok().map(|value| (name, value))).collect())
    }

    /// Drops a line end, such as the CR that a shell keeps from a file with CRLF.
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim_end_matches(['\r', '\n'])).filter(|value| !value.is_empty())
    }

    fn region(&self) -> Option<&str> {
        self.get("AWS_REGION").or(self.get("AWS_DEFAULT_REGION"))
    }

    /// The first source that is configured, and the region that goes with it. Sends no request.
    fn find(&self) -> Result<(Source, Option<String>)> {
        let region = self.region().map(str::to_owned);
        let variables = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        if let Some(key) = fixed_key(variables, |name| self.get(name))? {
            return Ok((Source::Fixed(key), region));
        }
        if let Some(token_file) = self.get("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let arn = self.get("AWS_ROLE_ARN");
            let arn = arn.ok_or_else(|| Error::invalid("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN"))?;
            let role = Role::web_identity(self, region.as_deref(), token_file, arn, self.get("AWS_ROLE_SESSION_NAME"))?;
            return Ok((Source::Role(role), region));
        }
        let profile = Profile::read(self)?;
        let region = region.or(profile.get("region").map(str::to_owned));
        if let Some(source) = profile.source(self, region.as_deref())? {
            return Ok((source, region));
        }
        // As in the AWS tools, a profile without a key may serve only to set the region of a role.
        let role = match Role::container(self)? {
            Some(role) => Some(role),
            None => Role::instance(self)?,
        };
        let missing = || {
            let in_profile = self.get("AWS_PROFILE").map_or_else(
                || "AWS_PROFILE".to_owned(),
                |name| format!("aws_access_key_id and aws_secret_access_key in the profile `{name}`"),
            );
            Error::invalid(format!(
                "an S3 remote needs a key; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or {in_profile}, or \
                 AWS_EC2_METADATA_DISABLED=false for the role of this instance"
            ))
        };
        Ok((Source::Role(role.ok_or_else(missing)?), region))
    }
}

/// `names` are those of the access key, the secret key and the session token.
fn fixed_key<'a>(names: [&str; 3], get: impl Fn(&str) -> Option<&'a str>) -> Result<Option<Credentials>> {
    match names.map(|name| get(name).map(str::to_owned)) {
        [Some(access_key), Some(secret_key), session_token] => {
            Ok(Some(Credentials { access_key, secret_key, session_token }))
        }
        [None, None, _] => Ok(None),
        _ => Err(Error::invalid(format!("an S3 key needs both {} and {}", names[0], names[1]))),
    }
}

/// What the environment of this process offers.
#[non_exhaustive]
pub struct Found {
    /// `None` for a role, whose keys expire. [`crate::s3_client::S3Client::with_credential_chain`] obtains those.
    pub key: Option<Credentials>,
    pub region: Option<String>,
}

/// Fails with `Invalid` if no source is configured. Sends no request.
pub fn find() -> Result<Found> {
    let (source, region) = Environment::of_process().find()?;
    Ok(Found { key: if let Source::Fixed(key) = source { Some(key) } else { None }, region })
}

struct Cached {
    key: Credentials,
    renewal_ms: u64,
    expiry_ms: u64,
}

/// The current key of this process.
pub(crate) struct Chain {
    environment: Environment,
    cached: Mutex<Option<Cached>>,
}

impl Chain {
    pub fn of_process() -> Self {
        Self { environment: Environment::of_process(), cached: Mutex::default() }
    }

    pub async fn key(&self) -> Result<Credentials> {
        self.key_at(wall_clock_milliseconds()).await
    }

    /// Renews a key after half its lifetime, and keeps it until its expiry if that fails.
    async fn key_at(&self, now_ms: u64) -> Result<Credentials> {
        let mut cached = self.cached.lock().await;
        if let Some(current) = cached.as_ref().filter(|current| now_ms < current.renewal_ms) {
            return Ok(current.key.clone());
        }
        let (key, expiry_ms, renewal_ms) = match self.obtain(now_ms).await {
            Ok((key, expiry_ms)) => (key, expiry_ms, now_ms + expiry_ms.saturating_sub(now_ms) / 2),
            Err(error) => {
                let Some(old) = cached.as_ref().filter(|old| now_ms < old.expiry_ms) else { return Err(error) };
                tracing::warn!(%error, "cannot renew the S3 key");
                (old.key.clone(), old.expiry_ms, old.expiry_ms.min(now_ms + RENEWAL_PAUSE_MS))
            }
        };
        *cached = Some(Cached { key: key.clone(), renewal_ms, expiry_ms });
        Ok(key)
    }

    /// A key and its expiry.
    async fn obtain(&self, now_ms: u64) -> Result<(Credentials, u64)> {
        match self.environment.find()?.0 {
            Source::Fixed(key) => Ok((key, now_ms + 2 * LOOKUP_INTERVAL_MS)),
            Source::Role(role) => role.obtain().await.map_err(|error| error.context("get a temporary S3 key")),
        }
    }
}

/// Reads a file with settings or a token. `None` if it does not exist.
fn read_small_file(path: &str) -> Result<Option<String>> {
    use std::io::{ErrorKind, Read};

    const BYTES_MAX: u64 = 1 << 20;
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::invalid(format!("read {path}: {error}"))),
        Ok(length) if length as u64 > BYTES_MAX => Err(Error::invalid(format!("{path} exceeds {BYTES_MAX} bytes"))),
        Ok(_) => types::decode_text(&bytes).map(Some).map_err(|error| error.context(path)),
    }
}
