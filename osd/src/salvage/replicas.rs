//! Brings the PGs of a salvaged store in line with its losses, before they are opened (decision 0622).
//!
//! A replica with a loss becomes incomplete, and peering backfills it. If no other replica can exist, it is declared
//! complete again. `unreported/PGID` among the OSD's own values then lasts until the monitors have recorded the loss.
//!
//! The marks are removed last, so a crash repeats the work.

use std::{
    collections::BTreeSet,
    sync::{Arc, mpsc::sync_channel},
    time::Duration,
};

use map::{PublishedMap, decode_map, encode_map};
use net::control::ControlClient;
use osd_pg::offline::{Completion, plan_incomplete, plan_lost_omap, plan_lost_state, plan_partial_object};
use osd_state::{PG_KEY_PREFIX, StoredOsd, full_map_key, map_key_range, pg_key};
use store::{ConfigChanges, ObjectStore};
use types::{
    Epoch, Error, ErrorKind, ObjectId, PgRange, Result, ShardId, ShardedPgId, StoreRead, StoreReadResult, Transaction,
};
use wire::{CommandId, ControlReply, ControlRequest};

use super::marks::{MARK_PREFIX, Mark};
use crate::{
    damage::commit as commit_config,
    stored::{BARRIER_KEY, list_pgs, read_pg},
};

const UNREPORTED_PREFIX: &str = "unreported/";
/// How long a start waits for the monitors before it fails.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// The first and the last of an OSD's maps. A replica may be at any epoch between them.
pub(super) struct StoredMaps {
    oldest: Arc<PublishedMap>,
    newest: Arc<PublishedMap>,
}

impl StoredMaps {
    /// From the values under [`map_key_range`], of which the first is the oldest full map.
    pub fn decode<Value: Into<Vec<u8>>>(entries: Vec<(Vec<u8>, Value)>) -> Result<Option<Self>> {
        let entries: Vec<(Vec<u8>, Vec<u8>)> = entries.into_iter().map(|(key, value)| (key, value.into())).collect();
        let Some((_, first)) = entries.first() else { return Ok(None) };
        let oldest = PublishedMap::new(decode_map(first)?)?;
        let stored = StoredOsd::new(entries.into_iter().map(|(key, value)| (key, value.into())).collect(), Vec::new())?;
        Ok(stored.maps()?.map(|(_, newest)| Self { oldest, newest }))
    }

    /// The objects that a replica may hold, also before a pending split or merge. `None` if its pool is gone.
    pub fn range_of(&self, pg: ShardedPgId) -> Option<PgRange> {
        let newest = self.newest.pools.get(&pg.pg.pool)?.pg_num;
        let fewest = self.oldest.pools.get(&pg.pg.pool).map_or(newest, |pool| pool.pg_num.min(newest));
        Some(PgRange::of(pg.stored(), fewest.max(pg.pg.seed + 1)))
    }
}

fn commit(store: &dyn ObjectStore, transaction: Transaction) -> Result<()> {
    if transaction.ops.is_empty() {
        return Ok(());
    }
    let (sender, receiver) = sync_channel(1);
    store.submit(transaction, Box::new(move |result| drop(sender.send(result))));
    receiver.recv().map_err(|_| Error::closed("the store was closed"))?
}

fn removals(store: &dyn ObjectStore, prefix: &[u8]) -> Result<ConfigChanges> {
    Ok(store.list_config(prefix)?.into_iter().map(|(key, _)| (key, None)).collect())
}

fn read_marks(store: &dyn ObjectStore) -> Result<Vec<Mark>> {
    store.list_config(MARK_PREFIX.as_bytes())?.iter().map(|(key, value)| Mark::decode(key, value)).collect()
}

/// Applies the marks and reports the losses. Without either, it needs no monitor.
pub(crate) async fn prepare_start(store: &dyn ObjectStore, monitors: &ControlClient) -> Result<()> {
    let marks = read_marks(store)?;
    if marks.contains(&Mark::Maps) {
        let map = fetch_map(monitors).await.map_err(|error| error.context("replace the lost maps"))?;
        replace_maps(store, &map)?;
    }
    apply(store, &marks)?;
    for (key, _) in store.list_config(UNREPORTED_PREFIX.as_bytes())? {
        let pg = String::from_utf8_lossy(&key[UNREPORTED_PREFIX.len()..]).into_owned();
        report_loss(monitors, &pg).await.map_err(|error| error.context(format!("record the loss of pg {pg}")))?;
        commit_config(store, vec![(key, None)])?;
    }
    Ok(())
}

/// Applies the marks of a stopped OSD.
pub(crate) fn prepare_offline(store: &dyn ObjectStore) -> Result<()> {
    let marks = read_marks(store)?;
    if marks.contains(&Mark::Maps) {
        return Err(Error::invalid("the OSD has lost its maps; start it once, so that it gets one from the monitors"));
    }
    apply(store, &marks)
}

async fn fetch_map(monitors: &ControlClient) -> Result<Arc<PublishedMap>> {
    let full = match monitors.call(ControlRequest::GetMaps { have: Epoch::ZERO }, REPLY_TIMEOUT).await? {
        ControlReply::Failed(error) => return Err(error),
        ControlReply::Maps(share) => share.full,
        _ => None,
    };
    let (_, bytes) = full.ok_or_else(|| Error::internal("the monitors sent no full map"))?;
    PublishedMap::new(decode_map(&bytes)?)
}

async fn report_loss(monitors: &ControlClient, pg: &str) -> Result<()> {
    let id = CommandId { asker: platform::random_number()?, sequence: 1 };
    match monitors.call(id.request("pg record-loss", &[("pgid", pg)], ""), REPLY_TIMEOUT).await {
        // The pool is gone, or the monitors are of an earlier release.
        Ok(ControlReply::Failed(error)) | Err(error)
            if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Invalid | ErrorKind::Denied) =>
        {
            tracing::error!(pg, %error, "cannot record the loss of objects; see `ika affected --pg {pg}`");
            Ok(())
        }
        Ok(ControlReply::Failed(error)) | Err(error) => Err(error),
        Ok(_) => Ok(()),
    }
}

/// Makes `map` the only stored map, and registers those of its PGs that may have a replica here.
fn replace_maps(store: &dyn ObjectStore, map: &PublishedMap) -> Result<()> {
    let mut changes = vec![(full_map_key(map.epoch()), Some(encode_map(map.map())))];
    for pg in map.pgs().filter(|pg| !map.creating_pgs.contains(pg)) {
        let pool = &map.pools[&pg.pool];
        let shards = match pool.erasure() {
            Some(_) => (0..pool.size as usize).map(ShardId::at).collect(),
            None => vec![ShardId::WHOLE],
        };
        for id in shards.into_iter().map(|shard| ShardedPgId { pg, shard }) {
            let range = PgRange::of(id.stored(), pool.pg_num);
            let first = store.read(&StoreRead::List { begin: range.begin(), end: range.end(), objects_max: 1 })?;
            if map.osds.len() == 1 || matches!(first, StoreReadResult::List { objects, .. } if !objects.is_empty()) {
                changes.push((pg_key(id), Some(Vec::new().into())));
            }
        }
    }
    let mut outdated = [removals(store, map_key_range())?, removals(store, PG_KEY_PREFIX)?].concat();
    outdated.retain(|(key, _)| key != BARRIER_KEY);
    commit_config(store, outdated)?;
    commit_config(store, changes)
}

fn apply(store: &dyn ObjectStore, marks: &[Mark]) -> Result<()> {
    if marks.is_empty() {
        return Ok(());
    }
    let mut partial = BTreeSet::new();
    for mark in marks {
        let (Mark::Omap(object) | Mark::Data(object)) = mark else { continue };
        if let StoreReadResult::Meta(Some(meta)) = store.read(&StoreRead::Meta { object: object.clone() })? {
            let mut transaction = plan_partial_object(object.clone(), &meta.xattrs)?;
            // The object that holds a PG's log has no version, and the mark `State` covers it.
            if transaction.ops.is_empty() {
                continue;
            }
            if matches!(mark, Mark::Omap(_)) {
                transaction.append(plan_lost_omap(object.clone()));
            }
            commit(store, transaction)?;
            partial.insert(object);
        }
    }
    if let Some(maps) = StoredMaps::decode(store.list_config(map_key_range())?)? {
        list_pgs(store)?.into_iter().try_for_each(|pg| apply_to_replica(store, &maps, pg, marks, &partial))?;
    }
    commit_config(store, [removals(store, MARK_PREFIX.as_bytes())?, vec![(BARRIER_KEY.to_vec(), None)]].concat())
}

fn apply_to_replica(
    store: &dyn ObjectStore,
    maps: &StoredMaps,
    pg: ShardedPgId,
    marks: &[Mark],
    partial: &BTreeSet<&ObjectId>,
) -> Result<()> {
    let map = &maps.newest;
    let lacks_state = marks.contains(&Mark::Maps) || marks.contains(&Mark::State(pg));
    if lacks_state {
        commit(store, plan_lost_state(pg, map.epoch()))?;
    }
    let Some(range) = maps.range_of(pg) else { return Ok(()) };
    let lacks_names = marks.contains(&Mark::AllNames) || marks.contains(&Mark::Names(pg));
    let has_loss = lacks_names || partial.iter().any(|object| range.contains(object));
    if !lacks_state && !has_loss {
        return Ok(());
    }
    let stored = read_pg(store, pg)?;
    let Some(info) = stored.info() else { return Ok(()) };
    // Without its state, a replica of a pool of size 1 may be an outdated stray.
    let (is_only_osd, has_size_one) = (map.osds.len() == 1, map.pools[&pg.pg.pool].size == 1);
    let is_only_replica = if lacks_state { is_only_osd } else { info.is_whole() && (is_only_osd || has_size_one) };
    if is_only_replica && pg.shard == ShardId::WHOLE {
        // In a larger pool, the lost state may have been that of a backfill from an OSD that is gone.
        return mark_complete(store, pg, range, has_loss || lacks_state && !has_size_one);
    }
    tracing::warn!(%pg, "the replica has lost metadata, and waits for a backfill or `ika store mark-complete`");
    commit(store, plan_incomplete(pg.stored(), &stored))
}

/// Declares a replica complete. If it `has_loss`, the next start records the loss on the monitors.
pub(crate) fn mark_complete(store: &dyn ObjectStore, pg: ShardedPgId, range: PgRange, has_loss: bool) -> Result<()> {
    let mut completion = Completion::begin(pg, &read_pg(store, pg)?)?;
    if has_loss {
        commit_config(store, vec![(format!("{UNREPORTED_PREFIX}{}", pg.pg).into_bytes(), Some(Vec::new().into()))])?;
    }
    store::describe(store, range, &mut |found| commit(store, completion.visit(found.object, &found.meta.xattrs)?))?;
    commit(store, completion.finish())
}
