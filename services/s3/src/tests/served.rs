//! Gateways that serve HTTP: the cost of repeated downloads, and the trace of their requests.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use s3_http::{
    outbound::{Client, Url},
    s3_client::{Call, Credentials, S3Client},
    xml::Element,
};
use s3_store::timers::{pause, within};

use crate::{
    Administration, GivenKey, Holder, HttpOptions, KeyScope, Quota, Server, Settings, Trace, TraceEvent, TraceFilter,
    TracedRequest, UserKey,
};

const PATIENCE: Duration = Duration::from_secs(120);

struct Site {
    s3: Administration,
    ada: UserKey,
    servers: Vec<Server>,
    _cluster: testing::Cluster,
}

impl Site {
    async fn start(names: &[&str]) -> Self {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        s3.prepare_unused_tables().await.unwrap();
        let (_, ada) = s3.provide_user("ada").await.unwrap();
        let mut servers = Vec::new();
        for name in names {
            let listener = crate::listen(([127, 0, 0, 1], 0).into()).unwrap();
            let endpoint = format!("http://{}", listener.local_addr().unwrap());
            let settings = Settings { name: (*name).to_owned(), endpoint, region: "here".into() };
            let server = Server::open(cluster.connect().await.unwrap(), settings).await.unwrap();
            let server = server.with_options(HttpOptions { cache_bytes: 32 << 20, ..HttpOptions::default() });
            servers.push(server.clone());
            tokio::spawn(async move { server.run(listener, None, std::future::pending()).await.unwrap() });
        }
        let site = Self { s3, ada, servers, _cluster: cluster };
        assert_eq!(send(&site.owner(), Method::PUT, "", &[], Bytes::new()).await.0, 200);
        site
    }

    fn client(&self, gateway: usize, key: Option<(&str, &str)>) -> S3Client {
        let credentials = key.map(|(access, secret)| Credentials {
            access_key: access.to_owned(),
            secret_key: secret.to_owned(),
            session_token: None,
        });
        let url = Url::parse(&self.servers[gateway].gateway.settings.endpoint).unwrap();
        S3Client::new(url, "here", credentials, None).unwrap()
    }

    fn owner(&self) -> S3Client {
        self.client(0, Some((&self.ada.access, &self.ada.secret)))
    }

    fn metric(&self, name: &str) -> f64 {
        self.servers[0].gateway.metrics.registry.figures()[&format!("ika_s3_{name}")]
    }

    /// Returns when every gateway has joined.
    async fn trace(&self, filter: TraceFilter) -> Trace {
        let mut trace = self.s3.trace(filter).await.unwrap();
        for _ in &self.servers {
            assert_eq!(within(PATIENCE, trace.receive()).await.unwrap().unwrap().1, [TraceEvent::Joined]);
        }
        trace
    }
}

/// `target` is a key of the bucket `bucket`, or a question mark and a subresource.
async fn send(client: &S3Client, method: Method, target: &str, headers: &[(&str, &str)], body: Bytes) -> (u16, Bytes) {
    let query: Vec<_> = target.strip_prefix('?').map(|name| (name, "")).into_iter().collect();
    let key = if query.is_empty() { target } else { "" };
    let call = Call { method, bucket: "bucket", key, query: &query, headers };
    let reply = client.send(call, body, PATIENCE).await.unwrap();
    (reply.status.as_u16(), reply.body(usize::MAX, PATIENCE).await.unwrap())
}

async fn get(client: &S3Client, key: &str) -> (u16, Bytes) {
    send(client, Method::GET, key, &[], Bytes::new()).await
}

async fn next_request(trace: &mut Trace) -> (String, TracedRequest) {
    let (gateway, mut events) = within(PATIENCE, trace.receive()).await.unwrap().unwrap();
    match events.pop() {
        Some(TraceEvent::Request(request)) if events.is_empty() => (gateway, *request),
        last => panic!("expected one request, not {events:?} and {last:?}"),
    }
}

#[tokio::test]
async fn a_repeated_download_takes_one_operation_and_follows_the_index() {
    let site = Site::start(&["a"]).await;
    let client = site.owner();
    let cluster = &site.servers[0].gateway.storage.cluster;
    let data: Bytes = (0..251).cycle().take((4 << 20) + 300_000).collect();
    for headers in [&[][..], &[("x-amz-server-side-encryption", "AES256")]] {
        assert_eq!(send(&client, Method::PUT, "key", headers, data.clone()).await.0, 200);
        let hits = site.metric("cache_hit_bytes_total");
        // The first two rounds fill the cache. Background work, and records that have expired, add to some others.
        let mut least = u64::MAX;
        for _ in 0..100 {
            let before = cluster.operation_count();
            assert!(get(&client, "key").await == (200, data.clone()));
            least = least.min(cluster.operation_count() - before);
            if least == 1 {
                break;
            }
        }
        assert_eq!(least, 1, "{headers:?}");
        assert!(site.metric("cache_hit_bytes_total") >= hits + data.len() as f64);
        assert_eq!(get(&site.client(0, None), "key").await.0, 403);

        let hits = site.metric("cache_hit_bytes_total");
        assert_eq!(
            send(&client, Method::PUT, "copy", &[("x-amz-copy-source", "bucket/key")], Bytes::new()).await.0,
            200
        );
        assert_eq!(site.metric("cache_hit_bytes_total"), hits, "a copy reads the pool");

        assert_eq!(send(&client, Method::PUT, "key", headers, data.slice(1..)).await.0, 200);
        assert!(get(&client, "key").await == (200, data.slice(1..)));
        assert_eq!(send(&client, Method::DELETE, "key", &[], Bytes::new()).await.0, 204);
        assert_eq!(get(&client, "key").await.0, 404);
    }
}

#[tokio::test]
async fn a_trace_follows_all_gateways_and_ends_with_its_follower() {
    let site = Site::start(&["a", "b"]).await;
    let is_followed = || site.servers.iter().any(|server| server.gateway.tracer.is_followed());
    assert!(!is_followed());
    let mut trace = site.trace(TraceFilter { bucket: Some("bucket".into()), only_errors: false }).await;
    let other = Call { bucket: "other", ..Call::default() };
    assert_eq!(site.owner().send(other, Bytes::new(), PATIENCE).await.unwrap().status, 404);
    assert_eq!(send(&site.owner(), Method::PUT, "a\nb", &[], "hello".into()).await.0, 200);
    let (gateway, request) = next_request(&mut trace).await;
    let expected = TracedRequest {
        address: Some("127.0.0.1".into()),
        method: "PUT".into(),
        operation: Some("PutObject".into()),
        bucket: Some("bucket".into()),
        key: Some("a\nb".into()),
        caller: Some("arn:aws:iam::ada:root".into()),
        access_key: Some(site.ada.access.clone()),
        status: 200,
        error: None,
        reason: None,
        received_bytes: 5,
        ..request.clone()
    };
    assert_eq!((gateway.as_str(), request), ("a", expected));
    assert_eq!(get(&site.client(1, None), "a\nb").await.0, 403);
    let (gateway, request) = next_request(&mut trace).await;
    assert_eq!((gateway.as_str(), request.caller.as_deref()), ("b", Some("anonymous")));
    trace.close().await.unwrap();
    let ended = async {
        while is_followed() {
            pause(Duration::from_millis(20)).await;
        }
    };
    within(PATIENCE, ended).await.expect("the gateways stop tracing");
}

#[tokio::test]
async fn a_trace_gives_the_reason_for_each_denial_and_no_secret() {
    let site = Site::start(&["a"]).await;
    let owner = site.owner();
    let anonymous = site.client(0, None);
    let policy = r#"{"Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/public"},
        {"Sid": "Keep", "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject",
         "Resource": "arn:aws:s3:::bucket/*"}]}"#;
    let block = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
                 <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    for (target, body) in [("public", "1"), ("private", "2"), ("?policy", policy), ("?publicAccessBlock", block)] {
        assert!(send(&owner, Method::PUT, target, &[], body.into()).await.0 < 300, "{target}");
    }
    site.s3.set_quota(Holder::Bucket("bucket"), Quota { bytes: Some(9), ..Quota::default() }).await.unwrap();
    let mut scope = KeyScope::default();
    scope.bucket = "bucket".into();
    scope.is_read_only = true;
    let limited = site.s3.create_bucket_key(&scope, None, GivenKey::default()).await.unwrap();
    let reader = site.client(0, Some((&limited.access, &limited.secret)));
    let UserKey { access, secret, .. } = &site.ada;
    let unknown = "AKIDOFNOUSERATALL";
    let old = format!("AWS4-HMAC-SHA256 Credential={access}/20200101/here/s3/aws4_request, Signature={secret}");

    let mut trace = site.trace(TraceFilter { bucket: None, only_errors: true }).await;
    let mut check = async |client: &S3Client, line: &str, headers: &[(&str, &str)], body: &str, expected: &str| {
        assert_eq!(get(&owner, "private").await.0, 200);
        let (method, target) = line.split_once(' ').unwrap();
        let (_, reply) = send(client, method.parse().unwrap(), target, headers, body.to_owned().into()).await;
        let (_, request) = next_request(&mut trace).await;
        assert!(request.reason.as_ref().is_some_and(|reason| reason.contains(expected)), "{expected}: {request:?}");
        assert!(!format!("{request:?}").contains(secret.as_str()), "{request:?}");
        assert!(!String::from_utf8_lossy(&reply).contains("deny of"), "the client does not learn about policies");
        request
    };
    let statement = "explicit deny of s3:DeleteObject: statement 2 (Sid \"Keep\") of the policy of bucket bucket";
    check(&owner, "DELETE public", &[], "", statement).await;
    let deletion = "<Delete><Object><Key>public</Key></Object></Delete>";
    assert_eq!(check(&owner, "POST ?delete", &[], deletion, statement).await.status, 200);
    check(&anonymous, "HEAD private", &[], "", "no statement of its policy allows it, and no ACL allows it").await;
    check(&anonymous, "GET public", &[], "", "public access block (RestrictPublicBuckets)").await;
    check(&owner, "PUT new", &[("x-amz-acl", "public-read")], "", "BlockPublicAcls").await;
    check(&owner, "GET private", &[("x-amz-expected-bucket-owner", "eve")], "", "belongs to ada").await;
    check(&reader, "PUT new", &[], "", "implicit deny of s3:PutObject: no identity policy of arn:aws:iam::ada:").await;
    check(&owner, "PUT new", &[], "more than nine bytes", "the bucket's quota of 9 bytes").await;
    let request = check(&site.client(0, Some((unknown, secret))), "GET private", &[], "", "does not exist").await;
    assert_eq!((request.access_key.as_deref(), request.key.as_deref()), (Some("...TALL"), Some("private")));
    let request = check(&site.client(0, Some((access, "wrong"))), "GET private", &[], "", "does not match").await;
    assert_eq!(request.access_key.as_ref(), Some(access));
    let skewed = hyper::Request::builder().uri("/bucket/private").header("authorization", old);
    let skewed = skewed.header("x-amz-date", "20200101T000000Z");
    assert_eq!(Client::new(&owner.url, None).unwrap().send(skewed, Bytes::new()).await.unwrap().status(), 403);
    let (_, request) = next_request(&mut trace).await;
    assert!(request.reason.as_ref().is_some_and(|reason| reason.contains("time differs")), "{request:?}");
    assert!(!format!("{request:?}").contains(secret.as_str()), "{request:?}");
}

#[tokio::test]
async fn paused_downloads_wait_for_memory_while_other_requests_are_served() {
    let site = Site::start(&["a"]).await;
    let (owner, admission) = (site.owner(), &site.servers[0].gateway.storage.admission);
    // This leaves 68 transfer slots to one key.
    admission.set_memory(HttpOptions::MEMORY_BYTES_MIN);
    let film = Bytes::from(vec![7; 16 << 20]);
    assert_eq!(send(&owner, Method::PUT, "film", &[], film.clone()).await.0, 200);
    let begin = || owner.send(Call { bucket: "bucket", key: "film", ..Call::default() }, Bytes::new(), PATIENCE);
    let mut paused = futures::future::try_join_all((0..68).map(|_| begin())).await.unwrap();
    assert!(paused.iter().all(|reply| reply.status == 200));

    assert_eq!(send(&owner, Method::PUT, "small", &[], "x".into()).await.0, 200);
    assert_eq!(get(&owner, "small").await, (200, "x".into()));
    let mut scope = KeyScope::default();
    scope.bucket = "bucket".into();
    let other = site.s3.create_bucket_key(&scope, None, GivenKey::default()).await.unwrap();
    assert!(get(&site.client(0, Some((&other.access, &other.secret))), "film").await == (200, film.clone()));

    let make_room = async {
        while admission.waiting() == 0 {
            pause(Duration::from_millis(20)).await;
        }
        paused.pop();
    };
    let (late, has_waited) = tokio::join!(get(&owner, "film"), within(PATIENCE, make_room));
    assert!(late == (200, film) && has_waited.is_some());
}

#[tokio::test]
async fn a_page_of_list_buckets_reads_only_its_records() {
    let site = Site::start(&["a"]).await;
    let (owner, client) = (site.owner(), site.s3.as_user("ada").await.unwrap());
    for number in 0..80 {
        client.create_bucket(&format!("b{number:02}")).await.unwrap();
    }
    let long = format!("b77{}", "é".repeat(3000));
    for (prefix, token, names, next) in [
        ("", "", "b00b01", Some("b01")),
        ("b3", "b1", "b30b31", Some("b31")),
        ("b3", "b37", "b38b39", None),
        ("b3", "b5", "", None),
        ("", long.as_str(), "b78b79", Some("b79")),
        (long.as_str(), "", "", None),
    ] {
        let query = [("max-buckets", "2"), ("prefix", prefix), ("continuation-token", token)];
        let call = Call { method: Method::GET, bucket: "", key: "", query: &query, headers: &[] };
        let reply = owner.send(call, Bytes::new(), PATIENCE).await.unwrap();
        assert_eq!(reply.status, 200);
        let reply = Element::parse(&reply.body(usize::MAX, PATIENCE).await.unwrap()).unwrap();
        let buckets = reply.all("Buckets").flat_map(|list| &list.children);
        let listed: String = buckets.filter_map(|bucket| bucket.text("Name")).collect();
        assert_eq!((listed.as_str(), reply.text("ContinuationToken")), (names, next));
    }
    client.close().await.unwrap();
    let storage = &site.s3.gateway.storage;
    let before = storage.cluster.operation_count();
    assert_eq!(storage.buckets.page_of_owner("ada", "", "b10", 3).await.unwrap().0.len(), 3);
    assert!(storage.cluster.operation_count() - before <= 32 + 3);
}
