//! Endpoints of the destinations of alerts.

use client::{Error, Result};
use mgr::api::{
    Access::{Audited, View},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use mgr_alerts::{Alerts, Destination};
use serde_json::json;

use crate::api::{data, done, function};

/// The audit log hides the parameters whose names end with `secret` or `password`.
const PARAMETERS: &[&str] =
    &["name", "url_secret", "kind?", "to?", "from?", "user?", "password?", "authorities?", "delay?", "every?"];

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/alerts"),
        &[],
        View,
        "List the destinations of alerts, without their secrets",
        function!(list),
    ),
    Endpoint::new((Post, "/alerts"), PARAMETERS, Audited, "Add a destination of alerts", function!(add))
        .with_large_body(),
    Endpoint::new((Post, "/alerts/{name}/test"), &[], Audited, "Send a test to a destination", function!(test)),
    Endpoint::new((Delete, "/alerts/{name}"), &[], Audited, "Remove a destination of alerts", function!(remove)),
];

async fn list(call: Call) -> Result<Reply> {
    data(json!(Alerts(&call.cluster).list().await?))
}

async fn add(call: Call) -> Result<Reply> {
    let mut destination = Destination::new(call.text("url_secret"), call.given("kind").map(str::parse).transpose()?);
    [destination.from, destination.user, destination.password, destination.authorities] =
        ["from", "user", "password", "authorities"].map(|name| call.given(name).map(str::to_owned));
    destination.to = call.text("to").split([',', ' ']).filter(|it| !it.is_empty()).map(str::to_owned).collect();
    let duration = |name| {
        let parsed = call.given(name).map(types::parse_duration).transpose();
        parsed.map_err(|error| Error::invalid(format!("`{name}`: {error}")))
    };
    (destination.delay, destination.every) = (duration("delay")?, duration("every")?);
    Alerts(&call.cluster).add(call.text("name"), destination, false).await?;
    done(format!("added the destination {}; send it a test", call.text("name")))
}

async fn test(call: Call) -> Result<Reply> {
    Alerts(&call.cluster).test(call.text("name")).await?;
    done(format!("the destination {} has accepted a test", call.text("name")))
}

async fn remove(call: Call) -> Result<Reply> {
    Alerts(&call.cluster).remove(call.text("name")).await?;
    done(format!("removed the destination {}", call.text("name")))
}
