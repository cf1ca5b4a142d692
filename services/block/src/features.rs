//! Which features an image may lack.
//!
//! Without `exclusive-lock` an image is shared. The other flags are only recorded, for programs that read them back:
//! the object map is always kept, and a flatten always covers the snapshots.

use std::collections::BTreeSet;

use client::{Cluster, Error, ErrorCode, Result, classes::rbd::EXCLUSIVE_LOCK};
use types::Release;

use crate::FEATURES;

/// The features that an image lacks.
pub(crate) type Disabled = BTreeSet<String>;

const OBJECT_MAP: [&str; 2] = ["object-map", "fast-diff"];

/// Fails until the cluster may store the formats of release 4.
pub(crate) async fn require_fourth_release(cluster: &Cluster, what: &str) -> Result<()> {
    if cluster.map().daemons_support(Release::FOURTH) || cluster.refresh_map().await?.daemons_support(Release::FOURTH) {
        return Ok(());
    }
    Err(Error::coded(ErrorCode::Unsupported, format!("{what} needs require_osd_release 4; finish the upgrade first")))
}

/// What a new image with these features lacks.
pub(crate) fn disabled_at_creation(features: &[String]) -> Result<Disabled> {
    features
        .iter()
        .filter(|name| !["striping", "data-pool"].contains(&name.as_str()))
        .try_for_each(|name| check_known(name))?;
    let has = |wanted: &str| features.iter().any(|name| name == wanted);
    let has_map = has(EXCLUSIVE_LOCK) && OBJECT_MAP.into_iter().any(has);
    let lacks = |name: &&str| if OBJECT_MAP.contains(name) { !has_map } else { *name != "layering" && !has(name) };
    Ok(FEATURES.iter().copied().filter(lacks).map(str::to_owned).collect())
}

/// Enables or disables features. Ceph: `object-map` and `fast-diff` change together, and need `exclusive-lock`.
pub(crate) fn update(mut disabled: Disabled, names: &[String], enabled: bool) -> Result<Disabled> {
    for name in names.iter().map(String::as_str) {
        if name == "layering" {
            return Err(Error::invalid("the feature `layering` cannot be changed"));
        }
        // Programs disable `journaling` without checking whether the image has it.
        if name == "journaling" && !enabled {
            continue;
        }
        check_known(name)?;
        for name in if OBJECT_MAP.contains(&name) { OBJECT_MAP.to_vec() } else { vec![name] } {
            if enabled {
                disabled.remove(name);
            } else {
                disabled.insert(name.to_owned());
            }
        }
    }
    if disabled.contains(EXCLUSIVE_LOCK) && !disabled.contains("object-map") {
        return Err(Error::invalid("the feature `object-map` needs `exclusive-lock`; change them together"));
    }
    Ok(disabled)
}

fn check_known(name: &str) -> Result<()> {
    if FEATURES.contains(&name) {
        return Ok(());
    }
    Err(Error::coded(
        ErrorCode::Unsupported,
        format!("invalid feature `{name}`: expected one of {}", FEATURES.join(", ")),
    ))
}
