//! The page of alerts.

use anyhow::{Result, ensure};
use tests_compat::Browser;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::{
    page::{change, go, has_text, take_pictures},
    server::Server,
};

async fn accept_pings(listener: &TcpListener) -> Result<()> {
    loop {
        let mut connection = BufReader::new(listener.accept().await?.0);
        while connection.read_line(&mut String::new()).await? > 2 {}
        connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    }
}

/// Each form adds a destination, whose secret appears neither in the page nor in the audit log.
pub async fn check(browser: &Browser, server: &Server) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let (url, mail) = (format!("http://{address}/never-shown"), format!("smtp://{address}"));
    go(browser, "alerts").await?;
    for (kind, fields, effect) in [
        ("ping", vec![("url_secret", url.as_str())], "interval"),
        ("webhook", vec![("url_secret", &url)], "worsens"),
        (
            "mail",
            vec![("url_secret", &mail), ("to", "a@a.test"), ("user", "a"), ("password", "never-shown")],
            "worsens",
        ),
    ] {
        change(browser, &format!("[data-action='Add {kind}']"), &[vec![("name", kind)], fields].concat(), effect)
            .await?;
        has_text(browser, "#alerts", &address.to_string()).await?;
        if kind == "ping" {
            tokio::select! {
                ended = accept_pings(&listener) => ended?,
                tested = change(browser, "[data-action='Test']", &[], "sends a test") => drop(tested?),
            }
            has_text(browser, "#alerts", "working").await?;
            take_pictures(browser, "server-alerts").await?;
        }
        ensure!(!browser.value("document.body.textContent").await?.to_string().contains("never-shown"));
        change(browser, "[data-action='Remove']", &[], "nothing more").await?;
        has_text(browser, "#alerts", "No destinations").await?;
    }
    let log = server.json(&["log", "last", "100"])?.to_string();
    ensure!(log.contains("url_secret") && !log.contains("never-shown"), "{log}");
    Ok(())
}
