//! Objects in memory that run the real class, and a transport that reaches them at once.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Bound,
    pin::pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use client::classes::{
    CallContext, Effect, ObjectView, Registry,
    index::{CLASS, Header, Leaf, State, decode_header},
};
use index::{Batch, Index, Outcome, Request, Settings, Transport};
use types::{
    ClientId, Error, ObjectId, ObjectMeta, ObjectName, OmapPage, PoolId, RequestId, Result, StoreRead, StoreReadResult,
    limits,
};

pub type Entries = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Debug, Default)]
pub struct Object {
    pub header: Bytes,
    pub omap: BTreeMap<Vec<u8>, Bytes>,
}

impl Object {
    pub fn leaf(&self) -> Option<Leaf> {
        match decode_header(&self.header).unwrap() {
            Header::Leaf(leaf) => Some(leaf),
            Header::Root(_) => None,
        }
    }
}

#[derive(Debug, Default)]
pub struct Store {
    pub objects: BTreeMap<String, Object>,
    pub now_ms: u64,
    /// Writes fail unless they may use the reserve.
    pub full: bool,
    /// Writes fail.
    pub read_only: bool,
    pub calls: usize,
    pub input_bytes: usize,
    /// Bytes of the omap values that the class has read.
    pub read_bytes: Cell<usize>,
    /// The most records in one page of an omap. A real store also ends pages early.
    pub page_max: Option<usize>,
}

impl Store {
    pub fn run(&mut self, request: &Request) -> Result<Bytes> {
        self.calls += 1;
        self.input_bytes += request.input.len();
        if request.method.ends_with("write") {
            if self.read_only {
                return Err(Error::denied("the store is read-only"));
            }
            if self.full && !(request.use_reserve && request.input.len() <= limits::RESERVE_OPERATION_BYTES_MAX) {
                return Err(Error::full("the store is full"));
            }
        }
        let outcome = {
            let object = self.objects.get(&request.object);
            let page_max = self.page_max.unwrap_or(usize::MAX);
            let source = |read: &StoreRead| {
                let page = read_omap(object.unwrap(), read, page_max);
                self.read_bytes.update(|sum| sum + page.entries.iter().map(|(_, value)| value.len()).sum::<usize>());
                Ok(StoreReadResult::Omap(page))
            };
            let meta = object.map(|object| ObjectMeta { omap_header: object.header.clone(), ..ObjectMeta::default() });
            let mut view = ObjectView::new(ObjectId::head(PoolId(1), 0, ObjectName::new("o")), meta, &source);
            let id = RequestId { client: ClientId(1), sequence: 1 };
            let context = CallContext { now_ms: self.now_ms, request: id, user_version: 0 };
            let budget = limits::CALL_EFFECT_BYTES_MAX;
            Registry::built_in().call((CLASS, request.method), &mut view, context, &request.input, budget)?
        };
        for effect in outcome.effects {
            let object = self.objects.entry(request.object.clone()).or_default();
            match effect {
                Effect::Remove => drop(self.objects.remove(&request.object)),
                Effect::OmapSet(entries) => object.omap.extend(entries),
                Effect::OmapRemove(keys) => keys.iter().for_each(|key| drop(object.omap.remove(key))),
                Effect::OmapRemoveRange(begin, end) => object.omap.retain(|key, _| *key < begin || *key >= end),
                Effect::OmapSetHeader(header) => object.header = header,
                other => panic!("unexpected effect {other:?}"),
            }
        }
        Ok(outcome.output)
    }

    pub fn leaves(&self) -> Vec<Leaf> {
        self.objects.values().filter_map(Object::leaf).collect()
    }

    /// Checks a store in which no structural change is pending. Returns the number of unused hidden leaves.
    pub fn check_settled(&self) -> Result<usize, String> {
        let (mut live, mut unused) = (0, 0);
        for (name, object) in &self.objects {
            let Some(leaf) = object.leaf() else { continue };
            if matches!(leaf.state, State::Hidden(_)) && leaf.version == 0 {
                unused += 1;
                continue;
            }
            live += 1;
            let entries: Vec<_> = object.omap.iter().filter(|(record, _)| record[0] == b'e').collect();
            let attachments: Vec<_> = object.omap.iter().filter(|(record, _)| record[0] == b'v').collect();
            let sizes = entries.iter().chain(&attachments).map(|(record, value)| record.len() - 1 + value.len());
            let bytes: usize = sizes.sum();
            let has_entry = |record: &[u8]| object.omap.contains_key(&[b"e", &record[1..]].concat());
            let is_sound = leaf.state == State::Live
                && (leaf.usage.keys, leaf.usage.bytes) == (entries.len() as u64, bytes as u64)
                && entries.iter().all(|(record, _)| leaf.high.as_deref().is_none_or(|high| &record[1..] < high))
                && attachments.iter().all(|(record, _)| object.header[0] == 2 && has_entry(record))
                && object.omap.keys().all(|record| record[0] != b'd')
                && (leaf.usage.keys > 0 || leaf.high.is_none());
            if !is_sound {
                return Err(format!("leaf {name} is not settled: {leaf:?} {:?}", object.omap));
            }
        }
        let root: Vec<_> = self.objects["i.root"].omap.keys().filter(|record| *record != b"x").collect();
        if root.len() != live || root.iter().any(|record| record[0] != b'r') {
            return Err(format!("{live} live leaves, but the root has {root:?}"));
        }
        Ok(unused)
    }
}

fn read_omap(object: &Object, read: &StoreRead, page_max: usize) -> OmapPage {
    match read {
        StoreRead::Omap { after, prefix, keys_max, .. } => {
            let start = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
            let range = object.omap.range::<Vec<u8>, _>((start, Bound::Unbounded));
            let mut found = range.take_while(|(key, _)| key.starts_with(prefix));
            let page = found.by_ref().take(page_max.min(*keys_max));
            let entries = page.map(|(key, value)| (key.clone(), value.clone())).collect();
            OmapPage { entries, more: found.next().is_some() }
        }
        StoreRead::OmapKeys { keys, .. } => {
            let found = keys.iter().filter_map(|key| Some((key.clone(), object.omap.get(key)?.clone())));
            OmapPage { entries: found.collect(), more: false }
        }
        other => panic!("unexpected read {other:?}"),
    }
}

#[derive(Debug, Clone, Default)]
pub struct Direct(pub Rc<RefCell<Store>>);

impl Transport for Direct {
    async fn call(&self, request: Request) -> Result<Bytes> {
        self.0.borrow_mut().run(&request)
    }
}

impl Direct {
    pub fn create(&self, settings: Settings) -> Index<Self> {
        now(Index::create_instance(self.clone(), "i", settings, 7)).unwrap()
    }

    pub fn open(&self) -> Index<Self> {
        now(Index::open(self.clone(), "i")).unwrap()
    }

    /// The number of class calls that `work` makes.
    pub fn count(&self, work: impl FnOnce()) -> usize {
        let before = self.0.borrow().calls;
        work();
        self.0.borrow().calls - before
    }
}

/// Runs a future that never waits.
pub fn now<V>(future: impl Future<Output = V>) -> V {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the direct transport never waits"),
    }
}

pub fn apply(index: &Index<Direct>, batch: Batch) {
    assert_eq!(now(index.apply(&batch)), Ok(Outcome::Applied));
}

pub async fn scan_all(index: &Index<impl Transport>, prefix: &[u8], limit: u32) -> Result<Entries> {
    let (mut entries, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = next {
        let page = index.scan(prefix, &from, limit).await?;
        assert!(page.entries.len() <= limit as usize);
        entries.extend(page.entries);
        next = page.next;
    }
    Ok(entries)
}
