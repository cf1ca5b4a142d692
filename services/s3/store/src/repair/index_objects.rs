//! Replaces the lost root and leaves of a bucket's index, and completes those with lost omap entries, in the format of
//! docs/internals/index.md.
//!
//! Writes to a bucket during the repair of its index can make the bucket's usage inexact.
//!
//! Invariants
//! 1. An object is created exclusively, and a header changes only if its object is unchanged since it was read.
//! 2. A leaf counts as lost only if its route or split is still there after the leaf was found missing.

use client::{
    Error, LOST_OMAP_XATTR, Object, OpBuilder, Pool, Result, SubOpResult,
    classes::index::{
        Extras, Header, Leaf, LeafId, Root, Route, Settings, State, Usage, decode, decode_header, encode,
    },
};

use crate::{
    indexes::{settings_with, unless_missing},
    objects::records::{OBJECTS, UPLOADS},
    pools::all_entries,
};

/// The omap prefixes of the root's routes, and of a leaf's marks on records that changed during a split.
const ROUTE: u8 = b'r';
const DIRTY: u8 = b'd';
/// The omap prefixes of a leaf's entries, their attachments and its outbox, and the key of its [`Extras`].
const ENTRY: u8 = b'e';
const ATTACHMENT: u8 = b'v';
const OUTBOX: u8 = b'o';
const EXTRAS: u8 = b'x';
/// Keys that one operation removes. It fits the reserve of a full cluster.
const BATCH_KEYS: usize = 100;
/// Leaf ids that a new root skips, because gateways may have cached routes to lost leaves.
const LEAF_MARGIN: LeafId = 1 << 32;

pub(super) struct IndexObjects<'a> {
    pool: &'a Pool,
    name: &'a str,
}

/// Describes the records from `low` to `high` as object keys.
fn describe(low: &[u8], high: Option<&[u8]>) -> String {
    let shown = |bound: &[u8]| {
        let key: Vec<u8> = bound.strip_prefix(&[OBJECTS])?.iter().map_while(|byte| byte.checked_sub(1)).collect();
        Some(format!("`{}`", String::from_utf8_lossy(&key).escape_debug()))
    };
    match (shown(low), high.and_then(shown)) {
        _ if low.starts_with(&[UPLOADS]) => "some entries of the list of unfinished uploads".to_owned(),
        (Some(low), Some(high)) => format!("the keys between {low} and {high}"),
        (Some(low), None) => format!("the keys from {low} on"),
        (None, Some(high)) => format!("the keys up to {high}"),
        (None, None) => "all keys".to_owned(),
    }
}

fn describe_loss(low: &[u8], high: Option<&[u8]>) -> String {
    format!("{} are lost", describe(low, high))
}

impl<'a> IndexObjects<'a> {
    pub fn new(pool: &'a Pool, name: &'a str) -> Self {
        Self { pool, name }
    }

    fn root(&self) -> Object {
        self.pool.object(format!("{}.root", self.name))
    }

    /// The instance of every bucket index is zero.
    fn leaf(&self, leaf: LeafId) -> Object {
        self.pool.object(format!("{}.{:016x}.{leaf:x}", self.name, 0))
    }

    /// A leaf's header, and the version of its object.
    async fn read_leaf(&self, leaf: LeafId) -> Result<Option<(Leaf, u64)>> {
        let read = self.leaf(leaf).operate(OpBuilder::new().omap_get_header()).await;
        let Some(reply) = unless_missing(read.map_err(Error::from))? else { return Ok(None) };
        if let [SubOpResult::Data(bytes)] = &reply.results[..]
            && let Header::Leaf(header) = decode_header(bytes)?
        {
            return Ok(Some((header, reply.user_version)));
        }
        Err(Error::damaged(format!("`{}` is not an index leaf", self.leaf(leaf).name())))
    }

    pub async fn has_entries(&self, leaves: &[LeafId]) -> Result<bool> {
        for &leaf in leaves {
            if self.read_leaf(leaf).await?.is_some_and(|(header, _)| header.usage.keys > 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a repair has ever created the root or one of these leaves. False for an index that is being destroyed.
    pub async fn was_repaired(&self, leaves: &[LeafId]) -> Result<bool> {
        match unless_missing(self.root().omap_header().await)?.as_deref().map(decode_header).transpose()? {
            Some(Header::Root(root)) if !root.closed && root.next_leaf >= LEAF_MARGIN => return Ok(true),
            Some(Header::Root(root)) if !root.closed => {}
            _ => return Ok(false),
        }
        for &leaf in leaves {
            if self.read_leaf(leaf).await?.is_some_and(|(header, _)| header.epoch >= LEAF_MARGIN) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Describes what was replaced. `leaves` are those that the pool lists.
    pub async fn repair(&self, leaves: &[LeafId]) -> Result<Vec<String>> {
        let mut changes = self.complete_leaves(leaves).await?;
        let is_partial = self.root().has_lost_omap().await?;
        match unless_missing(self.root().omap_header().await)?.as_deref().map(decode_header).transpose()? {
            Some(Header::Root(root)) if root.closed => {}
            Some(Header::Root(root)) if !is_partial => changes.extend(self.replace_leaves(root.settings).await?),
            Some(Header::Leaf(_)) => return Err(Error::damaged("the root of the index has the header of a leaf")),
            Some(Header::Root(_)) | None => changes.push(self.rebuild_root(leaves, is_partial).await?),
        }
        Ok(changes)
    }

    /// Makes the leaves with lost omap entries usable, and describes their ranges.
    async fn complete_leaves(&self, leaves: &[LeafId]) -> Result<Vec<String>> {
        let mut partial = Vec::new();
        for &leaf in leaves {
            partial.extend(self.leaf(leaf).has_lost_omap().await?.then_some(leaf));
        }
        let (mut bounds, mut changes) = (vec![Vec::new()], Vec::new());
        for &leaf in leaves.iter().filter(|_| !partial.is_empty()) {
            let Some((header, version)) = self.read_leaf(leaf).await? else { continue };
            // The copy, or the marks of its outstanding changes, may be incomplete.
            if matches!(&header.state, State::Copying(split) if partial.contains(&leaf) || partial.contains(&split.target))
            {
                self.make_live(leaf, &header, version).await?;
            }
            bounds.extend(header.high);
        }
        for leaf in partial {
            let Some((header, version)) = self.read_leaf(leaf).await? else { continue };
            let is_below = |bound: &&Vec<u8>| header.high.as_ref().is_none_or(|high| *bound < high);
            let range =
                describe(bounds.iter().filter(is_below).max().map_or(&[], Vec::as_slice), header.high.as_deref());
            changes.push(format!("kept what is left of the leaf for {range}; some of its keys may be lost"));
            self.complete_leaf(leaf, header, version).await?;
        }
        Ok(changes)
    }

    /// An entry that has lost its attachment stays, and its data is reported as damaged.
    async fn complete_leaf(&self, leaf: LeafId, header: Leaf, mut version: u64) -> Result<()> {
        let object = self.leaf(leaf);
        let (records, mut usage, mut strays, mut extras) =
            (object.remaining_omap().await?, Usage::default(), Vec::new(), Extras::default());
        for (record, value) in &records {
            match record.split_first() {
                Some((&ATTACHMENT, key)) if !records.contains_key(&[&[ENTRY], key].concat()) => {
                    strays.push(record.clone())
                }
                Some((&kind @ (ENTRY | ATTACHMENT), key)) => {
                    usage.keys += u64::from(kind == ENTRY);
                    usage.bytes += (key.len() + value.len()) as u64;
                }
                Some((&OUTBOX, key)) => {
                    extras.next_message = key.last_chunk().map_or(0, |number| u64::from_be_bytes(*number) + 1)
                }
                _ => {}
            }
        }
        let unchanged = |version| OpBuilder::new().assert_version(version).use_reserve();
        for keys in strays.chunks(BATCH_KEYS) {
            version = object.operate(unchanged(version).omap_remove(keys.to_vec())).await?.user_version;
        }
        let mut write = unchanged(version).remove_xattr(LOST_OMAP_XATTR);
        if !records.contains_key(&[EXTRAS][..]) {
            write = write.omap_set([(vec![EXTRAS], encode(&extras))].into());
        }
        // The epoch shows a later repair that the bucket's usage needs a recount.
        let header = Leaf { usage, epoch: header.epoch.max(LEAF_MARGIN), ..header };
        object.operate(write.set_omap_header(self.encode_leaf(leaf, header).await?)).await?;
        Ok(())
    }

    /// The first byte of the stored header says whether the leaf has attachments.
    async fn encode_leaf(&self, leaf: LeafId, header: Leaf) -> Result<Vec<u8>> {
        let stored = self.leaf(leaf).omap_header().await?;
        Ok(stored.iter().take(1).chain(&encode(&Header::Leaf(header))[1..]).copied().collect())
    }

    async fn routes(&self) -> Result<Vec<Route>> {
        all_entries(&self.root(), &[ROUTE]).await?.iter().map(|(_, route)| decode(route)).collect()
    }

    async fn replace_leaves(&self, settings: Settings) -> Result<Vec<String>> {
        let mut changes = Vec::new();
        for route in self.routes().await? {
            let found = self.read_leaf(route.leaf).await?;
            match found.as_ref().map(|(header, version)| (header, &header.state, *version)) {
                None if self.routes().await?.contains(&route) => {
                    changes.push(describe_loss(&route.low, route.high.as_deref()));
                    self.create_leaf(route.leaf, settings, route.high).await?;
                }
                Some((header, State::Copying(split), version)) if self.read_leaf(split.target).await?.is_none() => {
                    self.make_live(route.leaf, header, version).await?;
                    changes.push("cancelled a split of the index that had lost its copy".to_owned());
                }
                Some((header, State::Linked { right, right_high }, _))
                    if self.read_leaf(*right).await?.is_none() && self.read_leaf(route.leaf).await? == found =>
                {
                    changes.push(describe_loss(header.high.as_deref().unwrap_or_default(), right_high.as_deref()));
                    self.create_leaf(*right, settings, right_high.clone()).await?;
                }
                _ => {}
            }
        }
        Ok(changes)
    }

    /// Ends all splits, and routes to the live leaves by their bounds. The range of a lost leaf goes to the next one.
    async fn rebuild_root(&self, leaves: &[LeafId], is_partial: bool) -> Result<String> {
        for &leaf in leaves {
            self.end_split(leaf).await?;
        }
        let (mut settings, mut bounds) = (settings_with(Settings::default().leaf_keys), Vec::new());
        for &leaf in leaves {
            if let Some((header @ Leaf { state: State::Live, .. }, _)) = self.read_leaf(leaf).await? {
                settings = header.settings;
                bounds.push((header.high.is_none(), header.high, leaf));
            }
        }
        bounds.sort();
        if bounds.windows(2).any(|pair| pair[0].1 == pair[1].1) {
            return Err(Error::damaged("two leaves of the index have the same range"));
        }
        let (survivors, unused) = (bounds.len(), leaves.iter().max().unwrap_or(&0).saturating_add(LEAF_MARGIN));
        if bounds.last().is_none_or(|(is_last, ..)| !is_last) {
            self.create_leaf(unused, settings, None).await?;
            bounds.push((true, None, unused));
        }
        let mut low = Vec::new();
        let route = |(_, high, leaf): (bool, Option<Vec<u8>>, LeafId)| {
            let key = high.as_deref().map_or_else(|| vec![ROUTE, 1], |high| [&[ROUTE, 0], high].concat());
            let low = std::mem::replace(&mut low, high.clone().unwrap_or_default());
            (key, encode(&Route { low, high, leaf }))
        };
        let root = Header::Root(Root { instance: 0, settings, next_leaf: unused.saturating_add(1), closed: false });
        let create = if is_partial {
            let guard = OpBuilder::new().compare_xattr(LOST_OMAP_XATTR, client::Comparison::NotEqual, "");
            guard.remove_xattr(LOST_OMAP_XATTR).omap_clear()
        } else {
            OpBuilder::new().create_exclusive()
        };
        let create = create.set_omap_header(encode(&root)).full_try();
        self.root().operate(create.omap_set(bounds.into_iter().map(route).collect())).await?;
        Ok(format!("rebuilt the root of the index from {survivors} leaves; the keys of any other leaves are lost"))
    }

    /// Finishes a committed split of the leaf, and cancels any other.
    async fn end_split(&self, leaf: LeafId) -> Result<()> {
        let Some((header, version)) = self.read_leaf(leaf).await? else { return Ok(()) };
        if let State::Linked { right, .. } = header.state
            && let Some((target @ Leaf { state: State::Hidden(_), .. }, version)) = self.read_leaf(right).await?
        {
            self.make_live(right, &target, version).await?;
        }
        match header.state {
            State::Copying(_) | State::Linked { .. } => self.make_live(leaf, &header, version).await,
            State::Live | State::Hidden(_) | State::Frozen => Ok(()),
        }
    }

    async fn make_live(&self, leaf: LeafId, header: &Leaf, version: u64) -> Result<()> {
        let header = self.encode_leaf(leaf, Leaf { state: State::Live, ..header.clone() }).await?;
        let write = OpBuilder::new().assert_version(version).omap_remove_range([DIRTY], [DIRTY + 1]).use_reserve();
        let written = self.leaf(leaf).operate(write.set_omap_header(header)).await;
        written.map(drop).map_err(|failure| failure.error.context("cannot end a split; repeat the repair"))
    }

    async fn create_leaf(&self, leaf: LeafId, settings: Settings, high: Option<Vec<u8>>) -> Result<()> {
        // The epoch fences every split that the lost leaf may have prepared.
        let (usage, epoch) = (Usage::default(), LEAF_MARGIN);
        let header = Leaf { settings, high, usage, version: 1, epoch, expiry_cursor: Vec::new(), state: State::Live };
        let create = OpBuilder::new().create_exclusive().set_omap_header(encode(&Header::Leaf(header))).use_reserve();
        Ok(self.leaf(leaf).operate(create).await.map(drop)?)
    }
}
