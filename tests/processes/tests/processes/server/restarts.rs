//! Starts of an existing server by another user, and on a full disk.

use std::{fs, os::unix::fs::chown, process::Command};

use anyhow::{Result, ensure};
use tests_daemons::{Processes, program, temporary_folder};

use super::{MIB, Mount, Running, eventually, in_own_network, refuses, server, stdout};

#[test]
fn root_only_stops_the_server_of_another_user() -> Result<()> {
    in_own_network("restarts::root_only_stops_the_server_of_another_user", async {
        let directory = temporary_folder()?;
        let data = directory.path().join("data");
        let _processes = Processes { folder: data.clone() };
        drop(Running::start(&mut server(&[&data])?).await?);
        chown(data.join("run"), Some(1000), None)?;
        let (before, cause) = (fs::read(data.join("ika.toml"))?, "belongs to user 1000");
        refuses(&mut server(&[&data])?, cause)?;
        refuses(Command::new(program()?).args(["join", "--role", "mon,mds", "--data"]).arg(&data), cause)?;
        ensure!(fs::read(data.join("ika.toml"))? == before);
        ensure!(local::running_daemons(&data).contains_key("osd.0"));
        stdout(Command::new(program()?).args(["down", "--data"]).arg(&data).output()?)?;
        ensure!(local::running_daemons(&data).is_empty());
        Ok(())
    })
}

#[test]
fn a_start_on_a_full_disk_names_the_cause_and_waits() -> Result<()> {
    in_own_network("restarts::a_start_on_a_full_disk_names_the_cause_and_waits", async {
        let directory = temporary_folder()?;
        let mount = Mount::new(directory.path().join("data"), "size=2g")?;
        let _processes = Processes { folder: mount.0.clone() };
        Running::start(&mut server(&[&mount.0])?).await?.stop()?;
        mount.resize(mount.used_bytes()? + MIB)?;
        let waiting = Running::spawn(&mut server(&[&mount.0])?)?.wait_until_it_says("waits for free space").await?;
        let mut status = Command::new(program()?);
        status.args(["status", "--timeout", "3"]).env("IKA_CONFIG", mount.0.join("ika.toml"));
        let mut said = String::new();
        eventually("a command names the cause", || {
            said = String::from_utf8(status.output()?.stderr)?;
            ensure!(said.contains("is suspended"), "{said}");
            Ok(())
        })
        .await?;
        ensure!(said.matches("refused a control connection").count() == 1, "expected one warning: {said}");
        mount.resize(2048 * MIB)?;
        waiting.wait_until_it_says("is ready").await?.stop()
    })
}
