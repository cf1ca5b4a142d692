//! Where alerts go, and the checks of what the operator enters.
//!
//! For HTTP, a password alone is a bearer token, and with a user it is basic authentication. Requests follow the
//! manager's `HTTPS_PROXY` and `HTTP_PROXY`, but no redirect. `smtp+plain` sends no password.

use std::{fmt, str::FromStr, time::Duration};

use client::{Error, Result};
use s3_http::outbound::{Trust, Url};
use serde::{Deserialize, Serialize};

use crate::mail::{Security, Server, parse_address};

const DELAY_DEFAULT: Duration = Duration::from_secs(30);
const PING_INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
const DURATION_MAX: Duration = Duration::from_hours(24);
/// Of a URL, a user name or a password.
const TEXT_BYTES_MAX: usize = 2048;
const AUTHORITIES_BYTES_MAX: usize = 32 << 10;
const RECIPIENTS_MAX: usize = 16;

/// What a destination receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Kind {
    /// A JSON document.
    Webhook,
    /// The JSON of Slack's incoming webhooks.
    Slack,
    /// Text for a topic of ntfy.
    Ntfy,
    /// A mail, by SMTP.
    Mail,
    /// No alerts, but a request at each interval.
    Ping,
}

impl Kind {
    /// As the operator writes it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Slack => "slack",
            Self::Ntfy => "ntfy",
            Self::Mail => "mail",
            Self::Ping => "ping",
        }
    }
}

impl FromStr for Kind {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let found =
            [Self::Webhook, Self::Slack, Self::Ntfy, Self::Mail, Self::Ping].into_iter().find(|it| it.name() == text);
        found.ok_or_else(|| {
            Error::invalid(format!("invalid kind `{text}`: expected webhook, slack, ntfy, mail or ping"))
        })
    }
}

/// One destination with its secrets. `Debug` shows only its server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// Differs from that of the destination which this one replaces.
    pub(crate) id: u64,
    /// The id of the replaced destination, if that had the same receivers. They still expect the end of its alerts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) follows: Option<u64>,
    pub(crate) kind: Kind,
    /// Its path and its query are secret.
    pub(crate) url: String,
    /// For basic authentication or SMTP.
    pub user: Option<String>,
    /// The user's password. Without a user, it is a bearer token.
    pub password: Option<String>,
    /// PEM certificates that replace the operating system's certificate authorities.
    pub authorities: Option<String>,
    /// The sender of mail. The default is the first recipient.
    pub from: Option<String>,
    /// The recipients of mail.
    pub to: Vec<String>,
    /// How long a health check must last before it is reported.
    pub delay: Option<Duration>,
    /// The interval of a ping.
    pub every: Option<Duration>,
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Destination({})", self.server())
    }
}

fn require(holds: bool, message: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::invalid(message)) }
}

impl Destination {
    /// Without `kind`, the URL's scheme or a well-known host decides it.
    pub fn new(url: &str, kind: Option<Kind>) -> Self {
        let kind = kind.unwrap_or_else(|| match Url::parse(url).as_ref().map(|url| url.host.as_str()) {
            Ok("hooks.slack.com") => Kind::Slack,
            Ok("ntfy.sh") => Kind::Ntfy,
            _ if url.starts_with("smtp") => Kind::Mail,
            _ => Kind::Webhook,
        });
        let (id, user, password, authorities, from, to, delay, every) = Default::default();
        Self { id, follows: None, kind, url: url.to_owned(), user, password, authorities, from, to, delay, every }
    }

    /// The scheme, the host and the port, which are no secret.
    pub(crate) fn server(&self) -> String {
        let server = match self.kind {
            Kind::Mail => Server::parse(&self.url).map(|_| self.url.clone()),
            _ => Url::parse(&self.url).map(|url| url.origin()),
        };
        server.unwrap_or_default()
    }

    pub(crate) fn report_delay(&self) -> Duration {
        self.delay.unwrap_or(DELAY_DEFAULT)
    }

    pub(crate) fn ping_interval(&self) -> Duration {
        self.every.unwrap_or(PING_INTERVAL_DEFAULT)
    }

    /// No error quotes a secret.
    pub(crate) fn check(&self) -> Result<()> {
        let is_line = |text: &String| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
        let texts_are_lines = [&self.url].into_iter().chain(&self.user).chain(&self.password).all(is_line);
        require(
            texts_are_lines,
            &format!("invalid URL, user or password: expected a line of 1 to {TEXT_BYTES_MAX} bytes"),
        )?;
        require(self.user.is_none() || self.password.is_some(), "a user needs a password")?;
        let is_ping = self.kind == Kind::Ping;
        require(is_ping || self.every.is_none(), "`every` applies only to the kind ping")?;
        require(!is_ping || self.delay.is_none(), "`delay` does not apply to the kind ping")?;
        require(self.report_delay() <= DURATION_MAX, "invalid `delay`: expected at most 1d")?;
        let intervals = crate::sender::POLL_INTERVAL..=DURATION_MAX;
        require(intervals.contains(&self.ping_interval()), "invalid `every`: expected 2s to 1d")?;
        let has_tls = if self.kind == Kind::Mail {
            self.check_mail()?
        } else {
            require(self.from.is_none() && self.to.is_empty(), "`from` and `to` apply only to mail")?;
            Url::parse(&self.url)?.is_secure
        };
        let Some(authorities) = &self.authorities else { return Ok(()) };
        require(has_tls, "certificate authorities apply only to a URL with TLS")?;
        require(authorities.len() <= AUTHORITIES_BYTES_MAX, "the certificate authorities exceed the limit of 32 KiB")?;
        Trust::new(Some(authorities)).map(drop)
    }

    /// Returns whether the server has TLS.
    fn check_mail(&self) -> Result<bool> {
        let has_tls = Server::parse(&self.url)?.security != Security::None;
        let has_recipients = (1..=RECIPIENTS_MAX).contains(&self.to.len());
        require(has_recipients, &format!("mail needs 1 to {RECIPIENTS_MAX} recipients in `to`"))?;
        self.to.iter().chain(&self.from).try_for_each(|address| parse_address(address).map(drop))?;
        require(self.password.is_none() || self.user.is_some(), "the password of a mail server needs a user")?;
        require(self.password.is_none() || has_tls, "a password needs TLS; use smtp:// or smtps://")?;
        Ok(has_tls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_fixed_and_shows_no_secret() {
        let stored = concat!(
            r#"{"id":7,"kind":"ntfy","url":"https://a.test/topic","user":null,"password":"token","authorities":null,"#,
            r#""from":null,"to":[],"delay":{"secs":5,"nanos":0},"every":null}"#
        );
        let destination: Destination = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&destination).unwrap(), stored);
        assert_eq!(format!("{destination:?}"), "Destination(https://a.test)");
    }

    #[test]
    fn input_is_honoured_or_refused() {
        let mail = |url, to: &str, count| Destination { to: vec![to.to_owned(); count], ..Destination::new(url, None) };
        let hook = |bytes: usize| Destination::new(&format!("{:a<bytes$}", "http://a.test/secret"), None);
        let secret = || Some("secret".to_owned());
        for valid in
            [mail("smtp://a.test", "a@b", RECIPIENTS_MAX), mail("smtps://[::1]:1", "a@b", 1), hook(TEXT_BYTES_MAX)]
        {
            valid.check().unwrap();
        }
        for invalid in [
            mail("smtp://a.test", "a@b", 0),
            mail("smtp://a.test", "a@b", RECIPIENTS_MAX + 1),
            mail("smtp://a.test", "a@b\r\nBcc: c@d", 1),
            mail("smtp://a.test", "a@b,c@d", 1),
            mail("smtp://a:secret@a.test", "a@b", 1),
            mail("smtp://a.test/secret", "a@b", 1),
            mail("http://a.test", "a@b", 1),
            Destination { user: secret(), password: secret(), ..mail("smtp+plain://a.test", "a@b", 1) },
            Destination { password: Some("secret\r\nA: b".to_owned()), ..hook(0) },
            Destination { user: secret(), ..hook(0) },
            Destination { authorities: secret(), ..hook(0) },
            Destination { every: Some(DURATION_MAX), ..hook(0) },
            Destination { delay: Some(2 * DURATION_MAX), ..hook(0) },
            Destination { kind: Kind::Ping, every: Some(Duration::ZERO), ..hook(0) },
            hook(TEXT_BYTES_MAX + 1),
        ] {
            assert!(!invalid.check().unwrap_err().message.contains("secret"));
        }
    }
}
