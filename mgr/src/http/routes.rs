//! Requests and their answers.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::State,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    middleware::map_response,
    response::{
        IntoResponse, Response,
        sse::{Event, Sse},
    },
    routing::{get, post},
};
use client::{Cluster, ClusterClock, ClusterKey};
use futures::{Stream, StreamExt, stream};
use telemetry::clock::boot_clock_now;
use tokio::sync::Semaphore;
use tokio_stream::wrappers::WatchStream;
use types::Time;

use super::{assets, login, oidc, rest, session::Accounts};
use crate::{
    api::{self, Endpoint, Gateways},
    board::{Board, Role},
    inquiries::within,
    shared_state::{MONITORS_DEADLINE, lock},
    sign_in::{Account, Directory},
};

/// Open dashboards of a manager. Each gets a snapshot every second.
const PAGES_MAX: usize = 64;
/// Bytes of a request's body, except an upload's.
pub(super) const BODY_BYTES_MAX: usize = 4096;
/// How long a client may take to send a request body.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Passwords that wait to be compared, one after another; more are sent away.
const LOGINS_MAX: usize = 8;
/// Sign-ins that wait for the identity provider at once.
const PROVIDER_REQUESTS_MAX: usize = 8;
/// Concurrent uploads of a manager, which holds them in memory.
const UPLOADS_MAX: usize = 4;
/// Bytes of an audit entry; the cluster log takes no longer line.
const AUDIT_BYTES_MAX: usize = 1000;
/// Audit entries of all S3 users that the cluster log receives in six hours. S3 users must not push out the entries of
/// administrators.
const S3_AUDIT_ENTRIES_MAX: u32 = 100;
const S3_AUDIT_PERIOD: Duration = Duration::from_secs(6 * 3600);

/// Counts the audit entries of S3 users in the current period.
#[derive(Debug, Default)]
struct S3AuditBudget(Option<(Time, u32)>);

impl S3AuditBudget {
    fn take(&mut self, now: Time) -> bool {
        let (begun, count) = self.0.filter(|(begun, _)| now.since(*begun) < S3_AUDIT_PERIOD).unwrap_or((now, 0));
        self.0 = Some((begun, count.saturating_add(1)));
        count < S3_AUDIT_ENTRIES_MAX
    }
}

/// What requests are answered from.
pub(crate) struct Site {
    pub(super) board: Arc<Board>,
    pub(super) cluster: Cluster,
    pub(super) gateways: Arc<Gateways>,
    pub accounts: Accounts,
    pub(super) uploads: Semaphore,
    pub(super) own_url: String,
    pages: Arc<Semaphore>,
    pub(super) logins: Semaphore,
    pub(super) comparing: Semaphore,
    pub(super) provider_requests: Semaphore,
    s3_audit_budget: Mutex<S3AuditBudget>,
}

impl Site {
    pub fn new(
        board: Arc<Board>,
        cluster: Cluster,
        clock: ClusterClock,
        key: &ClusterKey,
        own_url: String,
        directory: Option<Arc<dyn Directory>>,
        gateways: Gateways,
    ) -> Self {
        Self {
            board,
            accounts: Accounts::new(cluster.clone(), clock, key, own_url.starts_with("https:"), directory),
            cluster,
            gateways: Arc::new(gateways),
            uploads: Semaphore::new(UPLOADS_MAX),
            own_url,
            pages: Arc::new(Semaphore::new(PAGES_MAX)),
            logins: Semaphore::new(LOGINS_MAX),
            comparing: Semaphore::new(1),
            provider_requests: Semaphore::new(PROVIDER_REQUESTS_MAX),
            s3_audit_budget: Mutex::default(),
        }
    }

    pub(super) fn is_https(&self) -> bool {
        self.own_url.starts_with("https:")
    }

    /// Writes an entry to the manager's log and to the cluster log.
    pub(super) async fn audit(&self, account: &Account, entry: &str) -> client::Result<()> {
        tracing::info!("audit: {entry}");
        if account.role().is_none() && !lock(&self.s3_audit_budget).take(boot_clock_now()) {
            return Ok(());
        }
        let text =
            format!("{}{}", replies::cluster::AUDIT_PREFIX, &entry[..entry.floor_char_boundary(AUDIT_BYTES_MAX)]);
        within(MONITORS_DEADLINE, self.cluster.command("log", [("logtext".to_owned(), text)].into(), ""))
            .await
            .map(drop)
    }

    /// Where the working manager's dashboard is, when that is not here.
    pub(super) async fn elsewhere(&self) -> Option<String> {
        match within(MONITORS_DEADLINE, self.cluster.dashboard_url()).await {
            Ok(url) => url.filter(|url| *url != self.own_url),
            Err(error) => {
                tracing::info!(%error, "cannot get the dashboard URL from the monitors");
                None
            }
        }
    }
}

/// The manager's pages.
pub(crate) fn router(site: Arc<Site>, extra: &[Endpoint]) -> Router {
    Router::new()
        .route("/", get(index))
        .route("/dashboard.js", get(assets::script))
        .route("/dashboard.css", get(assets::style))
        .route("/icon.svg", get(assets::icon))
        .route("/api/login", post(login::login))
        .route("/api/logout", post(login::logout))
        .route("/api/session", get(login::session))
        .route("/api/oidc/login", get(oidc::begin))
        .route("/api/oidc/callback", get(oidc::finish))
        .route("/api/events", get(events))
        .route("/metrics", get(metrics))
        .nest(api::BASE, rest::routes(extra))
        .layer(map_response(harden))
        .with_state(site)
}

/// Serves no page, no sign-in and no REST API.
pub(crate) fn metrics_router(site: Arc<Site>) -> Router {
    let refuse =
        || async { say(StatusCode::NOT_FOUND, "the dashboard is off; see `ika config help mgr_metrics_only`") };
    Router::new().route("/metrics", get(metrics)).fallback(refuse).layer(map_response(harden)).with_state(site)
}

/// Nothing from elsewhere is loaded, nothing inline is run, nobody frames the page.
async fn harden(mut response: Response) -> Response {
    const HEADERS: [(header::HeaderName, &str); 4] = [
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

pub(super) fn json_response(status: StatusCode, body: &serde_json::Value) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

pub(super) fn say(status: StatusCode, sentence: &str) -> Response {
    json_response(status, &serde_json::json!({ "message": sentence }))
}

pub(super) async fn read_body(body: Body, bytes_max: usize, timeout: Duration) -> Result<Bytes, Response> {
    match tokio::time::timeout(timeout, axum::body::to_bytes(body, bytes_max)).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(_)) => {
            Err(say(StatusCode::PAYLOAD_TOO_LARGE, &format!("expected a complete body of at most {bytes_max} bytes")))
        }
        Err(_) => Err(say(StatusCode::REQUEST_TIMEOUT, "the request body did not arrive in time")),
    }
}

async fn index(State(site): State<Arc<Site>>) -> Response {
    if site.board.role() == Role::Active {
        return assets::index();
    }
    match site.elsewhere().await {
        Some(url) => redirect(&url),
        None => say(StatusCode::SERVICE_UNAVAILABLE, "this manager is a standby, and no manager is active yet"),
    }
}

fn redirect(url: &str) -> Response {
    match HeaderValue::from_str(url) {
        Ok(location) => (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response(),
        Err(_) => say(StatusCode::SERVICE_UNAVAILABLE, "the active manager's address is not a valid URL"),
    }
}

async fn metrics(State(site): State<Arc<Site>>) -> Response {
    let kind = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], site.board.metrics()).into_response()
}

async fn events(State(site): State<Arc<Site>>, headers: HeaderMap) -> Response {
    if site.board.role() == Role::Standby {
        return say(StatusCode::CONFLICT, "another manager is active");
    }
    let (Ok(Some(account)), Some(claim)) = (site.accounts.user(&headers, false).await, site.accounts.claim(&headers))
    else {
        return say(StatusCode::UNAUTHORIZED, "not signed in");
    };
    if account.role().is_none() {
        return say(StatusCode::FORBIDDEN, &format!("user {} has access only to S3", account.name));
    }
    let Ok(place) = Arc::clone(&site.pages).try_acquire_owned() else {
        return say(StatusCode::SERVICE_UNAVAILABLE, "too many open dashboard pages");
    };
    let (history, updates) = site.board.watch();
    let history = stream::once(async move { event("history", &history) });
    let snapshots = WatchStream::from_changes(updates).take_while(move |_| {
        // Ends with the session, the role, or the page; then the place is free.
        let _held = &place;
        let goes_on = site.board.role() == Role::Active && site.accounts.cached_user(&claim).is_some();
        async move { goes_on }
    });
    let events = history.chain(snapshots.map(|snapshot| event("snapshot", &snapshot)));
    Sse::new(infallible(events)).into_response()
}

fn infallible(events: impl Stream<Item = Event>) -> impl Stream<Item = Result<Event, Infallible>> {
    events.map(Ok)
}

fn event(name: &str, json: &[u8]) -> Event {
    Event::default().event(name).data(std::str::from_utf8(json).expect("JSON of our own is text"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_users_write_a_limited_number_of_entries_in_each_period() {
        let mut budget = S3AuditBudget::default();
        let mut taken = |now| (0..150).filter(|_| budget.take(now)).count();
        let end = Time::ZERO + S3_AUDIT_PERIOD;
        assert_eq!([taken(Time::ZERO), taken(Time::ZERO + S3_AUDIT_PERIOD / 2), taken(end)], [100, 0, 100]);
    }
}
