//! A headless Chromium, driven through `chromedriver` on loopback by the WebDriver client `fantoccini`.
//!
//! This module starts and stops the processes, and adds Chromium's extensions to WebDriver: device emulation, the
//! console log and the network log.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use fantoccini::{
    Client, ClientBuilder, Locator,
    wd::{Capabilities, WebDriverCompatibleCommand},
};
use hyper::Method;
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::{Value, json};
use telemetry::clock::boot_clock_now;
use tests_daemons::eventually_within;
use url::{ParseError, Url};

use crate::{Tools, http::ask};

/// How long to wait for a condition on the page.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the browser may take to exit.
const QUIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The text before the port number in chromedriver's output.
const PORT_LINE: &str = "was started successfully on port ";

const CHROMIUM_FLAGS: [&str; 10] = [
    "--headless=new",
    "--disable-dev-shm-usage",
    "--disable-gpu",
    "--window-size=1440,1000",
    "--force-color-profile=srgb",
    // The remaining flags turn off Chromium's own network traffic.
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
];

/// Colours that a page is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// Dark on light.
    Light,
    /// Light on dark.
    Dark,
}

/// A browser with one page. Dropping it stops its processes.
#[derive(Debug)]
pub struct Browser {
    client: Client,
    session: String,
    driver: Driver,
}

impl Browser {
    /// Starts a browser with its profile in `scratch`. Returns `None` if Chromium is not available.
    pub async fn start(tools: &Tools, scratch: &Path) -> Result<Option<Self>> {
        let (Some(chromium), Some(chromedriver)) =
            (tools.find(crate::Tool::Chromium), tools.find(crate::Tool::Chromedriver))
        else {
            return Ok(None);
        };
        let driver = Driver::start(&chromedriver, scratch)?;
        let mut arguments = CHROMIUM_FLAGS.map(str::to_owned).to_vec();
        arguments.push(format!("--user-data-dir={}", scratch.join("browser").display()));
        // Chromium refuses to run its sandbox as root.
        arguments.extend(nix::unistd::geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        let capabilities: Capabilities = serde_json::from_value(json!({
            "browserName": "chrome",
            "goog:chromeOptions": { "args": arguments, "binary": chromium, "perfLoggingPrefs": { "enableNetwork": true } },
            "goog:loggingPrefs": { "browser": "ALL", "performance": "ALL" },
        }))?;
        let client = ClientBuilder::new(HttpConnector::new())
            .capabilities(capabilities)
            .connect(&format!("http://127.0.0.1:{}", driver.port))
            .await
            .context("start a WebDriver session")?;
        // `drop` ends the session itself, because fantoccini would do so in the background, after chromedriver is gone.
        client.persist().await?;
        let session = client.session_id().await?.context("the WebDriver session has no ID")?;
        Ok(Some(Self { client, session, driver }))
    }

    /// Opens a page.
    pub async fn open(&self, url: &str) -> Result<()> {
        self.client.goto(url).await.with_context(|| format!("open {url}"))
    }

    /// Runs the body of a function in the page, and returns its result.
    pub async fn run(&self, script: &str) -> Result<Value> {
        self.client.execute(script, Vec::new()).await.with_context(|| format!("run `{script}`"))
    }

    /// The value of an expression in the page.
    pub async fn value(&self, expression: &str) -> Result<Value> {
        self.run(&format!("return {expression}")).await
    }

    /// Waits until an expression in the page is true; says how long that took.
    pub async fn wait_until(&self, expression: &str) -> Result<Duration> {
        let begun = boot_clock_now();
        let has_ended = async || match self.value(&format!("Boolean({expression})")).await {
            Ok(value) if value != true => bail!("it is false"),
            ended => Ok(ended),
        };
        match eventually_within(&format!("`{expression}` is true"), WAIT_TIMEOUT, has_ended).await {
            Ok(ended) => ended?,
            Err(error) => bail!("{error}; the page shows {}", self.value("document.body.innerText").await?),
        };
        Ok(boot_clock_now().since(begun))
    }

    /// Types into what a selector names, as a person would.
    pub async fn type_into(&self, selector: &str, text: &str) -> Result<()> {
        let element = self.client.find(Locator::Css(selector)).await.with_context(|| format!("find `{selector}`"))?;
        element.send_keys(text).await.with_context(|| format!("type into `{selector}`"))
    }

    /// Drags files and directories onto the page, as from a file manager.
    pub async fn drop_files(&self, paths: &[PathBuf]) -> Result<()> {
        let data = json!({ "items": [], "files": paths, "dragOperationsMask": 1 });
        for step in ["dragEnter", "dragOver", "drop"] {
            self.devtools("Input.dispatchDragEvent", json!({ "type": step, "x": 300, "y": 300, "data": data })).await?;
        }
        Ok(())
    }

    /// The value of a cookie of the page, even if scripts cannot read it.
    pub async fn cookie(&self, name: &str) -> Result<String> {
        Ok(self.client.get_named_cookie(name).await.with_context(|| format!("get cookie {name}"))?.value().to_owned())
    }

    /// Sets a cookie for the page's host, which scripts cannot read.
    pub async fn set_cookie(&self, name: &str, value: &str) -> Result<()> {
        let url = self.client.current_url().await?;
        let cookie = json!({ "name": name, "value": value, "url": url.as_str(), "path": "/", "httpOnly": true });
        self.devtools("Network.setCookie", cookie).await
    }

    /// Sets the size of the page, and colours.
    pub async fn show_as(&self, width: u32, height: u32, scheme: Scheme) -> Result<()> {
        let scheme = if scheme == Scheme::Dark { "dark" } else { "light" };
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.devtools("Emulation.setDeviceMetricsOverride", metrics).await?;
        let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.devtools("Emulation.setEmulatedMedia", features).await
    }

    /// Writes a picture of what is shown.
    pub async fn picture(&self, path: &Path) -> Result<()> {
        let bytes = self.client.screenshot().await.context("take a screenshot")?;
        fs::write(path, bytes).with_context(|| format!("write {}", path.display()))
    }

    /// What the page said on its console since this was asked last, errors of the network included.
    pub async fn console_errors(&self) -> Result<Vec<String>> {
        let entries = self.extension("se/log", json!({ "type": "browser" })).await?;
        let entries = entries.as_array().context("a log is a list")?;
        let is_bad = |entry: &&Value| entry["level"] == "SEVERE" || entry["level"] == "WARNING";
        Ok(entries.iter().filter(is_bad).map(|entry| entry["message"].to_string()).collect())
    }

    /// Every address that the page asked of the network since this was asked last.
    pub async fn requests(&self) -> Result<Vec<String>> {
        let entries = self.extension("se/log", json!({ "type": "performance" })).await?;
        let mut addresses = Vec::new();
        for entry in entries.as_array().context("a log is a list")? {
            let message = entry["message"].as_str().context("an entry has a message")?;
            let message: Value = serde_json::from_str(message).context("understand an entry of the log")?;
            if message["message"]["method"] == "Network.requestWillBeSent" {
                let url = message["message"]["params"]["request"]["url"].as_str();
                addresses.push(url.context("a request has an address")?.to_owned());
            }
        }
        Ok(addresses)
    }

    async fn devtools(&self, command: &str, parameters: Value) -> Result<()> {
        self.extension("goog/cdp/execute", json!({ "cmd": command, "params": parameters })).await.map(drop)
    }

    async fn extension(&self, path: &'static str, body: Value) -> Result<Value> {
        self.client.issue_cmd(Extension { path, body }).await.with_context(|| format!("WebDriver command {path}"))
    }

    /// Ends the session, and blocks until the browser has exited. The client's task runs on the caller's runtime, which
    /// a destructor cannot drive, so the request is sent from another thread.
    fn quit(&self) -> Result<()> {
        let (port, path) = (self.driver.port, format!("/session/{}", self.session));
        let quit = thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                let (status, _) = tokio::time::timeout(QUIT_TIMEOUT, ask(port, Method::DELETE, &path)).await??;
                ensure!(status.is_success(), "chromedriver replied {status}");
                Ok(())
            })
        });
        quit.join().map_err(|_| anyhow!("the thread that ends the session panicked"))?
    }
}

impl Drop for Browser {
    /// Ends the session before [`Driver`] is dropped: killing chromedriver would leave the browser running.
    fn drop(&mut self) {
        if let Err(error) = self.quit() {
            eprintln!("the test's browser may still be running: {error:#}");
        }
    }
}

/// A POST to one of chromedriver's own endpoints of a session.
#[derive(Debug)]
struct Extension {
    path: &'static str,
    body: Value,
}

impl WebDriverCompatibleCommand for Extension {
    fn endpoint(&self, base: &Url, session: Option<&str>) -> Result<Url, ParseError> {
        base.join(&format!("session/{}/{}", session.unwrap_or_default(), self.path))
    }

    fn method_and_body(&self, _: &Url) -> (Method, Option<String>) {
        (Method::POST, Some(self.body.to_string()))
    }
}

/// A chromedriver process, which is killed on drop.
#[derive(Debug)]
struct Driver {
    process: Child,
    port: u16,
}

impl Driver {
    fn start(program: &Path, home: &Path) -> Result<Self> {
        let mut command = Command::new(program);
        command.arg("--port=0").env("HOME", home).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut driver = Self { process: command.spawn().context("start chromedriver")?, port: 0 };
        let output = driver.process.stdout.take().context("chromedriver has no output pipe")?;
        let mut lines = BufReader::new(output).lines();
        for line in lines.by_ref() {
            let line = line.context("read chromedriver's output")?;
            if let Some((_, port)) = line.split_once(PORT_LINE) {
                driver.port = port.trim_end_matches('.').parse().with_context(|| format!("parse `{line}`"))?;
                // Drain the pipe, so that chromedriver never blocks on it.
                thread::spawn(move || lines.for_each(drop));
                return Ok(driver);
            }
        }
        bail!("chromedriver exited without printing its port")
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Both calls can fail only if the process has already exited.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
