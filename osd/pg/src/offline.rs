//! Changes the stored state of a replica whose OSD has lost metadata and does not serve (decision 0622).
//!
//! Invariants
//! 1. An incomplete replica is never authoritative, and no replica that is older than it was becomes authoritative.
//! 2. An object that may lack data or omap entries has a version that no peer has, so backfill replaces it.

use types::{Cursor, Epoch, Error, LogVersion, ObjectId, PgId, Result, ShardedPgId, StoreOp, Transaction, XattrMap};
use wire::{LOST_OMAP_XATTR, MissingObject, ObjectInfo, PgInfo, decode_object_info, encode_object_info};

use crate::{OBJECT_INFO_XATTR, StoredPg, stored::Changes};

/// The `epoch_created` of a replica that has lost its state. Such a replica is no evidence about any interval.
pub(crate) const CREATION_UNKNOWN: Epoch = Epoch(u32::MAX);
/// Set in the version number of an object that may lack data or omap entries.
const PARTIAL_BIT: u64 = 1 << 63;

fn info_of(xattrs: &XattrMap) -> Result<Option<ObjectInfo>> {
    xattrs.get(OBJECT_INFO_XATTR).map(|bytes| decode_object_info(bytes)).transpose()
}

fn store_info(object: ObjectId, info: &ObjectInfo) -> Transaction {
    let xattrs = XattrMap::from([(OBJECT_INFO_XATTR.to_vec(), encode_object_info(info))]);
    Transaction::of(vec![StoreOp::SetXattrs { object, xattrs }])
}

/// The counts and the snapshot index may be wrong after any loss.
fn store_state(id: PgId, info: &PgInfo, mut changes: Changes) -> Transaction {
    let mut transaction = Transaction::new();
    changes.put_info(info);
    changes.put_rescan(true);
    changes.write_into(id, &mut transaction);
    transaction
}

/// Marks an object that may lack data or omap entries. Its replica must also be marked incomplete.
pub fn plan_partial_object(object: ObjectId, xattrs: &XattrMap) -> Result<Transaction> {
    let Some(mut info) = info_of(xattrs)? else { return Ok(Transaction::new()) };
    info.version.number |= PARTIAL_BIT;
    Ok(store_info(object, &info))
}

/// Makes reads of an object's omap fail, until a backfill replaces the object or a client accepts the loss.
pub fn plan_lost_omap(object: ObjectId) -> Transaction {
    let xattrs = XattrMap::from([(LOST_OMAP_XATTR.into(), "salvage".into())]);
    Transaction::of(vec![StoreOp::SetXattrs { object, xattrs }])
}

/// Makes a replica a backfill target, and keeps its log and objects. `id` is the PG's id in the store.
pub fn plan_incomplete(id: PgId, stored: &StoredPg) -> Transaction {
    let Some(mut info) = stored.info().cloned() else { return Transaction::new() };
    if info.is_whole() && info.last_epoch_started > info.history.last_epoch_started {
        info.history.last_epoch_started = info.last_epoch_started;
        info.history.last_interval_started = info.last_interval_started;
    }
    info.backfill = Cursor::Start;
    let mut changes = Changes::default();
    for (object, missing) in &stored.missing {
        changes.put_missing(object, &MissingObject { have: None, ..*missing });
    }
    store_state(id, &info, changes)
}

/// Replaces a replica's state by that of an incomplete replica without a log, as of the map of `epoch`.
pub fn plan_lost_state(pg: ShardedPgId, epoch: Epoch) -> Transaction {
    let mut info = PgInfo { backfill: Cursor::Start, ..PgInfo::empty(pg.pg) };
    info.history.epoch_created = CREATION_UNKNOWN;
    // The PG has been active, so a new and empty replica must not become authoritative.
    info.history.last_epoch_started = Epoch(1);
    let mut changes = Changes::default();
    changes.put_epoch(epoch);
    let mut transaction = Transaction::of(vec![StoreOp::Remove { object: ObjectId::pg_meta(pg.stored()) }]);
    transaction.append(store_state(pg.stored(), &info, changes));
    transaction
}

/// Declares an incomplete replica complete, from a visit of all its objects.
#[derive(Debug)]
pub struct Completion {
    pg: ShardedPgId,
    info: PgInfo,
    /// For a replica that has lost its state: the epoch of its map.
    restarts_in: Option<Epoch>,
}

impl Completion {
    /// Refuses a replica that does not exist, and a shard without a log.
    pub fn begin(pg: ShardedPgId, stored: &StoredPg) -> Result<Self> {
        let mut info =
            stored.info().cloned().ok_or_else(|| Error::not_found(format!("the store has no replica of {pg}")))?;
        let restarts_in = stored.epoch().filter(|_| info.history.epoch_created == CREATION_UNKNOWN);
        if restarts_in.is_some() && pg.shard.position().is_some() {
            return Err(Error::invalid(format!(
                "shard {pg} has lost its log, and cannot be matched with other shards; if too few of those are \
                 left, give the PG up with `ika osd force-create-pg {}`",
                pg.pg
            )));
        }
        info.backfill = Cursor::End;
        Ok(Self { pg, info, restarts_in })
    }

    /// Returns the change of this object, which is usually empty. The caller commits it before [`Self::finish`].
    pub fn visit(&mut self, object: ObjectId, xattrs: &XattrMap) -> Result<Transaction> {
        let Some(mut info) = info_of(xattrs)? else { return Ok(Transaction::new()) };
        let is_partial = info.version.number & PARTIAL_BIT != 0;
        info.version.number &= !PARTIAL_BIT;
        if let Some(epoch) = self.restarts_in {
            self.info.last_update = self.info.last_update.max(info.version.next_in(epoch));
            self.info.last_user_version = self.info.last_user_version.max(info.user_version);
        }
        Ok(if is_partial { store_info(object, &info) } else { Transaction::new() })
    }

    /// The change of the replica's state. A lost log begins again behind all objects.
    pub fn finish(self) -> Transaction {
        let mut info = self.info;
        if let Some(epoch) = self.restarts_in {
            let head = info.last_update.max(LogVersion::new(epoch, 1));
            (info.last_update, info.last_complete, info.log_tail) = (head, head, head);
            (info.last_epoch_started, info.last_interval_started) = (epoch, epoch);
            (info.history.last_epoch_started, info.history.last_interval_started) = (epoch, epoch);
            info.history.epoch_created = epoch;
        }
        store_state(self.pg.stored(), &info, Changes::default())
    }
}
