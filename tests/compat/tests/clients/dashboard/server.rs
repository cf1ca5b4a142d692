//! The pages of a single server, in headless Chromium.

use std::{
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests_compat::{Browser, Tool, Tools, run};
use tests_daemons::{PATIENCE, Processes, eventually, eventually_within, program, temporary_folder};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout},
};

use super::{
    page::{call, change, click, go, has_text, preview, refused, shows, sign_in, sign_out, status, take_pictures},
    s3_users::Curl,
};

const USER: &str = "minioadmin";
const PASSWORD: &str = "correct horse";

/// `ika server` on one directory. The fields are in the order in which they must end.
pub struct Server {
    _process: Child,
    _output: Lines<BufReader<ChildStdout>>,
    _daemons: Processes,
    scratch: PathBuf,
    _directory: TempDir,
    s3_port: u16,
    dashboard_port: u16,
}

impl Server {
    pub async fn start() -> Result<Self> {
        let directory = temporary_folder()?;
        let scratch = directory.path().canonicalize()?;
        let daemons = Processes { folder: scratch.join("one") };
        let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
        let s3_port = listeners[0].local_addr()?.port();
        let dashboard_port = listeners[1].local_addr()?.port();
        drop(listeners);
        let mut command = tokio::process::Command::new(program()?);
        command.arg("server").arg(&daemons.folder).args(["--host", "one", "--listen", "127.0.0.1"]);
        command.args(["--s3-port", &s3_port.to_string(), "--dashboard-port", &dashboard_port.to_string()]);
        command.env("IKA_ROOT_USER", USER).env("IKA_ROOT_PASSWORD", PASSWORD);
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut output = BufReader::new(process.stdout.take().context("a pipe")?).lines();
        while !output.next_line().await?.context("the server has ended")?.contains("is ready") {}
        Ok(Self {
            _process: process,
            _output: output,
            _daemons: daemons,
            scratch,
            _directory: directory,
            s3_port,
            dashboard_port,
        })
    }

    /// A directory for the test's own files.
    pub fn scratch(&self) -> &Path {
        &self.scratch
    }

    pub fn data(&self) -> PathBuf {
        self.scratch.join("one")
    }

    pub fn command(&self) -> Result<Command> {
        let mut command = Command::new(program()?);
        command.env("IKA_CONFIG", self.data().join("ika.toml"));
        Ok(command)
    }

    /// Runs a command that must succeed.
    pub fn run(&self, arguments: &[&str]) -> Result<()> {
        run(self.command()?.args(arguments)).map(drop)
    }

    pub fn json(&self, arguments: &[&str]) -> Result<Value> {
        Ok(serde_json::from_slice(&run(self.command()?.args(arguments).args(["-f", "json"]))?.stdout)?)
    }

    fn client<'a>(&self, program: &'a Path, access: &str, secret: &str) -> Curl<'a> {
        let endpoint = format!("http://127.0.0.1:{}", self.s3_port);
        Curl { program, endpoint, access: access.to_owned(), secret: secret.to_owned() }
    }

    pub fn root_client<'a>(&self, program: &'a Path) -> Curl<'a> {
        self.client(program, USER, PASSWORD)
    }

    /// A browser in which the root user has signed in. `None` if Chromium is not available.
    pub async fn browser(&self, tools: &Tools) -> Result<Option<Browser>> {
        let Some(browser) = Browser::start(tools, &self.scratch).await? else { return Ok(None) };
        browser.open(&format!("http://127.0.0.1:{}/", self.dashboard_port)).await?;
        sign_in(&browser, USER, PASSWORD).await?;
        Ok(Some(browser))
    }
}

#[tokio::test]
async fn a_server_opens_on_its_home_page_and_makes_limited_keys() -> Result<()> {
    let tools = Tools::new()?;
    let Some(curl) = tools.find(Tool::Curl) else { return Ok(()) };
    let server = Server::start().await?;
    // This user comes before `root` in the list of owners.
    let ada = server.json(&["s3", "env", "--user", "ada"])?;
    let Some(browser) = server.browser(&tools).await? else { return Ok(()) };
    check_home(&browser, &server).await?;
    go(&browser, "s3").await?;
    has_text(&browser, "#s3-buckets", "No buckets").await?;

    // Each change makes the page read the services again.
    server.run(&["osd", "pool", "create", "disks", "1"])?;
    server.run(&["osd", "pool", "application", "enable", "disks", "rbd"])?;
    change(&browser, "[data-action='Create bucket']", &[("bucket", "photos")], "private to root").await?;
    ensure!(status(&browser, "POST", "s3/buckets", json!({ "bucket": "logs" })).await? == 200);
    let (_, buckets) = call(&browser, "GET", "s3/buckets", Value::Null).await?;
    ensure!(buckets["result"][0]["owner"] == "root" && buckets["result"][1]["owner"] == "root", "{buckets}");
    take_pictures(&browser, "server-buckets").await?;
    go(&browser, "overview").await?;
    has_text(&browser, "#image-totals", "0images").await?;
    check_public_mark(&browser).await?;

    super::alerts::check(&browser, &server).await?;
    check_protection(&browser, &server).await?;
    let foreign = check_limited_key(&browser, &server, &curl).await?;
    let text = |name: &str| ada[name].as_str().unwrap_or_default();
    let ada = server.client(&curl, text("AWS_ACCESS_KEY_ID"), text("AWS_SECRET_ACCESS_KEY"));
    check_keys_of_an_s3_user(&browser, &ada, &foreign).await
}

async fn check_home(browser: &Browser, server: &Server) -> Result<()> {
    has_text(browser, "[data-section=overview] .card #usable", "free for data").await?;
    let tabs = browser.value("[...document.querySelectorAll('.tabs a')].map((tab) => tab.textContent).join()").await?;
    ensure!(tabs == "Home,Buckets,Images,Files,Backups,Hardware,Settings,Advanced", "{tabs}");
    let address = format!("http://127.0.0.1:{}", server.s3_port);
    browser.wait_until(&format!("document.querySelector('[data-copyable=S3]')?.value === '{address}'")).await?;
    // Other tests write to the same file system, so the figure changes.
    let is_that_of_status = async || {
        let scale =
            "1024 ** ['B', 'KiB', 'MiB', 'GiB', 'TiB'].indexOf(document.querySelector('#usable small').textContent)";
        let shown =
            browser.value(&format!("parseFloat(document.querySelector('#usable b').textContent) * {scale}")).await?;
        let usable = server.json(&["status"])?["usable"]["avail_bytes"].as_f64().context("no usable space")?;
        ensure!((shown.as_f64().context("no figure")? / usable - 1.0).abs() < 0.02, "{shown} differs from {usable}");
        Ok(())
    };
    eventually_within("the page shows the usable space", PATIENCE, is_that_of_status).await?;

    go(browser, "hardware").await?;
    let directory = json!(server.data());
    browser.wait_until(&format!("document.querySelector('.disk-row .place')?.textContent === {directory}")).await?;
    click(browser, ".disk-row").await?;
    has_text(browser, "#prediction", "Data is lost").await?;
    take_pictures(browser, "server-hardware").await?;

    // The charts of requests begin without a point whenever the page opens, and then have one.
    let spans = "new Promise((done) => {
        const ends = [];
        location.hash = '#/overview';
        const timer = setInterval(() => {
            const span = document.querySelector('#s3-requests [data-span]')?.dataset.span.split(' ');
            if (span) ends.push(span[1] - span[0] === 300 && Math.abs(span[1] - Date.now() / 1000) < 60);
            if (ends.length === 60) clearInterval(timer), done(ends.every(Boolean));
        }, 50);
    })";
    ensure!(browser.value(spans).await? == true, "a time axis does not show the last five minutes");
    Ok(())
}

async fn check_public_mark(browser: &Browser) -> Result<()> {
    go(browser, "s3/logs//settings").await?;
    change(browser, "[data-action='Make public'].destructive", &[], "without a key").await?;
    has_text(browser, ".crumbs [data-public=logs]", "public").await?;
    go(browser, "s3").await?;
    has_text(browser, "#s3-buckets [data-public=logs]", "public").await?;
    ensure!(browser.value("document.querySelectorAll('#s3-buckets .mark').length").await? == 1);
    take_pictures(browser, "server-public").await?;
    let (_, reply) = call(browser, "GET", "s3/public?buckets=logs,photos,absent", Value::Null).await?;
    ensure!(reply["result"] == json!({ "logs": true, "photos": false, "absent": null }), "{reply}");
    for (count, expected) in [(50, 200), (51, 400)] {
        let route = format!("s3/public?buckets={}", vec!["logs"; count].join(","));
        ensure!(status(browser, "GET", &route, Value::Null).await? == expected, "{count}");
    }
    Ok(())
}

/// The overview has the lines `survives` and `backup` of `ika status`.
async fn check_protection(browser: &Browser, server: &Server) -> Result<()> {
    click(browser, "#status").await?;
    has_text(browser, "#survives", "nothing: all data is on one disk").await?;
    has_text(browser, "#backup", "no schedule").await?;
    let survives = browser.value("document.querySelector('#survives').textContent").await?;
    ensure!(survives == server.json(&["status"])?["protection"]["survives"], "{survives}");

    let remote = server.scratch().join("remote").display().to_string();
    let passphrase = server.scratch().join("passphrase").display().to_string();
    std::fs::write(&passphrase, PASSWORD)?;
    server.run(&["remote", "add", "offsite", &remote, "--passphrase-file", &passphrase])?;
    server.run(&["backup", "schedule", "nightly", "offsite", "bucket:photos"])?;
    let is_shown = async || {
        go(browser, "jobs").await?;
        go(browser, "overview").await?;
        let shown = browser.value("document.querySelector('#backup').textContent.replace('Backed up: ', '')").await?;
        let summary = server.json(&["status"])?["backup"]["summary"].take();
        // The age in the middle of the line changes.
        let start = |line: &Value| line.as_str().and_then(|line| line.split([',', ';']).next()).map(str::to_owned);
        ensure!(start(&shown) == start(&summary), "{shown} differs from {summary}");
        ensure!(shown.to_string().contains("bucket:logs"), "{shown}");
        Ok(())
    };
    eventually_within("the overview names the bucket without a backup", PATIENCE, is_shown).await?;
    take_pictures(browser, "server-overview").await
}

/// Returns a key of the root user's bucket.
async fn check_limited_key(browser: &Browser, server: &Server, curl: &Path) -> Result<String> {
    let root = server.root_client(curl);
    for key in ["photos/public/a", "photos/private/a"] {
        root.send("s3", key, &["-X", "PUT", "-d", "content"])?;
    }
    go(browser, "s3/photos//keys").await?;
    let create = "[data-action='Create limited key']";
    preview(browser, create, &[("prefix", "a*")]).await?;
    refused(browser, "Invalid prefix").await?;
    let fields = [("access", "\u{e015}"), ("prefix", "public/"), ("label", "gallery")];
    let created = change(browser, create, &fields, "may read photos/public/*").await?;
    let [access, secret, ..] = &created[..] else { bail!("{created:?}") };
    let gallery = server.client(curl, access, secret);
    ensure!(gallery.send("s3", "photos/public/a", &[])? == "content");
    let is_denied = |reply: Result<String>| reply.is_err_and(|error| error.to_string().contains("AccessDenied"));
    ensure!(is_denied(gallery.send("s3", "photos/private/a", &[])));
    ensure!(is_denied(gallery.send("s3", "photos/public/b", &["-X", "PUT", "-d", "content"])));

    // The command and the page manage the same keys.
    let keys = server.json(&["s3", "key", "ls"])?;
    let listed =
        keys.as_array().into_iter().flatten().find(|key| key["access_key"] == **access).context("not listed")?;
    ensure!(listed["scope"] == json!({ "bucket": "photos", "prefix": "public/", "read_only": true }), "{listed}");
    let other = server.json(&["s3", "key", "create", "--bucket", "logs"])?;
    go(browser, "keys").await?;
    shows(browser, "read and write logs/*").await?;
    shows(browser, "gallery").await?;
    take_pictures(browser, "server-keys").await?;
    go(browser, "s3/photos//keys").await?;
    change(browser, "[data-action=Revoke]", &[], "stop working").await?;
    shows(browser, "No limited keys").await?;
    ensure!(status(browser, "DELETE", &format!("s3/bucket-keys/{USER}"), Value::Null).await? == 404);
    ensure!(status(browser, "POST", "s3/bucket-keys", json!({ "bucket": "logs", "read_only": "yes" })).await? == 400);
    eventually("the gateway refuses the revoked key", || {
        let reply = gallery.send("s3", "photos/public/a", &[]);
        ensure!(reply.is_err_and(|error| error.to_string().contains("InvalidAccessKeyId")));
        Ok(())
    })
    .await?;
    Ok(other["access_key"].as_str().context("no key")?.to_owned())
}

/// An S3 user manages the limited keys of its own buckets only, and a limited key cannot make a wider one.
async fn check_keys_of_an_s3_user(browser: &Browser, ada: &Curl<'_>, foreign: &str) -> Result<()> {
    sign_out(browser).await?;
    super::s3_users::sign_in(browser, &ada.access, &ada.secret, "ada").await?;
    change(browser, "[data-action='Create bucket']", &[("bucket", "notes")], "private").await?;
    let (_, reply) = call(browser, "GET", "s3/public?buckets=logs,notes", Value::Null).await?;
    ensure!(reply["result"] == json!({ "logs": null, "notes": false }), "{reply}");
    go(browser, "keys").await?;
    shows(browser, "No limited keys").await?;
    ensure!(status(browser, "POST", "s3/bucket-keys", json!({ "bucket": "logs" })).await? == 403);
    ensure!(status(browser, "DELETE", &format!("s3/bucket-keys/{foreign}"), Value::Null).await? == 404);
    let fields = [("bucket", "notes"), ("prefix", "app/"), ("label", "app")];
    let created = change(browser, "[data-action='Create limited key']", &fields, "read and write notes/app/*").await?;
    let [access, secret, ..] = &created[..] else { bail!("{created:?}") };

    sign_out(browser).await?;
    super::s3_users::sign_in(browser, access, secret, "ada/app").await?;
    ensure!(status(browser, "POST", "s3/bucket-keys", json!({ "bucket": "notes" })).await? == 403);
    ensure!(status(browser, "GET", "s3/bucket-keys", Value::Null).await? == 403);
    // A batch is authorized object by object.
    let list = json!([{ "name": "app/a", "size": 1 }, { "name": "other", "size": 1 }]);
    let upload = call(browser, "PUT", "s3/buckets/notes/objects", json!(format!("{list}\nab"))).await?;
    let keys = json!({ "keys": json!(["app/b", "other", ""]).to_string() });
    let deletion = call(browser, "POST", "s3/buckets/notes/delete", keys).await?;
    for (_, reply) in [&upload, &deletion] {
        let errors = &reply["result"]["errors"];
        ensure!(errors[0].is_null() && errors[1].to_string().contains("AccessDenied"), "{reply}");
    }
    ensure!(deletion.1["result"]["errors"][2].to_string().contains("invalid key"), "{deletion:?}");
    ensure!(ada.send("s3", "notes/app/a", &[])? == "a");
    Ok(())
}
