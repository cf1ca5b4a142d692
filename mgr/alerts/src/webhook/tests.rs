//! The forms of requests, and deliveries to stand-ins for the services on loopback.

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::*;
use crate::{
    message::Origin,
    tracker::{Change, Check, Event},
};

fn origin(host: &str) -> Origin {
    Origin { cluster: "c".to_owned(), host: host.to_owned() }
}

/// Checks with the codes `CHECK_0` and so on, each with about 1,000 bytes of details and 200 of advice.
fn outage(origin: &Origin, checks: usize) -> Message<'_> {
    let (detail, remedy) = (vec!["<é>".repeat(50); 5], "r".repeat(200));
    let check = Check { summary: "down".to_owned(), detail, remedy, ..Check::default() };
    let event = |number| Event {
        code: format!("CHECK_{number}"),
        change: Change::Raised,
        check: check.clone(),
        appearances: 1,
    };
    Message::new(origin, (0..checks).map(event).collect())
}

/// Delivers a message to a service that `reply` stands in for. Also returns the bodies that it has received.
async fn deliver(
    (kind, path): (Kind, &str),
    message: &Message<'_>,
    reply: impl Fn(&str) -> (u16, String),
) -> (Result<()>, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let destination = Destination::new(&format!("http://{}{path}", listener.local_addr().unwrap()), Some(kind));
    let mut bodies = Vec::new();
    let serve = async {
        loop {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
            }
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body).await.unwrap();
            bodies.push(String::from_utf8(body).unwrap());
            let (status, text) = reply(bodies.last().unwrap());
            let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", text.len());
            stream.write_all(format!("{head}\r\n\r\n{text}").as_bytes()).await.unwrap();
        }
    };
    let outcome = tokio::select! {
        outcome = send(&destination, message) => outcome,
        never = serve => never,
    };
    (outcome, bodies)
}

#[test]
fn names_stay_text_in_headers_and_bodies() {
    let name = "<!channel> =?a?\r\nRemedy: é";
    let origin = origin(name);
    let check = Check { summary: name.to_owned(), detail: vec!["é".repeat(4000)], ..Check::default() };
    let message =
        Message::new(&origin, vec![Event { code: "A".to_owned(), change: Change::Raised, check, appearances: 1 }]);
    assert_eq!(message.text().matches("\nRemedy:").count(), 1);
    assert_eq!(message.to_json()["events"][0]["summary"], name);
    assert!(!encode(Form::Slack, &message, SHORT_TEXT_BYTES_MAX).1.contains('<'));
    let (request, body) = encode(Form::Ntfy, &message, SHORT_TEXT_BYTES_MAX);
    assert_eq!(request.headers_ref().unwrap()["title"], "ika on __channel_ __a___Remedy: _: A raised");
    assert!(body.len() < 4096 && body.ends_with("the rest.\n"));
}

#[test]
fn a_short_text_loses_details_and_advice_before_checks() {
    let origin = origin("h");
    for (checks, expected) in [(1, [true; 3]), (4, [false, true, true]), (20, [false, false, true]), (99, [false; 3])] {
        let text = outage(&origin, checks).short_text(BRIEF_TEXT_BYTES_MAX, str::to_owned);
        assert_eq!(["<é>", "Remedy", &format!("CHECK_{}", checks - 1)].map(|part| text.contains(part)), expected);
        assert!(text.len() <= BRIEF_TEXT_BYTES_MAX && text.starts_with("CHECK_0 raised"));
    }
}

#[test]
fn the_addresses_of_discord_get_its_forms_within_its_limit() {
    let form = |kind, url| Form::of(kind, &Url::parse(url).unwrap());
    for kind in [Kind::Webhook, Kind::Slack] {
        assert_eq!(form(kind, "https://discord.com/api/webhooks/1/t"), Form::Discord);
        assert_eq!(form(kind, "https://ptb.discordapp.com/api/webhooks/1/t/slack?wait=true"), Form::Slack);
    }
    assert_eq!(form(Kind::Webhook, "https://not-discord.com/api/webhooks/1/t"), Form::Document);
    let body = encode(Form::Discord, &outage(&origin(&"h".repeat(300)), 99), SHORT_TEXT_BYTES_MAX).1;
    let body: Value = serde_json::from_str(&body).unwrap();
    assert!((1900..=2000).contains(&body["content"].as_str().unwrap().len()));
    assert_eq!(body["allowed_mentions"], json!({ "parse": [] }));
}

#[tokio::test]
async fn a_long_text_that_is_refused_is_sent_shorter_once() {
    let (origin, chat) = (origin("h"), (Kind::Slack, "/slack"));
    let text = |body: &str| serde_json::from_str::<Value>(body).unwrap()["text"].as_str().unwrap().to_owned();
    let discord = |body: &str| (if text(body).chars().count() <= 2000 { 200 } else { 400 }, String::new());
    let (outcome, bodies) = deliver(chat, &outage(&origin, 12), discord).await;
    assert!(outcome.is_ok() && bodies.len() == 2 && bodies[1].contains("CHECK_11 raised (HEALTH_WARN): down"));
    for (checks, status, requests) in [(12, 400, 2), (0, 400, 1), (12, 500, 1)] {
        let (outcome, bodies) = deliver(chat, &outage(&origin, checks), |_| (status, String::new())).await;
        assert_eq!((outcome.is_err(), bodies.len()), (true, requests));
    }
}

#[tokio::test]
async fn a_ping_that_healthchecks_does_not_count_fails() {
    let origin = origin("h");
    let ping = async |text: &str| deliver((Kind::Ping, "/id"), &outage(&origin, 0), |_| (200, text.to_owned())).await.0;
    for accepted in ["OK", "", r#"{"ok":true}"#, &"OK (not found)".repeat(5)] {
        ping(accepted).await.unwrap();
    }
    assert!(ping("OK (not found)").await.unwrap_err().message.ends_with("knows no check with this id"));
    assert!(ping("OK (rate limited)\n").await.unwrap_err().message.contains("too many"));
}

#[tokio::test]
async fn a_workflow_of_teams_gets_an_adaptive_card() {
    let workflow = (Kind::Webhook, "/workflows/1/triggers/manual/paths/invoke?sig=secret");
    let (outcome, bodies) = deliver(workflow, &outage(&origin("h"), 1), |_| (202, String::new())).await;
    outcome.unwrap();
    let body: Value = serde_json::from_str(&bodies[0]).unwrap();
    assert_eq!([&body["type"], &body["events"][0]["code"]], ["message", "CHECK_0"]);
    let attachment = &body["attachments"][0];
    assert_eq!(attachment["contentType"], "application/vnd.microsoft.card.adaptive");
    assert_eq!(attachment["content"]["body"][1]["inlines"][0]["text"], "CHECK_0 raised (HEALTH_WARN): down");
}
