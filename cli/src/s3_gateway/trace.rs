//! `ika s3 trace`.

use std::{pin::pin, time::Duration};

use client::{Error, Result};
use s3::{Administration, TraceEvent, TraceFilter, TracedRequest};
use serde_json::{Value, json};

use crate::{console::Console, figures};

/// The gateways also stop without this client's help, so an unreachable cluster must not delay the exit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Escapes everything that a terminal would not show as text.
fn printable(text: &str) -> String {
    text.escape_debug().to_string().replace("\\'", "'").replace("\\\"", "\"")
}

/// JSON permits DEL and the C1 control characters in strings, but terminals act on them.
fn printable_json(text: &str) -> String {
    let escape = |letter: char| match letter {
        '\u{7f}'..='\u{9f}' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    text.chars().map(escape).collect()
}

fn line(gateway: &str, request: &TracedRequest) -> String {
    let target = match (&request.bucket, &request.key) {
        (Some(bucket), Some(key)) => format!("{bucket}/{key}"),
        (bucket, _) => bucket.clone().unwrap_or_default(),
    };
    let field = |text: &Option<String>| text.as_deref().map_or_else(|| "-".to_owned(), printable);
    let mut line = format!(
        "{} {} {} {} {} {target:?} {} {} {}.{}ms",
        figures::time(request.time_ms),
        printable(gateway),
        field(&request.address),
        request.status,
        printable(request.operation.as_ref().unwrap_or(&request.method)),
        field(&request.caller),
        field(&request.access_key),
        request.duration_us / 1000,
        request.duration_us % 1000 / 100,
    );
    if let Some(error) = &request.error {
        line += &format!(" {}", printable(error));
    }
    if let Some(reason) = &request.reason {
        line += &format!("\n  {}", printable(reason));
    }
    line
}

fn value(gateway: &str, request: &TracedRequest) -> Value {
    let mut value = json!(request);
    value["gateway"] = gateway.into();
    value
}

fn show(gateway: &str, event: &TraceEvent, console: Console) -> Result<()> {
    let json = |value: Value| console.data(&printable_json(&console.json_text(&value)));
    match event {
        TraceEvent::Request(request) if console.format.is_json() => return json(value(gateway, request)),
        TraceEvent::Request(request) => return console.data(&line(gateway, request)),
        TraceEvent::Dropped(count) if console.format.is_json() => {
            return json(json!({ "gateway": gateway, "dropped": count }));
        }
        TraceEvent::Dropped(count) => console.remark(&format!("{} dropped {count} requests", printable(gateway))),
        TraceEvent::Joined => console.remark(&format!("following {}", printable(gateway))),
        _ => {}
    }
    Ok(())
}

/// Prints requests until SIGINT arrives or standard output is closed.
pub(super) async fn run(s3: &Administration, filter: TraceFilter, console: Console) -> Result<()> {
    let mut trace = s3.trace(filter).await?;
    console.remark("waiting for the gateways; press Ctrl-C to stop");
    let mut interrupted = pin!(tokio::signal::ctrl_c());
    let mut shown = 0_u64;
    let mut dropped = 0_u64;
    let outcome = loop {
        let (gateway, events) = tokio::select! {
            received = trace.receive() => received?,
            signal = &mut interrupted => {
                console.remark(&format!("showed {shown} requests; {dropped} were dropped"));
                break signal.map_err(|error| Error::internal(format!("cannot install the signal handler: {error}")));
            }
        };
        for event in &events {
            match event {
                TraceEvent::Request(_) => shown += 1,
                TraceEvent::Dropped(count) => dropped = dropped.saturating_add(*count),
                _ => {}
            }
        }
        if let Err(error) = events.iter().try_for_each(|event| show(&gateway, event, console)) {
            break Err(error);
        }
    };
    outcome.and(tokio::time::timeout(CLOSE_TIMEOUT, trace.close()).await.unwrap_or(Ok(())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_stay_text() {
        let text = "a\n\u{1b}[2J\u{9b}\u{202e}\"ü";
        let mut request = TracedRequest::default();
        request.method = "GET".into();
        request.time_ms = 1;
        request.status = 403;
        request.duration_us = 1250;
        request.bucket = Some("b".into());
        request.key = Some(text.into());
        request.reason = Some(text.into());
        let expected = [
            r#"1970-01-01T00:00:00.001+0000 s3.a - 403 GET "b/a\n\u{1b}[2J\u{9b}\u{202e}\"ü" - - 1.2ms"#,
            r#"  a\n\u{1b}[2J\u{9b}\u{202e}"ü"#,
        ];
        assert_eq!(line("s3.a", &request), expected.join("\n"));
        let json = printable_json(&value("s3.a", &request).to_string());
        assert!(!json.contains(char::is_control), "{json}");
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["key"], text);
    }
}
