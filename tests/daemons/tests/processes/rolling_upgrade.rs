//! A cluster of the first release is upgraded daemon by daemon, under load from old and new clients.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use serde_json::Value;
use tests_daemons::{Load, Processes, program, released_program, temporary_folder};
use types::Seed;

const FIRST_RELEASE: &str = "b48996e";
/// Names an `ika` of that commit. Without it, the test builds one from the repository's history.
const PROGRAM_VARIABLE: &str = "IKA_FIRST_RELEASE";
const PATIENCE: Duration = Duration::from_secs(60);

fn stdout(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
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

/// Returns the number of objects that the old client stored during the upgrade.
fn upgrade_under_load(old: &Cli<'_>, new: &Cli<'_>) -> Result<u32> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut written = 0;
            while !is_done.load(Ordering::Relaxed) {
                old.put(written)?;
                old.verify(written)?;
                written += 1;
            }
            Ok(written)
        });
        let upgraded = stdout(new.command("upgrade start --timeout 600 --data").arg(new.data));
        is_done.store(true, Ordering::Relaxed);
        upgraded.and(writer.join().expect("the writer does not panic"))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the first release: ./dev test --long"]
async fn the_first_release_is_upgraded_under_load() -> Result<()> {
    let directory = temporary_folder()?;
    let processes = Processes { folder: directory.path().join("cluster") };
    let data = processes.folder.as_path();
    let (old, new) = (
        Cli { program: released_program(FIRST_RELEASE, PROGRAM_VARIABLE, env!("CARGO_TARGET_TMPDIR"))?, data },
        Cli { program: program()?, data },
    );
    stdout(old.command("up --detach --osds 3 --osd-size 1G --data").arg(data))?;
    let before = local::running_daemons(data);
    let client = Cluster::connect(&Config::load(&data.join("ika.toml"))?).await?;
    let mut load = Load::start(&client, "demo", 2, Seed(1)).await?;
    load.wait_for_more(20, PATIENCE).await?;

    let written = upgrade_under_load(&old, &new)?;
    ensure!(written > 0, "the old client stored nothing during the upgrade");
    let after = local::running_daemons(data);
    for (name, process) in &before {
        ensure!(after.get(name).is_some_and(|now| now != process), "{name} was not restarted");
    }
    new.run("osd require-osd-release 4")?;
    let versions: Value = serde_json::from_str(&new.run("versions --format json")?)?;
    ensure!(versions["overall"].as_object().is_some_and(|releases| releases.len() == 1), "{versions}");

    load.wait_for_more(20, PATIENCE).await?;
    let report = load.finish().await?;
    println!("{} daemons, {written} objects of the old client, {report:?}", before.len());
    old.put(written)?;
    (0..=written).try_for_each(|number| old.verify(number).and_then(|()| new.verify(number)))?;
    old.run("status").map(drop)
}
