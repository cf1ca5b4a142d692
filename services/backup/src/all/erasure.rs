//! Creates the erasure-coded pools of a backup before their data arrives, which as replicas might not fit.
//!
//! The new cluster's default profile decides the failure domain. With too few domains, a pool gets fewer data shards,
//! but never fewer parity shards.

use std::{collections::BTreeSet, time::Duration};

use client::{Cluster, CommandArguments, Error, ErrorKind, Result};
use protection::{S3_DATA_POOL, Stage, Topology};
use s3::Administration;
use serde::{Deserialize, Serialize};

use super::{Plan, rebuild::Rebuild};

/// As `protection set --erasure` chooses it.
const S3_STRIPE_UNIT: u32 = 4096;
/// Bounds the attempts for an invalid inventory.
const DATA_SHARDS_MAX: u32 = 255;
/// One each second. An agent reports at its start, and then every minute.
const REPORT_POLLS_MAX: u32 = 70;

/// An erasure code with `k` data shards and `m` parity shards.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Code {
    pub k: u32,
    pub m: u32,
    pub stripe_unit: u32,
}

impl Code {
    /// The pools of `protection set --erasure` have their code in their name, also in the backups of release 5.
    fn of_s3_pool(name: &str) -> Option<Self> {
        let (k, m) = name.strip_prefix(S3_DATA_POOL)?.strip_prefix(".k")?.split_once('m')?;
        Some(Self { k: k.parse().ok()?, m: m.parse().ok()?, stripe_unit: S3_STRIPE_UNIT })
    }
}

pub(super) async fn topology(cluster: &Cluster) -> Result<Topology> {
    cluster.command_as("protection topology", CommandArguments::new()).await
}

impl Plan {
    /// If the run has erasure-coded pools, a goal or replica counts, waits until the agent of a new server has reported
    /// which OSDs share a disk. Without a report, each OSD is assumed to have its own.
    pub async fn wait_for_disk_report(&self, cluster: &Cluster) -> Result<()> {
        let setup = &self.inventory.setup;
        let mut classes = setup.s3.iter().flat_map(|s3| &s3.storage_classes);
        let needs_disks = !setup.redundancy.is_automatic()
            || classes.any(|(_, pool)| Code::of_s3_pool(pool).is_some())
            || setup.pools.values().any(|pool| pool.erasure.is_some());
        let mut polls = tokio::time::interval(Duration::from_secs(1));
        for _ in 0..REPORT_POLLS_MAX {
            // Without a report, a disk has the name of its daemon.
            if !needs_disks || topology(cluster).await?.osds.values().any(|place| place.disk.contains(':')) {
                break;
            }
            polls.tick().await;
        }
        Ok(())
    }
}

impl Rebuild<'_> {
    /// Gives the class STANDARD a pool like `saved`, unless the operator has chosen one in the new cluster.
    pub(super) async fn restore_s3_erasure(&self, s3: &Administration, saved: &str) -> Result<()> {
        let Some(code) = Code::of_s3_pool(saved) else { return Ok(()) };
        let (class, current) = s3.storage_classes().await?.swap_remove(0);
        let map = self.cluster.refresh_map().await?;
        let replicated = map.pools.values().find(|pool| pool.name == S3_DATA_POOL && pool.name == current);
        let Some(pg_num) = replicated.map(|pool| pool.pg_num_target().to_string()) else { return Ok(()) };
        let name_for = |Code { k, m, .. }| format!("{S3_DATA_POOL}.k{k}m{m}");
        let Some(name) = self.create_erasure_pool(&name_for, code, &pg_num).await? else { return Ok(()) };
        let tag = [("pool", name.as_str()), ("app", Stage::APPLICATION)];
        self.command("osd pool application enable", &tag).await?;
        let stage = [("key", Stage::KEY), ("value", Stage::Active.name())];
        self.command("osd pool application set", &[tag, stage].concat()).await?;
        self.cluster.refresh_map().await?;
        self.log
            .note("the S3 data is erasure-coded again; a later `ika protection set` keeps that only with --erasure");
        s3.set_storage_class(&class, &name).await
    }

    /// Returns the pool's name. `None`, after a note, if the cluster cannot keep the shards apart.
    pub(super) async fn create_erasure_pool(
        &self,
        name_for: &dyn Fn(Code) -> String,
        saved: Code,
        pg_num: &str,
    ) -> Result<Option<String>> {
        let former = format!("the pool `{}` had the erasure code {}+{}", name_for(saved), saved.k, saved.m);
        let mut cause = Error::invalid("the code is invalid");
        for code in (2..=saved.k.min(DATA_SHARDS_MAX)).rev().map(|k| Code { k, ..saved }) {
            match self.create_with_code(&name_for(code), code, pg_num).await {
                Err(error) if error.kind == ErrorKind::Invalid => cause = error,
                Err(error) => return Err(error),
                Ok(()) => {
                    if code.k < saved.k {
                        self.log.note(&format!("{former}, and takes more space with {}+{}: {cause}", code.k, code.m));
                    }
                    return Ok(Some(name_for(code)));
                }
            }
        }
        self.log.note(&format!("{former}, and its data may not fit as replicas: {cause}"));
        Ok(None)
    }

    async fn create_with_code(&self, pool: &str, Code { k, m, stripe_unit }: Code, pg_num: &str) -> Result<()> {
        if self.cluster.refresh_map().await?.pools.values().any(|existing| existing.name == pool) {
            return Ok(());
        }
        self.check_disks_are_separate().await?;
        let profile = format!("restored-k{k}m{m}-{stripe_unit}");
        let line = format!("osd erasure-code-profile set {profile} k={k} m={m} stripe_unit={stripe_unit}");
        self.cluster.command_line(&line.split(' ').collect::<Vec<_>>(), "").await?;
        let arguments =
            [("pool", pool), ("pg_num", pg_num), ("pool_type", "erasure"), ("erasure_code_profile", &profile)];
        self.command("osd pool create", &arguments).await
    }

    /// On a single host, the failure domain is the OSD.
    async fn check_disks_are_separate(&self) -> Result<()> {
        let Topology { osds, .. } = topology(self.cluster).await?;
        let hosts: BTreeSet<_> = osds.values().map(|place| &place.host).collect();
        let disks: BTreeSet<_> = osds.values().map(|place| &place.disk).collect();
        if hosts.len() == 1 && disks.len() < osds.len() {
            return Err(Error::invalid("some OSDs share a disk, which could then get several shards of an object"));
        }
        Ok(())
    }
}
