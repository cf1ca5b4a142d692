//! The manager's HTTP port.
//!
//! | path | access | content |
//! | --- | --- | --- |
//! | `/`, `/dashboard.js`, `/dashboard.css`, `/icon.svg` | public | the page, from this binary |
//! | `POST /api/login`, `POST /api/logout` | public | starts or ends a session |
//! | `/api/oidc/login`, `/api/oidc/callback` | public | starts a session through the identity provider |
//! | `/api/session` | public | `in` with user and role, `out`, `unavailable`, or `standby` with the active manager's URL |
//! | `/api/events` | a session with a role | server-sent events: `history` once, then `snapshot` each second |
//! | `/api/v1/openapi.json` | public | the description of the REST API |
//! | `/api/v1/…` | a session | the [REST API](crate::api) |
//! | `/metrics` | public | metrics for Prometheus |
//!
//! A standby redirects browsers to the active manager, and exports only its own process metrics.

mod assets;
mod login;
mod oidc;
mod rest;
mod routes;
mod server;
mod session;
mod subject;

pub(crate) use routes::{Site, metrics_router, router};
pub(crate) use server::serve;
