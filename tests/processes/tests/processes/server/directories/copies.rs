//! Copies of a server's directories, and what the loss of the first one must not take along.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use tests_daemons::{Hosts, Processes, program, temporary_folder};

use super::{MIB, Running, S3, ika, in_own_network, refuses, server, stdout, wait_for_replicas};
use crate::server::with_server;

fn copy(from: &Path, to: &Path) -> Result<()> {
    stdout(Command::new("cp").arg("-a").args([from, to]).output()?).map(drop)
}

/// The names, sizes and modification times of the files in a directory.
fn files(directory: &Path) -> Result<Vec<u8>> {
    stdout(Command::new("find").arg(directory).args(["-type", "f", "-printf", "%p %s %T@\\n"]).output()?)
}

#[test]
fn an_older_first_directory_is_refused_and_its_rebuild_has_the_newest_keys() -> Result<()> {
    let name = "directories::copies::an_older_first_directory_is_refused_and_its_rebuild_has_the_newest_keys";
    in_own_network(name, async {
        let directory = temporary_folder()?;
        let [first, second, older] = ["first", "second", "older"].map(|name| directory.path().join(name));
        let (s3, _processes) = (S3::local(), Processes { folder: first.clone() });
        refuses(server(&[&first, &second])?.arg("--no-create"), "holds no server")?;
        let running = Running::start(&mut server(&[&first, &second])?).await?;
        ensure!(running.said().contains("creating a new, empty server"), "{}", running.said());
        s3.create_bucket()?;
        wait_for_replicas(&first, 2).await?;
        running.stop()?;
        copy(&first, &older)?;

        // The copy alone leaves the second directory alone.
        let (before, trial) = (files(&second)?, directory.path().join("trial"));
        copy(&first, &trial)?;
        let _trial_processes = Processes { folder: trial.clone() };
        let running = Running::spawn(server(&[&trial])?.arg("--degraded"))?;
        running.wait_until_it_says("was not given to `ika server`").await?.stop()?;
        ensure!(files(&second)? == before, "the copy has written to {}", second.display());

        let running = Running::start(server(&[&first, &second])?.arg("--no-create")).await?;
        let encrypted = ["-X", "PUT", "--data-binary", "secret", "-H", "x-amz-server-side-encryption: AES256"];
        s3.put("plain", MIB)?;
        s3.request(&encrypted, "bucket/encrypted")?;
        drop(running);
        local::kill(&first).await?;

        fs::remove_dir_all(&first)?;
        fs::rename(&older, &first)?;
        refuses(server(&[&first, &second])?.arg("--degraded"), "is an older copy")?;
        // "An older copy" in the manual.
        let restore = r#"mv "$1/mon.a" "$1/mon.a.old" && mv "$1/osd.0" "$1/osd.0.old" &&
            "$0" mon rebuild --config "$1/ika.toml" --id a --data "$1/mon.a" \
                --from-backup "$2/backups/monitors" --from-osds "$2"/osd-*"#;
        stdout(Command::new("sh").args(["-c", restore]).arg(program()?).args([&first, &second]).output()?)?;
        let running = Running::start(server(&[&first, &second])?.arg("--degraded")).await?;
        ensure!(s3.request(&[], "bucket/encrypted")? == b"secret");
        s3.check("plain", MIB)?;
        running.stop()
    })
}

#[test]
fn a_copy_of_a_running_server_is_refused() -> Result<()> {
    in_own_network("directories::copies::a_copy_of_a_running_server_is_refused", async {
        let directory = temporary_folder()?;
        let [original, copied]: [PathBuf; 2] = ["original", "copy"].map(|name| directory.path().join(name));
        let _processes = [&original, &copied].map(|folder| Processes { folder: folder.clone() });
        Running::start(&mut server(&[&original])?).await?.stop()?;
        copy(&original, &copied)?;
        let running = Running::start(&mut server(&[&original])?).await?;
        let daemons = local::running_daemons(&original);

        let mut start = server(&[&copied])?;
        start.args(["--s3-port", "7481", "--dashboard-port", "8081", "--mon-port", "3301"]);
        refuses(&mut start, "is a copy of the cluster that is running at")?;
        // A copy that is made while the original runs also has its process records.
        copy(&original.join("run"), &copied)?;
        refuses(&mut start, "whose daemons are running")?;
        ensure!(local::down(&copied).await? == 0 && local::running_daemons(&original) == daemons);
        ika(&original, "status")?;
        running.stop()
    })
}

#[test]
fn a_clone_of_a_running_host_gets_no_new_address() -> Result<()> {
    in_own_network("directories::copies::a_clone_of_a_running_host_gets_no_new_address", async {
        let (directory, hosts) = (temporary_folder()?, Hosts::start(3)?);
        let [first, original, clone] = ["first", "original", "clone"].map(|name| directory.path().join(name));
        let _processes = [&first, &original, &clone].map(|folder| Processes { folder: folder.clone() });
        let running = Running::start(&mut with_server(hosts.command(0, &program()?), &[&first])).await?;
        let token = ika(&first, "auth join-token")?["token"].take();
        let mut join = hosts.command(1, &program()?);
        join.args(["join", "--mon", &hosts.address(0).to_string(), "--osds", "1", "--host", "h1", "--role", "osd"]);
        stdout(join.args(["--token", token.as_str().context("no token")?, "--data"]).arg(&original).output()?)?;

        // Another machine would not see the original's processes, and the refusal comes before any store is opened.
        fs::create_dir(&clone)?;
        for name in ["ika.toml", "client.host.h1.keyring"] {
            copy(&original.join(name), &clone)?;
        }
        let address = hosts.address(2).to_string();
        let mut set_address = hosts.command(2, &program()?);
        let output = set_address.args(["host", "set-address", &address, "--data"]).arg(&clone).output()?;
        ensure!(String::from_utf8_lossy(&output.stderr).contains("is a clone of host h1"), "{output:?}");
        let mut start = with_server(hosts.command(2, &program()?), &[&clone]);
        refuses(start.args(["--listen", &address]), "is a clone of host h1")?;
        running.stop()
    })
}
