//! When the primary took the snapshot that a mirror's secondary last received.
//!
//! This reads the stored keys of `ika-mirror` and `ika-mirror-state`, so it needs neither the peer nor an MDS.
//!
//! A backup does not store the time of its sync. If the secondary has since been synced again or promoted, or cannot be
//! read, the first backup of the same sync gives the time.
//!
//! The backup of a secondary image fails if another sync ends meanwhile.

use std::{collections::BTreeMap, time::Duration};

use block::{Image, OpenOptions};
use client::{Cluster, ErrorKind, Result};
use futures::{StreamExt, stream};

use crate::{Source, volume::Volume};

/// Its value is the name of a snapshot: `.mirror.GENERATION-TIME-RANDOM`.
pub(crate) const SYNCED_KEY: &str = "ika_mirror_synced";
/// The object with a volume's keys, and the key that a primary volume lacks.
pub(crate) const VOLUME_OBJECT: &str = "mirror";
pub(crate) const SECONDARY_KEY: &str = "ika_mirror_secondary";
const READS_AT_ONCE: usize = 16;
/// A source whose PGs are down would keep the status waiting.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Lowers the [`crate::content_times`] of each secondary to its last complete sync. No backup has newer content.
/// A source that cannot be read keeps its time.
pub async fn limit_to_last_syncs(cluster: &Cluster, times: &mut BTreeMap<Source, u64>) {
    let all = stream::iter(times.iter_mut())
        .for_each_concurrent(READS_AT_ONCE, |(source, time_ms)| limit(cluster, source, time_ms));
    if tokio::time::timeout(TIMEOUT, all).await.is_err() {
        tracing::warn!("some sources do not reply, so the age of their backups ignores the lag of a mirror");
    }
}

async fn limit(cluster: &Cluster, source: &Source, time_ms: &mut u64) {
    match Box::pin(last_snapshot(cluster, source)).await {
        Ok(name) => {
            let synced_ms = name.as_deref().and_then(|name| name.split('-').nth(1)?.parse::<u64>().ok());
            *time_ms = synced_ms.unwrap_or(u64::MAX).min(*time_ms);
        }
        Err(error) if error.kind == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%source, %error, "cannot read the time of the last sync"),
    }
}

/// `None` unless the source is a secondary with a complete sync.
async fn last_snapshot(cluster: &Cluster, source: &Source) -> Result<Option<String>> {
    match source {
        Source::Image(spec) => {
            let image = Image::open(cluster, spec, &OpenOptions::read_only()).await?;
            let name = if image.is_write_protected() { image.metadata_get(SYNCED_KEY).await } else { Ok(None) };
            image.close().await.and(name)
        }
        Source::Volume(file_system, name) => {
            let pool = Volume::find(cluster, file_system, name.as_deref()).await?.metadata_pool(cluster).await?;
            let keys = pool.object(VOLUME_OBJECT).omap_values([SECONDARY_KEY, SYNCED_KEY]).await?;
            let name = keys.get(SYNCED_KEY.as_bytes()).filter(|_| keys.contains_key(SECONDARY_KEY.as_bytes()));
            Ok(name.map(|name| String::from_utf8_lossy(name).into_owned()))
        }
        _ => Ok(None),
    }
}
