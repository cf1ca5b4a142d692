//! A cluster of the first release is upgraded daemon by daemon, under load from old, new and S3 clients.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use serde_json::Value;
use tests_daemons::{Load, Processes, eventually_within, program, released_program, temporary_folder, wait_until};
use types::Seed;

const FIRST_RELEASE: &str = "b48996e";
/// Names an `ika` of that commit. Without it, the test builds one from the repository's history.
const PROGRAM_VARIABLE: &str = "IKA_FIRST_RELEASE";
const PATIENCE: Duration = Duration::from_secs(60);
/// The gateway first waits for older gateways, and then converts in the background.
const CONVERSION_TIME_MAX: Duration = Duration::from_secs(300);

fn stdout(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// A client that stores numbered items.
trait Items: Sync {
    fn put(&self, number: u32) -> Result<()>;
    fn verify(&self, number: u32) -> Result<()>;

    fn write_until(&self, is_done: &AtomicBool, count: &AtomicU32) -> Result<()> {
        while !is_done.load(Relaxed) {
            let number = count.load(Relaxed);
            self.put(number)?;
            self.verify(number)?;
            self.verify(number / 2)?;
            count.fetch_add(1, Relaxed);
        }
        Ok(())
    }
}

struct Cli<'a> {
    program: PathBuf,
    data: &'a Path,
}

impl Cli<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(line.split(' ')).env("IKA_CONFIG", self.data.join("ika.toml"));
        command
    }

    fn run(&self, line: &str) -> Result<String> {
        stdout(&mut self.command(line))
    }
}

impl Items for Cli<'_> {
    fn put(&self, number: u32) -> Result<()> {
        let file = self.data.with_file_name("value");
        fs::write(&file, format!("value {number}"))?;
        stdout(self.command(&format!("object -p demo put cli-{number}")).arg(file)).map(drop)
    }

    fn verify(&self, number: u32) -> Result<()> {
        ensure!(self.run(&format!("object -p demo get cli-{number} -"))? == format!("value {number}"));
        Ok(())
    }
}

/// An S3 client with the endpoint and the key that the first release issued.
struct Bucket<'a> {
    variables: Value,
    directory: &'a Path,
}

impl Bucket<'_> {
    /// Retries lost connections and server errors, because the upgrade restarts the only gateway.
    fn request(&self, path: &str, arguments: &[&str]) -> Result<String> {
        let text = |name: &str| self.variables[name].as_str().with_context(|| format!("`s3 env` has no {name}"));
        let mut curl = Command::new("curl");
        curl.args("-sS --noproxy * --max-time 120 --retry 60 --retry-delay 1 --retry-all-errors".split(' '));
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--user"]);
        curl.arg(format!("{}:{}", text("AWS_ACCESS_KEY_ID")?, text("AWS_SECRET_ACCESS_KEY")?));
        curl.args(["--output", "reply", "--write-out", "%{http_code}"]).args(arguments).current_dir(self.directory);
        let status = stdout(curl.arg(format!("{}/bucket{path}", text("AWS_ENDPOINT_URL")?)))?;
        let reply = fs::read_to_string(self.directory.join("reply"))?;
        ensure!(status == "200", "bucket{path} {arguments:?}: {status} {reply}");
        Ok(reply)
    }

    /// Every second object is small enough to be stored inline after the upgrade.
    fn content(number: u32) -> String {
        format!("value {number}\n").repeat(if number.is_multiple_of(2) { 1 } else { 1000 })
    }
}

impl Items for Bucket<'_> {
    fn put(&self, number: u32) -> Result<()> {
        fs::write(self.directory.join("body"), Self::content(number))?;
        self.request(&format!("/{number:08}"), &["--upload-file", "body"]).map(drop)
    }

    fn verify(&self, number: u32) -> Result<()> {
        ensure!(self.request(&format!("/{number:08}"), &[])? == Self::content(number), "S3 object {number} differs");
        let listing = self.request(&format!("?prefix={number:08}"), &[])?;
        ensure!(listing.contains(&format!("<Key>{number:08}</Key>")), "S3 object {number} is not listed");
        Ok(())
    }
}

/// Every writer must progress before the upgrade and after each of its steps.
async fn upgrade(new: &Cli<'_>, counts: &[AtomicU32; 2]) -> Result<()> {
    let progress = async |step: &str| {
        let before = counts.each_ref().map(|count| count.load(Relaxed));
        let has_progressed = || Ok(counts.iter().zip(before).all(|(count, before)| count.load(Relaxed) > before + 5));
        wait_until(&format!("all writers have progressed after {step}"), has_progressed).await
    };
    progress("the start").await?;
    stdout(new.command("upgrade start --timeout 600 --data").arg(new.data))?;
    progress("the restarts").await?;
    new.run("osd require-osd-release 7")?;
    eventually_within("the S3 metadata is converted", CONVERSION_TIME_MAX, async || {
        let buckets: Value = serde_json::from_str(&new.run("s3 bucket ls --format json")?)?;
        let users = new.command("object -p .s3.meta getomapval users ~state").output()?;
        ensure!(buckets[0]["num_shards"] == 0 && users.stdout.starts_with(b"partitioned"), "{buckets} {users:?}");
        Ok(())
    })
    .await?;
    progress("the conversion").await
}

/// Returns the number of items that each client stored.
fn upgrade_under_load(clients: [&dyn Items; 2], new: &Cli<'_>) -> Result<[u32; 2]> {
    let (is_done, counts) = (&AtomicBool::new(false), clients.map(|_| AtomicU32::new(0)));
    thread::scope(|scope| {
        let writers: Vec<_> = (clients.into_iter().zip(&counts))
            .map(|(client, count)| scope.spawn(move || client.write_until(is_done, count)))
            .collect();
        let upgraded = tokio::runtime::Handle::current().block_on(upgrade(new, &counts));
        is_done.store(true, Relaxed);
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer does not panic")).and(upgraded)
    })?;
    Ok(counts.map(AtomicU32::into_inner))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the first release: ./dev test --long"]
async fn the_first_release_is_upgraded_under_load() -> Result<()> {
    let directory = temporary_folder()?;
    let processes = Processes { folder: directory.path().join("cluster") };
    let data = processes.folder.as_path();
    let (old, new) =
        (Cli { program: released_program(FIRST_RELEASE, PROGRAM_VARIABLE)?, data }, Cli { program: program()?, data });
    stdout(old.command("up --detach --osds 3 --osd-size 1G --data").arg(data))?;
    let before = local::running_daemons(data);
    let client = Cluster::connect(&Config::load(&data.join("ika.toml"))?).await?;
    let mut load = Load::start(&client, "demo", 2, Seed(1)).await?;
    load.wait_for_more(20, PATIENCE).await?;

    let variables = serde_json::from_str(&old.run("s3 env --format json")?)?;
    let bucket = Bucket { variables, directory: directory.path() };
    bucket.request("", &["--request", "PUT"])?;

    let [written, uploaded] = tokio::task::block_in_place(|| upgrade_under_load([&old, &bucket], &new))?;
    let after = local::running_daemons(data);
    for (name, process) in &before {
        ensure!(after.get(name).is_some_and(|now| now != process), "{name} was not restarted");
    }
    let versions: Value = serde_json::from_str(&new.run("versions --format json")?)?;
    ensure!(versions["overall"].as_object().is_some_and(|releases| releases.len() == 1), "{versions}");

    load.wait_for_more(20, PATIENCE).await?;
    let report = load.finish().await?;
    println!("{} daemons, {written} objects of the old client, {uploaded} of S3, {report:?}", before.len());
    (0..uploaded).try_for_each(|number| bucket.verify(number))?;
    old.put(written)?;
    (0..=written).try_for_each(|number| old.verify(number).and_then(|()| new.verify(number)))?;
    old.run("status").map(drop)
}
