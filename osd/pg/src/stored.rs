//! What a placement group keeps in the omap of its metadata object, and what a restarted member finds there.
//!
//! ```text
//! key                                      value
//! epoch                                    4 bytes, big-endian: the newest map that the PG had seen
//! info                                     PgInfo
//! past                                     past intervals
//! gone                                     empty: the copy is being removed
//! log/<epoch, 4 bytes><number, 8 bytes>    a bundle of log entries, by the last one; big-endian so that key order is version order
//! new/<slot, 1 byte>                       LogEntry: one of the newest, or a stale one (`log/bundles.rs`)
//! req/<client, 8 bytes><sequence, 8 bytes> RequestOutcome
//! mis/<epoch, 4><number, 8><hash, 4 bytes> MissingObject; the version is the one needed
//! min/<epoch, 4><number, 8><hash, 4 bytes> which object that is
//! scrub                                    ScrubRecord
//! inc/<index, 4 bytes>                     InconsistentObject, as the last scrub here has listed them
//! tmp/<epoch, 4><number, 8><hash, 4 bytes> the object that is being received beside its place, at this version
//! undo/<epoch, 4 bytes><number, 8 bytes>   Undo: how a shard reverses that entry (`erasure/undo.rs`)
//! survey                                   empty: see `rescan.rs`
//! resumed                                  <epoch, 4><head's epoch, 4><head's number, 8> per Resumption, from release 6 on
//! ```
//! A version and a placement hash belong to one object, so they name missing and half-received objects in fewer bytes than
//! their names would take (a name and locator key together may exceed the limit of an omap key). The version alone would
//! not do: of groups that were merged, both may have given it.
//!
//! One write is one store transaction: its object changes and these keys together. So after a crash the log, the
//! missing set and the objects agree with each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{ClientId, Epoch, Error, LogVersion, ObjectId, PgId, RequestId, Result, StoreOp, Transaction};
use wire::{
    InconsistentObject, LogEntry, LogEntryKind, MissingObject, MissingSet, PastInterval, PgInfo, RequestOutcome,
    ScrubRecord, Undo, decode_inconsistent_object, decode_log_bundle, decode_log_entry, decode_missing_object,
    decode_past_intervals, decode_pg_info, decode_request_outcome, decode_scrub_record, decode_undo,
    encode_inconsistent_object, encode_log_entry, encode_missing_object, encode_past_intervals, encode_pg_info,
    encode_request_outcome, encode_scrub_record, encode_undo,
};

use crate::log::StoredLog;

const EPOCH: &[u8] = b"epoch";
const INFO: &[u8] = b"info";
const PAST: &[u8] = b"past";
/// The key that says that the copy is not whole and is to be removed.
pub const GONE: &[u8] = b"gone";
const LOG: &[u8] = b"log/";
const LOG_SLOT: &[u8] = b"new/";
const REQUEST: &[u8] = b"req/";
const MISSING: &[u8] = b"mis/";
const MISSING_NAME: &[u8] = b"min/";
const TEMPORARY: &[u8] = b"tmp/";
const SCRUB: &[u8] = b"scrub";
const INCONSISTENT: &[u8] = b"inc/";
const UNDO: &[u8] = b"undo/";
const RESCAN: &[u8] = b"survey";
const RESUMED: &[u8] = b"resumed";

/// Where a restarted primary continued its log while another replica was down. Its history has no entry between `head`
/// and `epoch`. Unlike the log, this record still shows that after any number of writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Resumption {
    pub head: LogVersion,
    pub epoch: Epoch,
}

impl Resumption {
    const BYTES: usize = 16;
    /// A log slice carries a record as a remembered request of this client, which does not exist (decision 0621).
    const CLIENT: ClientId = ClientId(u64::MAX);

    pub fn to_outcome(self) -> RequestOutcome {
        RequestOutcome {
            request: RequestId { client: Self::CLIENT, sequence: self.epoch.0.into() },
            version: self.head,
            user_version: 0,
            failure: None,
            outputs: Vec::new(),
            failed_steps: Vec::new(),
        }
    }

    /// `None` for the request of a real client.
    pub fn of_outcome(outcome: &RequestOutcome) -> Option<Self> {
        let epoch = u32::try_from(outcome.request.sequence).ok().filter(|_| outcome.request.client == Self::CLIENT)?;
        Some(Self { head: outcome.version, epoch: Epoch(epoch) })
    }

    /// Whether the history has skipped this version.
    pub fn excludes(&self, version: LogVersion) -> bool {
        version > self.head && version.epoch < self.epoch
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (epoch, head) = bytes.split_first_chunk::<4>()?;
        Some(Self { head: version_of_key(head)?, epoch: Epoch(u32::from_be_bytes(*epoch)) })
    }
}

fn inconsistent_key(index: usize) -> Vec<u8> {
    let index = u32::try_from(index).unwrap_or(u32::MAX);
    [INCONSISTENT, index.to_be_bytes().as_slice()].concat()
}

fn version_key(prefix: &[u8], version: LogVersion) -> Vec<u8> {
    [prefix, &version.epoch.0.to_be_bytes(), &version.number.to_be_bytes()].concat()
}

fn slot_key(slot: u8) -> Vec<u8> {
    [LOG_SLOT, &[slot]].concat()
}

fn version_of_key(key: &[u8]) -> Option<LogVersion> {
    let epoch = u32::from_be_bytes(key.get(..4)?.try_into().ok()?);
    let number = u64::from_be_bytes(key.get(4..)?.try_into().ok()?);
    Some(LogVersion::new(Epoch(epoch), number))
}

fn object_key(prefix: &[u8], version: LogVersion, object: &ObjectId) -> Vec<u8> {
    let mut key = version_key(prefix, version);
    key.extend(object.hash.to_be_bytes());
    key
}

fn request_key(request: RequestId) -> Vec<u8> {
    [REQUEST, &request.client.0.to_be_bytes(), &request.sequence.to_be_bytes()].concat()
}

/// An object id in the bytes of a log entry: the one encoding of ids that is fixed for the disk.
pub(crate) fn encode_object(object: &ObjectId, version: LogVersion) -> Bytes {
    encode_log_entry(&LogEntry::new(LogEntryKind::Modify, object.clone(), version))
}

/// Removes objects, in object order.
pub(crate) fn remove_ops(objects: impl IntoIterator<Item = ObjectId>) -> Transaction {
    Transaction::of(objects.into_iter().map(|object| StoreOp::Remove { object }).collect())
}

/// Keys to set and to remove with the next commit.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    entries: BTreeMap<Vec<u8>, Bytes>,
    /// Removed before the entries are set, so a key that was set again may stay here.
    removed: Vec<Vec<u8>>,
    /// Objects that go together with the keys that name them.
    removed_objects: Vec<ObjectId>,
}

impl Changes {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.removed.is_empty() && self.removed_objects.is_empty()
    }

    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.entries.insert(key, value);
    }

    fn remove(&mut self, key: Vec<u8>) {
        self.entries.remove(&key);
        self.removed.push(key);
    }

    /// The PG info.
    pub fn put_info(&mut self, info: &PgInfo) {
        self.put(INFO.to_vec(), encode_pg_info(info));
    }

    /// The past.
    pub fn put_past(&mut self, past: &[PastInterval]) {
        self.put(PAST.to_vec(), encode_past_intervals(past));
    }

    /// The newest map seen.
    pub fn put_epoch(&mut self, epoch: Epoch) {
        self.put(EPOCH.to_vec(), Bytes::copy_from_slice(&epoch.0.to_be_bytes()));
    }

    /// The copy is being removed since this map.
    pub fn put_gone(&mut self, epoch: Epoch) {
        self.put_epoch(epoch);
        self.put(GONE.to_vec(), Bytes::new());
    }

    /// A bundle of log entries that ends with this version.
    pub fn put_log_bundle(&mut self, end: LogVersion, bundle: Bytes) {
        self.put(version_key(LOG, end), bundle);
    }

    /// It goes.
    pub fn remove_log_bundle(&mut self, end: LogVersion) {
        self.remove(version_key(LOG, end));
    }

    /// A log entry that is in no bundle yet.
    pub fn put_log_slot(&mut self, slot: u8, entry: Bytes) {
        self.put(slot_key(slot), entry);
    }

    /// A slot is emptied.
    pub fn remove_log_slot(&mut self, slot: u8) {
        self.remove(slot_key(slot));
    }

    /// A remembered answer.
    pub fn put_request(&mut self, outcome: &RequestOutcome) {
        self.put(request_key(outcome.request), encode_request_outcome(outcome));
    }

    /// A remembered answer goes.
    pub fn remove_request(&mut self, request: RequestId) {
        self.remove(request_key(request));
    }

    /// A missing object.
    pub fn put_missing(&mut self, object: &ObjectId, missing: &MissingObject) {
        self.put(object_key(MISSING, missing.need, object), encode_missing_object(missing));
        self.put(object_key(MISSING_NAME, missing.need, object), encode_object(object, missing.need));
    }

    /// An object is no longer missing at this version.
    pub fn remove_missing(&mut self, object: &ObjectId, need: LogVersion) {
        self.remove(object_key(MISSING, need, object));
        self.remove(object_key(MISSING_NAME, need, object));
    }

    /// An object is being received beside its place.
    pub fn put_temporary(&mut self, object: &ObjectId, version: LogVersion) {
        self.put(object_key(TEMPORARY, version, object), encode_object(object, version));
    }

    /// It is no longer.
    pub fn remove_temporary(&mut self, object: &ObjectId, version: LogVersion) {
        self.remove(object_key(TEMPORARY, version, object));
    }

    /// The copy must be rescanned before this member relies on its counts and its index of snapshots, or no longer.
    pub fn put_rescan(&mut self, is_due: bool) {
        if is_due { self.put(RESCAN.to_vec(), Bytes::new()) } else { self.remove(RESCAN.to_vec()) }
    }

    pub(crate) fn put_resumptions(&mut self, resumptions: &[Resumption]) {
        let encode = |resumed: &Resumption| version_key(&resumed.epoch.0.to_be_bytes(), resumed.head);
        let bytes: Vec<u8> = resumptions.iter().flat_map(encode).collect();
        if bytes.is_empty() { self.remove(RESUMED.to_vec()) } else { self.put(RESUMED.to_vec(), bytes.into()) }
    }

    /// Stores an undo record.
    pub fn put_undo(&mut self, undo: &Undo) {
        self.put(version_key(UNDO, undo.version), encode_undo(undo));
    }

    /// Removes an undo record.
    pub fn remove_undo(&mut self, version: LogVersion) {
        self.remove(version_key(UNDO, version));
    }

    /// Removes an object, after the other changes of the transaction.
    pub fn remove_object(&mut self, object: ObjectId) {
        self.removed_objects.push(object);
    }

    /// The record of scrubs.
    pub fn put_scrub_record(&mut self, record: &ScrubRecord) {
        self.put(SCRUB.to_vec(), encode_scrub_record(record));
    }

    /// The list of inconsistent objects, in place of one of so many.
    pub fn put_inconsistent_objects(&mut self, old_count: usize, found: &[InconsistentObject]) {
        for (index, object) in found.iter().enumerate() {
            self.put(inconsistent_key(index), encode_inconsistent_object(object));
        }
        for index in found.len()..old_count {
            self.remove(inconsistent_key(index));
        }
    }

    /// Moves the changes into a transaction.
    pub fn write_into(&mut self, pg: PgId, transaction: &mut Transaction) {
        let meta = ObjectId::pg_meta(pg);
        let Self { entries, removed: keys, removed_objects } = std::mem::take(self);
        transaction.ops.extend(removed_objects.into_iter().map(|object| StoreOp::Remove { object }));
        if !keys.is_empty() {
            transaction.push(StoreOp::OmapRemove { object: meta.clone(), keys });
        }
        if !entries.is_empty() {
            transaction.push(StoreOp::OmapSet { object: meta, entries });
        }
    }
}

/// What the store holds of a placement group.
#[derive(Debug, Clone, Default)]
pub struct StoredPg {
    pub(crate) epoch: Option<Epoch>,
    pub(crate) info: Option<PgInfo>,
    pub(crate) past: Vec<PastInterval>,
    pub(crate) gone: bool,
    pub(crate) log: StoredLog,
    pub(crate) requests: Vec<RequestOutcome>,
    pub(crate) missing: MissingSet,
    pub(crate) temporary: Vec<(LogVersion, ObjectId)>,
    pub(crate) scrub: ScrubRecord,
    pub(crate) inconsistent: Vec<InconsistentObject>,
    pub(crate) rescan: bool,
    pub(crate) resumptions: Vec<Resumption>,
    pub(crate) undo: Vec<Undo>,
}

impl StoredPg {
    /// From all omap entries of [`ObjectId::pg_meta`], in key order. A copy that committed nothing has none.
    pub fn decode(entries: impl IntoIterator<Item = (Vec<u8>, Bytes)>) -> Result<Self> {
        let mut stored = Self::default();
        let mut missing = BTreeMap::new();
        let mut names = BTreeMap::new();
        for (key, value) in entries {
            let unknown = || Error::damaged(format!("the placement group has an unknown key `{}`", key.escape_ascii()));
            // The version, and what of the key tells one object from another.
            let named = |digits: &[u8]| {
                let (version, hash) = digits.split_at_checked(12)?;
                Some((version_of_key(version)?, <[u8; 4]>::try_from(hash).ok()?))
            };
            let named = |digits: &[u8]| named(digits).ok_or_else(unknown);
            if key == EPOCH {
                let bytes: [u8; 4] = value.as_ref().try_into().map_err(|_| unknown())?;
                stored.epoch = Some(Epoch(u32::from_be_bytes(bytes)));
            } else if key == INFO {
                stored.info = Some(decode_pg_info(&value)?);
            } else if key == PAST {
                stored.past = decode_past_intervals(&value)?;
            } else if key == GONE {
                stored.gone = true;
            } else if let Some(digits) = key.strip_prefix(LOG) {
                let bundle = decode_log_bundle(&value)?;
                let end = version_of_key(digits).filter(|end| bundle.last().is_some_and(|last| last.version == *end));
                stored.log.bundles.insert(end.ok_or_else(unknown)?, bundle);
            } else if let Some([slot]) = key.strip_prefix(LOG_SLOT) {
                stored.log.slots.insert(*slot, decode_log_entry(&value)?);
            } else if key.starts_with(REQUEST) {
                stored.requests.push(decode_request_outcome(&value)?);
            } else if let Some(digits) = key.strip_prefix(MISSING) {
                missing.insert(named(digits)?, decode_missing_object(&value)?);
            } else if let Some(digits) = key.strip_prefix(MISSING_NAME) {
                names.insert(named(digits)?, decode_log_entry(&value)?.object);
            } else if let Some(digits) = key.strip_prefix(TEMPORARY) {
                stored.temporary.push((named(digits)?.0, decode_log_entry(&value)?.object));
            } else if key.starts_with(UNDO) {
                stored.undo.push(decode_undo(&value)?);
            } else if key == RESCAN {
                stored.rescan = true;
            } else if key == RESUMED {
                let records: Option<Vec<Resumption>> =
                    value.chunks(Resumption::BYTES).map(Resumption::decode).collect();
                stored.resumptions = records.ok_or_else(unknown)?;
            } else if key == SCRUB {
                stored.scrub = decode_scrub_record(&value)?;
            } else if key.starts_with(INCONSISTENT) {
                stored.inconsistent.push(decode_inconsistent_object(&value)?);
            } else {
                return Err(unknown());
            }
        }
        for (place, object) in names {
            let entry = missing.remove(&place).ok_or_else(|| {
                Error::damaged(format!("object {object} is listed as missing at {} but has no missing record", place.0))
            })?;
            stored.missing.insert(object, entry);
        }
        if let Some((need, _)) = missing.keys().next() {
            return Err(Error::damaged(format!("the missing record at {need} names no object")));
        }
        Ok(stored)
    }

    /// The PG info; `None` when nothing is stored, or when it is being removed.
    pub fn info(&self) -> Option<&PgInfo> {
        self.info.as_ref().filter(|_| !self.gone)
    }

    /// The newest map that the copy had seen; `None` when nothing is stored.
    pub fn epoch(&self) -> Option<Epoch> {
        self.epoch
    }
}

#[cfg(test)]
mod tests;
