//! Gives the secondary's copies of the user's snapshots their names and protection, and removes them with the originals.
//!
//! A copy has its original's token. A copy is removed only if both images have a record of it, so a snapshot stays that
//! the primary never had, or has lost by a return to an earlier state.
//!
//! A snapshot that only the secondary has is kept. If its name is needed, it becomes `NAME.local-ID`.

use std::collections::BTreeSet;

use block::{Image, SnapshotKind, SnapshotRecord};
use client::{Error, Result};

/// The tokens of the snapshots that both images have had, in hexadecimal and separated by spaces.
const MIRRORED_KEY: &str = "ika_mirror_snapshots";
/// What remains of a name that gets a suffix.
const NAME_BYTES_KEPT: usize = 220;

/// Snapshots the secondary, which has the content of `original`.
pub(super) async fn create(primary: &Image, secondary: &Image, original: &SnapshotRecord) -> Result<()> {
    for image in [primary, secondary] {
        let mut mirrored = load(image).await?;
        mirrored.insert(original.token);
        store(image, &mirrored).await?;
    }
    free_name(secondary, &original.info.name).await?;
    secondary.snapshot_create_any(&original.info.name, Some(original.token)).await?;
    if list(secondary).await?.iter().all(|copy| copy.token != original.token) {
        let name = &original.info.name;
        return Err(Error::exists(format!(
            "the peer has removed snapshot `{name}` but has clones of it; flatten them"
        )));
    }
    Ok(())
}

pub(super) async fn reconcile(primary: &Image, secondary: &Image) -> Result<()> {
    let mirrored = &load(primary).await? & &load(secondary).await?;
    let (originals, mut kept) = (list(primary).await?, BTreeSet::new());
    let original_of =
        |token: u64| originals.iter().find(|original| original.token == token).map(|original| &original.info);
    for SnapshotRecord { info: copy, token, .. } in list(secondary).await? {
        let original = original_of(token);
        if original.is_none() && !mirrored.contains(&token) {
            continue;
        }
        let is_protected = original.is_some_and(|original| original.protected) || (copy.protected && copy.children > 0);
        match (copy.protected, is_protected) {
            (false, true) => secondary.snapshot_protect(&copy.name).await?,
            (true, false) => secondary.snapshot_unprotect(&copy.name).await?,
            _ => {}
        }
        if original.is_some() || is_protected {
            kept.insert(token);
        } else {
            secondary.snapshot_remove(&copy.name).await?;
        }
    }
    let misnamed = |copy: SnapshotRecord| {
        original_of(copy.token)
            .filter(|original| original.name != copy.info.name)
            .map(|original| (copy.info.name, &original.name))
    };
    while let Some((from, to)) = list(secondary).await?.into_iter().find_map(misnamed) {
        free_name(secondary, to).await?;
        secondary.snapshot_rename(&from, to).await?;
    }
    store(secondary, &kept).await?;
    store(primary, &kept).await
}

/// Renames the snapshot that has this name, if there is one.
async fn free_name(image: &Image, name: &str) -> Result<()> {
    let Some(holder) = image.snapshots().await?.into_iter().find(|snapshot| snapshot.name == name) else {
        return Ok(());
    };
    image
        .snapshot_rename(name, &format!("{}.local-{}", &name[..name.floor_char_boundary(NAME_BYTES_KEPT)], holder.id))
        .await
}

async fn list(image: &Image) -> Result<Vec<SnapshotRecord>> {
    Ok(image.all_snapshots().await?.into_iter().filter(|snapshot| snapshot.kind == SnapshotKind::User).collect())
}

async fn load(image: &Image) -> Result<BTreeSet<u64>> {
    let parse = |word: &str| {
        u64::from_str_radix(word, 16)
            .map_err(|_| Error::damaged(format!("invalid `{word}` in {MIRRORED_KEY}: expected a hexadecimal number")))
    };
    image.metadata_get(MIRRORED_KEY).await?.unwrap_or_default().split_whitespace().map(parse).collect()
}

async fn store(image: &Image, tokens: &BTreeSet<u64>) -> Result<()> {
    if load(image).await? == *tokens {
        return Ok(());
    }
    let words: Vec<String> = tokens.iter().map(|token| format!("{token:016x}")).collect();
    image.metadata_set(MIRRORED_KEY, &words.join(" ")).await
}
