//! Retries against a server that follows a script.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};
use types::ErrorKind;

use crate::{Backend, S3, S3Settings};

const SLOW_DOWN: (u16, &str) = (503, "<Error><Code>SlowDown</Code><Message>Reduce your rate.</Message></Error>");
/// The server sends nothing, or less than it announced, and keeps the connection open.
const SILENCE: (u16, &str) = (0, "");
const STALL: (u16, &str) = (1, "");
/// The server announces 2 GiB, or sends a body without an end.
const HUGE: (u16, &str) = (2, "");
const ENDLESS: (u16, &str) = (3, "");
const PATIENT: Duration = Duration::from_secs(60);

/// A remote that gives these replies and then repeats the last one, and the request lines that it has received.
async fn scripted(replies: Vec<(u16, &'static str)>, timeout: Duration) -> (S3, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut settings =
        S3Settings::new(&format!("http://{}/bucket/a/b", listener.local_addr().unwrap()), "key", "secret");
    (settings.timeout, settings.first_pause) = (timeout, Duration::from_micros(100));
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        let mut open = Vec::new();
        for (status, body) in replies.iter().chain(replies.last().into_iter().cycle()) {
            let (mut connection, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while connection.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
            seen.lock().unwrap().extend(head.lines().next().map(str::to_owned));
            let reply = match status {
                0 => String::new(),
                1 => "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf".to_owned(),
                2 => "HTTP/1.1 200 OK\r\ncontent-length: 2147483648\r\n\r\n".to_owned(),
                3 => "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n".to_owned(),
                _ => {
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                }
            };
            drop(connection.write_all(reply.as_bytes()).await);
            while *status == ENDLESS.0 && connection.write_all(&[b' '; 4096]).await.is_ok() {}
            open.push(connection);
        }
    });
    (S3::new(settings).unwrap(), requests)
}

#[tokio::test]
async fn a_throttled_request_is_repeated_until_it_succeeds_or_the_attempts_are_used_up() {
    let (remote, requests) = scripted([vec![SLOW_DOWN; 12], vec![(429, ""), (200, "bytes")]].concat(), PATIENT).await;
    assert_eq!(remote.get("config", None).await.unwrap(), "bytes");
    assert_eq!(*requests.lock().unwrap(), ["GET /bucket/a/b/config HTTP/1.1"; 14]);

    let (remote, _) = scripted(vec![SLOW_DOWN], PATIENT).await;
    let error = remote.put("config", "x".into()).await.unwrap_err();
    assert!(error.message.ends_with("gave up after 14 attempts: SlowDown: Reduce your rate."), "{error}");
}

#[tokio::test]
async fn a_silent_or_stalled_remote_times_out() {
    let (remote, _) = scripted(vec![SILENCE, STALL, (200, "bytes")], Duration::from_secs(2)).await;
    assert_eq!(remote.get("config", None).await.unwrap(), "bytes");

    let (remote, _) = scripted(vec![SILENCE], Duration::from_millis(20)).await;
    let error = remote.get("config", None).await.unwrap_err();
    assert!(error.kind == ErrorKind::Retry && error.message.contains("no reply within 20ms"), "{error}");
}

#[tokio::test]
async fn only_the_status_or_the_code_of_a_refusal_shows_that_object_lock_is_unknown() {
    let unknown = "<Error><Code>InvalidRequest</Code></Error>";
    let expired = "<Error><Code>ExpiredToken</Code><Message>not: InvalidRequest</Message></Error>";
    for (reply, is_unknown) in [((405, ""), true), ((501, ""), true), ((400, unknown), true), ((400, expired), false)] {
        let (remote, _) = scripted(vec![reply], PATIENT).await;
        assert_eq!(remote.object_lock().await.ok().map(|lock| lock.is_none()), is_unknown.then_some(true), "{reply:?}");
    }
}

#[tokio::test]
async fn a_final_refusal_is_not_repeated() {
    let quota = "<Error><Code>XMinioAdminBucketQuotaExceeded</Code></Error>";
    for (reply, kind) in [((507, ""), ErrorKind::Full), ((400, quota), ErrorKind::Full), ((403, ""), ErrorKind::Denied)]
    {
        let (remote, requests) = scripted(vec![reply], PATIENT).await;
        assert_eq!(remote.put("config", "x".into()).await.unwrap_err().kind, kind);
        assert_eq!(requests.lock().unwrap().len(), 1);
    }
}

#[tokio::test]
async fn a_listing_is_complete_or_fails() {
    let first = "<ListBucketResult><Contents><Key>a/b/index/1</Key><Size>5</Size></Contents>\
                 <IsTruncated>true</IsTruncated><NextContinuationToken>t=</NextContinuationToken></ListBucketResult>";
    let last = "<ListBucketResult><Contents><Key>a/b/index/2</Key><Size>6</Size></Contents></ListBucketResult>";
    let (remote, requests) = scripted(vec![(200, first), (200, last)], PATIENT).await;
    assert_eq!(remote.list("index").await.unwrap(), [("index/1".to_owned(), 5), ("index/2".to_owned(), 6)]);
    assert!(requests.lock().unwrap()[1].contains("?continuation-token=t%3D&list-type=2&prefix=a%2Fb%2Findex%2F"));
    for page in [first, "<html></html>"] {
        let (remote, _) = scripted(vec![(200, page)], PATIENT).await;
        assert_eq!(remote.list("index").await.unwrap_err().kind, ErrorKind::Invalid);
    }
}

#[tokio::test]
async fn a_reply_past_its_limit_is_refused_and_not_fetched_again() {
    let (remote, requests) = scripted(vec![ENDLESS, HUGE], PATIENT).await;
    for error in [remote.list("index").await.unwrap_err(), remote.get("config", None).await.unwrap_err()] {
        assert!(error.kind == ErrorKind::Invalid && error.message.contains("exceeds the limit"), "{error}");
    }
    assert_eq!(requests.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn the_region_that_the_server_names_is_used_and_another_endpoint_is_named() {
    let region = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>";
    let (remote, requests) = scripted(vec![(400, region), (520, ""), (200, "bytes"), (400, region)], PATIENT).await;
    assert_eq!(remote.get("config", None).await.unwrap(), "bytes");
    // The client now signs for that region, so it has no reason to repeat the request.
    assert!(remote.get("config", None).await.unwrap_err().message.contains("AuthorizationHeaderMalformed"));
    assert_eq!(requests.lock().unwrap().len(), 4);

    let moved = "<Error><Code>PermanentRedirect</Code><Endpoint>s3.west.test</Endpoint></Error>";
    let (remote, _) = scripted(vec![(301, moved)], PATIENT).await;
    assert!(remote.get("config", None).await.unwrap_err().message.contains("the bucket is at s3.west.test"));
}

#[tokio::test]
async fn a_short_refusal_of_a_key_that_has_read_packs_is_waited_out() {
    let (refusal, pack) = ((403, ""), (200, "bytes"));
    let (remote, requests) = scripted(vec![refusal, pack, refusal, refusal, pack, refusal], PATIENT).await;
    for expected in [(false, 1), (true, 2), (true, 5), (false, 11)] {
        assert_eq!((remote.get("data/ab/ab", None).await.is_ok(), requests.lock().unwrap().len()), expected);
    }
}
