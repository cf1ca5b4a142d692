//! The wheel of the Python package `ika`, in a fresh virtual environment outside the checkout.

use std::{fs, process::Command};

use anyhow::{Context, Result};
use tests_compat::run;
use tests_daemons::TestCluster;

use crate::libraries::{output, source};

/// Installs the wheel, and returns a function that makes commands for the environment's interpreter.
pub fn install(cluster: &TestCluster) -> Result<impl Fn() -> Command> {
    let wheels = tests_daemons::built_program()?.with_file_name("wheels");
    let wheel =
        fs::read_dir(wheels).ok().and_then(|mut wheels| wheels.next()).context("run ./dev wheel first")??.path();
    assert!(wheel.to_string_lossy().contains("-abi3-"), "{}", wheel.display());
    let environment = cluster.scratch().join("environment");
    run(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
    let python = move || {
        let mut command = Command::new(environment.join("bin/python"));
        command.arg("-I").current_dir(cluster.scratch()).env("IKA_CONFIG", cluster.path().join("ika.toml"));
        command
    };
    run(python().args(["-m", "pip", "install", "--no-index", "--disable-pip-version-check"]).arg(wheel))?;
    Ok(python)
}

/// The Python code in a section of the manual.
fn example(title: &str) -> Result<String> {
    let manual = fs::read_to_string(source("../../docs/using/python.md"))?;
    let (_, rest) = manual.split_once(&format!("## {title}\n\n```python\n")).context("find the example")?;
    Ok(rest.split_once("```").context("find the example's end")?.0.to_owned())
}

#[tokio::test]
async fn objects_and_images() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 3, 1 << 30).await?;
    cluster.connect().await?.command_line(&["osd", "pool", "create", "demo", "4"], "").await?;
    let python = install(&cluster)?;
    assert_eq!(output(python().args(["-c", &example("Objects")?]))?, "greeting hello from ika\n");
    assert_eq!(output(python().args(["-c", &example("Images, with asyncio")?]))?, "b'block'\n");
    run(python().arg(source("python/package.py")).args(["Stubs", "Asynchronous", "Blocking"]))?;
    Ok(())
}
