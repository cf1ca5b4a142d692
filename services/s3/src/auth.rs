//! Authentication: which user signed a request, and whether the signature covers everything that the request asks for.
//!
//! After [`Keys::authenticate`], every `x-amz-*` header of the head is covered by the signature, and the signature's
//! own parameters are gone.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use client::ClusterClock;
use hyper::Method;
use s3_http::{
    errors::{access_denied, invalid_argument, refuse},
    head::Head,
    signature::{sigv2, sigv4},
    times::seconds,
};
use s3_policy::{AccountSettings, CLUSTER_ACCOUNT, Caller, Session, Subject};
use s3_store::{
    accounts::{Accounts, Stored},
    users::Users,
};
use s3s::{S3ErrorCode, S3Result};
use telemetry::clock::boot_clock_now;
use tokio::sync::OnceCell;
use types::Time;

use crate::{errors::of_cluster, iam::Tokens, key_refresh::RecentKeys, key_usage::KeyUsage, root_secret::RootSecret};

/// How long keys and IAM policies are cached, and so how long other gateways may miss a change.
pub(crate) const CACHE_LIFETIME: Duration = Duration::from_secs(5);
pub(crate) const TOKEN_HEADER: &str = "x-amz-security-token";
const ISSUE_SKEW_MS: u64 = 60_000;
/// Cached keys. The cache is cleared when it is full.
const CACHED_MAX: usize = 10_000;

/// How a request was signed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Signature {
    pub is_v4: bool,
    /// The value of the condition key `s3:authType`.
    pub place: &'static str,
    /// In seconds since 1970. SigV2 URLs and forms do not state it.
    pub signed_at: Option<i64>,
}

/// The sender of a request. The default is anonymous.
#[derive(Debug, Clone, Default)]
pub(crate) struct Identity {
    pub caller: Arc<Caller>,
    /// Of the caller's account.
    pub settings: AccountSettings,
    pub is_suspended: bool,
    pub signature: Option<Signature>,
    /// The permanent key that has signed the request.
    pub access_key: Option<Arc<str>>,
}

impl Identity {
    /// The name under which the sender's requests wait for admission. A role's sessions share that of their account.
    pub fn flow(&self) -> Arc<str> {
        self.access_key.clone().unwrap_or_else(|| self.caller.account.as_str().into())
    }
}

/// An identity with the secret of one access key.
#[derive(Clone)]
pub(crate) struct Credentials {
    identity: Identity,
    pub secret: String,
    issued_ms: u64,
    expires_ms: u64,
    /// `None` for temporary credentials.
    permanent_key: Option<Arc<str>>,
}

impl Credentials {
    /// The identity that the key would have. It proves nothing about a request.
    pub fn holder(&self) -> &Identity {
        &self.identity
    }
}

/// Values that are valid for [`CACHE_LIFETIME`], or until this gateway changes an account.
struct Cache<T>(Mutex<HashMap<String, Cached<T>>>);

/// The time and the generation before the value was loaded. The value is `None` if the load has failed.
type Cached<T> = (Time, u64, Arc<OnceCell<Option<T>>>);

impl<T: Clone> Cache<T> {
    /// Concurrent requests share one load. If it fails, each runs its own.
    async fn get(&self, key: &str, generation: u64, load: impl Future<Output = S3Result<T>>) -> S3Result<T> {
        let (now, lock) = (boot_clock_now(), || self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let cell = {
            let mut cache = lock();
            match cache.get(key) {
                Some((at, seen, cell)) if now.since(*at) < CACHE_LIFETIME && *seen == generation => Arc::clone(cell),
                _ => {
                    if cache.len() >= CACHED_MAX {
                        cache.clear();
                    }
                    let cell = Arc::default();
                    cache.insert(key.to_owned(), (now, generation, Arc::clone(&cell)));
                    cell
                }
            }
        };
        let (mut load, mut failure) = (std::pin::pin!(load), None);
        let shared = async { load.as_mut().await.map_err(|error| failure = Some(error)).ok() };
        if let Some(value) = cell.get_or_init(move || shared).await {
            return Ok(value.clone());
        }
        let Some(error) = failure else { return load.await };
        let mut cache = lock();
        if cache.get(key).is_some_and(|(.., stored)| Arc::ptr_eq(stored, &cell)) {
            cache.remove(key);
        }
        Err(error)
    }
}

fn cache_key(access_key: &str, token: Option<&str>) -> String {
    format!("{}/{access_key}/{}", access_key.len(), token.unwrap_or_default())
}

/// Looks up access keys and session tokens.
pub(crate) struct Keys {
    users: Users,
    accounts: Arc<Accounts>,
    clock: ClusterClock,
    pub tokens: Tokens,
    pub usage: KeyUsage,
    pub recent: RecentKeys,
    pub root_secret: RootSecret,
    credentials: Cache<Credentials>,
    display_names: Cache<String>,
}

impl Keys {
    pub fn new(users: Users, accounts: Arc<Accounts>, clock: ClusterClock) -> Self {
        let tokens = Tokens::new(users.object().clone());
        Self {
            users,
            accounts,
            clock,
            tokens,
            usage: KeyUsage::default(),
            recent: RecentKeys::default(),
            root_secret: RootSecret::default(),
            credentials: Cache(Mutex::default()),
            display_names: Cache(Mutex::default()),
        }
    }

    /// Call only after the signature has been verified.
    pub fn accept(
        &self,
        credentials: Credentials,
        is_v4: bool,
        place: &'static str,
        signed_at: Option<i64>,
    ) -> Identity {
        if let Some(key) = &credentials.permanent_key {
            self.usage.note(key, self.clock.now().now_ms());
            self.recent.note(key, boot_clock_now());
        }
        Identity {
            signature: Some(Signature { is_v4, place, signed_at }),
            access_key: credentials.permanent_key,
            ..credentials.identity
        }
    }

    pub async fn display_name(&self, account: &str) -> S3Result<String> {
        let load = async {
            let profile = self.users.profile(account).await.map_err(of_cluster)?;
            Ok(profile.display_name.unwrap_or_else(|| account.to_owned()))
        };
        self.display_names.get(account, 0, load).await
    }

    /// A session's identity with its current policies, and when its account was created. `None` when the account, the
    /// user or the role no longer exists.
    pub async fn identity(&self, session: &Session) -> client::Result<Option<(Identity, u64)>> {
        let own = match session.subject {
            Subject::User(_) => self.accounts.load(&session.account).await?,
            _ => self.accounts.without_users(&session.account, Duration::ZERO).await?,
        };
        self.identity_in(&own, session).await
    }

    async fn identity_in(&self, own: &Stored, session: &Session) -> client::Result<Option<(Identity, u64)>> {
        let name = &session.account;
        let (user, state, cluster) =
            tokio::try_join!(self.users.find(name), self.users.state(name), self.accounts.load(CLUSTER_ACCOUNT))?;
        let identity = |mut caller: Caller| {
            caller.incarnation = state.incarnation;
            Identity {
                caller: Arc::new(caller),
                settings: own.account.settings,
                is_suspended: state.is_suspended,
                signature: None,
                access_key: None,
            }
        };
        Ok(own.account.caller(session, &cluster.account).map(identity).zip(user.map(|user| user.created_ms)))
    }

    pub async fn credentials(&self, access_key: &str, token: Option<&str>) -> S3Result<Credentials> {
        let load = async {
            match token {
                None => self.permanent(access_key).await.map_err(of_cluster)?.ok_or_else(|| {
                    refuse(S3ErrorCode::InvalidAccessKeyId, "The access key does not exist or is inactive.")
                }),
                Some(token) => self.temporary(access_key, token).await.map_err(of_cluster)?.ok_or_else(|| {
                    refuse(S3ErrorCode::InvalidToken, "The session token is not valid for this access key.")
                }),
            }
        };
        let credentials = self.credentials.get(&cache_key(access_key, token), self.accounts.generation(), load).await?;
        let now_ms = self.clock.now().latest_ms();
        // A token from the future was issued during a step of the clock that has been undone.
        if credentials.expires_ms <= now_ms || credentials.issued_ms > now_ms + ISSUE_SKEW_MS {
            return Err(refuse(S3ErrorCode::ExpiredToken, "The session token has expired."));
        }
        Ok(credentials)
    }

    /// Reloads a permanent key, unless its cache entry is younger than `age`.
    pub async fn refresh(&self, access_key: &str, age: Duration) -> client::Result<()> {
        let (key, now, generation) = (cache_key(access_key, None), boot_clock_now(), self.accounts.generation());
        let cache = || self.credentials.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache().get(&key).is_some_and(|(at, seen, _)| now.since(*at) < age && *seen == generation) {
            return Ok(());
        }
        match self.permanent(access_key).await? {
            Some(loaded) => {
                let mut cache = cache();
                // A request may have started a later load meanwhile.
                if cache.get(&key).is_none_or(|(at, ..)| *at <= now) {
                    cache.insert(key, (now, generation, Arc::new(OnceCell::from(Some(loaded)))));
                }
            }
            None => drop(cache().remove(&key)),
        }
        Ok(())
    }

    async fn permanent(&self, access_key: &str) -> client::Result<Option<Credentials>> {
        let (found, secret) = if let Some(key) = self.users.key(access_key).await? {
            let cluster = self.users.object().pool().cluster();
            let Some(key) = self.root_secret.resolve(cluster, key).await? else { return Ok(None) };
            (self.identity(&Session::permanent(&key.user, Subject::Root)).await?, key.secret)
        } else {
            let Some((account, stored)) = self.accounts.holder_of_key(access_key).await? else { return Ok(None) };
            let found = stored.account.keys().find(|(_, key)| key.access == access_key && key.is_active);
            let Some((user, key)) = found else { return Ok(None) };
            let session = Session::permanent(&account, Subject::User(user.to_owned()));
            (self.identity_in(&stored, &session).await?, key.secret.clone())
        };
        Ok(found.map(|(identity, _)| Credentials {
            identity,
            secret,
            issued_ms: 0,
            expires_ms: u64::MAX,
            permanent_key: Some(access_key.into()),
        }))
    }

    async fn temporary(&self, access_key: &str, token: &str) -> client::Result<Option<Credentials>> {
        let Some(ticket) = self.tokens.open(access_key, token).await? else { return Ok(None) };
        let (issued_ms, expires_ms) = ticket.session.lifetime_ms.unwrap_or_default();
        let found =
            self.identity(&ticket.session).await?.filter(|(_, created_ms)| *created_ms == ticket.account_created_ms);
        Ok(found.map(|(identity, _)| Credentials {
            identity,
            secret: ticket.secret,
            issued_ms,
            expires_ms,
            permanent_key: None,
        }))
    }

    /// Verifies the signature in the query or the `Authorization` header of an S3 request. A request without one is
    /// anonymous. `now` is in seconds since 1970.
    ///
    /// Returns the sender and, for SigV4, the state that verifies the body's chunk signatures.
    pub async fn authenticate(&self, head: &mut Head, now: i64) -> S3Result<(Identity, Option<sigv4::ChunkVerifier>)> {
        let authorization = head.header("authorization").unwrap_or_default();
        let in_header = authorization.starts_with("AWS");
        let (in_query_v4, in_query_v2) =
            (head.query.contains_key("X-Amz-Signature"), head.query.contains_key("Signature"));
        if u8::from(in_header) + u8::from(in_query_v4) + u8::from(in_query_v2) > 1 {
            return Err(invalid_argument(
                "A request may be signed in the query or in the Authorization header, not both.",
            ));
        }
        if in_query_v2 || authorization.starts_with("AWS ") {
            let signed = self.near_either_bound(now, |now| sigv2::Signed::take(head, now))?;
            let credentials = self.credentials(&signed.access_key, head.header(TOKEN_HEADER).as_deref()).await?;
            signed.verify(head, &credentials.secret)?;
            return Ok((self.accept(credentials, false, place(in_query_v2), None), None));
        }
        if in_query_v4 || in_header {
            return self.verify_v4(head, "s3", now).await.map(|(identity, verifier)| (identity, Some(verifier)));
        }
        if !authorization.is_empty()
            || ["X-Amz-Credential", "AWSAccessKeyId"].iter().any(|name| head.query.contains_key(*name))
        {
            return Err(access_denied("The request has credentials, but no signature that S3 supports."));
        }
        Ok((Identity::default(), None))
    }

    /// Verifies the SigV4 signature of a call of `service`. The signature must cover the body.
    pub async fn authenticate_call(&self, head: &mut Head, body: &[u8], service: &str, now: i64) -> S3Result<Identity> {
        let is_presigned = head.query.contains_key("X-Amz-Signature");
        if is_presigned && (head.method != Method::GET || !body.is_empty()) {
            return Err(access_denied("A presigned call must be a GET without a body."));
        }
        if !is_presigned && !head.header("authorization").is_some_and(|header| header.starts_with("AWS4-")) {
            return Err(access_denied("The call must be signed with Signature Version 4."));
        }
        head.headers.remove("x-amz-content-sha256");
        head.add_header("x-amz-content-sha256", &sigv4::sha256_hex(body))?;
        Ok(self.verify_v4(head, service, now).await?.0)
    }

    /// During an unconfirmed step of the cluster time, a client with the right time may be near its lower bound.
    fn near_either_bound<T>(&self, now: i64, mut parse: impl FnMut(i64) -> S3Result<T>) -> S3Result<T> {
        match parse(now) {
            Err(error) if *error.code() == S3ErrorCode::RequestTimeTooSkewed => {
                parse(seconds(self.clock.now().earliest_ms()))
            }
            parsed => parsed,
        }
    }

    async fn verify_v4(&self, head: &mut Head, service: &str, now: i64) -> S3Result<(Identity, sigv4::ChunkVerifier)> {
        let in_query = head.query.contains_key("X-Amz-Signature");
        let signed = match head.header("authorization").filter(|_| !in_query) {
            Some(authorization) => {
                self.near_either_bound(now, |now| sigv4::Signed::from_header(head, &authorization, now))?
            }
            None => sigv4::Signed::from_query(head, now)?,
        };
        signed.credential.check_service(service)?;
        let in_parameter = head.query.iter().find(|(name, _)| name.eq_ignore_ascii_case(TOKEN_HEADER));
        let token = head.header(TOKEN_HEADER).or_else(|| in_parameter.map(|(_, token)| token.clone()));
        let credentials = self.credentials(&signed.credential.access_key, token.as_deref()).await?;
        let signed_at = signed.signed_at;
        let verifier = signed.verify(head, &credentials.secret)?;
        Ok((self.accept(credentials, true, place(in_query), Some(signed_at)), verifier))
    }
}

fn place(is_in_query: bool) -> &'static str {
    if is_in_query { "REST-QUERY-STRING" } else { "REST-HEADER" }
}

#[cfg(test)]
#[tokio::test]
async fn concurrent_requests_load_a_key_once_for_each_generation() {
    let (cache, loads) = (Cache(Mutex::default()), std::cell::Cell::new(0));
    let load = async || {
        tokio::task::yield_now().await;
        Ok(loads.replace(loads.get() + 1))
    };
    for generation in 0..2 {
        let values = futures::future::try_join_all((0..20).map(|_| cache.get("key", generation, load()))).await;
        assert_eq!(values.unwrap(), [generation; 20]);
    }
    assert!(cache.get("unknown", 0, async { Err(S3ErrorCode::InvalidAccessKeyId.into()) }).await.is_err());
    assert_eq!(cache.0.lock().unwrap().len(), 1);
}
