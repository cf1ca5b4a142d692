//! The index of a bucket in the format of releases 1 and 2: which shard a key is in, calls to the shards, and listings merged over all of them.

mod merge;

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    Comparison, Error, ErrorCode, ErrorKind, Object, OpBuilder, OpSuccess, Pool, Result, SubOpResult,
    classes::s3_index::{
        CHANGE, CLASS, CONVERT, Change, Content, Conversion, FROZEN, GARBAGE_PREFIX, Garbage, Outcome, PAGE_ITEMS_MAX,
        SHARD_KEY, Shard, Tag, UPLOAD_PREFIX, Upload, decode, encode, entry_key, part_number, part_prefix, upload_key,
    },
};
use futures::future::try_join_all;
use types::Release;

use crate::{cors::Rule, indexes::unless_missing};

pub use merge::ListingQuery;

/// Shards of a new bucket: several times the OSDs of a small cluster, so that writers to one bucket seldom wait for
/// each other, and few enough that a listing asks all of them.
pub(crate) const SHARDS_DEFAULT: u32 = 11;

/// The omap key of a bucket's CORS rules, in its first shard. The index class does not use keys that begin with `c`.
const CORS_KEY: &[u8] = b"cors";
/// Begins the omap key that shows that a change has run. It exists until the gateway has the result.
const RETRY_PREFIX: &[u8] = b"cr";
/// The omap key under which the class stores the newest conversion attempt and whether it is running.
const ATTEMPT_KEY: &[u8] = b"t";

/// A bucket's index.
#[derive(Debug, Clone)]
pub struct Shards {
    pool: Pool,
    bucket: Tag,
    shards: u32,
}

/// The answer of a shard, or that the bucket is being removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen<T> {
    /// It is open.
    Open(T),
    /// It holds nothing: the bucket is being removed by this removal.
    Closed(Tag),
    /// It does not exist: the bucket was removed.
    Gone,
}

impl Shards {
    pub fn new(pool: Pool, bucket: Tag, shards: u32) -> Self {
        Self { pool, bucket, shards }
    }

    /// Whose it is.
    pub fn bucket(&self) -> Tag {
        self.bucket
    }

    /// The numbers of its shards.
    pub fn shards(&self) -> impl Iterator<Item = u32> + use<> {
        0..self.shards
    }

    /// In which shard a key is. Stored: never another function.
    pub fn shard_of(&self, key: &[u8]) -> u32 {
        let hash = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, key);
        u32::try_from(hash % u64::from(self.shards)).expect("less than the number of shards")
    }

    /// The object of a shard.
    pub fn shard(&self, shard: u32) -> Object {
        self.pool.object(self.shard_name(shard))
    }

    /// The name of a shard's object.
    pub fn shard_name(&self, shard: u32) -> String {
        format!("{}.{shard}", self.bucket)
    }

    /// Changes the shard of `key`. With `expected`, the key's stored entry must equal it, or be absent if it is empty.
    pub async fn change(&self, key: &[u8], expected: Option<Bytes>, change: Change) -> Result<Seen<Outcome>> {
        let (shard, expected) = (self.shard_of(key), expected.map(|entry| (entry_key(key), entry)));
        if self.pool.cluster().map().daemons_support(Release::SEVENTH) {
            return self.change_shard(shard, expected, change).await;
        }
        // Below the gate, an OSD runs a retry again once it has dropped the result (decision 0700).
        let token = [RETRY_PREFIX, &platform::random_bytes::<16>()?].concat();
        let outcome = self.submit(shard, Some(token.clone()), expected, change).await;
        // A request that has timed out may still run.
        if outcome.as_ref().err().is_none_or(client::is_outcome_unknown) {
            let removal = OpBuilder::new().assert_exists().omap_remove([token]).use_reserve().full_try();
            if let Err(error) = unless_missing(self.shard(shard).operate(removal).await.map_err(Error::from)) {
                tracing::warn!(%error, "cannot remove a retry token; it stays until the bucket is converted");
            }
        }
        outcome
    }

    /// Changes a shard. On a full cluster, changes that belong to a deletion succeed and the others fail with `Full`.
    pub async fn change_shard(
        &self,
        shard: u32,
        expected: Option<(Vec<u8>, Bytes)>,
        change: Change,
    ) -> Result<Seen<Outcome>> {
        self.submit(shard, None, expected, change).await
    }

    /// A change with a `token` that has run before ends with an unknown outcome, as it would above gate 7.
    async fn submit(
        &self,
        shard: u32,
        token: Option<Vec<u8>>,
        expected: Option<(Vec<u8>, Bytes)>,
        change: Change,
    ) -> Result<Seen<Outcome>> {
        let (has_token, has_condition) = (token.is_some(), expected.is_some());
        let mut operation = OpBuilder::new().full_try();
        if let Some(token) = &token {
            operation = operation.compare_omap(token.clone(), Comparison::Equal, Bytes::new());
        }
        if let Some((key, value)) = expected {
            operation = operation.compare_omap(key, Comparison::Equal, value);
        }
        if let Some(token) = token {
            operation = operation.omap_set(BTreeMap::from([(token, Bytes::from_static(&[1]))]));
        }
        if matches!(change, Change::Delete { .. } | Change::Abort { .. } | Change::Close(_) | Change::Open(_)) {
            operation = operation.use_reserve();
        }
        match self.shard(shard).operate(operation.call(CLASS, CHANGE, encode(&change))).await {
            Ok(success) => match output::<Vec<Outcome>>(&success)?.pop() {
                Some(Outcome::Closed(removal)) => Ok(Seen::Closed(removal)),
                outcome => {
                    outcome.map(Seen::Open).ok_or_else(|| Error::internal("the bucket index returned no result"))
                }
            },
            Err(failure) if failure.error.kind == ErrorKind::NotFound => Ok(Seen::Gone),
            Err(failure) if has_token && failure.step == Some(0) && failure.error.kind == ErrorKind::Exists => Err(
                Error::coded(ErrorCode::OutcomeUnknown, "the change of the bucket's index has run before an outage"),
            ),
            Err(failure) if has_condition && failure.step == Some(has_token.into()) => Ok(Seen::Open(Outcome::Changed)),
            Err(failure) => Err(failure.into()),
        }
    }

    pub async fn cors_rules(&self) -> Result<Seen<Vec<Rule>>> {
        let values = self.values(0, vec![CORS_KEY.to_vec()]).await?;
        values.and_then(|mut values| values.pop().flatten().map_or_else(|| Ok(Vec::new()), |bytes| decode(&bytes)))
    }

    /// An empty list removes the rules. Returns `false` if the shard is frozen or gone.
    pub async fn set_cors_rules(&self, rules: &[Rule]) -> Result<bool> {
        let operation =
            OpBuilder::new().assert_exists().compare_omap(SHARD_KEY, Comparison::Less, vec![FROZEN]).full_try();
        let operation = match rules {
            [] => operation.omap_remove([CORS_KEY]),
            rules => operation.omap_set(BTreeMap::from([(CORS_KEY.to_vec(), encode(&rules))])),
        };
        match self.shard(0).operate(operation).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.step == Some(1) || failure.error.kind == ErrorKind::NotFound => Ok(false),
            Err(failure) => Err(failure.error),
        }
    }

    /// Makes all shards.
    pub async fn make(&self) -> Result<()> {
        try_join_all(self.shards().map(|shard| self.change_shard(shard, None, Change::Make))).await.map(drop)
    }

    /// Removes all shards that exist.
    pub async fn remove(&self) -> Result<()> {
        let remove = |shard| async move { unless_missing(self.shard(shard).remove().await) };
        try_join_all(self.shards().map(remove)).await.map(drop)
    }

    /// Takes a step of a conversion on all shards. Returns whether all accepted it.
    pub async fn convert(&self, step: Conversion) -> Result<bool> {
        let convert = |shard| async move {
            let operation = OpBuilder::new().call(CLASS, CONVERT, encode(&step)).use_reserve().full_try();
            output::<bool>(&self.shard(shard).operate(operation).await?)
        };
        Ok(!try_join_all(self.shards().map(convert)).await?.contains(&false))
    }

    /// Removes notes of changed keys, provided that the attempt with this number is still running.
    pub async fn clear_changes(&self, shard: u32, attempt: u64, records: Vec<Vec<u8>>) -> Result<()> {
        let operation = OpBuilder::new().compare_omap(ATTEMPT_KEY, Comparison::Equal, encode(&(attempt, true)));
        Ok(self.shard(shard).operate(operation.omap_remove(records).full_try()).await.map(drop)?)
    }

    /// Whether a conversion has frozen any shard.
    pub async fn is_frozen(&self) -> Result<bool> {
        let header = |shard| async move { self.shard(shard).omap_values([SHARD_KEY]).await };
        let headers = try_join_all(self.shards().map(header)).await?;
        Ok(headers.iter().flat_map(BTreeMap::values).any(|header| header.starts_with(&[FROZEN])))
    }

    /// Empties the shards of a converted bucket. Each keeps a header and a garbage record that no release can decode:
    /// the orphan scan of a released gateway would take a missing or empty shard to mean that data is unreferenced.
    pub async fn retire(&self) -> Result<()> {
        let retire = |shard| async move {
            let records = [SHARD_KEY, GARBAGE_PREFIX].map(|key| (key.to_vec(), Bytes::from_static(&[FROZEN])));
            let operation = OpBuilder::new()
                .assert_exists()
                .omap_clear()
                .omap_set(BTreeMap::from(records))
                .omap_set(BTreeMap::from([(ATTEMPT_KEY.to_vec(), encode(&(u64::MAX, true)))]));
            unless_missing(self.shard(shard).operate(operation.use_reserve().full_try()).await.map_err(Error::from))
        };
        try_join_all(self.shards().map(retire)).await.map(drop)
    }

    /// The encoded CORS rules, even if the shard is frozen.
    pub async fn stored_cors(&self) -> Result<Option<Bytes>> {
        Ok(self.shard(0).omap_values([CORS_KEY]).await?.into_values().next())
    }

    /// Values of one shard, with the shard's own record in front.
    async fn values(&self, shard: u32, keys: Vec<Vec<u8>>) -> Result<Seen<Vec<Option<Bytes>>>> {
        let asked = std::iter::once(SHARD_KEY.to_vec()).chain(keys.iter().cloned());
        let mut found = match self.shard(shard).omap_values(asked).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(Seen::Gone),
            found => found?,
        };
        let Some(record) = found.remove(SHARD_KEY) else { return Ok(Seen::Gone) };
        if let Some(removal) = decode::<Shard>(&record)?.closed {
            return Ok(Seen::Closed(removal));
        }
        Ok(Seen::Open(keys.iter().map(|key| found.remove(key)).collect()))
    }

    /// What a key names.
    pub async fn entry(&self, key: &[u8]) -> Result<Seen<Option<Content>>> {
        let values = self.values(self.shard_of(key), vec![entry_key(key)]).await?;
        values.and_then(|mut values| values.pop().flatten().map(|bytes| decode(&bytes)).transpose())
    }

    /// An upload that is neither completed nor aborted.
    pub async fn upload(&self, key: &[u8], upload: Tag) -> Result<Seen<Option<Upload>>> {
        let values = self.values(self.shard_of(key), vec![upload_key(key, upload)]).await?;
        values.and_then(|mut values| values.pop().flatten().map(|bytes| decode(&bytes)).transpose())
    }

    /// A page of the parts of an upload with higher numbers than `after`, and whether more follow.
    pub async fn parts(&self, key: &[u8], upload: Tag, after: u16, most: u32) -> Result<(Vec<(u16, Content)>, bool)> {
        let prefix = part_prefix(upload);
        let from = if after == 0 { Vec::new() } else { client::classes::s3_index::part_key(upload, after) };
        let shard = self.shard(self.shard_of(key));
        let page = shard.omap_page(from, prefix, most.clamp(1, PAGE_ITEMS_MAX)).await?;
        let parts = page.entries.iter().map(|(key, value)| Ok((part_number(key)?, decode(value)?)));
        Ok((parts.collect::<Result<_>>()?, page.more))
    }

    /// All parts of an upload.
    pub async fn all_parts(&self, key: &[u8], upload: Tag) -> Result<Vec<(u16, Content)>> {
        let mut parts = Vec::new();
        loop {
            let after = parts.last().map_or(0, |(number, _)| *number);
            let (mut page, more) = self.parts(key, upload, after, PAGE_ITEMS_MAX).await?;
            let stuck = page.is_empty();
            parts.append(&mut page);
            if !more || stuck {
                return Ok(parts);
            }
        }
    }

    /// A page of the uploads of one shard whose keys begin with `prefix`, behind an omap key.
    pub async fn uploads(&self, shard: u32, prefix: &[u8], after: &[u8], most: u32) -> Result<(Vec<Upload>, bool)> {
        let prefix = [UPLOAD_PREFIX, prefix].concat();
        let page = self.shard(shard).omap_page(after, prefix, most.clamp(1, PAGE_ITEMS_MAX)).await?;
        let uploads = page.entries.iter().map(|(_, value)| decode(value));
        Ok((uploads.collect::<Result<_>>()?, page.more))
    }

    /// What a shard knows about itself; `None` when it is gone.
    pub async fn shard_record(&self, shard: u32) -> Result<Option<Shard>> {
        let found = match self.shard(shard).omap_values([SHARD_KEY.to_vec()]).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        found.get(SHARD_KEY).map(|record| decode(record)).transpose()
    }
}

/// The output of the call with which an operation ends.
fn output<T: serde::de::DeserializeOwned>(success: &OpSuccess) -> Result<T> {
    match success.results.last() {
        Some(SubOpResult::Data(output)) => decode(output),
        _ => Err(Error::internal("the bucket index returned no result")),
    }
}

/// A page of a shard's garbage behind an omap key: omap keys with what they name, and whether more follows.
pub(crate) async fn garbage_page(shard: &Object, after: &[u8]) -> Result<(Vec<(Vec<u8>, Garbage)>, bool)> {
    let page = shard.omap_page(after, GARBAGE_PREFIX, PAGE_ITEMS_MAX).await?;
    let entries = page
        .entries
        .into_iter()
        .filter(|(key, _)| key != GARBAGE_PREFIX)
        .map(|(key, value)| Ok((key, decode(&value)?)));
    Ok((entries.collect::<Result<_>>()?, page.more))
}

impl<T> Seen<T> {
    fn and_then<U>(self, then: impl FnOnce(T) -> Result<U>) -> Result<Seen<U>> {
        Ok(match self {
            Self::Open(value) => Seen::Open(then(value)?),
            Self::Closed(removal) => Seen::Closed(removal),
            Self::Gone => Seen::Gone,
        })
    }
}
