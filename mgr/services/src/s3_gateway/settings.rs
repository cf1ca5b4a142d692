//! Endpoints of a bucket's versioning, policy and lifecycle rules.

use client::{Error, Result};
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use s3::RawRequest;
use s3_http::xml::Element;
use serde_json::{Value, json};

use super::requester::{Requester, collect, leaf, on_bucket, parent, parse, unless};
use crate::api::{data, done, function};

const VERSIONING: &[(&str, &str)] = &[("versioning", "")];
const POLICY: &[(&str, &str)] = &[("policy", "")];
const LIFECYCLE: &[(&str, &str)] = &[("lifecycle", "")];
/// The part of a lifecycle configuration that is not in its document.
const MINIMUM_SIZE_HEADER: &str = "x-amz-transition-default-minimum-object-size";
/// S3 replaces all lifecycle rules at once, so an edit of one rule must not overlap another.
static EDITING_RULES: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/versioning"),
        &[],
        Inspect,
        "Show the versioning status",
        function!(versioning),
    ),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/versioning"),
        &["status"],
        Audited,
        "Set versioning to Enabled or Suspended",
        function!(set_versioning),
    ),
    Endpoint::new((Get, "/s3/buckets/{bucket}/policy"), &[], Inspect, "Show the bucket policy", function!(policy)),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/policy"),
        &["policy"],
        Audited,
        "Replace the bucket policy with this JSON text",
        function!(set_policy),
    )
    .with_large_body(),
    Endpoint::new(
        (Delete, "/s3/buckets/{bucket}/policy"),
        &[],
        Audited,
        "Remove the bucket policy",
        function!(remove_policy),
    ),
    Endpoint::new(
        (Get, "/s3/buckets/{bucket}/lifecycle"),
        &[],
        Inspect,
        "List the lifecycle rules, with the element names of S3",
        function!(rules),
    ),
    Endpoint::new(
        (Post, "/s3/buckets/{bucket}/lifecycle"),
        &["id", "prefix?", "expire_days?", "noncurrent_days?", "abort_days?", "transition_days?", "storage_class?"],
        Audited,
        "Add a lifecycle rule",
        function!(add_rule),
    ),
    Endpoint::new(
        (Delete, "/s3/buckets/{bucket}/lifecycle"),
        &["id"],
        Audited,
        "Remove a lifecycle rule",
        function!(remove_rule),
    ),
];

async fn versioning(call: Call) -> Result<Reply> {
    let document = Requester::open(&call).await?.element(on_bucket(&call, "GET", VERSIONING)?).await?;
    data(json!({ "status": document.text("Status") }))
}

async fn set_versioning(call: Call) -> Result<Reply> {
    let document = parent("VersioningConfiguration", [leaf("Status", call.text("status"))]).to_string();
    Requester::open(&call).await?.document(on_bucket(&call, "PUT", VERSIONING)?, document).await?;
    done(format!("versioning is {}", call.text("status").to_lowercase()))
}

async fn policy(call: Call) -> Result<Reply> {
    let read = Requester::open(&call).await?.document(on_bucket(&call, "GET", POLICY)?, "").await;
    data(json!({ "policy": unless("NoSuchBucketPolicy", read)?.as_deref().map(String::from_utf8_lossy) }))
}

async fn set_policy(call: Call) -> Result<Reply> {
    let text = call.text("policy").trim_start_matches('\u{feff}').trim().to_owned();
    Requester::open(&call).await?.document(on_bucket(&call, "PUT", POLICY)?, text).await?;
    done("policy saved".to_owned())
}

async fn remove_policy(call: Call) -> Result<Reply> {
    Requester::open(&call).await?.document(on_bucket(&call, "DELETE", POLICY)?, "").await?;
    done("policy removed".to_owned())
}

/// A bucket's lifecycle configuration. Rules that the dashboard cannot create are kept as they are.
#[derive(Default)]
struct Lifecycle {
    rules: Vec<Element>,
    headers: Vec<(String, String)>,
}

impl Lifecycle {
    async fn read(requester: &Requester, call: &Call) -> Result<Self> {
        let read = requester.download(on_bucket(call, "GET", LIFECYCLE)?).await;
        let Some((mut headers, body)) = unless("NoSuchLifecycleConfiguration", read)? else {
            return Ok(Self::default());
        };
        headers.retain(|(name, _)| name == MINIMUM_SIZE_HEADER);
        Ok(Self { rules: parse(&collect(body).await?)?.children, headers })
    }

    async fn write(self, requester: &Requester, call: &Call) -> Result<()> {
        if self.rules.is_empty() {
            requester.document(on_bucket(call, "DELETE", LIFECYCLE)?, "").await?;
            return Ok(());
        }
        let request = RawRequest { headers: &self.headers, ..on_bucket(call, "PUT", LIFECYCLE)? };
        requester.document(request, parent("LifecycleConfiguration", self.rules).to_string()).await?;
        Ok(())
    }
}

/// An element as text or as an object. The elements that may be repeated become lists.
pub(super) fn to_json(element: &Element) -> Value {
    if element.children.is_empty() {
        return json!(element.text);
    }
    let field = |child: &Element| match child.name.as_str() {
        name @ ("Transition" | "NoncurrentVersionTransition" | "Tag") => element.all(name).map(to_json).collect(),
        _ => to_json(child),
    };
    element.children.iter().map(|child| (child.name.clone(), field(child))).collect()
}

async fn rules(call: Call) -> Result<Reply> {
    data(Lifecycle::read(&Requester::open(&call).await?, &call).await?.rules.iter().map(to_json).collect())
}

/// The rule that a call describes. S3 checks the values.
fn new_rule(call: &Call) -> Element {
    let field = |parameter: &str, name: &str| call.given(parameter).map(|value| leaf(name, value.trim()));
    let actions = [
        parent("Expiration", field("expire_days", "Days")),
        parent("NoncurrentVersionExpiration", field("noncurrent_days", "NoncurrentDays")),
        parent("AbortIncompleteMultipartUpload", field("abort_days", "DaysAfterInitiation")),
        parent(
            "Transition",
            field("transition_days", "Days").into_iter().chain(field("storage_class", "StorageClass")),
        ),
    ];
    let filter = parent("Filter", [leaf("Prefix", call.text("prefix"))]);
    let actions = actions.into_iter().filter(|action| !action.children.is_empty());
    parent("Rule", [leaf("ID", call.text("id")), leaf("Status", "Enabled"), filter].into_iter().chain(actions))
}

async fn add_rule(call: Call) -> Result<Reply> {
    let requester = Requester::open(&call).await?;
    let _editing = EDITING_RULES.lock().await;
    let mut lifecycle = Lifecycle::read(&requester, &call).await?;
    lifecycle.rules.push(new_rule(&call));
    lifecycle.write(&requester, &call).await?;
    done(format!("rule {} added", call.text("id")))
}

async fn remove_rule(call: Call) -> Result<Reply> {
    let (requester, id) = (Requester::open(&call).await?, call.text("id"));
    let _editing = EDITING_RULES.lock().await;
    let mut lifecycle = Lifecycle::read(&requester, &call).await?;
    let position = lifecycle.rules.iter().position(|rule| rule.text("ID") == Some(id));
    lifecycle.rules.remove(position.ok_or_else(|| Error::not_found(format!("lifecycle rule `{id}` does not exist")))?);
    lifecycle.write(&requester, &call).await?;
    done(format!("rule {id} removed"))
}
