//! Crosses every kind of user with every route of a real manager, against `tests/permissions.txt`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use client::{Cluster, DashboardRole, PasswordHash, Result};
use mgr::{
    DashboardSettings, Extensions, ManagerSettings,
    sign_in::{Attempt, Directory, IdentityProvider},
};
use s3::{Administration, GivenKey, KeyScope, RawRequest, UserKey};
use s3_http::head::encode_component;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::requester::{Signer, collect, parse};
use crate::Services;

const TABLE: &str = include_str!("../../tests/permissions.txt");
const PASSWORD: &str = "a long password";

/// An identity provider whose authorization code is the role.
#[derive(Debug)]
struct Provider;

#[async_trait]
impl IdentityProvider for Provider {
    fn fingerprint(&self) -> Vec<u8> {
        vec![1]
    }

    async fn authorization_url(&self, attempt: &Attempt) -> Result<String> {
        Ok(format!("/api/oidc/callback?state={}", attempt.state))
    }

    async fn redeem(&self, _: &Attempt, code: &str, _: u64) -> Result<(String, DashboardRole)> {
        Ok(("grace".to_owned(), code.parse()?))
    }
}

#[async_trait]
impl Directory for Provider {
    async fn key_holder(&self, cluster: &Cluster, access_key: &str) -> Result<Option<(String, String)>> {
        Services.key_holder(cluster, access_key).await
    }

    async fn identity_provider(&self, _: &Cluster) -> Result<Option<Arc<dyn IdentityProvider>>> {
        Ok(Some(Arc::new(Self)))
    }
}

struct Response {
    status: u16,
    text: String,
}

impl Response {
    fn header(&self, name: &str) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The header that sends the cookies back.
    fn cookies(&self) -> String {
        let cookies: Vec<_> = self.header("set-cookie").filter_map(|cookie| cookie.split(';').next()).collect();
        format!("cookie: {}\r\n", cookies.join("; "))
    }

    fn json(&self) -> Value {
        serde_json::from_str(self.text.split_once("\r\n\r\n").unwrap().1).unwrap_or_default()
    }
}

struct Site {
    cluster: Cluster,
    s3: Administration,
    address: String,
}

/// Runs `test` beside a manager whose public URL has the scheme `https`, and whose port speaks plain HTTP.
async fn with_site(behind_proxy: bool, test: impl AsyncFnOnce(&Site)) {
    let memory = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let cluster = memory.connect().await.unwrap();
    let s3 = Administration::open(cluster.clone()).await.unwrap();
    s3.prepare_unused_tables().await.unwrap();
    let hash = PasswordHash::of(PASSWORD).unwrap();
    for role in [DashboardRole::Admin, DashboardRole::ReadOnly] {
        cluster.set_dashboard_user_role(&role.to_string(), role).await.unwrap();
        cluster.set_dashboard_user_password(&role.to_string(), &hash).await.unwrap();
    }
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let dashboard = DashboardSettings { port: address.port(), url: Some("https://ika.test/".into()), buckets: None };
    let settings = ManagerSettings {
        config: memory.config().clone(),
        name: "x".to_owned(),
        listen: address.ip(),
        dashboard: Some(dashboard),
        admin: telemetry::admin::AdminDesk::default(),
    };
    let mut extensions = Extensions::default();
    (extensions.endpoints, extensions.behind_proxy) = (crate::endpoints(), behind_proxy);
    extensions.directory = Some(Arc::new(Provider));
    let site = Site { cluster, s3, address: address.to_string() };
    let testing = async {
        while site.cluster.dashboard_url().await.unwrap().is_none() {
            platform::pause(std::time::Duration::from_millis(50)).await;
        }
        Box::pin(test(&site)).await;
    };
    tokio::select! {
        ended = Box::pin(mgr::run_with(settings, extensions, |_| {}, std::future::pending())) => panic!("{ended:?}"),
        () = testing => {}
    }
}

impl Site {
    /// `route` is a method and a target. `headers` are whole lines.
    async fn send(&self, headers: &str, route: &str, body: &str) -> Response {
        let (route, length) = (route.replacen(" /v1/", " /api/v1/", 1), body.len());
        let common = "host: ika.test\r\nconnection: close\r\nx-requested-with: test";
        let request = format!("{route} HTTP/1.1\r\n{common}\r\ncontent-length: {length}\r\n{headers}\r\n{body}");
        let (mut stream, mut reply) = (TcpStream::connect(&self.address).await.unwrap(), Vec::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        // The events never end.
        let limit = if route.ends_with("/api/events") { 12 } else { u64::MAX };
        stream.take(limit).read_to_end(&mut reply).await.unwrap();
        let text = String::from_utf8_lossy(&reply).into_owned();
        Response { status: text[9..12].parse().unwrap(), text }
    }

    async fn sign_in(&self, user: &str, password: &str) -> String {
        let body = json!({ "user": user, "password": password }).to_string();
        let reply = self.send("content-type: application/json\r\n", "POST /api/login", &body).await;
        assert_eq!(reply.status, 200, "{}", reply.text);
        reply.cookies()
    }

    async fn sign_in_at_provider(&self, role: &str) -> String {
        let begun = self.send("", "GET /api/oidc/login", "").await;
        let callback = format!("GET {}&code={role}", begun.header("location").next().unwrap());
        self.send(&begun.cookies(), &callback, "").await.cookies()
    }

    /// Creates an S3 user with a bucket of the same name, which has the objects `file` and `kept`.
    async fn account(&self, name: &str) -> UserKey {
        let (_, key) = self.s3.provide_user(name).await.unwrap();
        let client = self.s3.as_user(name).await.unwrap();
        client.create_bucket(name).await.unwrap();
        for object in ["file", "kept"] {
            client.put(name, object, Bytes::from("private")).await.unwrap();
        }
        key
    }

    async fn bucket_key(&self, bucket: &str, label: &str) -> UserKey {
        let mut scope = KeyScope::default();
        bucket.clone_into(&mut scope.bucket);
        self.s3.create_bucket_key(&scope, Some(label), GivenKey::default()).await.unwrap()
    }

    async fn put_user_policy(&self, key: &UserKey, user: &str, statement: Value) {
        let policy = json!({ "Version": "2012-10-17", "Statement": statement }).to_string();
        let query =
            [("Action", "PutUserPolicy"), ("UserName", user), ("PolicyName", "own"), ("PolicyDocument", &policy)];
        let signer = Signer::new(&key.access, &key.secret, self.cluster.time().await.unwrap().now_ms()).unwrap();
        let target = signer.presign("iam", "localhost", &RawRequest { query: &query, ..RawRequest::default() }, 60);
        let request = hyper::Request::builder().uri(target).header("host", "localhost").body(Bytes::new()).unwrap();
        let client = self.s3.for_signed_requests().await.unwrap();
        let reply = client.serve_signed(request, None, true).await.unwrap();
        parse(&collect(reply.into_body()).await.unwrap()).unwrap();
    }

    /// Sets a cluster-wide policy of an account.
    async fn restrict(&self, account: &str, statement: Value) {
        let (_, operator) = self.s3.provide_user("operator").await.unwrap();
        self.s3.set_admin("operator", true).await.unwrap();
        self.put_user_policy(&operator, account, statement).await;
    }

    /// The header with the session of each kind of user.
    async fn sessions(&self) -> BTreeMap<&'static str, String> {
        let mut keys = BTreeMap::new();
        for name in ["owner", "other", "denied", "suspended"] {
            keys.insert(name, self.account(name).await);
        }
        for name in ["bucket-key", "iam-user"] {
            keys.insert(name, self.bucket_key("owner", name).await);
        }
        let everything = |effect, action| json!({ "Effect": effect, "Action": action, "Resource": "*" });
        self.put_user_policy(&keys["owner"], "iam-user", everything("Allow", "s3:*")).await;
        self.restrict("denied", everything("Deny", "*")).await;
        let mut sessions = BTreeMap::from([("anonymous", String::new())]);
        for (name, key) in keys {
            sessions.insert(name, self.sign_in(&key.access, &key.secret).await);
        }
        for (role, federated) in [("admin", "oidc-admin"), ("read-only", "oidc-read-only")] {
            sessions.insert(role, self.sign_in(role, PASSWORD).await);
            sessions.insert(federated, self.sign_in_at_provider(role).await);
        }
        self.s3.set_suspended("suspended", true).await.unwrap();
        sessions
    }

    /// Calls a route on the bucket and the keys of `account`. A route of the cluster checks the user's role before its
    /// parameters, so it gets none and changes nothing.
    async fn call(&self, session: &str, route: &str, account: &str, access_key: &str) -> Response {
        let target = route.replace("{bucket}", account).replace("{access_key}", access_key).replace(['{', '}'], "");
        let policy = json!({ "Statement": {
            "Effect": "Deny", "Principal": "*", "Action": "s3:RestoreObject", "Resource": format!("arn:aws:s3:::{account}/*"),
        }});
        let query = match route
            .rsplit_once("/v1/s3/")
            .map(|(method, rest)| (method, rest.trim_start_matches("buckets/{bucket}")))
        {
            Some(("POST ", "buckets")) => "bucket=new".to_owned(),
            Some(("POST ", "bucket-keys")) => format!("bucket={account}"),
            Some((_, "/object" | "/uploads")) => "key=file".to_owned(),
            Some((_, "/link")) => "key=file&lifetime=1h&endpoint=http://s3.test".to_owned(),
            Some((_, "/restore")) => "key=file&version=null".to_owned(),
            Some((_, "/delete")) => format!("keys={}", encode_component(r#"["file"]"#)),
            Some(("PUT ", "/upload")) => "key=file&upload=1&part=1".to_owned(),
            Some(("POST ", "/upload")) => "key=file&upload=1&etags=1".to_owned(),
            Some((_, "/upload")) => "key=file&upload=1".to_owned(),
            Some(("POST ", "/versioning")) => "status=Enabled".to_owned(),
            Some(("POST ", "/policy")) => format!("policy={}", encode_component(&policy.to_string())),
            Some(("POST " | "DELETE ", "/lifecycle")) => "id=rule".to_owned(),
            _ => String::new(),
        };
        let body = if route.starts_with("PUT") { "[{\"name\":\"file\",\"size\":1}]\nx" } else { "" };
        self.send(session, format!("{target}?{query}").trim_end_matches('?'), body).await
    }
}

fn expand(names: &'static str) -> BTreeSet<&'static str> {
    let members = |name| TABLE.lines().find_map(|line| line.strip_prefix(&format!("group {name}: ")));
    names.split(' ').flat_map(|name| members(name).map_or_else(|| [name].into(), expand)).collect()
}

/// Each route with the users that may call it.
fn rows() -> Vec<(&'static str, BTreeSet<&'static str>)> {
    let (mut rows, mut users) = (Vec::new(), BTreeSet::new());
    for line in TABLE.lines() {
        if let Some((names, _)) = line.strip_prefix("allow ").and_then(|rest| rest.split_once(": ")) {
            users = expand(names);
        }
        rows.extend(line.strip_prefix("    ").map(|route| (route, users.clone())));
    }
    rows
}

/// The routes of the API's description, and those that the manager's router has beside them.
async fn routes(site: &Site) -> BTreeSet<String> {
    let description = site.send("", "GET /v1/openapi.json", "").await.json();
    let mut routes = BTreeSet::from(["GET /v1/openapi.json".to_owned()]);
    for (path, methods) in description["paths"].as_object().unwrap() {
        routes.extend(methods.as_object().unwrap().keys().map(|method| format!("{} /v1{path}", method.to_uppercase())));
    }
    for route in include_str!("../../../src/http/routes.rs").split(".route(\"").skip(1) {
        let (path, handler) = route.split_once("\", ").unwrap();
        routes.insert(format!("{} {path}", handler.split_once('(').unwrap().0.to_uppercase()));
    }
    routes
}

fn is_refused(route: &str, reply: &Response) -> bool {
    // A batch reports each of its objects, and the key of another account does not exist for a user.
    matches!(reply.status, 401 | 403)
        || (reply.status == 200 && reply.text.contains("\"errors\":[\"AccessDenied"))
        || (reply.status == 404 && route.ends_with("{access_key}"))
}

#[tokio::test]
async fn each_user_has_exactly_the_permissions_of_the_table() {
    with_site(false, async |site| {
        let (rows, sessions, routes) = (rows(), site.sessions().await, routes(site).await);
        let listed: BTreeSet<String> = rows.iter().map(|(route, _)| (*route).to_owned()).collect();
        let differing: Vec<_> = routes.symmetric_difference(&listed).collect();
        assert!(differing.is_empty(), "mgr/services/tests/permissions.txt differs from the routes in {differing:?}");
        let users = TABLE.lines().filter_map(|line| Some(line.strip_prefix("key ")?.split_once(':')?.0));
        assert!(users.collect::<BTreeSet<_>>().iter().eq(sessions.keys()));

        let mut wrong = Vec::new();
        for (route, allowed) in &rows {
            for (user, session) in &sessions {
                let account = if *user == "denied" { "denied" } else { "owner" };
                let access_key = match route.split_once("/{access_key}") {
                    Some((kind, _)) if kind.ends_with("/bucket-keys") => {
                        site.bucket_key(account, &format!("of-{user}")).await.access
                    }
                    Some(_) => site.s3.users().create_key(account).await.unwrap().access,
                    None => String::new(),
                };
                let reply = site.call(session, route, account, &access_key).await;
                if is_refused(route, &reply) == allowed.contains(user) || reply.status == 500 {
                    wrong.push(format!(
                        "{route} as {user}: {} {}",
                        reply.status,
                        reply.text.lines().last().unwrap_or_default()
                    ));
                }
            }
        }
        assert!(wrong.is_empty(), "the table differs from the manager:\n{}", wrong.join("\n"));

        // The calls above have left the names of objects and keys in the audit log.
        for (user, sees_audit) in
            [("admin", true), ("oidc-admin", true), ("read-only", false), ("oidc-read-only", false)]
        {
            let log = site.send(&sessions[user], "GET /v1/log?num=1000", "").await.text;
            assert_eq!(
                [log.contains("file"), log.contains("(key "), log.contains("active")],
                [sees_audit, sees_audit, true],
                "{log}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn policies_see_the_address_and_the_transport_of_the_browser() {
    for behind_proxy in [false, true] {
        with_site(behind_proxy, async |site| {
            let key = site.account("owner").await;
            let deny = |condition| json!({ "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition });
            let insecure = deny(json!({ "Bool": { "aws:SecureTransport": "false" } }));
            let elsewhere = deny(json!({ "NotIpAddress": { "aws:SourceIp": "192.0.2.0/24" } }));
            site.restrict("owner", json!([insecure, elsewhere])).await;
            let (owner, admin) = (site.sign_in(&key.access, &key.secret).await, site.sign_in("admin", PASSWORD).await);
            for (session, route) in [
                (&owner, "GET /v1/s3/buckets/owner/object?key=file"),
                (&admin, "GET /v1/s3/buckets/owner/object?key=file"),
                (&admin, "POST /v1/s3/buckets?bucket=new&owner=owner"),
                (&owner, "POST /v1/s3/bucket-keys?bucket=owner"),
            ] {
                for (address, protocol, is_allowed) in [
                    ("192.0.2.1", "http", false),
                    ("192.0.2.1, 10.0.0.1", "https", false),
                    ("192.0.2.1", "https", behind_proxy),
                ] {
                    let headers = format!("{session}x-forwarded-for: {address}\r\nx-forwarded-proto: {protocol}\r\n");
                    let reply = site.send(&headers, route, "").await;
                    assert_eq!(reply.status, if is_allowed { 200 } else { 403 }, "{route} {protocol}: {}", reply.text);
                }
            }
        })
        .await;
    }
}
