//! Makes the objects of the meta pool usable after a salvage has lost some of their omap entries (decision 0720).
//!
//! This needs no open [`crate::Storage`], because opening one reads those objects.

use std::collections::BTreeSet;

use client::{Pool, Result};
use futures::TryStreamExt;

use crate::{
    buckets::{self, Record, bucket_key, entries_of},
    directory::Directory,
    objects::records::decode_second,
    queue,
    table::{BARRIER, Change, Entries, Table, name_in},
};

/// The bucket that an entry of the catalog belongs to.
fn bucket_of<'a>(key: &'a [u8], value: &'a [u8]) -> Option<&'a [u8]> {
    match key {
        [b'b' | b's', _, ..] => Some(name_in(key)),
        [b'i', ..] => Some(value),
        [b'o', ..] => key.rsplit(|byte| *byte == 0).next(),
        _ => None,
    }
}

/// Restores the entries that follow from a bucket's record. Those of a lost record go, so that its index is adopted.
fn complete_catalog(entries: &Entries) -> Result<Change> {
    let mut change = Change::default();
    for (key, value) in entries.iter().filter(|(_, value)| **value != BARRIER) {
        let Some(name) = bucket_of(key, value).map(String::from_utf8_lossy) else { continue };
        if !entries.contains_key(&bucket_key(&name)) {
            change = change.remove([key.clone()]);
        } else if let Some(record) = (key[0] == b'b').then(|| decode_second::<Record>(value)).flatten() {
            change = change.set(entries_of(&name, &record?).into_iter().filter(|(key, _)| !entries.contains_key(key)));
        }
    }
    Ok(change)
}

/// Describes each change, and what the operator must check.
pub async fn repair_meta_objects(meta: &Pool) -> Result<Vec<String>> {
    let mut changes = Vec::new();
    let kept = Table::new(meta, "buckets", &buckets::SCHEMA).keep_remaining_entries(complete_catalog).await?;
    if !kept.is_empty() {
        let names = kept.iter().flatten().filter_map(|(key, value)| bucket_of(key, value));
        let names: Vec<_> = names.map(String::from_utf8_lossy).collect::<BTreeSet<_>>().into_iter().collect();
        changes.push(format!(
            "the catalog has lost entries; check the versioning, policies and other settings of the buckets [{}]",
            names.join(", ")
        ));
    }
    let unchanged = |_: &Entries| Ok(Change::default());
    if !Directory::new(meta).table.keep_remaining_entries(unchanged).await?.is_empty() {
        changes.push("the table `users` has lost entries; check the users, their keys and their policies".to_owned());
    }
    for name in queue::NAMES {
        if !Table::new(meta, name, &queue::SCHEMA).keep_remaining_entries(unchanged).await?.is_empty() {
            changes.push(format!("the table `{name}` has lost tasks"));
        }
    }
    changes.extend(accept_other_losses(meta).await?);
    Ok(changes)
}

/// Accepts the lost omap entries of all objects of a pool, and describes them.
pub(super) async fn accept_other_losses(pool: &Pool) -> Result<Vec<String>> {
    let (mut changes, mut names) = (Vec::new(), pool.objects());
    while let Some(name) = names.try_next().await? {
        let lost = match &name.name[..] {
            b"config" => "shared options, storage classes or encryption keys",
            _ => "some of its records",
        };
        let object = pool.object_named(name);
        if object.has_lost_omap().await? {
            object.accept_lost_omap().await?;
            changes.push(format!("`{}` of the pool `{}` may have lost {lost}", object.name(), pool.name()));
        }
    }
    Ok(changes)
}
