//! What the overview says about a slow disk, in headless Chromium.

use std::{fs, path::PathBuf, process::Stdio};

use anyhow::{Context, Result, ensure};
use nix::mount::{MntFlags, umount2};
use tests_compat::{Browser, Tools};
use tests_daemons::TestCluster;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

use super::{
    page::{go, has_text, sign_in, take_pictures},
    url_of,
};
use crate::{fs::fixture::can_mount, libraries::source};

const CHECK: &str = "[data-check=OSD_SLOW_DEVICE]";

/// A FUSE file over an OSD's device.
struct StallingDisk {
    server: Child,
    device: PathBuf,
    trigger: PathBuf,
}

impl StallingDisk {
    async fn mount(cluster: &TestCluster, osd: &str) -> Result<Self> {
        cluster.stop(osd).await?;
        let device = cluster.path().join(osd).join("block");
        let trigger = cluster.scratch().join("stall");
        let mut command = Command::new("python3");
        command.arg(source("../situations/disk_server.py")).args([&device, &trigger]);
        let server = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut disk = Self { server, device, trigger };
        let mut lines = BufReader::new(disk.server.stdout.take().context("a pipe")?).lines();
        lines.next_line().await?.context("the disk is not mounted")?;
        cluster.up().await?;
        Ok(disk)
    }

    fn stall(&self) -> Result<()> {
        Ok(fs::write(&self.trigger, r#"{"stall": 2.5, "period": 5}"#)?)
    }
}

impl Drop for StallingDisk {
    fn drop(&mut self) {
        if let Err(error) = umount2(&self.device, MntFlags::MNT_DETACH) {
            eprintln!("cannot unmount {}: {error}", self.device.display());
        }
    }
}

#[tokio::test]
#[ignore = "waits for four stalls: ./dev test --long"]
async fn the_overview_names_a_stalling_disk_as_ika_why_does() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = TestCluster::start_with_s3(1, 4, 1_u64 << 30).await?;
    let url = url_of(&cluster.connect().await?).await?;
    let Some(browser) = Browser::start(&Tools::new()?, cluster.scratch()).await? else { return Ok(()) };
    let disk = StallingDisk::mount(&cluster, "osd.2").await?;
    browser.open(&url).await?;
    sign_in(&browser, "admin", &cluster.dashboard_password()?).await?;
    go(&browser, "cluster").await?;

    let mut load = Command::new(cluster.program());
    load.args(["object", "-p", "test", "bench", "300", "write", "-b", "4096", "-t", "2"]);
    let _load =
        load.env("IKA_CONFIG", cluster.path().join("ika.toml")).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    disk.stall()?;
    has_text(&browser, CHECK, "Done: osd.2 has primary affinity 0").await?;
    has_text(&browser, CHECK, "Meaning:").await?;
    has_text(&browser, "#tree [data-osd='2']", "primary affinity 0").await?;
    // Unlike `textContent`, this omits what is folded away.
    let shown = browser.value(&format!("document.querySelector('{CHECK}').innerText")).await?.to_string();
    ensure!(shown.contains("the device of osd.2 ") && shown.contains("comparable devices"), "{shown}");
    let findings = cluster.ika_json(&["why", "slow"])?;
    let says = findings[0]["says"].as_str().context("no finding")?;
    let next = findings[0]["next"].as_str().context("no next step")?;
    ensure!(says.split(": ").chain([next]).all(|part| shown.contains(part)), "{shown} differs from {findings}");
    take_pictures(&browser, "slow-disk").await
}
