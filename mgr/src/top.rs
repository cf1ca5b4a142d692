//! `ika top`: every OSD samples its client operations for a second, and the manager adds the samples up.
//!
//! The row of a bucket counts the operations on its index, not on its data.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use async_trait::async_trait;
use client::{Cluster, Result};
use replies::cluster::{Load, Top};
use serde::Deserialize;
use types::{ClientId, PoolId};

use crate::{inquiries::within, shared_state::Manager};

/// The busiest prefixes, whose owners are looked up.
const PREFIXES_MAX: usize = 200;
/// How long the lookup may take; the tables of images and buckets are empty after that.
const OWNERS_DEADLINE: Duration = Duration::from_millis(2500);

/// Objects named `KIND.ID.…` in one namespace of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectPrefix {
    /// The pool's name.
    pub pool: String,
    /// The RADOS namespace.
    pub namespace: String,
    /// `KIND.ID`.
    pub prefix: String,
}

/// What a group of objects belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Owner {
    /// A block image, as `POOL/IMAGE`.
    Image(String),
    /// An S3 bucket.
    Bucket(String),
}

/// Knows how the services name their objects.
#[async_trait]
pub trait Owners: Send + Sync + std::fmt::Debug {
    /// The owner of each prefix, in order; `None` for a prefix of neither an image nor a bucket.
    async fn owners(&self, cluster: &Cluster, prefixes: &[ObjectPrefix]) -> Result<Vec<Option<Owner>>>;
}

/// Rates per second.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
struct Rates {
    read_ops: u64,
    write_ops: u64,
    write_bytes: u64,
}

#[derive(Debug, Deserialize)]
struct Counted<K> {
    key: K,
    #[serde(flatten)]
    rates: Rates,
}

#[derive(Debug, Deserialize)]
struct Sample {
    clients: Vec<Counted<(String, ClientId)>>,
    prefixes: Vec<Counted<(PoolId, String, String)>>,
}

fn row((name, Rates { read_ops, write_ops, write_bytes }): (String, Rates)) -> Load {
    Load { name, read_ops, write_ops, write_bytes }
}

/// Adds up equal keys, and keeps the busiest.
fn busiest<K: Ord>(counted: impl IntoIterator<Item = Counted<K>>, count: usize) -> Vec<(K, Rates)> {
    let mut sums: BTreeMap<K, Rates> = BTreeMap::new();
    for Counted { key, rates } in counted {
        let sum = sums.entry(key).or_default();
        sum.read_ops += rates.read_ops;
        sum.write_ops += rates.write_ops;
        sum.write_bytes += rates.write_bytes;
    }
    let mut sums: Vec<_> = sums.into_iter().filter(|(_, rates)| rates.read_ops + rates.write_ops > 0).collect();
    sums.sort_by_key(|(_, rates)| Reverse(rates.read_ops + rates.write_ops));
    sums.truncate(count);
    sums
}

impl Manager {
    pub async fn top(&self, count: usize) -> Result<Top> {
        let (map, mut top) = (self.cluster.map(), Top::default());
        let (mut clients, mut prefixes) = (Vec::new(), Vec::new());
        for (osd, result) in self.tells.run(&map, "osd.*", "top").await {
            match result.map(serde_json::from_value::<Sample>) {
                Ok(Ok(sample)) => {
                    clients.extend(sample.clients);
                    prefixes.extend(sample.prefixes);
                }
                Ok(Err(error)) => top.warnings.push(format!("{osd} sent an invalid sample: {error}")),
                Err(error) => top.warnings.push(error.message),
            }
        }
        let client = |((entity, id), rates)| row((format!("{entity} (client.{id})"), rates));
        top.clients = busiest(clients, count).into_iter().map(client).collect();
        let figures = self.board.figures();
        let pools = figures.pools.iter().filter_map(|(id, pool)| {
            let wire::IoCounters { read_ops, write_ops, write_bytes, .. } = pool.rates;
            Some(Counted { key: map.pools.get(id)?.name.clone(), rates: Rates { read_ops, write_ops, write_bytes } })
        });
        top.pools = busiest(pools, count).into_iter().map(row).collect();

        let Some(source) = &self.owners else { return Ok(top) };
        let named = busiest(prefixes, PREFIXES_MAX).into_iter().filter_map(|((pool, namespace, prefix), rates)| {
            Some((ObjectPrefix { pool: map.pools.get(&pool)?.name.clone(), namespace, prefix }, rates))
        });
        let (prefixes, rates): (Vec<_>, Vec<_>) = named.unzip();
        let owners = within(OWNERS_DEADLINE, source.owners(&self.cluster, &prefixes)).await.unwrap_or_else(|error| {
            top.warnings.push(format!("cannot look up images and buckets: {error}"));
            Vec::new()
        });
        for (owner, rates) in owners.into_iter().zip(rates) {
            match owner {
                Some(Owner::Image(name)) if top.images.len() < count => top.images.push(row((name, rates))),
                Some(Owner::Bucket(name)) if top.buckets.len() < count => top.buckets.push(row((name, rates))),
                _ => {}
            }
        }
        Ok(top)
    }
}
