//! `ika up --erasure K+M`: erasure-coded pools for the demo and for S3 data.

use std::{collections::BTreeSet, fmt, str::FromStr};

use anyhow::{Context, Result, bail};
use client::Cluster;
use types::{Error, limits};

use super::UpOptions;
use crate::{directory::folder::Folder, system::monitor_commands::command};

/// The pool in which S3 gateways store object data. A gateway creates it, replicated, only if it does not exist.
const S3_DATA_POOL: &str = ".s3.data";

/// An erasure code with k data shards and m parity shards, written `4+2`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErasureCode {
    k: u32,
    m: u32,
}

impl ErasureCode {
    /// k + m: the number of OSDs that each placement group needs.
    pub fn shards(self) -> u32 {
        self.k + self.m
    }

    /// Whether the loss of a single OSD stops writes, because fewer than k + 1 shards remain.
    pub fn has_single_parity(self) -> bool {
        self.m == 1
    }

    /// The options with enough OSDs for this code, unless they or an existing cluster directory fix the number.
    pub(crate) fn fit(self, options: &UpOptions) -> Result<UpOptions> {
        let is_new = !options.data.join("ika.toml").exists();
        let osds = options.osds.or(is_new.then_some(self.shards()));
        if let Some(osds) = osds.filter(|osds| is_new && *osds < self.shards()) {
            bail!("invalid --osds {osds}: --erasure {self} needs at least {} OSDs", self.shards());
        }
        Ok(UpOptions { osds, ..options.clone() })
    }

    /// Creates the pools that do not exist yet. Refuses a pool that exists with another kind of redundancy.
    pub(crate) async fn provide_pools(self, cluster: &Cluster, folder: &Folder, demo: Option<&str>) -> Result<()> {
        let map = cluster.refresh_map().await.context("get the cluster map")?;
        let s3 = folder.topology().s3.map(|_| (S3_DATA_POOL, "rgw"));
        let mut missing = Vec::new();
        for (name, application) in demo.map(|name| (name, "demo")).into_iter().chain(s3) {
            match map.pools.values().find(|pool| pool.name == name) {
                None => missing.push((name, application)),
                Some(pool) if (pool.data_shards(), pool.size) == (self.k, self.shards()) => {}
                Some(_) => bail!("pool {name} exists and is not {self}; --erasure cannot convert a pool"),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let hosts: BTreeSet<&str> = map.osds.values().filter(|osd| osd.is_in()).map(|osd| osd.host.as_str()).collect();
        let domain = if hosts.len() >= self.shards() as usize { "host" } else { "osd" };
        for (name, application) in missing {
            // S3 writes objects whole, so the smallest stripe unit only saves parity of small ones.
            let (prefix, stripe_unit) = if name == S3_DATA_POOL { ("s3-", " stripe_unit=4K") } else { ("", "") };
            let profile = format!("{prefix}k{}m{}-{domain}", self.k, self.m);
            let settings = format!("k={} m={} crush-failure-domain={domain}{stripe_unit}", self.k, self.m);
            command(cluster, "osd erasure-code-profile set", &[("name", &profile), ("profile", &settings)]).await?;
            let arguments = [("pool", name), ("pool_type", "erasure"), ("erasure_code_profile", &profile)];
            command(cluster, "osd pool create", &arguments).await?;
            command(cluster, "osd pool application enable", &[("pool", name), ("app", application)]).await?;
        }
        cluster.refresh_map().await.map(drop).context("get the cluster map")
    }
}

impl fmt::Display for ErasureCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.k, self.m)
    }
}

impl FromStr for ErasureCode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (data, parity) = (limits::ERASURE_DATA_SHARDS, limits::ERASURE_PARITY_SHARDS);
        let code = text.split_once('+').and_then(|(k, m)| Some(Self { k: k.parse().ok()?, m: m.parse().ok()? }));
        code.filter(|code| data.contains(&code.k) && parity.contains(&code.m)).ok_or_else(|| {
            Error::invalid(format!(
                "invalid erasure code `{text}`: expected K+M such as 4+2, with K from {} to {} and M from {} to {}",
                data.start(),
                data.end(),
                parity.start(),
                parity.end()
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_within_the_limits_and_sets_the_default_number_of_osds() {
        for text in ["", "4", "4+", "1+1", "17+1", "4+0", "4+5", "4+2+1", "k+m"] {
            assert!(text.parse::<ErasureCode>().is_err(), "{text}");
        }
        let code: ErasureCode = "4+2".parse().unwrap();
        let options = UpOptions::new("/no/such/cluster", "ika");
        assert_eq!(code.fit(&options).unwrap().osds, Some(6));
        assert_eq!(code.fit(&UpOptions { osds: Some(8), ..options.clone() }).unwrap().osds, Some(8));
        assert!(code.fit(&UpOptions { osds: Some(5), ..options }).is_err());
    }
}
