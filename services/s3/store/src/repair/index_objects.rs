//! Replaces the lost root and leaves of a bucket's index, in the format of docs/internals/index.md.
//!
//! Invariants
//! 1. An object is created exclusively, and a header changes only if its object is unchanged since it was read.
//! 2. A leaf counts as lost only if its route or split is still there after the leaf was found missing.

use client::{
    Error, Object, OpBuilder, Pool, Result, SubOpResult,
    classes::index::{Header, Leaf, LeafId, Root, Route, Settings, State, Usage, decode, decode_header, encode},
};

use crate::{
    indexes::{settings_with, unless_missing},
    objects::records::{OBJECTS, UPLOADS},
    pools::all_entries,
};

/// The omap prefixes of the root's routes, and of a leaf's marks on records that changed during a split.
const ROUTE: u8 = b'r';
const DIRTY: u8 = b'd';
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
        _ if low.starts_with(&[UPLOADS]) => "a part of the list of unfinished uploads is lost".to_owned(),
        (Some(low), Some(high)) => format!("the keys between {low} and {high} are lost"),
        (Some(low), None) => format!("the keys from {low} on are lost"),
        (None, Some(high)) => format!("the keys up to {high} are lost"),
        (None, None) => "all keys are lost".to_owned(),
    }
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
        match unless_missing(self.root().omap_header().await)?.as_deref().map(decode_header).transpose()? {
            Some(Header::Root(root)) if root.closed => Ok(Vec::new()),
            Some(Header::Root(root)) => self.replace_leaves(root.settings).await,
            Some(Header::Leaf(_)) => Err(Error::damaged("the root of the index has the header of a leaf")),
            None => self.rebuild_root(leaves).await.map(|change| vec![change]),
        }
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
                    changes.push(describe(&route.low, route.high.as_deref()));
                    self.create_leaf(route.leaf, settings, route.high).await?;
                }
                Some((header, State::Copying(split), version)) if self.read_leaf(split.target).await?.is_none() => {
                    self.make_live(route.leaf, header, version).await?;
                    changes.push("cancelled a split of the index that had lost its copy".to_owned());
                }
                Some((header, State::Linked { right, right_high }, _))
                    if self.read_leaf(*right).await?.is_none() && self.read_leaf(route.leaf).await? == found =>
                {
                    changes.push(describe(header.high.as_deref().unwrap_or_default(), right_high.as_deref()));
                    self.create_leaf(*right, settings, right_high.clone()).await?;
                }
                _ => {}
            }
        }
        Ok(changes)
    }

    /// Ends all splits, and routes to the live leaves by their bounds. The range of a lost leaf goes to the next one.
    async fn rebuild_root(&self, leaves: &[LeafId]) -> Result<String> {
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
        let create = OpBuilder::new().create_exclusive().set_omap_header(encode(&root)).full_try();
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
        let header = encode(&Header::Leaf(Leaf { state: State::Live, ..header.clone() }));
        // The first byte says whether the leaf has attachments.
        let stored = self.leaf(leaf).omap_header().await?;
        let header: Vec<u8> = stored.iter().take(1).chain(&header[1..]).copied().collect();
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
