//! Delivers a message or a ping by HTTP.

use base64::{Engine, engine::general_purpose::STANDARD};
use client::{Error, Result};
use hyper::{
    Method, Request,
    header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT},
    http::request::Builder,
};
use s3_http::outbound::{Client, Url};
use serde_json::json;

use crate::{Destination, Kind, message::Message};

/// ntfy turns a message of more than 4,096 bytes into an attachment, and chat services split or refuse one.
const SHORT_TEXT_BYTES_MAX: usize = 3700;

fn short_text(message: &Message<'_>) -> String {
    let mut text = message.text();
    if text.len() > SHORT_TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SHORT_TEXT_BYTES_MAX));
        text += "\n`ika health detail` shows the rest.\n";
    }
    text
}

fn encode(kind: Kind, message: &Message<'_>) -> (Builder, String) {
    let post = |content_type| Request::builder().method(Method::POST).header(CONTENT_TYPE, content_type);
    match kind {
        Kind::Ping => (Request::builder(), String::new()),
        Kind::Ntfy => {
            let priority = if message.is_urgent() { "high" } else { "default" };
            let request =
                post("text/plain; charset=utf-8").header("title", message.title()).header("priority", priority);
            (request, short_text(message))
        }
        Kind::Slack => {
            // Mentions and links are in angle brackets.
            let text = short_text(message).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let body =
                json!({ "text": format!("{}\n{text}", message.title()), "mrkdwn": false, "unfurl_links": false });
            (post("application/json"), body.to_string())
        }
        Kind::Webhook | Kind::Mail => (post("application/json"), message.to_json().to_string()),
    }
}

/// An error has only the reply's status, because its body may quote the URL.
pub(crate) async fn send(destination: &Destination, message: &Message<'_>) -> Result<()> {
    let url = Url::parse(&destination.url)?;
    let (mut request, body) = encode(destination.kind, message);
    if let Some(password) = &destination.password {
        let basic =
            destination.user.as_ref().map(|user| format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
        request = request.header(AUTHORIZATION, basic.unwrap_or_else(|| format!("Bearer {password}")));
    }
    let target = url.query.as_ref().map_or_else(|| url.path.clone(), |query| format!("{}?{query}", url.path));
    let client = Client::with_proxy(&url, destination.authorities.as_deref())?;
    let status = client.send(request.uri(target).header(USER_AGENT, "ika"), body.into()).await?.status();
    if status.is_success() { Ok(()) } else { Err(Error::retry(format!("{} replied {status}", url.origin()))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        message::Origin,
        tracker::{Change, Check, Event},
    };

    #[test]
    fn names_stay_text_in_headers_and_bodies() {
        let name = "<!channel> =?a?\r\nRemedy: é";
        let origin = Origin { cluster: "c".to_owned(), host: name.to_owned() };
        let check = Check { summary: name.to_owned(), detail: vec!["é".repeat(4000)], ..Check::default() };
        let message =
            Message::new(&origin, vec![Event { code: "A".to_owned(), change: Change::Raised, check, appearances: 1 }]);
        assert_eq!(message.text().matches("\nRemedy:").count(), 1);
        assert_eq!(message.to_json()["events"][0]["summary"], name);
        assert!(!encode(Kind::Slack, &message).1.contains('<'));
        let (request, body) = encode(Kind::Ntfy, &message);
        assert_eq!(request.headers_ref().unwrap()["title"], "ika on __channel_ __a___Remedy: _: A raised");
        assert!(body.len() < 4096 && body.ends_with("the rest.\n"));
    }
}
