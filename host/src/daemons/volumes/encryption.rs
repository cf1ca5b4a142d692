//! LUKS2 volumes and their keys.
//!
//! An OSD's key is the `config-key` value `host/HOST/dm-crypt/UUID`: 64 hexadecimal digits, which are the passphrase of
//! both its volumes. `cryptsetup` receives the key through a pipe.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use client::Cluster;
use platform::random_bytes;
use types::Uuid;

use crate::{
    daemons::keys::connect_as_host,
    directory::folder::Folder,
    system::{
        monitor_commands::{REPLY_TIMEOUT, command},
        partitions::Part,
        tools::Tool,
    },
};

/// It has no `Debug`, so that it cannot be logged.
pub(super) struct Key(String);

fn key_name(host: &str, osd: Uuid) -> String {
    format!("host/{host}/dm-crypt/{osd}")
}

impl Key {
    /// Stores a new key with the monitors, unless an interrupted attempt has stored one.
    pub async fn provide(host: &str, cluster: &Cluster, osd: Uuid) -> Result<Self> {
        let name = key_name(host, osd);
        if let Some(key) = cluster.key_value(&name).await.with_context(|| format!("get {name}"))? {
            return Ok(Self(key));
        }
        let key = random_bytes::<32>()?.map(|byte| format!("{byte:02x}")).concat();
        cluster.set_key_value(&name, key.clone()).await.with_context(|| format!("set {name}"))?;
        Ok(Self(key))
    }

    pub async fn fetch(folder: &Folder, osd: Uuid) -> Result<Self> {
        let cluster = connect_as_host(folder, REPLY_TIMEOUT).await.context("get the dm-crypt key from the monitors")?;
        Self::get(folder.host_name(), &cluster, osd).await
    }

    pub async fn get(host: &str, cluster: &Cluster, osd: Uuid) -> Result<Self> {
        let name = key_name(host, osd);
        let key = cluster.key_value(&name).await.context("get the dm-crypt key from the monitors")?;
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
    command(cluster, "config-key rm", &[("key", &key_name(host, osd))]).await.map(drop)
}

/// Hands an OSD's key to another host. The old copy is removed last.
pub(super) async fn move_key(cluster: &Cluster, from: &str, to: &str, osd: Uuid) -> Result<()> {
    if from == to {
        return Ok(());
    }
    if cluster.key_value(&key_name(to, osd)).await?.is_none() {
        cluster.set_key_value(&key_name(to, osd), Key::get(from, cluster, osd).await?.0).await?;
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
