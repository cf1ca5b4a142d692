//! An index with range conditions, counters, outboxes, seals, filtered scans and attachments.

use std::ops::Deref;

use bytes::Bytes;
use client::classes::index::{
    Advice, AttachedRead, AttachedWrite, Attachment, Batch, Condition, Counters, ExtendedRead, ExtendedWrite, Extras,
    Filter, LeafId, Reply, Update, check_key, decode, encode,
};
use types::{Error, Result, limits};

use crate::{
    Index, Page, Transport,
    handle::{Access, Located, PAGE_BYTES},
    objects::{Objects, unexpected_reply, unless_missing},
    structure::{ATTEMPTS_MAX, contended},
};

/// An index that uses the class methods of release 3. Once one handle has updated an index, every handle that writes
/// to it or maintains it must be extended: a plain handle would drop the counters of the leaves that it removes.
#[derive(Debug)]
pub struct ExtendedIndex<T>(Index<T>);

/// The result of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Updated {
    /// The changes are durable, and the messages are in the outbox of this leaf.
    Applied(LeafId),
    /// A condition or expectation does not hold. Nothing was changed.
    Conflict,
    /// The leaf has this seal. Nothing was changed.
    Sealed(LeafId, u64),
}

/// An entry with its attachment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attached {
    /// The entry's key.
    pub key: Vec<u8>,
    /// The entry's value.
    pub value: Vec<u8>,
    /// Empty if the entry has none.
    pub attachment: Bytes,
}

/// A leaf that an update has filled. Until [`ExtendedIndex::split`] has run, it can grow to twice its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullLeaf {
    /// Concurrent updates name the same leaf, and one split serves them all.
    pub leaf: LeafId,
    key: Vec<u8>,
}

enum Write {
    Plain(ExtendedWrite),
    Attaching(AttachedWrite),
}

impl<T> Deref for ExtendedIndex<T> {
    type Target = Index<T>;

    fn deref(&self) -> &Index<T> {
        &self.0
    }
}

impl<T: Transport> Objects<T> {
    pub async fn search_leaf(&self, leaf: LeafId, request: &ExtendedRead) -> Result<Option<Reply>> {
        unless_missing(self.call(self.leaf_name(leaf), "extended_read", encode(request), false).await)
    }

    pub async fn update_leaf(&self, leaf: LeafId, request: &ExtendedWrite) -> Result<Option<Reply>> {
        let use_reserve = !matches!(request, ExtendedWrite::Update(update) if !update.batch.is_deletion());
        unless_missing(self.call(self.leaf_name(leaf), "extended_write", encode(request), use_reserve).await)
    }

    pub async fn fetch(&self, leaf: LeafId, request: &AttachedRead, attachment: &mut Bytes) -> Result<Option<Reply>> {
        let output = self.call_raw(self.leaf_name(leaf), "attached_read", encode(request), false).await;
        let Some(output) = unless_missing(output)? else { return Ok(None) };
        let reply;
        (reply, Attachment(*attachment)) = decode(&output)?;
        Ok(Some(reply))
    }

    pub async fn attach(&self, leaf: LeafId, request: &AttachedWrite) -> Result<Option<Reply>> {
        let use_reserve = matches!(request, AttachedWrite::Update(update, _, Attachment(bytes))
            if bytes.is_empty() && update.batch.is_deletion());
        unless_missing(self.call(self.leaf_name(leaf), "attached_write", encode(request), use_reserve).await)
    }

    /// Returns `None` if the object does not exist.
    async fn extras(&self, object: String) -> Result<Option<Extras>> {
        let output = self.call_raw(object, "extended_read", encode(&ExtendedRead::Extras), false).await;
        unless_missing(output)?.map(|output| decode(&output)).transpose()
    }

    /// Unlinks a frozen leaf and moves its counters to the root.
    pub async fn retire(&self, leaf: LeafId, high: Vec<u8>) -> Result<()> {
        let Some(Extras { counters, .. }) = self.extras(self.leaf_name(leaf)).await? else { return Ok(()) };
        let request = ExtendedWrite::Retire { instance: self.instance, leaf, high, counters };
        self.call(self.root_name(), "extended_write", encode(&request), true).await.map(drop)
    }
}

impl<T: Transport> ExtendedIndex<T> {
    /// The name of the object that stores a leaf.
    pub fn leaf_object(&self, leaf: LeafId) -> String {
        self.0.objects.leaf_name(leaf)
    }

    /// Extends an open index.
    pub fn new(mut index: Index<T>) -> Self {
        index.objects.is_extended = true;
        Self(index)
    }

    /// Applies an update of one leaf atomically. Keys of several leaves are `Invalid`, and change nothing; that never
    /// happens to one group. After another error, the update may have been applied.
    pub async fn update(&self, update: Update) -> Result<Updated> {
        let (updated, full) = self.submit(update, None).await?;
        if let Some(full) = full {
            self.split(&full).await;
        }
        Ok(updated)
    }

    /// Applies an update, and leaves the split of a leaf that it fills to the caller.
    ///
    /// `attachment` names a key that the update sets, with the key's new attachment; empty bytes remove it. That needs
    /// OSDs of release 4, and fails with `too_large` if the group has twice the limits of a leaf.
    pub async fn submit(
        &self,
        update: Update,
        attachment: Option<(Vec<u8>, Bytes)>,
    ) -> Result<(Updated, Option<FullLeaf>)> {
        let (lowest, highest) = update.batch.check().map(|(lowest, highest)| (lowest.to_vec(), highest.to_vec()))?;
        let token = update.batch.token;
        let request = match attachment {
            Some((key, bytes)) => Write::Attaching(AttachedWrite::Update(update, key, Attachment(bytes))),
            None => Write::Plain(ExtendedWrite::Update(update)),
        };
        let objects = &self.0.objects;
        for _ in 0..ATTEMPTS_MAX {
            let access = match &request {
                Write::Plain(request) => Access::Update(request),
                Write::Attaching(request) => Access::Attach(request),
            };
            match self.locate(&lowest, access).await? {
                Located::Reply(leaf, Reply::Applied(advice)) => {
                    return Ok((Updated::Applied(leaf), self.follow_unless_full(advice, leaf, highest).await));
                }
                Located::Reply(leaf, Reply::Duplicate) => return Ok((Updated::Applied(leaf), None)),
                Located::Reply(_, Reply::ConditionFailed(_)) => {
                    return Ok((self.find_token(&lowest, token).await?.unwrap_or(Updated::Conflict), None));
                }
                Located::Reply(leaf, Reply::Refused) => {
                    if let Some(seal) = objects.extras(objects.leaf_name(leaf)).await?.and_then(|extras| extras.seal) {
                        return Ok((
                            self.find_token(&lowest, token).await?.unwrap_or(Updated::Sealed(leaf, seal)),
                            None,
                        ));
                    }
                }
                Located::Reply(_, Reply::SpansLeaves) => {
                    return Err(Error::invalid("invalid update: expected keys of one group"));
                }
                Located::Reply(_, Reply::Blocked(Some(source))) => objects.finish_change(source).await?,
                Located::Reply(leaf, Reply::Blocked(None)) => objects.make_room(leaf, &lowest).await?,
                Located::Reply(..) => return Err(unexpected_reply()),
                Located::Frozen(route) => objects.finish_change(route.leaf).await?,
            }
        }
        Err(contended(&objects.name))
    }

    /// Makes the structural change that an update has caused, but returns a full leaf instead of splitting it.
    pub(crate) async fn follow_unless_full(&self, advice: Advice, leaf: LeafId, key: Vec<u8>) -> Option<FullLeaf> {
        if advice == Advice::Split {
            return Some(FullLeaf { leaf, key });
        }
        self.follow(advice, leaf, &key).await;
        None
    }

    /// `Applied` if an update with this lowest key has left the token. A leaf checks its seal and an update's expectations
    /// before the token, so it refuses most repeated updates instead of recognizing them.
    async fn find_token(&self, lowest: &[u8], token: Option<[u8; 16]>) -> Result<Option<Updated>> {
        if token.is_none() {
            return Ok(None);
        }
        let never = Batch::default().require(lowest, Condition::Absent).require(lowest, Condition::Present);
        let probe = ExtendedWrite::Update(Update { batch: Batch { token, ..never }, ..Update::default() });
        for _ in 0..ATTEMPTS_MAX {
            match self.locate(lowest, Access::Update(&probe)).await? {
                Located::Reply(leaf, Reply::Duplicate) => return Ok(Some(Updated::Applied(leaf))),
                // A leaf freezes only when its tokens have expired.
                Located::Reply(_, Reply::ConditionFailed(_)) | Located::Frozen(_) => return Ok(None),
                Located::Reply(_, Reply::Blocked(Some(source))) => self.0.objects.finish_change(source).await?,
                Located::Reply(..) => return Err(unexpected_reply()),
            }
        }
        Err(contended(&self.0.objects.name))
    }

    /// Splits a full leaf. A failure is only logged, because the leaf stays usable.
    pub async fn split(&self, full: &FullLeaf) {
        self.follow(Advice::Split, full.leaf, &full.key).await;
    }

    /// The first entry with a prefix that lies within one group, and its attachment, in one call. Needs OSDs of
    /// release 4.
    pub async fn first(&self, prefix: &[u8]) -> Result<Option<Attached>> {
        check_key(prefix)?;
        let (request, mut attachment) = (AttachedRead::First(prefix.to_vec()), Bytes::new());
        match self.locate(prefix, Access::Fetch(&request, &mut attachment)).await? {
            Located::Reply(_, Reply::Entries { mut entries, .. }) => {
                Ok(entries.pop().map(|(key, value)| Attached { key, value, attachment }))
            }
            Located::Reply(..) => Err(unexpected_reply()),
            Located::Frozen(_) => Ok(None),
        }
    }

    /// Scans as [`Index::scan`] does, and returns the entries that `filter` selects.
    pub async fn search(&self, prefix: &[u8], from: &[u8], limit: u32, filter: &Filter) -> Result<Page> {
        check_key(prefix)?;
        let limit = (limit as usize).min(limits::PAGE_KEYS_MAX);
        let in_prefix = |position: &Vec<u8>| position.starts_with(prefix);
        let mut page = Page { entries: Vec::new(), next: Some(from.max(prefix).to_vec()).filter(in_prefix) };
        let mut bytes = 0;
        while page.entries.len() < limit
            && bytes < PAGE_BYTES
            && let Some(from) = page.next.take()
        {
            let limit = u32::try_from(limit - page.entries.len()).unwrap_or(u32::MAX);
            let request =
                ExtendedRead::Search { from: from.clone(), prefix: prefix.to_vec(), limit, filter: filter.clone() };
            let (entries, next) = match self.locate(&from, Access::Search(&request)).await? {
                Located::Reply(_, Reply::Entries { entries, high, .. }) => (entries, high),
                Located::Reply(..) => return Err(unexpected_reply()),
                Located::Frozen(route) => (Vec::new(), route.high),
            };
            bytes += entries.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            page.entries.extend(entries);
            page.next = next.filter(in_prefix);
        }
        Ok(page)
    }

    /// The leaves that have a route. Only these can have counters or messages.
    pub async fn leaves(&self) -> Result<Vec<LeafId>> {
        let (mut leaves, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(after) = next {
            let page = self.0.objects.inventory(after).await?;
            leaves.extend(page.routed);
            next = page.next;
        }
        Ok(leaves)
    }

    /// The sum of the deltas of all updates that were applied before the call, and possibly of concurrent ones. Reads
    /// every leaf.
    pub async fn counters(&self) -> Result<Counters> {
        let objects = &self.0.objects;
        let mut absent = None;
        'again: for _ in 0..ATTEMPTS_MAX {
            let retired = objects.extras(objects.root_name()).await?;
            let mut sum = retired.unwrap_or_default().counters;
            for leaf in self.leaves().await? {
                let Some(Extras { counters, .. }) = objects.extras(objects.leaf_name(leaf)).await? else {
                    // A leaf loses its route before it is removed.
                    if absent.replace(leaf) == Some(leaf) {
                        return Err(Error::damaged(format!("index leaf `{}` is missing", objects.leaf_name(leaf))));
                    }
                    continue 'again;
                };
                sum = [sum[0].wrapping_add(counters[0]), sum[1].wrapping_add(counters[1])];
            }
            // A leaf that was removed meanwhile may be counted twice or not at all.
            if objects.extras(objects.root_name()).await? == retired {
                return Ok(sum);
            }
        }
        Err(contended(&objects.name))
    }

    /// The oldest messages in a leaf's outbox, with their numbers. Empty if the leaf has been removed.
    pub async fn messages(&self, leaf: LeafId) -> Result<Vec<(u64, Vec<u8>)>> {
        let objects = &self.0.objects;
        let output = objects.call_raw(objects.leaf_name(leaf), "extended_read", encode(&ExtendedRead::Outbox), false);
        unless_missing(output.await)?.map_or_else(|| Ok(Vec::new()), |output| decode(&output))
    }

    /// Removes a leaf's messages up to and including `last`, and then the leaf if it is empty.
    pub async fn trim(&self, leaf: LeafId, last: u64) -> Result<()> {
        self.0.objects.update_leaf(leaf, &ExtendedWrite::Trim(last)).await?;
        self.0.objects.remove_if_empty(leaf).await
    }

    /// Seals every leaf, provided that no entry has one of `marks`. Returns whether it did.
    ///
    /// After `true`, no such entry exists or can be stored until a leaf is unsealed. After `false`, some leaves may
    /// remain sealed. Each attempt needs a higher `seal` than all before it.
    pub async fn seal(&self, seal: u64, marks: u8) -> Result<bool> {
        let objects = &self.0.objects;
        let mut next = Some(Vec::new());
        while let Some(key) = next.clone() {
            let request = ExtendedWrite::Seal { key: key.clone(), seal, marks };
            match self.locate(&key, Access::Update(&request)).await? {
                Located::Reply(leaf, Reply::Done) => match objects.stat(leaf).await? {
                    Some(header) => next = header.high,
                    None => return Ok(false),
                },
                Located::Reply(_, Reply::ConditionFailed(_) | Reply::Refused) => return Ok(false),
                Located::Reply(leaf, Reply::Blocked(source)) => objects.finish_change(source.unwrap_or(leaf)).await?,
                Located::Reply(..) => return Err(unexpected_reply()),
                Located::Frozen(route) => objects.finish_change(route.leaf).await?,
            }
        }
        Ok(true)
    }

    /// Removes a seal of this or a lower number from one leaf. The attempt that set the seal must not be relied on.
    pub async fn unseal(&self, leaf: LeafId, seal: u64) -> Result<()> {
        self.0.objects.update_leaf(leaf, &ExtendedWrite::Unseal(seal)).await.map(drop)
    }
}
