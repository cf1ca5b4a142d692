//! Dashboard sessions. A session is a signed cookie, so it survives a manager failover. The monitors store which
//! sessions were ended by signing out.
//!
//! The cookie is `USER:EXPIRY:OUTER:INNER`. Both signatures use a key derived from the cluster key. The outer one is checked
//! first, so that forged cookies cause no requests to the monitors. The inner one also covers the password's hash, so
//! changing the password ends the user's sessions.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Mutex,
    time::Duration,
};

use axum::http::{HeaderMap, header};
use client::{Cluster, ClusterClock, ClusterKey, DashboardUser, Error, PasswordHash, Result};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::{
    inquiries::within,
    shared_state::{MONITORS_DEADLINE, lock},
};

const COOKIE: &str = "ika_session";
/// A working day.
const SESSION_SECONDS: u64 = 12 * 3600;
/// Separates this key from other keys that are derived from the cluster key.
const PURPOSE: &[u8] = b"ika dashboard session 2";
/// Cookies of our name that are checked; a browser sends one.
const COOKIES_MAX: usize = 4;
/// How often cached accounts are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The sign-outs that are stored for each user.
const SIGN_OUTS_MAX: usize = 256;

/// The sessions that a user has ended, by their expiry. Once the list is full, all older sessions have ended too.
#[derive(Debug, Default)]
struct SignOuts(BTreeSet<u64>);

impl SignOuts {
    fn key(user: &str) -> String {
        format!("mgr/dashboard/signed_out/{user}")
    }

    fn extend(&mut self, expiries_ms: impl IntoIterator<Item = u64>) {
        self.0.extend(expiries_ms);
        while self.0.len() > SIGN_OUTS_MAX {
            self.0.pop_first();
        }
    }

    fn covers(&self, expires_ms: u64) -> bool {
        self.0.contains(&expires_ms) || (self.0.len() == SIGN_OUTS_MAX && self.0.first() > Some(&expires_ms))
    }
}

/// A cookie with a valid outer signature.
#[derive(Debug, Clone)]
pub(super) struct Claim {
    user: String,
    expires_ms: u64,
    inner: Vec<u8>,
}

struct Signer(Hmac<Sha256>);

impl Signer {
    fn new(key: &ClusterKey) -> Self {
        let hmac = |key: &[u8]| Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        Self(hmac(&hmac(&key.0).chain_update(PURPOSE).finalize().into_bytes()))
    }

    fn sign(&self, user: &str, expires_ms: u64, password: &[u8]) -> Hmac<Sha256> {
        self.0.clone().chain_update(format!("{user}:{expires_ms}:")).chain_update(password)
    }

    fn issue(&self, user: &str, password: &PasswordHash, now_ms: u64) -> String {
        let expires_ms = now_ms + SESSION_SECONDS * 1000;
        let sign = |password| hex::encode(self.sign(user, expires_ms, password).finalize().into_bytes());
        format!("{user}:{expires_ms}:{}:{}", sign(b""), sign(password.fingerprint()))
    }

    fn claim(&self, value: &str) -> Option<Claim> {
        let [user, expires, outer, inner] = value.splitn(4, ':').collect::<Vec<_>>()[..] else { return None };
        let expires_ms = expires.parse().ok()?;
        self.sign(user, expires_ms, b"").verify_slice(&hex::decode(outer).ok()?).ok()?;
        Some(Claim { user: user.to_owned(), expires_ms, inner: hex::decode(inner).ok()? })
    }

    fn admits(&self, claim: &Claim, password: &PasswordHash, now_ms: u64) -> bool {
        // A session from the future was issued while a clock was ahead. The minute allows for another manager's reading.
        (now_ms + 1..=now_ms + (SESSION_SECONDS + 60) * 1000).contains(&claim.expires_ms)
            && self.sign(&claim.user, claim.expires_ms, password.fingerprint()).verify_slice(&claim.inner).is_ok()
    }
}

/// Checks sessions against cached accounts, so that open pages keep working while the monitors are unreachable.
pub(crate) struct Accounts {
    cluster: Cluster,
    clock: ClusterClock,
    signer: Signer,
    is_https: bool,
    cached: Mutex<BTreeMap<String, DashboardUser>>,
    sign_outs: Mutex<BTreeMap<String, SignOuts>>,
}

impl Accounts {
    pub(super) fn new(cluster: Cluster, clock: ClusterClock, key: &ClusterKey, is_https: bool) -> Self {
        Self {
            cluster,
            clock,
            signer: Signer::new(key),
            is_https,
            cached: Mutex::default(),
            sign_outs: Mutex::default(),
        }
    }

    /// Reads an account from the monitors.
    pub(super) async fn read(&self, name: &str) -> Result<Option<DashboardUser>> {
        let user = within(MONITORS_DEADLINE, self.cluster.dashboard_user(name)).await?;
        if user.is_some() {
            within(MONITORS_DEADLINE, self.merge_sign_outs(name)).await?;
        }
        match user.clone() {
            Some(user) => lock(&self.cached).insert(name.to_owned(), user),
            None => lock(&self.cached).remove(name),
        };
        Ok(user)
    }

    /// Gives this manager and the monitors the sign-outs that only the other has.
    async fn merge_sign_outs(&self, name: &str) -> Result<()> {
        let key = SignOuts::key(name);
        let text = self.cluster.key_value(&key).await?;
        let stored: BTreeSet<u64> = serde_json::from_str(text.as_deref().unwrap_or("[]"))
            .map_err(|error| Error::damaged(format!("invalid config-key {key}: {error}")))?;
        let merged = {
            let mut sign_outs = lock(&self.sign_outs);
            let known = sign_outs.entry(name.to_owned()).or_default();
            known.extend(stored.iter().copied());
            known.0.clone()
        };
        if merged == stored {
            Ok(())
        } else {
            self.cluster.set_key_value(&key, serde_json::json!(merged).to_string()).await
        }
    }

    /// Ends a request's session. After an error, it has ended only on this manager until the monitors reply again.
    pub(super) async fn sign_out(&self, headers: &HeaderMap) -> Result<()> {
        let Some(claim) = self.claim(headers) else { return Ok(()) };
        lock(&self.sign_outs).entry(claim.user.clone()).or_default().extend([claim.expires_ms]);
        self.read(&claim.user).await.map(drop)
    }

    /// Keeps the cached accounts up to date.
    pub async fn refresh(&self) -> Infallible {
        let mut interval = tokio::time::interval(REFRESH_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            let names: Vec<String> = lock(&self.cached).keys().cloned().collect();
            for name in names {
                if let Err(error) = self.read(&name).await {
                    tracing::info!(%error, name, "cannot read a dashboard account");
                }
            }
        }
    }

    pub(super) fn claim(&self, headers: &HeaderMap) -> Option<Claim> {
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let values = cookies
            .flat_map(|all| all.split(';'))
            .filter_map(|pair| pair.trim().strip_prefix(COOKIE)?.strip_prefix('='));
        values.take(COOKIES_MAX).find_map(|value| self.signer.claim(value))
    }

    /// The user of a session, by the cached account.
    pub(super) fn cached_user(&self, claim: &Claim) -> Option<DashboardUser> {
        if lock(&self.sign_outs).get(&claim.user).is_some_and(|ended| ended.covers(claim.expires_ms)) {
            return None;
        }
        let user = lock(&self.cached).get(&claim.user).cloned();
        user.filter(|user| self.signer.admits(claim, &user.password, self.clock.now().latest_ms()))
    }

    /// The user of a request's session. With `is_privileged`, the cached account is not trusted.
    pub(super) async fn user(&self, headers: &HeaderMap, is_privileged: bool) -> Result<Option<DashboardUser>> {
        let Some(claim) = self.claim(headers) else { return Ok(None) };
        if is_privileged || self.cached_user(&claim).is_none() {
            self.read(&claim.user).await?;
        }
        Ok(self.cached_user(&claim))
    }

    /// The value of `Set-Cookie` that starts a session for this user, or ends the session.
    pub(super) fn cookie(&self, user: Option<&DashboardUser>) -> String {
        let value = user.map(|user| self.signer.issue(&user.name, &user.password, self.clock.now().latest_ms()));
        let (age, secure) =
            (if user.is_some() { SESSION_SECONDS } else { 0 }, if self.is_https { "; Secure" } else { "" });
        format!("{COOKIE}={}; Path=/; HttpOnly; SameSite=Strict; Max-Age={age}{secure}", value.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_stays_ended_when_the_list_of_sign_outs_overflows() {
        let mut ended = SignOuts::default();
        ended.extend([10]);
        assert_eq!([9, 10, 11].map(|session| ended.covers(session)), [false, true, false]);
        ended.extend((20..).step_by(2).take(SIGN_OUTS_MAX));
        assert_eq!([10, 20, 21].map(|session| ended.covers(session)), [true, true, false]);
    }

    #[test]
    fn a_session_is_bound_to_its_user_time_cluster_and_password() {
        let (signer, password) = (Signer::new(&ClusterKey([1; 32])), PasswordHash::of("correct horse").unwrap());
        let value = signer.issue("ada", &password, 1000);
        let (claim, end_ms) = (signer.claim(&value).unwrap(), 1000 + 12 * 3600 * 1000);
        assert!(signer.admits(&claim, &password, 1001) && signer.admits(&claim, &password, end_ms - 1));
        assert!(!signer.admits(&claim, &password, end_ms));
        assert!(!signer.admits(&signer.claim(&signer.issue("ada", &password, 100_000)).unwrap(), &password, 1000));
        assert!(!signer.admits(&claim, &PasswordHash::of("another horse").unwrap(), 1001));
        assert!(Signer::new(&ClusterKey([2; 32])).claim(&value).is_none());
        let (other_user, later) = (value.replacen("ada", "admin", 1), value.replacen(":4", ":5", 1));
        for forged in ["", ":::", "ada:9999999999999::", "ada:9é:é:é", &other_user, &later] {
            assert!(signer.claim(forged).is_none(), "{forged}");
        }
    }
}
