//! Delivers a message by SMTP. It never falls back from TLS to plain text.
//!
//! A server that refuses `EHLO` with the loopback address is greeted again with the sender's domain. A recipient that
//! the server refuses misses that message, and health names it.

use std::fmt;

use async_smtp::{
    EmailAddress, SmtpClient, SmtpTransport,
    authentication::{Credentials, Mechanism},
    commands::{DataCommand, MailCommand, RcptCommand},
    error::Error as SmtpError,
    extension::{ClientId, ServerInfo},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use client::{Error, Result};
use platform::random_number;
use s3_http::outbound::{Trust, Url, describe_failure};
use telemetry::clock::wall_clock_now;
use tokio::{
    io::{self, AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, BufReader},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};
use tracing::{instrument::WithSubscriber, subscriber::NoSubscriber};

use crate::{Destination, message::Message};

/// All replies of a server in one session.
const REPLY_BYTES_MAX: u64 = 64 << 10;
const ADDRESS_BYTES_MAX: usize = 254;
/// These give a line of 76 characters in base64.
const LINE_BYTES: usize = 57;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The server has refused the session before any mail, perhaps because of the name in EHLO.
#[derive(Debug)]
struct GreetingRefused(SmtpError);

impl fmt::Display for GreetingRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the server refuses the greeting: {}", self.0)
    }
}

impl std::error::Error for GreetingRefused {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Security {
    None,
    StartTls,
    Tls,
}

pub(crate) struct Server {
    pub security: Security,
    host: String,
    port: u16,
}

impl Server {
    pub fn parse(url: &str) -> Result<Self> {
        let invalid = || Error::invalid("invalid mail server: expected smtp://, smtps:// or smtp+plain://HOST[:PORT]");
        let (security, default_port, authority) = match url.split_once("://") {
            Some(("smtp", authority)) => (Security::StartTls, 587, authority),
            Some(("smtps", authority)) => (Security::Tls, 465, authority),
            Some(("smtp+plain", authority)) => (Security::None, 25, authority),
            _ => return Err(invalid()),
        };
        let parsed = Url::parse(&format!("http://{authority}")).ok().filter(|_| !authority.contains(['/', '?']));
        let Url { host, port, .. } = parsed.ok_or_else(invalid)?;
        let port = if authority.len() == host.len() { default_port } else { port };
        Ok(Self { security, host: host.trim_matches(['[', ']']).to_owned(), port })
    }
}

/// Accepts only addresses that need no quoting in a header.
pub(crate) fn parse_address(text: &str) -> Result<EmailAddress> {
    let is_plain =
        |part: &str| !part.is_empty() && part.chars().all(|it| it.is_ascii_alphanumeric() || ".+-_='".contains(it));
    let is_valid = text.len() <= ADDRESS_BYTES_MAX
        && text.split_once('@').is_some_and(|(user, domain)| is_plain(user) && is_plain(domain));
    let invalid = || Error::invalid(format!("invalid mail address `{}`: expected USER@DOMAIN", text.escape_debug()));
    text.parse().ok().filter(|_| is_valid).ok_or_else(invalid)
}

/// Returns the sender and the text. No line of the text begins with a dot.
fn encode(destination: &Destination, message: &Message<'_>) -> Result<(EmailAddress, String), Failure> {
    let from = destination.from.as_ref().or(destination.to.first()).ok_or("the mail has no recipient")?;
    let mut lines = vec![
        format!("From: ika <{from}>"),
        format!("To: {}", destination.to.join(",\r\n ")),
        format!("Subject: {}", message.title()),
        format!("Date: {}", httpdate::fmt_http_date(wall_clock_now()).replace("GMT", "+0000")),
        format!("Message-ID: <{:016x}.{from}>", random_number()?),
    ];
    let fixed = [
        "Auto-Submitted: auto-generated",
        "MIME-Version: 1.0",
        "Content-Type: text/plain; charset=utf-8",
        "Content-Transfer-Encoding: base64",
        "",
    ];
    lines.extend(fixed.map(str::to_owned));
    lines.extend(message.text().replace('\n', "\r\n").as_bytes().chunks(LINE_BYTES).map(|line| STANDARD.encode(line)));
    Ok((parse_address(from)?, lines.join("\r\n")))
}

/// The library reads replies of any length.
fn bounded(stream: impl AsyncRead + AsyncWrite) -> impl AsyncBufRead + AsyncWrite + Unpin {
    let (reader, writer) = io::split(stream);
    io::join(BufReader::new(reader.take(REPLY_BYTES_MAX)), writer)
}

async fn greet(
    client: SmtpClient,
    stream: impl AsyncRead + AsyncWrite,
) -> Result<SmtpTransport<impl AsyncBufRead + AsyncWrite + Unpin>, Failure> {
    SmtpTransport::new(client, bounded(stream)).await.map_err(|error| match error {
        SmtpError::Permanent(_) | SmtpError::Transient(_) => GreetingRefused(error).into(),
        _ => error.into(),
    })
}

/// The library's own login skips a server without AUTH, and knows only some of the prompts of LOGIN.
async fn sign_in<S: AsyncBufRead + AsyncWrite + Unpin>(
    session: &mut SmtpTransport<S>,
    name: &ClientId,
    (user, password): (String, String),
) -> Result<(), Failure> {
    let offer = ServerInfo::from_response(&session.get_mut().ehlo(name.clone()).await?)?;
    if offer.supports_auth_mechanism(Mechanism::Plain) {
        session.auth(Mechanism::Plain, &Credentials::new(user, password)).await?;
    } else if offer.supports_auth_mechanism(Mechanism::Login) {
        for line in ["AUTH LOGIN".to_owned(), STANDARD.encode(user), STANDARD.encode(password)] {
            if !session.get_mut().command(line + "\r\n").await?.has_code(334) {
                break;
            }
        }
    } else {
        return Err("the server offers neither AUTH PLAIN nor AUTH LOGIN; omit the user, or use another port".into());
    }
    Ok(())
}

async fn submit(
    (client, name): (SmtpClient, &ClientId),
    stream: impl AsyncRead + AsyncWrite,
    destination: &Destination,
    (from, text): (EmailAddress, String),
) -> Result<Option<String>, Failure> {
    let mut session = greet(client, stream).await?;
    if let Some(login) = destination.user.clone().zip(destination.password.clone()) {
        sign_in(&mut session, name, login).await?;
    }
    session.get_mut().command(MailCommand::new(Some(from), Vec::new())).await?;
    let mut refusals: Vec<String> = Vec::new();
    for address in &destination.to {
        match session.get_mut().command(RcptCommand::new(parse_address(address)?, Vec::new())).await {
            Ok(_) => {}
            Err(error @ (SmtpError::Permanent(_) | SmtpError::Transient(_))) => {
                refusals.push(format!("the server refuses {address}: {error}"));
            }
            Err(error) => return Err(error.into()),
        }
    }
    if refusals.len() == destination.to.len() {
        return Err(refusals.join("; ").into());
    }
    session.get_mut().command(DataCommand).await?;
    session.get_mut().command(text + "\r\n.\r\n").await?;
    // The server has accepted the mail, so a failure of this command must not cause a second one.
    drop(session.quit().await);
    Ok((!refusals.is_empty()).then(|| refusals.join("; ")))
}

async fn connect_and_submit(
    destination: &Destination,
    name: &ClientId,
    mail: (EmailAddress, String),
) -> Result<Option<String>, Failure> {
    let Server { security, host, port } = Server::parse(&destination.url)?;
    let new_client = || SmtpClient::new().hello_name(name.clone());
    let mut stream = TcpStream::connect((host.as_str(), port)).await?;
    let client = match security {
        Security::None => return submit((new_client(), name), stream, destination, mail).await,
        Security::Tls => new_client(),
        Security::StartTls => {
            // The buffer ends here, so no unencrypted reply counts afterwards.
            greet(new_client(), &mut stream).await?.starttls().await?;
            new_client().without_greeting()
        }
    };
    let connector = TlsConnector::from(Trust::new(destination.authorities.as_deref())?.into_config());
    submit((client, name), connector.connect(ServerName::try_from(host)?, stream).await?, destination, mail).await
}

/// The address literal `[127.0.0.1]` passes the checks of most servers, which refuse a name that they cannot resolve.
/// Google's relay refuses it, and takes the sender's domain.
async fn submit_under_either_name(destination: &Destination, message: &Message<'_>) -> Result<Option<String>, Failure> {
    let mail = encode(destination, message)?;
    let domain = mail.0.to_string().split_once('@').ok_or("the sender has no domain")?.1.to_owned();
    match Box::pin(connect_and_submit(destination, &ClientId::default(), mail.clone())).await {
        Err(error) if error.is::<GreetingRefused>() => {}
        outcome => return outcome,
    }
    Box::pin(connect_and_submit(destination, &ClientId::new(domain), mail)).await
}

/// Succeeds if any recipient gets the mail, and then names those that the server has refused.
pub(crate) async fn send(destination: &Destination, message: &Message<'_>) -> Result<Option<String>> {
    // At the level `debug`, the library would log the command that has the password.
    let outcome = submit_under_either_name(destination, message).with_subscriber(NoSubscriber::new()).await;
    let server = destination.server();
    outcome.map_err(|error| Error::retry(format!("mail through {server}: {}", describe_failure(&*error))))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;
    use crate::message::Origin;

    /// Sends a test to a relay that accepts only the name `known`. Also returns the greetings and the ends of mails.
    async fn send_through_relay(known: &str) -> (Result<Option<String>>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut destination = Destination::new(&format!("smtp+plain://{}", listener.local_addr().unwrap()), None);
        destination.to = vec!["ada@example.test".to_owned()];
        let mut seen = Vec::new();
        let serve = async {
            loop {
                let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
                let mut lines = BufReader::new(reader).lines();
                writer.write_all(b"220 relay\r\n").await.unwrap();
                while let Some(line) = lines.next_line().await.unwrap() {
                    seen.extend(Some(line.clone()).filter(|line| line.starts_with("EHLO") || line == "."));
                    let reply = match line.split_once(' ').unwrap_or((&line, "")) {
                        ("EHLO", name) if name != known => "421 try again later\r\n",
                        ("EHLO" | "MAIL" | "RCPT" | "." | "QUIT", _) => "250 relay\r\n",
                        ("DATA", _) => "354 continue\r\n",
                        _ => "",
                    };
                    writer.write_all(reply.as_bytes()).await.unwrap();
                }
            }
        };
        let origin = Origin { cluster: "c".to_owned(), host: "h".to_owned() };
        let message = Message::new(&origin, Vec::new());
        let outcome = tokio::select! {
            outcome = send(&destination, &message) => outcome,
            never = serve => never,
        };
        (outcome, seen)
    }

    #[tokio::test]
    async fn a_relay_that_refuses_the_address_literal_is_greeted_with_the_domain_of_the_sender() {
        let (outcome, seen) = send_through_relay("[127.0.0.1]").await;
        assert_eq!((outcome.unwrap(), seen.join(", ")), (None, "EHLO [127.0.0.1], .".to_owned()));
        let (outcome, seen) = send_through_relay("example.test").await;
        assert_eq!((outcome.unwrap(), seen.join(", ")), (None, "EHLO [127.0.0.1], EHLO example.test, .".to_owned()));
        assert!(send_through_relay("other.test").await.0.unwrap_err().message.contains("refuses the greeting"));
    }
}
