//! The init containers of monitors and OSDs. They create a store once, and never overwrite one that has held data.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read, Write},
    os::unix::fs::symlink,
    path::Path,
};

use anyhow::{Context, Result, bail, ensure};
use reconciler::BOOTSTRAP_FILE;
use serde_json::Value;

use crate::ika;

/// Bytes at the start of a device that must be zero. Partition tables and file systems have their signatures there.
const SIGNATURE_BYTES: usize = 1 << 20;
/// The generation of a store that was formatted and never opened.
const GENERATION_UNUSED: u64 = 1;

fn exists(path: &Path) -> Result<bool> {
    path.try_exists().with_context(|| format!("access {}", path.display()))
}

/// Creates the monitor unless it exists. After the bootstrap, an empty directory makes a monitor that joins the others.
pub async fn monitor(config: &Path, id: &str, data: &str, address: &str) -> Result<()> {
    if exists(&Path::new(data).join("monitor.json"))? {
        return Ok(());
    }
    let mut arguments = vec!["mon", "create", "--id", id, "--data", data, "--address", address];
    if id != "a" || !exists(&config.with_file_name(BOOTSTRAP_FILE))? {
        arguments.push("--join");
    }
    ika::run(config, &arguments).await.map(drop).with_context(|| format!("create mon.{id}"))
}

/// Formats the device, if the OSD has never run and the device is empty.
pub async fn osd(config: &Path, id: &str, data: &str, uuid: &str, device: &Path) -> Result<()> {
    if exists(&Path::new(data).join("created"))? {
        return Ok(());
    }
    let map = ika::command(config, &["osd", "dump"]).await?;
    let entry = map["osds"].as_array().into_iter().flatten().find(|osd| osd["uuid"] == uuid);
    let entry = entry.with_context(|| format!("the cluster map has no OSD with UUID {uuid}"))?;
    // An empty store under the same identity would hide the loss from peering.
    ensure!(
        entry["up_from"] == 0,
        "osd.{id} has run before, but its metadata volume is empty; restore the volume, or add {uuid} to spec.retire"
    );
    if !is_empty(device)? {
        erase_unused_store(config, uuid, device).await?;
    }
    let link = Path::new(data).join("block");
    match symlink(device, &link) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && fs::read_link(&link).is_ok_and(|to| to == device) => {
        }
        other => other.with_context(|| format!("create the link {}", link.display()))?,
    }
    let create = ["osd", "create", "--id", id, "--data", data, "--uuid", uuid];
    ika::run(config, &create).await.map(drop).with_context(|| format!("create osd.{id}"))
}

fn is_empty(device: &Path) -> Result<bool> {
    let mut start = vec![0; SIGNATURE_BYTES];
    let read = File::open(device).and_then(|mut file| file.read_exact(&mut start));
    read.with_context(|| format!("read the first MiB of {}", device.display()))?;
    Ok(start.iter().all(|byte| *byte == 0))
}

/// Erases the label that an interrupted creation of this OSD left. Any other content is an error.
async fn erase_unused_store(config: &Path, uuid: &str, device: &Path) -> Result<()> {
    let label = match ika::run(config, &["store", "label", "--format", "json", &device.to_string_lossy()]).await {
        Ok(output) => serde_json::from_slice::<Value>(&output).context("parse the device's label")?,
        Err(error) => bail!("the device is not empty ({error:#}); zero its first MiB if its data is not needed"),
    };
    ensure!(
        label["osd_uuid"] == uuid && label["generation"] == GENERATION_UNUSED,
        "the device holds osd.{} of cluster {}; zero its first MiB if its data is not needed",
        label["whoami"],
        label["ceph_fsid"].as_str().unwrap_or_default()
    );
    let erase = |mut file: File| file.write_all(&vec![0; SIGNATURE_BYTES]).and_then(|()| file.sync_all());
    File::options().write(true).open(device).and_then(erase).context("erase the label of the unfinished store")
}
