//! Requests and their answers.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    middleware::map_response,
    response::{
        IntoResponse, Response,
        sse::{Event, Sse},
    },
    routing::{get, post},
};
use client::{Cluster, ClusterClock, ClusterKey, DashboardUser, ErrorKind};
use futures::{Stream, StreamExt, stream};
use serde::Deserialize;
use telemetry::clock::{boot_clock_now, instant_of};
use tokio::sync::Semaphore;
use tokio_stream::wrappers::WatchStream;

use super::{assets, rest, session::Accounts};
use crate::{
    api::{self, Endpoint},
    board::{Board, Role},
    inquiries::within,
    shared_state::MONITORS_DEADLINE,
};

/// Pages that are told of each second; each costs a snapshot's bytes.
const PAGES_MAX: usize = 64;
/// Bytes of a request's body, except an upload's.
pub(super) const BODY_BYTES_MAX: usize = 4096;
/// How long a client may take to send a request body.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Passwords that wait to be compared, one after another; more are sent away.
const LOGINS_MAX: usize = 8;
/// How long a wrong password holds up the next one, so that guessing is slow from wherever it comes.
const WRONG_PASSWORD_PAUSE: Duration = Duration::from_secs(1);
/// Uploads that are held in memory at once.
const UPLOADS_MAX: usize = 4;
/// Bytes of an audit entry; the cluster log takes no longer line.
const AUDIT_BYTES_MAX: usize = 1000;

/// What requests are answered from.
pub(crate) struct Site {
    board: Arc<Board>,
    pub(super) cluster: Cluster,
    pub accounts: Accounts,
    pub(super) uploads: Semaphore,
    own_url: String,
    pages: Arc<Semaphore>,
    logins: Semaphore,
    comparing: Semaphore,
}

impl Site {
    pub fn new(board: Arc<Board>, cluster: Cluster, clock: ClusterClock, key: &ClusterKey, own_url: String) -> Self {
        Self {
            board,
            accounts: Accounts::new(cluster.clone(), clock, key, own_url.starts_with("https:")),
            cluster,
            uploads: Semaphore::new(UPLOADS_MAX),
            own_url,
            pages: Arc::new(Semaphore::new(PAGES_MAX)),
            logins: Semaphore::new(LOGINS_MAX),
            comparing: Semaphore::new(1),
        }
    }

    /// Writes an entry to the manager's log and to the cluster log.
    pub(super) async fn audit(&self, entry: &str) -> client::Result<()> {
        tracing::info!("audit: {entry}");
        let text = format!("audit: {}", &entry[..entry.floor_char_boundary(AUDIT_BYTES_MAX)]);
        within(MONITORS_DEADLINE, self.cluster.command("log", [("logtext".to_owned(), text)].into(), ""))
            .await
            .map(drop)
    }

    /// Where the working manager's dashboard is, when that is not here.
    async fn elsewhere(&self) -> Option<String> {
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
        .route("/api/login", post(login))
        .route("/api/logout", post(logout))
        .route("/api/session", get(look_at_session))
        .route("/api/events", get(events))
        .route("/metrics", get(metrics))
        .nest(api::BASE, rest::routes(extra))
        .layer(map_response(harden))
        .with_state(site)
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

async fn look_at_session(State(site): State<Arc<Site>>, headers: HeaderMap) -> Response {
    let body = match site.board.role() {
        Role::Standby => serde_json::json!({ "state": "standby", "active": site.elsewhere().await }),
        Role::Active => match site.accounts.user(&headers, false).await {
            Ok(Some(user)) => serde_json::json!({ "state": "in", "user": user.name, "role": user.role.to_string() }),
            Ok(None) | Err(_) => serde_json::json!({ "state": "out" }),
        },
    };
    // Always 200: browsers log any other status as an error.
    json_response(StatusCode::OK, &body)
}

#[derive(Deserialize)]
struct Login {
    #[serde(default)]
    user: String,
    password: String,
}

const LOGIN_FORM: &str = "expected a JSON body: {\"user\": \"…\", \"password\": \"…\"}";

async fn login(State(site): State<Arc<Site>>, request: Request) -> Result<Response, Response> {
    let (head, body) = request.into_parts();
    // A form of another site cannot send this type.
    if head.headers.get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return Err(say(StatusCode::UNSUPPORTED_MEDIA_TYPE, LOGIN_FORM));
    }
    let body = read_body(body, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    let Login { user, password } =
        serde_json::from_slice(&body).map_err(|_| say(StatusCode::BAD_REQUEST, LOGIN_FORM))?;
    let name = if user.trim().is_empty() { DashboardUser::DEFAULT_NAME } else { user.trim() };
    let busy =
        |_| say(StatusCode::TOO_MANY_REQUESTS, "too many concurrent sign-in attempts; try again in a few seconds");
    let _place = site.logins.try_acquire().map_err(busy)?;
    let _turn = site.comparing.acquire().await.expect("the semaphore is never closed");
    let unavailable = |error: client::Error| {
        tracing::info!(%error, "cannot reach the monitors for a dashboard sign-in");
        say(StatusCode::SERVICE_UNAVAILABLE, "the monitors are not responding")
    };
    let account = match site.accounts.read(name).await {
        Ok(None) if user.is_empty() => {
            return Err(say(StatusCode::FORBIDDEN, "no password is set; set one with `ika dashboard password`"));
        }
        Err(error) if error.kind == ErrorKind::Invalid => None,
        account => account.map_err(unavailable)?,
    };
    // A refusal takes the same time whether or not the user exists.
    let refuse_at = instant_of(boot_clock_now() + WRONG_PASSWORD_PAUSE);
    let peer = head.extensions.get::<SocketAddr>().map(|peer| peer.ip().to_string()).unwrap_or_default();
    let compared = tokio::task::spawn_blocking(move || account.filter(|user| user.password.matches(&password))).await;
    let Ok(Some(user)) = compared else {
        tracing::info!("audit: user {name:?} from {peer}: sign-in failed");
        tokio::time::sleep_until(refuse_at.into()).await;
        return Err(say(StatusCode::UNAUTHORIZED, "unknown user or incorrect password"));
    };
    site.audit(&format!("user {} from {peer}: signed in", user.name)).await.map_err(unavailable)?;
    Ok(with_cookie(say(StatusCode::OK, "signed in"), &site.accounts.cookie(Some(&user))))
}

async fn logout(State(site): State<Arc<Site>>, headers: HeaderMap) -> Response {
    if headers.get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return say(StatusCode::UNSUPPORTED_MEDIA_TYPE, "expected a JSON request");
    }
    let response = match site.accounts.sign_out(&headers).await {
        Ok(()) => say(StatusCode::OK, "signed out"),
        Err(error) => say(StatusCode::SERVICE_UNAVAILABLE, &format!("signed out on this manager only: {error}")),
    };
    with_cookie(response, &site.accounts.cookie(None))
}

fn with_cookie(mut response: Response, cookie: &str) -> Response {
    let value = HeaderValue::from_str(cookie).expect("user names and signatures are ASCII");
    response.headers_mut().insert(header::SET_COOKIE, value);
    response
}

async fn events(State(site): State<Arc<Site>>, headers: HeaderMap) -> Response {
    if site.board.role() == Role::Standby {
        return say(StatusCode::CONFLICT, "another manager is active");
    }
    let (Ok(Some(_)), Some(claim)) = (site.accounts.user(&headers, false).await, site.accounts.claim(&headers)) else {
        return say(StatusCode::UNAUTHORIZED, "not signed in");
    };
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
