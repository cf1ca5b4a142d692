//! An open index: gets, batches and scans, and how they find their leaf.

use bytes::Bytes;
use client::classes::index::{
    Advice, AttachedRead, AttachedWrite, Batch, ExtendedRead, ExtendedWrite, FIRST_LEAF, LeafId, LeafRead, LeafWrite,
    Reply, RootRead, RootWrite, Route, Settings, check_key,
};
use types::{Error, ErrorKind, Result, limits};

use crate::{
    Transport,
    objects::{Objects, unexpected_reply, unless_missing},
    read_groups::ReadGroups,
    routes::RouteCache,
    structure::{ATTEMPTS_MAX, contended},
};

/// Bytes after which a page of a scan visits no further leaf.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// An open index. Concurrent tasks may share one handle, and any of its futures may be dropped at any point.
/// A write may wait for the split that another write of the handle performs, so poll each write or drop it.
#[derive(Debug)]
pub struct Index<T> {
    pub(crate) objects: Objects<T>,
    settings: Settings,
    routes: RouteCache,
    pub(crate) reads: ReadGroups,
}

/// The result of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Outcome {
    /// The changes are durable. They were made by this call, or by an earlier one with the same token.
    Applied,
    /// The condition at this position does not hold. Nothing was changed.
    ConditionFailed(usize),
    /// The keys are in several leaves. Nothing was changed. This never happens to the keys of one group.
    SpansLeaves,
}

/// One page of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys and values in key order.
    pub entries: Vec<(Vec<u8>, Vec<u8>)>,
    /// The `from` of the next page, which may be empty; `None` at the end. It stays valid across splits and handles.
    pub next: Option<Vec<u8>>,
}

pub(crate) enum Access<'a> {
    Read(&'a LeafRead),
    Write(&'a LeafWrite),
    Search(&'a ExtendedRead),
    Update(&'a ExtendedWrite),
    /// Also receives the attachment in the last reply.
    Fetch(&'a AttachedRead, &'a mut Bytes),
    Attach(&'a AttachedWrite),
}

pub(crate) enum Located {
    /// The leaf that owns the key replied.
    Reply(LeafId, Reply),
    /// The key's leaf is frozen, and the root still had this route afterwards, so the range was empty then.
    Frozen(Route),
}

impl<T: Transport> Index<T> {
    /// Creates an empty index. `instance` must differ from that of every other index that has or had this name.
    pub async fn create_instance(transport: T, name: &str, settings: Settings, instance: u64) -> Result<Self> {
        settings.check()?;
        let objects = Objects::new(transport, name, instance)?;
        let exists = || Error::exists(format!("index `{name}` already exists"));
        // Either write can be refused for the effect of its own first attempt, if the OSD has dropped that result.
        if objects.write_leaf(FIRST_LEAF, &LeafWrite::Create { settings, source: None }).await? != Some(Reply::Done)
            && unless_missing(objects.read_root(&RootRead::Stat).await)?.is_some()
        {
            return Err(exists());
        }
        let is_own = |root| matches!(root, Reply::Root(root) if root.instance == instance);
        if objects.write_root(RootWrite::Create(settings)).await? != Reply::Done
            && !unless_missing(objects.read_root(&RootRead::Stat).await)?.is_some_and(is_own)
        {
            objects.write_leaf(FIRST_LEAF, &LeafWrite::Remove).await?;
            return Err(exists());
        }
        Ok(Self { objects, settings, routes: RouteCache::default(), reads: ReadGroups::default() })
    }

    /// Opens an index. One whose destruction was interrupted opens too, so that [`Self::destroy`] can finish.
    pub async fn open(transport: T, name: &str) -> Result<Self> {
        let mut objects = Objects::new(transport, name, 0)?;
        let Reply::Root(root) = objects.read_root(&RootRead::Stat).await? else { return Err(unexpected_reply()) };
        objects.instance = root.instance;
        Ok(Self { objects, settings: root.settings, routes: RouteCache::default(), reads: ReadGroups::default() })
    }

    /// The parameters that the index was created with.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the value of a key.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        check_key(key)?;
        match self.locate(key, Access::Read(&LeafRead::Get(key.to_vec()))).await? {
            Located::Reply(_, Reply::Value(value)) => Ok(value),
            Located::Reply(..) => Err(unexpected_reply()),
            Located::Frozen(_) => Ok(None),
        }
    }

    /// Applies a batch atomically, and then splits or removes its leaf if the batch has filled or emptied it.
    ///
    /// After an error the batch may have been applied. Repeat it with the same token to apply it exactly once.
    pub async fn apply(&self, batch: &Batch) -> Result<Outcome> {
        let (lowest, highest) = batch.check()?;
        let request = LeafWrite::Apply(batch.clone());
        for _ in 0..ATTEMPTS_MAX {
            match self.locate(lowest, Access::Write(&request)).await? {
                Located::Reply(leaf, Reply::Applied(advice)) => {
                    self.follow(advice, leaf, highest).await;
                    return Ok(Outcome::Applied);
                }
                Located::Reply(_, Reply::Duplicate) => return Ok(Outcome::Applied),
                Located::Reply(_, Reply::ConditionFailed(position)) => return Ok(Outcome::ConditionFailed(position)),
                Located::Reply(_, Reply::SpansLeaves) => return Ok(Outcome::SpansLeaves),
                Located::Reply(_, Reply::Blocked(Some(source))) => self.objects.finish_change(source).await?,
                Located::Reply(leaf, Reply::Blocked(None)) => self.objects.make_room(leaf, highest).await?,
                Located::Reply(..) => return Err(unexpected_reply()),
                Located::Frozen(route) => self.objects.finish_change(route.leaf).await?,
            }
        }
        Err(contended(&self.objects.name))
    }

    /// Returns up to `limit` entries (1 to 1,000) that begin with `prefix`, starting at `from` inclusive.
    ///
    /// A scan is not a snapshot. Over all its pages it returns no key twice, and every key that exists throughout.
    pub async fn scan(&self, prefix: &[u8], from: &[u8], limit: u32) -> Result<Page> {
        check_key(prefix)?;
        if !(1..=limits::PAGE_KEYS_MAX).contains(&(limit as usize)) {
            return Err(Error::invalid(format!(
                "invalid scan limit `{limit}`: expected 1 to {}",
                limits::PAGE_KEYS_MAX
            )));
        }
        let in_prefix = |position: &Vec<u8>| position.starts_with(prefix);
        let mut page = Page { entries: Vec::new(), next: Some(from.max(prefix).to_vec()).filter(in_prefix) };
        let (mut left, mut bytes) = (limit, 0);
        while left > 0
            && bytes < PAGE_BYTES
            && let Some(from) = page.next.take()
        {
            let request = LeafRead::Scan { from: from.clone(), prefix: prefix.to_vec(), limit: left };
            let (entries, more, high) = match self.locate(&from, Access::Read(&request)).await? {
                Located::Reply(_, Reply::Entries { entries, more, high }) => (entries, more, high),
                Located::Reply(..) => return Err(unexpected_reply()),
                Located::Frozen(route) => (Vec::new(), false, route.high),
            };
            page.next = match entries.last() {
                Some((last, _)) if more => Some([last.as_slice(), &[0]].concat()),
                _ => high.filter(in_prefix),
            };
            left = left.saturating_sub(u32::try_from(entries.len()).unwrap_or(u32::MAX));
            bytes += entries.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            page.entries.extend(entries);
        }
        Ok(page)
    }

    /// Finishes what crashed clients have left, and removes empty leaves whose tokens have expired.
    ///
    /// Visits every leaf. It is safe at any time, and no result depends on it.
    pub async fn maintain(&self) -> Result<()> {
        self.objects.maintain().await
    }

    /// Removes the index with all its entries. Works on a full cluster, and can be repeated after a failure.
    pub async fn destroy(&self) -> Result<()> {
        self.objects.destroy().await
    }

    /// Makes the structural change that a batch has caused. The batch is durable, so a failure is only logged.
    pub(crate) async fn follow(&self, advice: Advice, leaf: LeafId, key: &[u8]) {
        let result = match advice {
            Advice::None => return,
            Advice::Split => self.objects.split(leaf, key).await,
            Advice::Remove => self.objects.remove_if_empty(leaf).await,
        };
        match result {
            Ok(()) => {}
            Err(error) if error.kind == ErrorKind::Full => tracing::debug!(leaf, %error, "no space to split a leaf"),
            Err(error) => tracing::warn!(leaf, %error, "cannot split or remove an index leaf; it stays usable"),
        }
    }

    /// The leaf that the cached route of `key` names, or else the root.
    pub async fn leaf_of(&self, key: &[u8]) -> Result<LeafId> {
        match self.routes.find(key) {
            Some(leaf) => Ok(leaf),
            None => Ok(self.look_up(key).await?.leaf),
        }
    }

    /// Sends a request to the leaf that owns `key`.
    pub(crate) async fn locate(&self, key: &[u8], mut access: Access<'_>) -> Result<Located> {
        let mut leaf = self.leaf_of(key).await?;
        for _ in 0..ATTEMPTS_MAX {
            let member = if matches!(access, Access::Read(_) | Access::Search(_) | Access::Fetch(..)) {
                Some(self.reads.join(leaf, &self.objects.transport).await)
            } else {
                self.reads.close(leaf);
                None
            };
            let reply = match &mut access {
                Access::Read(request) => self.objects.read_leaf(leaf, request).await?,
                Access::Write(request) => self.objects.write_leaf(leaf, request).await?,
                Access::Search(request) => self.objects.search_leaf(leaf, request).await?,
                Access::Update(request) => self.objects.update_leaf(leaf, request).await?,
                Access::Fetch(request, attachment) => self.objects.fetch(leaf, request, attachment).await?,
                Access::Attach(request) => self.objects.attach(leaf, request).await?,
            };
            drop(member);
            let redirect = match reply {
                None | Some(Reply::Moved(_) | Reply::Frozen) => reply,
                Some(reply) => return Ok(Located::Reply(leaf, reply)),
            };
            // The cases below rely on the root being read after the leaf.
            let route = self.look_up(key).await?;
            leaf = match redirect {
                _ if route.leaf != leaf => route.leaf,
                Some(Reply::Moved(Some(right))) => right,
                Some(Reply::Frozen) => return Ok(Located::Frozen(route)),
                _ => {
                    let object = self.objects.leaf_name(leaf);
                    return Err(Error::damaged(format!(
                        "index leaf `{object}` is missing or does not match its route"
                    )));
                }
            };
        }
        Err(contended(&self.objects.name))
    }

    pub(crate) async fn look_up(&self, key: &[u8]) -> Result<Route> {
        let request = RootRead::Lookup { instance: self.objects.instance, key: key.to_vec() };
        let Reply::Routes(routes) = self.objects.read_root(&request).await? else { return Err(unexpected_reply()) };
        let route = routes.first().cloned().ok_or_else(unexpected_reply)?;
        self.routes.learn(routes);
        Ok(route)
    }
}
