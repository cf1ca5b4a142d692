//! Finds the images and subvolumes that the deletion of a pool or file system would destroy.

use std::path::Path;

use anyhow::{Context, Result, bail};
use replies::pool::PoolDetail;

use crate::ika;

/// Begins the names of the images and subvolumes that the CSI drivers create.
const VOLUME_PREFIX: &str = "csi-vol-";
/// The type of a replicated pool.
const REPLICATED: u32 = 1;

/// Performs [`reconciler::Action::RequireNoVolumes`]. The error names a volume.
pub async fn require_none(config: &Path, listing: &[String]) -> Result<()> {
    let words: Vec<&str> = listing.iter().map(String::as_str).collect();
    let found = match words[..] {
        ["image", "ls", pool] => find_image(config, pool).await?,
        _ => list(config, &words).await?.first().map(|name| format!("subvolume {name}")),
    };
    match found {
        Some(volume) if volume.contains(VOLUME_PREFIX) => {
            bail!("{volume} still exists; delete its claim and snapshots first")
        }
        Some(volume) => bail!("{volume} still exists; remove it first"),
        None => Ok(()),
    }
}

async fn list(config: &Path, words: &[&str]) -> Result<Vec<String>> {
    let listing = ika::command(config, words).await?;
    let name = |row: &serde_json::Value| row.as_str().or(row["name"].as_str()).map(str::to_owned);
    let names = listing.as_array().and_then(|rows| rows.iter().map(name).collect());
    names.with_context(|| format!("unexpected output of ika {}: expected a list of names", words.join(" ")))
}

/// The pool's namespaces, each as `POOL[/NAMESPACE]` and as options of `ika image`.
async fn locations(config: &Path, pool: &str) -> Result<Vec<(String, [String; 2])>> {
    let option = format!("--pool={pool}");
    let named = list(config, &["image", "namespace", "ls", &option]).await?;
    let location = |namespace: String| {
        let name = if namespace.is_empty() { pool.to_owned() } else { format!("{pool}/{namespace}") };
        (name, [option.clone(), format!("--namespace={namespace}")])
    };
    Ok(std::iter::once(String::new()).chain(named).map(location).collect())
}

/// Describes an image that is in the pool or keeps its data there.
async fn find_image(config: &Path, pool: &str) -> Result<Option<String>> {
    let pools: Vec<PoolDetail> = ika::query(config, &["osd", "pool", "ls", "detail"]).await?;
    // An erasure-coded pool holds only the data of images.
    let replicated = pools.iter().filter(|row| row.kind == REPLICATED);
    let mut names: Vec<&str> = replicated.map(|row| row.pool_name.as_str()).collect();
    // The pool itself is first, because the others take a command for each image.
    names.sort_by_key(|name| *name != pool);
    for name in names {
        for (location, [in_pool, in_namespace]) in &locations(config, name).await? {
            for image in list(config, &["image", "ls", in_pool, in_namespace]).await? {
                if name == pool {
                    return Ok(Some(format!("image {location}/{image}")));
                }
                let info = ika::command(config, &["image", "info", in_pool, in_namespace, "--", &image]).await?;
                if info["data_pool"] == pool {
                    return Ok(Some(format!("image {location}/{image}, whose data is in pool {pool},")));
                }
            }
            if name == pool
                && let Some(image) = list(config, &["image", "trash", "ls", in_pool, in_namespace]).await?.first()
            {
                return Ok(Some(format!("image {image} in the trash of {location}")));
            }
        }
    }
    Ok(None)
}
