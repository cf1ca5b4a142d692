//! The endpoints of dashboard users.

use std::time::Duration;

use client::{DashboardRole, DashboardUser, Error, PasswordHash, Result};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{
    Access::{Audited, Inspect, Personal},
    Call, Endpoint,
    Handler::Function,
    Reply,
    Verb::{Delete, Get, Post},
};
use crate::sign_in::Credential;

/// Makes guessing the current password as slow as at the sign-in.
const WRONG_PASSWORD_PAUSE: Duration = Duration::from_secs(1);

/// Held from the check of a change to its end, so that two administrators cannot remove each other.
static CHANGING: Mutex<()> = Mutex::const_new(());

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new((Get, "/users"), &[], Inspect, "List the dashboard users", Function(|call| Box::pin(list(call)))),
    Endpoint::new(
        (Post, "/users"),
        &["name", "role", "password"],
        Audited,
        "Create a dashboard user with the role read-only or admin",
        Function(|call| Box::pin(create(call))),
    ),
    Endpoint::new(
        (Post, "/users/{name}/role"),
        &["role"],
        Audited,
        "Change the role of a dashboard user",
        Function(|call| Box::pin(set_role(call))),
    ),
    Endpoint::new(
        (Post, "/users/{name}/password"),
        &["password"],
        Audited,
        "Set the password of a dashboard user, which ends the user's sessions",
        Function(|call| Box::pin(set_password(call))),
    ),
    Endpoint::new(
        (Delete, "/users/{name}"),
        &[],
        Audited,
        "Remove a dashboard user, unless it is the last administrator",
        Function(|call| Box::pin(remove(call))),
    ),
    Endpoint::new(
        (Post, "/account/password"),
        &["current_password", "password"],
        Personal,
        "Change your own password, which ends your sessions",
        Function(|call| Box::pin(change_own_password(call))),
    ),
];

fn done(message: String) -> Result<Reply> {
    Ok(Reply::Json(message, Value::Null))
}

/// Runs a password's hash function off the thread that receives reports.
async fn hashing<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::internal(format!("hash a password: {error}")))
}

async fn new_hash(call: &Call) -> Result<PasswordHash> {
    let password = call.text("password").to_owned();
    hashing(move || PasswordHash::of(&password)).await?
}

async fn existing(call: &Call, name: &str) -> Result<DashboardUser> {
    let missing = || Error::not_found(format!("dashboard user `{name}` does not exist"));
    call.cluster.dashboard_user(name).await?.ok_or_else(missing)
}

async fn check_other_admin_remains(call: &Call, user: &DashboardUser) -> Result<()> {
    let is_other_admin = |other: &DashboardUser| other.role == DashboardRole::Admin && other.name != user.name;
    if user.role != DashboardRole::Admin || call.cluster.dashboard_users().await?.iter().any(is_other_admin) {
        return Ok(());
    }
    Err(Error::exists(format!("user {} is the last administrator; give another user the admin role first", user.name)))
}

async fn list(call: Call) -> Result<Reply> {
    let users = call.cluster.dashboard_users().await?;
    let rows = users.iter().map(|user| json!({ "name": user.name, "role": user.role.to_string() }));
    Ok(Reply::Json(String::new(), rows.collect()))
}

async fn create(call: Call) -> Result<Reply> {
    let (name, role, hash) = (call.text("name"), call.text("role").parse()?, new_hash(&call).await?);
    let _changing = CHANGING.lock().await;
    if call.cluster.dashboard_user(name).await?.is_some() {
        return Err(Error::exists(format!("dashboard user `{name}` already exists")));
    }
    call.cluster.set_dashboard_user_role(name, role).await?;
    call.cluster.set_dashboard_user_password(name, &hash).await?;
    done(format!("user {name} created"))
}

async fn set_role(call: Call) -> Result<Reply> {
    let (role, _changing) = (call.text("role").parse()?, CHANGING.lock().await);
    let user = existing(&call, call.text("name")).await?;
    if role != DashboardRole::Admin {
        check_other_admin_remains(&call, &user).await?;
    }
    call.cluster.set_dashboard_user_role(&user.name, role).await?;
    done(format!("user {} now has the role {role}", user.name))
}

async fn set_password(call: Call) -> Result<Reply> {
    let (hash, _changing) = (new_hash(&call).await?, CHANGING.lock().await);
    let user = existing(&call, call.text("name")).await?;
    call.cluster.set_dashboard_user_password(&user.name, &hash).await?;
    done(format!("password of user {} set", user.name))
}

async fn remove(call: Call) -> Result<Reply> {
    let _changing = CHANGING.lock().await;
    let user = existing(&call, call.text("name")).await?;
    check_other_admin_remains(&call, &user).await?;
    call.cluster.remove_dashboard_user(&user.name).await?;
    done(format!("user {} removed", user.name))
}

async fn change_own_password(call: Call) -> Result<Reply> {
    if !matches!(call.account.credential, Credential::Password(_)) {
        return Err(Error::invalid("your password is managed by the identity provider"));
    }
    let _changing = CHANGING.lock().await;
    let (user, current) = (existing(&call, &call.account.name).await?, call.text("current_password").to_owned());
    if !hashing(move || user.password.matches(&current)).await? {
        platform::pause(WRONG_PASSWORD_PAUSE).await;
        return Err(Error::denied("the current password is incorrect"));
    }
    call.cluster.set_dashboard_user_password(&call.account.name, &new_hash(&call).await?).await?;
    done("password changed; sign in again".to_owned())
}
