//! A server under a container's memory limit. The tests only show the limit to the server, and measure its memory.

use std::{io::Write, net::TcpStream, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use tests_daemons::{Processes, anonymous_bytes, eventually, program, temporary_folder};

use super::{MIB, Running, S3, ika, in_own_network, refuses, with_server};

const DOWNLOADS: usize = 900;

fn limited_server(mebibytes: u64, directories: &[&Path]) -> Result<Command> {
    let script = format!(
        "mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory && \
         echo {} | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes && exec \"$@\"",
        mebibytes * MIB
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &script, "sh"]).arg(program()?);
    Ok(with_server(command, directories))
}

#[test]
fn three_directories_and_paused_downloads_fit_in_512_mib() -> Result<()> {
    in_own_network("memory::three_directories_and_paused_downloads_fit_in_512_mib", async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let paths = ["a", "b", "c"].map(|name| directory.path().join(name));
        let (all, data) = (paths.each_ref().map(|path| path.as_path()), &paths[0]);
        let _processes = Processes { folder: data.clone() };
        refuses(&mut limited_server(447, &all)?, "needs 448 MiB of memory")?;

        let running = Running::start(&mut limited_server(512, &all)?).await?;
        s3.create_bucket()?;
        s3.put("film", 16 * MIB)?;
        let policy = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::bucket/*"}}"#;
        s3.request(&["-X", "PUT", "--data-binary", policy], "bucket?policy=")?;
        let mut viewers = Vec::new();
        for _ in 0..DOWNLOADS {
            let mut viewer = TcpStream::connect((s3.host, 7480))?;
            viewer.write_all(b"GET /bucket/film HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
            viewers.push(viewer);
        }
        s3.check("film", 16 * MIB)?;
        for viewer in &viewers {
            let mut status = [0; 12];
            viewer.peek(&mut status)?;
            ensure!([b"HTTP/1.1 200", b"HTTP/1.1 503"].contains(&&status), "{}", status.escape_ascii());
        }
        let mut used = 0;
        eventually("the agent has reported its daemons", || {
            let status = ika(data, "host ls")?[0]["status"].take();
            ensure!(status["memory_bytes"] == 512 * MIB, "{status}");
            let daemons = status["daemons"].as_object().context("no daemons")?;
            ensure!(daemons.keys().any(|name| name.starts_with("s3.")), "{status}");
            used = anonymous_bytes(running.child.id().into())?;
            for daemon in daemons.values() {
                used += anonymous_bytes(daemon["pid"].as_u64().context("a daemon is stopped")?)?;
            }
            Ok(())
        })
        .await?;
        ensure!(used < 448 * MIB, "{DOWNLOADS} paused downloads take {} MiB", used / MIB);
        drop(viewers);
        running.stop()?;

        let running = Running::start(&mut limited_server(447, &all)?).await?;
        ensure!(running.said().contains("warning: this server needs 448 MiB"), "{}", running.said());
        running.stop()
    })
}
