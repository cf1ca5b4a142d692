//! Unlocks and mounts the volumes of a stopped OSD, and releases them. Each step is skipped if it has been done.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use types::{OsdId, Uuid};

use super::{
    encryption::{Key, lock, mapping},
    search::{check_no_clone, find_both},
};
use crate::{
    daemons::{confinement::daemon_user, osds::link_device},
    directory::{folder::Folder, plan::uses_systemd},
    system::{
        partitions::{Part, sysfs_of},
        tools::{Tool, check_file_system, settle},
    },
};

const DETACH_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const MOUNT: &str = "mount -t ext4 -o noatime,nodev,nosuid,noexec,errors=remount-ro";

/// Prepares a partitioned OSD for its start. Other OSDs need nothing.
pub(crate) async fn activate(folder: &Folder, osd: OsdId) -> Result<()> {
    let Some((uuid, volumes)) = folder.volumes(osd) else { return Ok(()) };
    let partitions = find_both(folder, uuid, &[]).await?;
    let mut devices = [partitions[0].node().await?, partitions[1].node().await?];
    if volumes.encrypted {
        devices = unlock(folder, osd, uuid, &devices).await?;
    }
    let ([data, metadata], directory) = (devices, folder.osd_path(osd));
    // A clone that is attached while the volumes are mounted must not keep the OSD from restarting.
    if mounted_on(folder, &directory)? != Some(device_number(&metadata)?) {
        for (part, partition) in Part::BOTH.into_iter().zip(&partitions) {
            Box::pin(check_no_clone(uuid, part, partition)).await?;
        }
    }
    mount(folder, &metadata, &directory).await?;
    ensure!(directory.join("created").exists(), "{} has no store; run `ika disk replace {osd}`", metadata.display());
    if !fs::read_link(folder.block_path(osd)).is_ok_and(|target| target == data) {
        link_device(folder, osd, &data)?;
    }
    if let Some(user) = daemon_user(folder)? {
        // udev resets the owner of a new device.
        settle().await?;
        chown(&data, Some(user.uid.as_raw()), None)
            .with_context(|| format!("change the owner of {}", data.display()))?;
    }
    Ok(())
}

/// Fails if the OSD is locked and its key is unavailable. It does not need the lock of the cluster directory.
pub(crate) async fn check_key(folder: &Folder, osd: OsdId) -> Result<()> {
    match folder.volumes(osd) {
        Some((uuid, volumes)) if volumes.encrypted && !mapping(uuid, Part::Data).exists() => {
            Key::fetch(folder, uuid).await.map(drop)
        }
        _ => Ok(()),
    }
}

/// Returns the decrypted devices of the data partition and the metadata partition.
pub(super) async fn unlock(folder: &Folder, osd: OsdId, uuid: Uuid, partitions: &[PathBuf; 2]) -> Result<[PathBuf; 2]> {
    let mappings = Part::BOTH.map(|part| mapping(uuid, part));
    // A disk that was pulled and inserted again leaves mappings of its former partitions.
    let is_current = |(mapping, partition): (&PathBuf, &PathBuf)| {
        let (Some(mapping), Some(partition)) = (sysfs_of(mapping), sysfs_of(partition)) else { return false };
        mapping.file_name().is_some_and(|name| partition.join("holders").join(name).exists())
    };
    if !mappings.iter().zip(partitions).all(is_current) {
        let key = Key::fetch(folder, uuid).await?;
        deactivate(folder, osd).await?;
        for (part, partition) in Part::BOTH.into_iter().zip(partitions) {
            key.unlock(partition, uuid, part).await?;
        }
    }
    Ok(mappings)
}

/// The agent's unit has a mount namespace of its own, so systemd runs the tool where all units see the result.
fn mount_tool(folder: &Folder, words: &str) -> Result<Tool> {
    let runner = if uses_systemd(folder) { "systemd-run --collect --service-type=oneshot -- " } else { "" };
    Tool::new(&format!("{runner}{words}"))
}

/// The number of the device that is mounted on this subdirectory of the cluster directory.
fn mounted_on(folder: &Folder, directory: &Path) -> Result<Option<u64>> {
    let parent = fs::metadata(folder.path()).context("inspect the cluster directory")?.dev();
    match fs::symlink_metadata(directory) {
        Ok(file) => Ok(Some(file.dev()).filter(|device| *device != parent)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("inspect {}", directory.display())),
    }
}

fn device_number(device: &Path) -> Result<u64> {
    Ok(fs::metadata(device).with_context(|| format!("inspect {}", device.display()))?.rdev())
}

pub(super) async fn mount(folder: &Folder, device: &Path, directory: &Path) -> Result<()> {
    let wanted = Some(device_number(device)?);
    if mounted_on(folder, directory)? == wanted {
        return Ok(());
    }
    unmount(folder, directory).await?;
    check_file_system(device).await?;
    fs::create_dir(directory).with_context(|| format!("create directory {}", directory.display()))?;
    let tool = mount_tool(folder, MOUNT)?;
    tool.arg(device).arg(directory).run().await?;
    ensure!(mounted_on(folder, directory)? == wanted, "{} is not mounted on {}", device.display(), directory.display());
    Ok(())
}

/// Also removes the mount point, and fails if that holds files.
async fn unmount(folder: &Folder, directory: &Path) -> Result<()> {
    if mounted_on(folder, directory)?.is_some() {
        mount_tool(folder, "umount")?.arg(directory).run().await?;
    }
    match fs::remove_dir(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("invalid mount point {}; move it aside", directory.display()))
        }
        _ => Ok(()),
    }
}

/// Unmounts and locks the volumes of a partitioned OSD. The kernel refuses while the OSD runs.
pub(crate) async fn deactivate(folder: &Folder, osd: OsdId) -> Result<()> {
    let Some((uuid, _)) = folder.volumes(osd) else { return Ok(()) };
    unmount(folder, &folder.osd_path(osd)).await?;
    lock(uuid, Part::Data).await?;
    lock(uuid, Part::Metadata).await
}

/// Frees the mount point of a partitioned OSD whose disk hangs. The kernel keeps the file system, and dm-crypt its
/// mappings.
pub(crate) async fn detach(folder: &Folder, osd: OsdId) -> Result<()> {
    if folder.volumes(osd).is_none() {
        return Ok(());
    }
    let directory = folder.osd_path(osd);
    if mounted_on(folder, &directory)?.is_some() {
        let tool = mount_tool(folder, "umount --lazy --no-canonicalize")?.arg(&directory);
        // The last user of a file system flushes it, after the kernel has freed the mount point.
        if let Ok(outcome) = tokio::time::timeout(DETACH_TIMEOUT, tool.run()).await {
            outcome?;
        }
    }
    unmount(folder, &directory).await
}
