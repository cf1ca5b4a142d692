//! A server without requests lets its disks sleep.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Result, ensure};
use tests_daemons::{Processes, temporary_folder};

use super::{MIB, Running, S3, in_own_network, server, stdout};

/// The manager stores the pools' new sizes within ten minutes, and the monitors' backup follows within another ten.
const MINUTES_MAX: u32 = 40;

/// Every file with the time of its last change.
fn changes(directory: &Path) -> Result<String> {
    Ok(String::from_utf8(stdout(
        Command::new("find").arg(directory).args(["-ignore_readdir_race", "-printf", "%P %C@\n"]).output()?,
    )?)?)
}

#[test]
#[ignore = "takes half an hour: ./dev test --long"]
fn an_idle_server_writes_nothing_for_ten_minutes() -> Result<()> {
    in_own_network("idle::an_idle_server_writes_nothing_for_ten_minutes", async {
        let (directory, s3) = (temporary_folder()?, S3::local());
        let paths = ["a", "b"].map(|name| directory.path().join(name));
        let _processes = Processes { folder: paths[0].clone() };
        let running = Running::start(&mut server(&[&paths[0], &paths[1]])?).await?;
        s3.create_bucket()?;
        s3.put("before", MIB)?;
        let mut minutes = tokio::time::interval(Duration::from_secs(60));
        let (mut last, mut minute, mut written_at) = (changes(directory.path())?, 0, 0);
        minutes.tick().await;
        while minute <= written_at + 10 {
            ensure!(minute < MINUTES_MAX, "the server keeps writing");
            minutes.tick().await;
            minute += 1;
            let now = changes(directory.path())?;
            for line in now.lines().filter(|line| !last.contains(line)) {
                println!("minute {minute}: {line}");
                written_at = minute;
            }
            last = now;
        }
        s3.request(&[], "-/health")?;
        s3.put("after", MIB)?;
        running.stop()
    })
}
