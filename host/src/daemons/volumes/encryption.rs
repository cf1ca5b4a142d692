//! LUKS2 volumes and their keys.
//!
//! An OSD's key is the `config-key` value `host/HOST/dm-crypt/UUID`: 64 hexadecimal digits, which are the passphrase of
//! both its volumes. `cryptsetup` receives the key through a pipe.
//!
//! The cipher is AES-XTS, and keys are not rotated.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use client::{Cluster, records::DISK_KEYS};
use platform::random_bytes;
use types::Uuid;

use crate::{
    daemons::keys::connect_as_host,
    directory::folder::Folder,
    system::{monitor_commands::REPLY_TIMEOUT, partitions::Part, tools::Tool},
};

/// It has no `Debug`, so that it cannot be logged.
pub(super) struct Key(String);

fn key_name(host: &str, osd: Uuid) -> client::records::Key {
    DISK_KEYS.of(host).join(osd)
}

impl Key {
    /// Stores a new key with the monitors, unless an interrupted attempt has stored one.
    pub async fn provide(host: &str, cluster: &Cluster, osd: Uuid) -> Result<Self> {
        let new = random_bytes::<32>()?.map(|byte| format!("{byte:02x}")).concat();
        Ok(Self(cluster.record(key_name(host, osd)).provide(&new).await.context("store the dm-crypt key")?))
    }

    pub async fn fetch(folder: &Folder, osd: Uuid) -> Result<Self> {
        let cluster = connect_as_host(folder, REPLY_TIMEOUT).await.context("get the dm-crypt key from the monitors")?;
        Self::get(folder.host_name(), &cluster, osd).await
    }

    pub async fn get(host: &str, cluster: &Cluster, osd: Uuid) -> Result<Self> {
        let name = key_name(host, osd).to_string();
        let key = cluster.record(key_name(host, osd)).text().await.context("get the dm-crypt key from the monitors")?;
        let key = key.with_context(|| format!("the monitors have no config-key {name}; restore it from a backup"))?;
        // A key that was restored from a file may end with a newline.
        Ok(Self(key.trim_end().to_owned()))
    }

    pub async fn format(&self, partition: &Path) -> Result<()> {
        // The key has 256 random bits, so a slow key derivation would only delay the start.
        let words = "cryptsetup luksFormat --batch-mode --type luks2 --cipher aes-xts-plain64 --key-size 512 \
                     --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --key-file -";
        Tool::new(words)?.arg(partition).exchange(&self.0).await.map(drop)
    }

    pub async fn unlock(&self, partition: &Path, osd: Uuid, part: Part) -> Result<()> {
        let tool = Tool::new("cryptsetup open --type luks2 --key-file -")?;
        tool.arg(partition).arg(mapping_name(osd, part)).exchange(&self.0).await.map(drop)
    }
}

/// Deletes the key of an OSD that was purged safely, if it has one.
pub(crate) async fn remove_key(cluster: &Cluster, host: &str, osd: Uuid) -> Result<()> {
    Ok(cluster.record(key_name(host, osd)).remove().await?)
}

/// Hands an OSD's key to another host. The old copy is removed last.
pub(super) async fn move_key(cluster: &Cluster, from: &str, to: &str, osd: Uuid) -> Result<()> {
    if from == to {
        return Ok(());
    }
    if cluster.record(key_name(to, osd)).text().await?.is_none() {
        cluster.record(key_name(to, osd)).provide(&Key::get(from, cluster, osd).await?.0).await?;
    }
    remove_key(cluster, from, osd).await
}

fn mapping_name(osd: Uuid, part: Part) -> String {
    format!("ika-{osd}-{part}")
}

/// The decrypted device, which exists while the volume is unlocked.
pub(super) fn mapping(osd: Uuid, part: Part) -> PathBuf {
    Path::new("/dev/mapper").join(mapping_name(osd, part))
}

pub(super) async fn lock(osd: Uuid, part: Part) -> Result<()> {
    if !mapping(osd, part).exists() {
        return Ok(());
    }
    Tool::new("cryptsetup close")?.arg(mapping_name(osd, part)).run().await
}
