//! Operator requests to a placement group (PG): scrubs, scrub results, queries and unfound objects.
//!
//! Each request goes to the PG's primary and, like any operation, waits until the PG has one.

use bytes::Bytes;
use client_ops::Target;
use map::PublishedMap;
use types::{Error, ErrorKind, OsdId, PgId, Release, Result, limits};
use wire::{InconsistentObject, SubOp, SubOpResult};

use crate::{Cluster, RecoveryRequest, ScrubRequest, UnfoundAction, object::unexpected, submit::Terms};

/// The inconsistent objects that scrubbing found in a placement group.
///
/// ```
/// # testing::run(async |pool| {
/// let pg = client::PgId { pool: pool.id(), seed: 0 };
/// let found = pool.cluster().inconsistent_objects(pg).await?;
/// assert_eq!(found.total, 0);
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InconsistentObjects {
    /// The start of the last scrub, in milliseconds since the Unix epoch, or zero if the PG was never scrubbed.
    pub stamp_ms: u64,
    /// The number of inconsistent objects. It exceeds the number listed if another primary ran the scrub.
    pub total: u64,
    /// The listed objects, in object order.
    pub objects: Vec<InconsistentObject>,
}

fn has_pg(map: &PublishedMap, pg: PgId) -> bool {
    map.pools.get(&pg.pool).is_some_and(|pool| pg.seed < pool.pg_num)
}

impl Cluster {
    async fn ask_pg(&self, pg: PgId, step: SubOp) -> Result<SubOpResult> {
        if !has_pg(&*self.refresh_map().await?, pg) {
            return Err(Error::not_found(format!("placement group {pg} does not exist")));
        }
        self.ask_known_pg(pg, step).await
    }

    async fn ask_known_pg(&self, pg: PgId, step: SubOp) -> Result<SubOpResult> {
        let submitter = self.submitter();
        let outcome = submitter.submit(submitter.describe(pg.pool, Target::Pg(pg), vec![step], Terms::default())).await;
        let mut success = outcome.map_err(|failure| Error::from(failure).context(format_args!("pg {pg}")))?;
        success.results.pop().ok_or_else(|| unexpected(pg))
    }

    /// Requests a scrub of the PG, which starts when it gets a reservation. Returns once the primary has queued the
    /// request.
    pub async fn request_scrub(&self, pg: PgId, request: ScrubRequest) -> Result<()> {
        match self.ask_pg(pg, SubOp::ScrubPg(request)).await? {
            SubOpResult::Done => Ok(()),
            _ => Err(unexpected(pg)),
        }
    }

    /// Raises the priority of the PG's recovery or backfill, or cancels that. The request lasts until the PG is clean
    /// or its primary changes.
    pub async fn request_recovery(&self, pg: PgId, request: RecoveryRequest) -> Result<()> {
        match self.ask_pg(pg, SubOp::OrderRecovery(request)).await? {
            SubOpResult::Done => Ok(()),
            _ => Err(unexpected(pg)),
        }
    }

    /// Lists the PGs whose acting primary is `osd` in the latest cluster map.
    pub async fn pgs_with_primary(&self, osd: OsdId) -> Result<Vec<PgId>> {
        let map = self.refresh_map().await?;
        if !map.map().osds.contains_key(&osd) {
            return Err(Error::not_found(format!("osd.{osd} does not exist; list the OSDs with `ika osd ls`")));
        }
        Ok(map.map().pgs().filter(|pg| map.place(*pg).acting_primary == Some(osd)).collect())
    }

    /// Lists the inconsistent objects that scrubbing found in the PG.
    pub async fn inconsistent_objects(&self, pg: PgId) -> Result<InconsistentObjects> {
        let mut found = InconsistentObjects { stamp_ms: 0, total: 0, objects: Vec::new() };
        let objects_max = u32::try_from(limits::INCONSISTENT_PAGE_OBJECTS).unwrap_or(u32::MAX);
        loop {
            let skip = u32::try_from(found.objects.len()).unwrap_or(u32::MAX);
            match self.ask_pg(pg, SubOp::ListInconsistent { skip, objects_max }).await? {
                SubOpResult::Inconsistents { stamp_ms, total, objects } => {
                    (found.stamp_ms, found.total) = (stamp_ms, total);
                    if objects.is_empty() {
                        return Ok(found);
                    }
                    found.objects.extend(objects);
                }
                _ => return Err(unexpected(pg)),
            }
        }
    }

    /// Returns the detailed state of the PG as JSON. It needs the monitors only if this client's map lacks the PG.
    pub async fn query_pg(&self, pg: PgId) -> Result<Bytes> {
        let reply = match has_pg(&self.map(), pg) {
            true => self.ask_known_pg(pg, SubOp::QueryPg).await?,
            false => self.ask_pg(pg, SubOp::QueryPg).await?,
        };
        match reply {
            SubOpResult::Data(json) => Ok(json),
            _ => Err(unexpected(pg)),
        }
    }

    /// Marks every unfound object in the PG as lost, and returns how many there were.
    ///
    /// The removed parts of files and images then fail to read, until `ika affected --forget-lost` accepts the loss.
    pub async fn mark_unfound_lost(&self, pg: PgId, action: UnfoundAction) -> Result<u64> {
        let is_new_loss = self.record_unfound(pg).await?;
        let mut given_up = 0;
        let outcome = self.give_up_unfound(pg, action, &mut given_up).await;
        // After any other error, an object may have been removed.
        let is_certain =
            outcome.as_ref().err().is_none_or(|error| matches!(error.kind, ErrorKind::Invalid | ErrorKind::Denied));
        if is_new_loss && given_up == 0 && is_certain {
            self.command_line(&["pg", "accept-loss", &pg.to_string(), "--yes-i-really-mean-it"], "").await?;
        }
        outcome.map(|()| given_up)
    }

    /// Records the loss before the first object is removed. Returns whether this has added the PG's first record.
    async fn record_unfound(&self, pg: PgId) -> Result<bool> {
        let state: serde_json::Value = serde_json::from_slice(&self.query_pg(pg).await?).map_err(|_| unexpected(pg))?;
        if state["num_unfound"] == 0 || !self.map().daemons_support(Release::SIXTH) {
            return Ok(false);
        }
        let is_first = self.refresh_map().await?.lost_pgs().all(|lost| lost.pg != pg);
        match self.command_line(&["pg", "record-loss", &pg.to_string()], "").await {
            Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::Invalid) => {
                tracing::warn!(%pg, %error, "cannot record the loss, so the lost objects will read as zeros");
                Ok(false)
            }
            recorded => recorded.map(|_| is_first),
        }
    }

    async fn give_up_unfound(&self, pg: PgId, action: UnfoundAction, given_up: &mut u64) -> Result<()> {
        loop {
            let SubOpResult::Data(digits) = self.ask_pg(pg, SubOp::MarkUnfoundLost(action)).await? else {
                return Err(unexpected(pg));
            };
            let left = std::str::from_utf8(&digits).ok().and_then(|digits| digits.parse::<u64>().ok());
            match left.ok_or_else(|| unexpected(pg))? {
                0 => return Ok(()),
                _ => *given_up += 1,
            }
        }
    }
}
