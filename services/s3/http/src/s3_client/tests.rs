//! The form of the client's addresses.

use hyper_util::client::proxy::matcher::Matcher;

use super::*;
use crate::{outbound::Trust, proxy::Route, scripted_server::ScriptedServer};

const LIMIT: Duration = Duration::from_secs(60);

/// The test's server acts as the proxy, so the client resolves no name.
fn client_behind(server: &ScriptedServer) -> S3Client {
    let url = Url::parse("http://s3.test:9000").unwrap();
    let route = Route::to(&url, &Matcher::builder().all(server.url.clone()).build_strict().unwrap()).unwrap();
    let key = Credentials { access_key: "a".into(), secret_key: "s".into(), session_token: None };
    S3Client {
        http: Arc::new(Client::on_route(&url, Trust::none().unwrap(), route)),
        url,
        addressing: Arc::new(Mutex::new(Addressing { region: REGION_DEFAULT.to_owned(), is_virtual_host: false })),
        key: Key::Fixed(key),
    }
}

fn refusal(code: &str) -> (u16, String) {
    (403, format!("<Error><Code>{code}</Code></Error>"))
}

#[tokio::test]
async fn a_server_that_refuses_paths_gets_the_bucket_in_the_signed_host() {
    let region = (400, "<Error><Region>east</Region></Error>".to_owned());
    let success = (200, String::new());
    let replies = vec![refusal("SecondLevelDomainForbidden"), region, success.clone(), success.clone(), success];
    let server = ScriptedServer::start(replies).await;
    let client = client_behind(&server);
    for (bucket, key) in [("photos", "a/b c"), ("photos", ""), ("", "")] {
        let reply = client.send(Call { bucket, key, ..Call::default() }, Bytes::new(), LIMIT).await.unwrap();
        assert_eq!(reply.status, StatusCode::OK);
    }
    let requests = server.requests();
    let targets: Vec<&str> = requests.iter().map(|request| request.split(' ').nth(1).unwrap()).collect();
    let object = "http://photos.s3.test:9000/a/b%20c";
    let first = "http://s3.test:9000/photos/a/b%20c";
    assert_eq!(targets, [first, object, object, "http://photos.s3.test:9000/", "http://s3.test:9000/"]);

    let header = |name: &str| requests[2].lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap();
    assert_eq!(header("host"), "photos.s3.test:9000");
    let signed = ["host", CONTENT_SHA256, "x-amz-date"].map(|name| (name, header(name)));
    let expected = sigv4::sign("a", "s", "east", header("x-amz-date"), "GET\n/a/b%20c\n", &signed);
    assert_eq!(header("authorization"), expected);
}

#[tokio::test]
async fn other_refusals_and_names_that_cannot_be_hosts_stay_with_paths() {
    let server = ScriptedServer::start(vec![refusal("AccessDenied"), refusal("PathStyleDomainForbidden")]).await;
    let client = client_behind(&server);
    for (bucket, code) in [("photos", "AccessDenied"), ("other.test:1#", "PathStyleDomainForbidden")] {
        let reply = client.send(Call { bucket, ..Call::default() }, Bytes::new(), LIMIT).await.unwrap();
        assert!(reply.document_or_failure(1000, LIMIT).await.unwrap_err().is_any_of(&[code]));
    }
    assert_eq!(server.requests().len(), 2);
}
