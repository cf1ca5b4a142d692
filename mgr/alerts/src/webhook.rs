//! Delivers a message or a ping by HTTP, in the form that the service at the URL takes.
//!
//! The second attempt follows the status 400 or 413. A shortened text loses the details first, and then the causes and
//! remedies.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use client::{Error, Result};
use hyper::{
    Method, Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT},
    http::request::Builder,
};
use s3_http::outbound::{Client, Url, in_time};
use serde_json::{Value, json};

use crate::{Destination, Kind, message::Message};

/// ntfy turns a message of more than 4,096 bytes into an attachment, and chat services split or refuse one.
const SHORT_TEXT_BYTES_MAX: usize = 3700;
/// With a title, this stays below Discord's 2,000 characters. It is also the second attempt after a refusal.
const BRIEF_TEXT_BYTES_MAX: usize = 1750;
/// The body of a reply to a ping matters only if it is this short, and arrives this soon.
const VERDICT_BYTES_MAX: usize = 64;
const VERDICT_TIMEOUT: Duration = Duration::from_secs(5);

/// The body of a request. It is not stored, so existing destinations get the form that their URL needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Ping,
    Ntfy,
    Slack,
    Discord,
    /// The document with an adaptive card, without which a workflow of Microsoft Teams replies 202 and posts nothing.
    Workflow,
    Document,
}

impl Form {
    fn of(kind: Kind, url: &Url) -> Self {
        let is_in = |domain: &str| format!(".{}", url.host.to_ascii_lowercase()).ends_with(domain);
        let (is_discord, path) = (is_in(".discord.com") || is_in(".discordapp.com"), url.path.trim_end_matches('/'));
        match kind {
            Kind::Ping => Self::Ping,
            Kind::Ntfy => Self::Ntfy,
            _ if is_discord && path.ends_with("/slack") => Self::Slack,
            _ if is_discord => Self::Discord,
            _ if path.ends_with("/triggers/manual/paths/invoke") => Self::Workflow,
            Kind::Slack => Self::Slack,
            Kind::Webhook | Kind::Mail => Self::Document,
        }
    }
}

/// A text run is not parsed as Markdown, so names stay text.
fn adaptive_card(title: &str, text: &str) -> Value {
    let block = |text: &str, weight: &str| {
        let run = json!({ "type": "TextRun", "text": text, "weight": weight });
        json!({ "type": "RichTextBlock", "spacing": "none", "inlines": [run] })
    };
    let lines = text.lines().filter(|line| !line.is_empty()).map(|line| block(line, "default"));
    let body: Value = [block(title, "bolder")].into_iter().chain(lines).collect();
    let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": body });
    json!({ "contentType": "application/vnd.microsoft.card.adaptive", "content": card })
}

/// `limit` is the most bytes of a text for a chat.
fn encode(form: Form, message: &Message<'_>, limit: usize) -> (Builder, String) {
    let post = |content_type| Request::builder().method(Method::POST).header(CONTENT_TYPE, content_type);
    let (title, text) = (message.title(), |limit| message.short_text(limit, str::to_owned));
    let document = match form {
        Form::Ping => return (Request::builder(), String::new()),
        Form::Ntfy => {
            let priority = if message.is_urgent() { "high" } else { "default" };
            return (
                post("text/plain; charset=utf-8").header("title", title).header("priority", priority),
                text(limit),
            );
        }
        Form::Slack => {
            // Mentions and links are in angle brackets.
            let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let text = format!("{title}\n{}", message.short_text(limit, escape));
            json!({ "text": text, "mrkdwn": false, "unfurl_links": false })
        }
        Form::Discord => {
            json!({ "content": format!("{title}\n{}", text(BRIEF_TEXT_BYTES_MAX)), "allowed_mentions": { "parse": [] } })
        }
        Form::Workflow => {
            // Other flows have the same kind of URL, and read the document's keys.
            let mut document = message.to_json();
            document["type"] = json!("message");
            document["attachments"] = json!([adaptive_card(&title, &text(limit))]);
            document
        }
        Form::Document => message.to_json(),
    };
    (post("application/json"), document.to_string())
}

/// Healthchecks replies 200 also to a ping that it has not counted.
fn check_verdict(url: &Url, body: &[u8]) -> Result<()> {
    let cause = match body.trim_ascii() {
        b"OK (not found)" => "knows no check with this id",
        b"OK (rate limited)" => "has ignored the ping, because it gets too many; raise `every`",
        _ => return Ok(()),
    };
    Err(Error::retry(format!("{} {cause}", url.origin())))
}

/// An error has only the reply's status, because its body may quote the URL.
pub(crate) async fn send(destination: &Destination, message: &Message<'_>) -> Result<()> {
    let url = Url::parse(&destination.url)?;
    let (form, client) =
        (Form::of(destination.kind, &url), Client::with_proxy(&url, destination.authorities.as_deref())?);
    let target = url.query.as_ref().map_or_else(|| url.path.clone(), |query| format!("{}?{query}", url.path));
    let request = |(mut request, body): (Builder, String)| {
        if let Some(password) = &destination.password {
            let user = destination.user.as_ref();
            let basic = user.map(|user| format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
            request = request.header(AUTHORIZATION, basic.unwrap_or_else(|| format!("Bearer {password}")));
        }
        client.send(request.uri(&target).header(USER_AGENT, "ika"), body.into())
    };
    let [usual, brief] = [SHORT_TEXT_BYTES_MAX, BRIEF_TEXT_BYTES_MAX].map(|limit| encode(form, message, limit));
    let can_shorten = brief.1.len() < usual.1.len();
    let mut reply = request(usual).await?;
    if can_shorten && [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE].contains(&reply.status()) {
        drop(reply);
        reply = request(brief).await?;
    }
    if !reply.status().is_success() {
        return Err(Error::retry(format!("{} replied {}", url.origin(), reply.status())));
    }
    if !matches!(form, Form::Ping | Form::Document) {
        return Ok(());
    }
    // A body that is long, late or cut is not one of the known refusals, so the status stands.
    let body = in_time(&url, VERDICT_TIMEOUT, client.collect(reply.into_body(), VERDICT_BYTES_MAX)).await;
    body.map_or(Ok(()), |body| check_verdict(&url, &body))
}

#[cfg(test)]
mod tests;
