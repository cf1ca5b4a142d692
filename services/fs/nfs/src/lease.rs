//! Decides which of several servers is active, and hands the NFS 4 client records over (decision 0460).
//!
//! Each NFS cluster has a namespace in the pool `.nfs`:
//!
//! | Object | Content of its omap |
//! | --- | --- |
//! | `lease` | `tenure`: a [`Tenure`] as JSON, changed by compare-and-swap. `renewals`: a counter. |
//! | `nodeN_recov`, `nodeN_old` | The client records of tenure N, which Ganesha's backend `rados_kv` writes. |
//!
//! Ganesha 4.3 reads at most 1,024 client records reliably. A server whose host cannot take the floating address is not
//! replaced.
//!
//! Invariants
//! 1. A server ends its Ganesha before a standby may take over, on the two hosts' boot clocks.
//! 2. A tenure has its own client records and session names, so a late Ganesha cannot change those of a successor.
//!
//! A crash during a takeover leaves one unused object of client records.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Comparison, ErrorKind, Object, OpBuilder, Pool};
use serde::{Deserialize, Serialize};
use telemetry::clock::boot_clock_now;
use tokio::sync::Notify;
use types::{Release, Time};

pub(crate) const POOL: &str = ".nfs";
const TENURE_KEY: &str = "tenure";
const RENEWALS_KEY: &str = "renewals";
const FORMAT_VERSION: u32 = 1;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a server runs after it sent its last confirmed renewal. Longer than the peering after the loss of a host.
const VALID_FOR: Duration = Duration::from_secs(20);
/// How long a standby must see no renewal.
const TAKEOVER_AFTER: Duration = Duration::from_secs(25);
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// One run of Ganesha as the active server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenure {
    version: u32,
    /// Random, below 2^31. It is Ganesha's node id and boot epoch, and names its sessions.
    pub id: u32,
    /// The last tenure that has mounted the exports. Its sessions hold the locks.
    pub mounted: Option<u32>,
    /// Ganesha has stopped, and a standby need not wait.
    is_released: bool,
}

impl Tenure {
    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers can be serialized")
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let tenure: Self = serde_json::from_slice(bytes).context("invalid NFS lease")?;
        ensure!(tenure.version == FORMAT_VERSION, "the NFS lease has version {}; upgrade this host", tenure.version);
        Ok(tenure)
    }
}

/// The stored lease. The values are empty before the first tenure.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Stored {
    tenure: Vec<u8>,
    renewals: Vec<u8>,
}

/// What a standby has seen of the lease.
#[derive(Debug, Default)]
struct Standby {
    unchanged_since: Option<(Stored, Time)>,
}

impl Standby {
    /// `now` is a time after the read of `stored`.
    fn may_take_over(&mut self, stored: &Stored, now: Time) -> bool {
        let known = self.unchanged_since.take().filter(|(known, _)| known == stored);
        let (_, since) = self.unchanged_since.insert(known.unwrap_or_else(|| (stored.clone(), now)));
        now.since(*since) >= TAKEOVER_AFTER
    }
}

/// One server's access to the lease.
pub(crate) struct Lease {
    pool: Pool,
    /// This server's last tenure, and when it sent the last confirmed write.
    own: Option<(Tenure, Time)>,
}

impl Lease {
    /// Creates the pool if it is missing.
    pub async fn open(cluster: &Cluster, cluster_id: &str) -> Result<Self> {
        let map = cluster.refresh_map().await?;
        ensure!(
            map.daemons_support(Release::FOURTH),
            "failover needs `require_osd_release` 4; finish the upgrade first"
        );
        let existing = map.pools.values().find(|pool| pool.name == POOL);
        if existing.is_none() {
            cluster.command_line(&["osd", "pool", "create", POOL, "1", "--autoscale-mode", "off"], "").await?;
        }
        if existing.is_none_or(|pool| pool.applications.is_empty()) {
            cluster.command_line(&["osd", "pool", "application", "enable", POOL, "nfs"], "").await?;
            cluster.wait_for(|map| map.pools.values().any(|pool| pool.name == POOL)).await?;
        }
        // Each write is guarded or idempotent.
        let pool = cluster.pool(POOL).await?.namespace(cluster_id).using_reserve().repeating_forgotten_writes();
        Ok(Self { pool, own: None })
    }

    /// Waits as a standby, and returns the new tenure. This server's previous Ganesha must have ended.
    pub async fn acquire(&mut self) -> Result<Tenure> {
        let mut standby = Standby::default();
        loop {
            let stored = self.read().await?;
            let last = (!stored.tenure.is_empty()).then(|| Tenure::decode(&stored.tenure)).transpose()?;
            let is_free =
                last.is_none_or(|last| last.is_released || self.own.is_some_and(|(own, _)| own.id == last.id));
            if (is_free || standby.may_take_over(&stored, boot_clock_now()))
                && let Some(tenure) = self.take_over(stored, last).await?
            {
                return Ok(tenure);
            }
            platform::pause(POLL_INTERVAL).await;
        }
    }

    async fn read(&self) -> Result<Stored> {
        let values = match self.pool.object("lease").omap_values([TENURE_KEY, RENEWALS_KEY]).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(Stored::default()),
            values => values.context("read the NFS lease")?,
        };
        let value = |key: &str| values.get(key.as_bytes()).map(|value| value.to_vec()).unwrap_or_default();
        Ok(Stored { tenure: value(TENURE_KEY), renewals: value(RENEWALS_KEY) })
    }

    /// Returns `None` if the lease has changed since it was read.
    async fn take_over(&mut self, stored: Stored, last: Option<Tenure>) -> Result<Option<Tenure>> {
        let id = u32::from_le_bytes(platform::random_bytes()?) >> 1;
        if last.is_some_and(|last| last.id == id) {
            return Ok(None);
        }
        let mounted = last.and_then(|last| last.mounted);
        let tenure = Tenure { version: FORMAT_VERSION, id, mounted, is_released: false };
        if let Some(last) = last {
            self.copy_client_records(last.id, id).await.context("copy the NFS client records")?;
        }
        let sent = boot_clock_now();
        let unrenewed = self.guarded(stored.tenure).compare_omap(RENEWALS_KEY, Comparison::Equal, stored.renewals);
        let has_won = self.write(unrenewed, tenure, 0).await?;
        if has_won {
            self.own = Some((tenure, sent));
        }
        if let Some(unused) = if has_won { last.map(|last| last.id) } else { Some(id) } {
            self.remove_client_records(unused).await.context("remove unused NFS client records")?;
        }
        Ok(has_won.then_some(tenure))
    }

    fn guarded(&self, tenure: Vec<u8>) -> OpBuilder<Object> {
        self.pool.object("lease").update().full_try().create().compare_omap(TENURE_KEY, Comparison::Equal, tenure)
    }

    /// Ganesha moves records from the first object to the second at its start, and clears that after the grace period.
    fn client_records(&self, id: u32) -> [Object; 2] {
        ["recov", "old"].map(|kind| self.pool.object(format!("node{id}_{kind}")))
    }

    /// A client may be in both objects under different keys. Ganesha would wait for it twice in the grace period.
    async fn copy_client_records(&self, from: u32, to: u32) -> Result<()> {
        let mut keys_by_client = BTreeMap::new();
        for object in self.client_records(from) {
            let mut after = Vec::new();
            loop {
                let page = match object.omap_page(after, "", 1000).await {
                    Err(error) if error.kind == ErrorKind::NotFound => break,
                    page => page?,
                };
                after = page.entries.last().map(|(key, _)| key.clone()).unwrap_or_default();
                keys_by_client.extend(page.entries.into_iter().map(|(key, client)| (client, key)));
                if !page.more {
                    break;
                }
            }
        }
        if !keys_by_client.is_empty() {
            let ([target, _], records) = (self.client_records(to), keys_by_client.into_iter());
            let copy =
                target.update().full_try().create().omap_set(records.map(|(client, key)| (key, client)).collect());
            copy.run().await.map_err(|failure| failure.error)?;
        }
        Ok(())
    }

    async fn remove_client_records(&self, id: u32) -> Result<()> {
        for object in self.client_records(id) {
            match object.remove().await {
                Err(error) if error.kind == ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Renews the lease. Returns when it has expired or another server has it; Ganesha must then end at once.
    pub async fn hold(&mut self, has_mounted: &Notify) -> Result<()> {
        let (mut tenure, mut sent) = self.own.context("the lease was never acquired")?;
        for renewals in 1.. {
            let renew = async {
                let is_mounted = tokio::time::timeout(POLL_INTERVAL, has_mounted.notified()).await.is_ok();
                let next = Tenure { mounted: if is_mounted { Some(tenure.id) } else { tenure.mounted }, ..tenure };
                let sent = boot_clock_now();
                anyhow::Ok(self.write(self.guarded(tenure.encode()), next, renewals).await?.then_some((next, sent)))
            };
            let renewed = tokio::select! {
                renewed = renew => renewed?,
                () = wait_until(sent + VALID_FOR) => None,
            };
            let Some(renewed) = renewed else { break };
            ((tenure, sent), self.own) = (renewed, Some(renewed));
        }
        Ok(())
    }

    /// Lets a standby take over without waiting. Ganesha must have ended.
    pub async fn release(&self) -> Result<()> {
        let Some((tenure, _)) = self.own else { return Ok(()) };
        self.write(self.guarded(tenure.encode()), Tenure { is_released: true, ..tenure }, 0).await.map(drop)
    }

    /// Returns whether the guards held.
    async fn write(&self, guarded: OpBuilder<Object>, tenure: Tenure, renewals: u64) -> Result<bool> {
        let written = Stored { tenure: tenure.encode(), renewals: renewals.to_string().into_bytes() };
        let values = [(TENURE_KEY, written.tenure.clone()), (RENEWALS_KEY, written.renewals.clone())];
        match guarded.omap_set(values.map(|(key, value)| (key.into(), value.into())).into()).run().await {
            // A write whose result the PG has forgotten runs again, and conflicts with its first attempt.
            Err(failure) if failure.error.kind == ErrorKind::Exists => Ok(self.read().await? == written),
            outcome => outcome.map(|_| true).map_err(|failure| failure.error).context("write the NFS lease"),
        }
    }
}

/// Polls, because tokio's timers stand still while the host is suspended.
async fn wait_until(deadline: Time) {
    while boot_clock_now() < deadline {
        platform::pause(EXPIRY_CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_keeps_its_text() {
        let text = br#"{"version":1,"id":7,"mounted":5,"is_released":false}"#;
        assert_eq!(Tenure::decode(text).unwrap().encode(), text);
        assert!(Tenure::decode(br#"{"version":2,"id":7,"mounted":5,"is_released":false}"#).is_err());
    }

    #[tokio::test]
    async fn a_takeover_that_runs_twice_has_won_and_its_rival_has_not() {
        let memory = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        memory.create_pool(POOL).await.unwrap();
        let lease = Lease::open(&memory.connect().await.unwrap(), "nfs").await.unwrap();
        for (id, has_won) in [(7, true), (7, true), (8, false)] {
            let tenure = Tenure { version: FORMAT_VERSION, id, mounted: None, is_released: false };
            assert_eq!(lease.write(lease.guarded(Vec::new()), tenure, 0).await.unwrap(), has_won);
        }
    }

    #[test]
    fn a_standby_waits_longer_than_the_lease_after_the_last_renewal() {
        let mut standby = Standby::default();
        let first = (0..100).find(|second: &u64| {
            let stored = Stored { tenure: vec![1], renewals: second.min(&40).to_string().into_bytes() };
            standby.may_take_over(&stored, Time::ZERO + Duration::from_secs(*second))
        });
        assert_eq!(first, Some(65));
        assert!(TAKEOVER_AFTER > VALID_FOR);
    }
}
