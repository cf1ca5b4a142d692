//! Dashboard sessions. A session is a signed cookie, so it survives a manager failover. The monitors store which
//! sessions were ended by signing out.
//!
//! The cookie is `SUBJECT:EXPIRY:OUTER:INNER`. Both signatures use a key derived from the cluster key. The outer one is
//! checked first, so that forged cookies cause no requests to the monitors. The inner one also covers the password's hash,
//! the S3 secret or the identity provider's settings, so changing those ends the sessions.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::http::{HeaderMap, header};
use client::{Cluster, ClusterClock, ClusterKey, DashboardRole, DashboardUser, Result};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::subject::Subject;
use crate::{
    inquiries::within,
    shared_state::{MONITORS_DEADLINE, lock, ticks},
    sign_in::{AccessKey, Account, Credential, Directory, IdentityProvider},
};

const COOKIE: &str = "ika_session";
/// A working day.
const SESSION_SECONDS: u64 = 12 * 3600;
/// Separates this key from other keys that are derived from the cluster key.
const PURPOSE: &[u8] = b"ika dashboard session 2";
/// Cookies of our name that are checked; a browser sends one.
const COOKIES_MAX: usize = 4;
/// How long the OSDs may take to return an S3 key.
const KEY_LOOKUP_DEADLINE: Duration = Duration::from_secs(10);
/// How often cached accounts are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Signed-out sessions of S3 users in each of 32 lists. An overflow also ends the older sessions of that list's users.
const SIGN_OUTS_MAX: usize = 256;

/// The sessions that have been ended, by their expiry. Once the list is full, all older sessions have ended too.
#[derive(Debug, Default)]
struct SignOuts(BTreeSet<u64>);

impl SignOuts {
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
    subject: Subject,
    expires_ms: u64,
    inner: Vec<u8>,
}

/// A user that may have sessions.
#[derive(Clone)]
pub(super) struct Holder {
    pub account: Account,
    subject: Subject,
    /// What the inner signature covers.
    secret: Vec<u8>,
}

impl Holder {
    pub fn federated(role: DashboardRole, name: String, provider: &dyn IdentityProvider) -> Self {
        let subject = Subject::Federated(role, name.clone());
        Self {
            account: Account { name, credential: Credential::IdToken(role) },
            subject,
            secret: provider.fingerprint(),
        }
    }
}

impl From<DashboardUser> for Holder {
    fn from(user: DashboardUser) -> Self {
        let (subject, secret) = (Subject::User(user.name.clone()), user.password.fingerprint().to_vec());
        Self { account: Account { name: user.name, credential: Credential::Password(user.role) }, subject, secret }
    }
}

struct Signer(Hmac<Sha256>);

impl Signer {
    fn new(key: &ClusterKey) -> Self {
        let hmac = |key: &[u8]| Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        Self(hmac(&hmac(&key.0).chain_update(PURPOSE).finalize().into_bytes()))
    }

    fn sign(&self, subject: &Subject, expires_ms: u64, secret: &[u8]) -> Hmac<Sha256> {
        self.0.clone().chain_update(format!("{subject}:{expires_ms}:")).chain_update(secret)
    }

    /// No subject begins with a colon, so this is never the signature of a session.
    fn derive(&self, text: &[u8]) -> Hmac<Sha256> {
        self.0.clone().chain_update(":").chain_update(text)
    }

    fn issue(&self, subject: &Subject, secret: &[u8], now_ms: u64) -> String {
        let expires_ms = now_ms + SESSION_SECONDS * 1000;
        let sign = |secret| hex::encode(self.sign(subject, expires_ms, secret).finalize().into_bytes());
        format!("{subject}:{expires_ms}:{}:{}", sign(b""), sign(secret))
    }

    fn claim(&self, value: &str) -> Option<Claim> {
        let [subject, expires, outer, inner] = value.splitn(4, ':').collect::<Vec<_>>()[..] else { return None };
        let subject = Some(subject).filter(|subject| !subject.is_empty())?.parse().ok()?;
        let expires_ms = expires.parse().ok()?;
        self.sign(&subject, expires_ms, b"").verify_slice(&hex::decode(outer).ok()?).ok()?;
        Some(Claim { subject, expires_ms, inner: hex::decode(inner).ok()? })
    }

    fn admits(&self, claim: &Claim, secret: &[u8], now_ms: u64) -> bool {
        // A session from the future was issued while a clock was ahead. The minute allows for another manager's reading.
        (now_ms + 1..=now_ms + (SESSION_SECONDS + 60) * 1000).contains(&claim.expires_ms)
            && self.sign(&claim.subject, claim.expires_ms, secret).verify_slice(&claim.inner).is_ok()
    }
}

/// The values of the cookies with this name.
pub(super) fn cookie_values<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let pairs = cookies.flat_map(|all| all.split(';'));
    pairs.filter_map(move |pair| pair.trim().strip_prefix(name)?.strip_prefix('=')).take(COOKIES_MAX)
}

/// Checks sessions against cached accounts, so that open pages keep working while the monitors are unreachable. S3 users
/// are not cached.
pub(crate) struct Accounts {
    cluster: Cluster,
    clock: ClusterClock,
    signer: Signer,
    is_https: bool,
    directory: Option<Arc<dyn Directory>>,
    cached: Mutex<BTreeMap<Subject, Holder>>,
    /// By `config-key`.
    sign_outs: Mutex<BTreeMap<String, SignOuts>>,
}

impl Accounts {
    pub(super) fn new(
        cluster: Cluster,
        clock: ClusterClock,
        key: &ClusterKey,
        is_https: bool,
        directory: Option<Arc<dyn Directory>>,
    ) -> Self {
        let (signer, cached, sign_outs) = (Signer::new(key), Mutex::default(), Mutex::default());
        Self { cluster, clock, signer, is_https, directory, cached, sign_outs }
    }

    /// The cluster time by which credentials expire.
    pub(super) fn now_ms(&self) -> u64 {
        self.clock.now().latest_ms()
    }

    /// A secret that every manager of this cluster computes alike, as 64 hexadecimal digits.
    pub(super) fn derive(&self, text: &str) -> String {
        hex::encode(self.signer.derive(text.as_bytes()).finalize().into_bytes())
    }

    /// Compares with [`Self::derive`] in constant time.
    pub(super) fn is_derived(&self, text: &str, given: &str) -> bool {
        hex::decode(given).is_ok_and(|given| self.signer.derive(text.as_bytes()).verify_slice(&given).is_ok())
    }

    pub(super) async fn dashboard_user(&self, name: &str) -> Result<Option<DashboardUser>> {
        within(MONITORS_DEADLINE, self.cluster.dashboard_user(name)).await
    }

    pub(super) async fn identity_provider(&self) -> Result<Option<Arc<dyn IdentityProvider>>> {
        let Some(directory) = &self.directory else { return Ok(None) };
        within(MONITORS_DEADLINE, directory.identity_provider(&self.cluster)).await
    }

    async fn key_holder(&self, id: &str) -> Result<Option<Holder>> {
        let Some(directory) = &self.directory else { return Ok(None) };
        let found = within(KEY_LOOKUP_DEADLINE, directory.key_holder(&self.cluster, id)).await?;
        Ok(found.map(|(name, secret)| Holder {
            subject: Subject::AccessKey(id.to_owned()),
            secret: secret.clone().into_bytes(),
            account: Account { name, credential: Credential::AccessKey(AccessKey { id: id.to_owned(), secret }) },
        }))
    }

    /// The holder of an S3 key, if `secret` is the key's secret. The comparison takes constant time.
    pub(super) async fn check_key(&self, id: &str, secret: &str) -> Result<Option<Holder>> {
        let given = self.signer.derive(secret.as_bytes()).finalize();
        Ok(self.key_holder(id).await?.filter(|holder| self.signer.derive(&holder.secret).finalize() == given))
    }

    /// Reads an account and its sign-outs from the cluster.
    async fn read(&self, subject: &Subject) -> Result<Option<Holder>> {
        let holder = match subject {
            Subject::User(name) => self.dashboard_user(name).await?.map(Holder::from),
            Subject::AccessKey(id) => self.key_holder(id).await?,
            Subject::Federated(role, name) => {
                self.identity_provider().await?.map(|provider| Holder::federated(*role, name.clone(), &*provider))
            }
        };
        if holder.is_some() {
            within(MONITORS_DEADLINE, self.merge_sign_outs(subject)).await?;
        }
        match holder.clone().filter(|holder| holder.account.role().is_some()) {
            Some(holder) => lock(&self.cached).insert(subject.clone(), holder),
            None => lock(&self.cached).remove(subject),
        };
        Ok(holder)
    }

    /// Gives this manager and the monitors the sign-outs that only the other has.
    async fn merge_sign_outs(&self, subject: &Subject) -> Result<()> {
        let key = subject.sign_outs_key();
        let merge = |stored: Option<BTreeSet<u64>>| {
            let mut sign_outs = lock(&self.sign_outs);
            let known = sign_outs.entry(key.to_string()).or_default();
            known.extend(stored.into_iter().flatten());
            Ok(Some(known.0.clone()).filter(|merged| !merged.is_empty()))
        };
        self.cluster.record(key.clone()).update(merge).await.map(drop)
    }

    /// Ends a request's session. After an error, it has ended only on this manager until the monitors reply again.
    pub(super) async fn sign_out(&self, headers: &HeaderMap) -> Result<()> {
        let Some(claim) = self.claim(headers) else { return Ok(()) };
        lock(&self.sign_outs).entry(claim.subject.sign_outs_key().to_string()).or_default().extend([claim.expires_ms]);
        within(MONITORS_DEADLINE, self.merge_sign_outs(&claim.subject)).await
    }

    /// Keeps the cached accounts up to date.
    pub async fn refresh(&self) -> Infallible {
        let mut interval = ticks(REFRESH_INTERVAL);
        loop {
            interval.tick().await;
            let subjects: Vec<Subject> = lock(&self.cached).keys().cloned().collect();
            for subject in subjects {
                if let Err(error) = self.read(&subject).await {
                    tracing::info!(%error, %subject, "cannot read a dashboard account");
                }
            }
        }
    }

    pub(super) fn claim(&self, headers: &HeaderMap) -> Option<Claim> {
        cookie_values(headers, COOKIE).find_map(|value| self.signer.claim(value))
    }

    fn admitted(&self, claim: &Claim, holder: Option<Holder>) -> Option<Account> {
        let key = claim.subject.sign_outs_key().to_string();
        let has_ended = lock(&self.sign_outs).get(&key).is_some_and(|ended| ended.covers(claim.expires_ms));
        let holder = holder.filter(|holder| !has_ended && self.signer.admits(claim, &holder.secret, self.now_ms()));
        holder.map(|holder| holder.account)
    }

    /// The user of a session, by the cached account.
    pub(super) fn cached_user(&self, claim: &Claim) -> Option<Account> {
        let holder = lock(&self.cached).get(&claim.subject).cloned();
        self.admitted(claim, holder)
    }

    /// The user of a request's session. With `is_fresh`, the cached account is not trusted.
    pub(super) async fn user(&self, headers: &HeaderMap, is_fresh: bool) -> Result<Option<Account>> {
        let Some(claim) = self.claim(headers) else { return Ok(None) };
        match self.cached_user(&claim) {
            Some(account) if !is_fresh => Ok(Some(account)),
            _ => Ok(self.admitted(&claim, self.read(&claim.subject).await?)),
        }
    }

    /// The value of `Set-Cookie` that starts a session for this user, or ends the session.
    pub(super) fn cookie(&self, holder: Option<&Holder>) -> String {
        let value = holder.map(|holder| self.signer.issue(&holder.subject, &holder.secret, self.now_ms()));
        let (age, secure) = (holder.map_or(0, |_| SESSION_SECONDS), if self.is_https { "; Secure" } else { "" });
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
        let (signer, password) = (Signer::new(&ClusterKey([1; 32])), *b"correct horse");
        let ada = Subject::User("ada".to_owned());
        let value = signer.issue(&ada, &password, 1000);
        let (claim, end_ms) = (signer.claim(&value).unwrap(), 1000 + 12 * 3600 * 1000);
        assert!(signer.admits(&claim, &password, 1001) && signer.admits(&claim, &password, end_ms - 1));
        assert!(!signer.admits(&claim, &password, end_ms));
        assert!(!signer.admits(&signer.claim(&signer.issue(&ada, &password, 100_000)).unwrap(), &password, 1000));
        assert!(!signer.admits(&claim, b"another horse", 1001));
        assert!(Signer::new(&ClusterKey([2; 32])).claim(&value).is_none());
        let (other_user, later) = (value.replacen("ada", "admin", 1), value.replacen(":4", ":5", 1));
        let as_key = format!("s3/{value}");
        for forged in ["", ":::", "ada:9999999999999::", "ada:9é:é:é", &other_user, &later, &as_key] {
            assert!(signer.claim(forged).is_none(), "{forged}");
        }
    }
}
