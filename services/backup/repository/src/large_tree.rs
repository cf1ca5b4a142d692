//! Directories of any size in little memory.
//!
//! A directory is one blob of JSON. A million entries take 300 MB in that form, more than that as [`Node`]s, and 60 MB
//! compressed. The types here keep a large directory in compressed pages, and its JSON exists only as a stream.

use std::{
    cell::RefCell,
    io::{BufReader, Read},
    mem::take,
};

use serde::Deserialize;
use types::{Error, Result};

use crate::{
    Name, Node,
    pack::{PLAIN_BYTES_MAX, Plaintext, compress, decompress},
    repository::{from_json, to_json},
    tree::check_entry,
};

/// A directory with fewer entries is not compressed in memory.
const RUN_NODES: usize = if cfg!(test) { 2048 } else { 16_384 };
const PAGE_NODES: usize = 256;
const JSON_START: &[u8; 10] = br#"{"nodes":["#;

/// Adjacent entries, as compressed JSON.
#[derive(Debug)]
struct Page {
    last: Name,
    bytes: Box<[u8]>,
}

impl Page {
    fn encode(nodes: &[Node]) -> Result<Self> {
        let last = nodes.last().expect("a page is not empty").name.clone();
        Ok(Self { last, bytes: compress(&to_json(&nodes))?[..].into() })
    }

    fn decode(&self) -> Result<Vec<Node>> {
        from_json(&decompress(&self.bytes, PLAIN_BYTES_MAX)?)
    }
}

/// A file comes before a directory of the same name.
fn order(node: &Node) -> (&Name, bool) {
    (&node.name, node.subtree.is_some())
}

/// Collects the entries of a directory in any order.
#[derive(Debug, Default)]
pub struct TreeBuilder {
    /// Each is sorted.
    runs: Vec<Vec<Page>>,
    fresh: Vec<Node>,
}

impl TreeBuilder {
    /// Adds an entry.
    pub fn push(&mut self, node: Node) -> Result<()> {
        self.fresh.push(node);
        if self.fresh.len() == RUN_NODES {
            let nodes = self.take_fresh();
            self.runs.push(nodes.chunks(PAGE_NODES).map(Page::encode).collect::<Result<_>>()?);
        }
        Ok(())
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.runs.len() * RUN_NODES + self.fresh.len()
    }

    pub(crate) fn is_large(&self) -> bool {
        !self.runs.is_empty()
    }

    fn take_fresh(&mut self) -> Vec<Node> {
        self.fresh.sort_unstable_by(|one, other| order(one).cmp(&order(other)));
        take(&mut self.fresh)
    }

    /// The entries by name. The iterator frees each page that it has read.
    pub fn into_sorted(mut self) -> impl Iterator<Item = Result<Node>> + Send {
        let fresh = (self.take_fresh().into_iter(), Vec::new().into_iter());
        let paged = self.runs.into_iter().map(|pages| (Vec::new().into_iter(), pages.into_iter()));
        let mut runs: Vec<(std::vec::IntoIter<Node>, std::vec::IntoIter<Page>)> = paged.chain([fresh]).collect();
        let mut next = move || -> Result<Option<Node>> {
            for (nodes, pages) in &mut runs {
                if nodes.as_slice().is_empty()
                    && let Some(page) = pages.next()
                {
                    *nodes = page.decode()?.into_iter();
                }
            }
            let open = runs.iter_mut().map(|(nodes, _)| nodes).filter(|nodes| !nodes.as_slice().is_empty());
            let first = open.min_by(|one, other| order(&one.as_slice()[0]).cmp(&order(&other.as_slice()[0])));
            Ok(first.and_then(Iterator::next))
        };
        std::iter::from_fn(move || next().transpose())
    }

    /// The entries by name, with the checks of [`Tree::new`](crate::Tree::new).
    fn into_checked(self) -> impl Iterator<Item = Result<Node>> {
        let mut previous = None;
        self.into_sorted().map(move |node| {
            let node = node?;
            check_entry(previous.replace(node.name.clone()).as_ref(), &node).map(|()| node)
        })
    }

    /// Passes on the bytes that [`Tree::encode`](crate::Tree::encode) would return.
    pub(crate) fn encode(self, write: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        write(JSON_START)?;
        for (at, node) in self.into_checked().enumerate() {
            write(if at == 0 { b"" } else { b"," })?;
            write(&to_json(&node?))?;
        }
        write(b"]}\n")
    }
}

/// Reads the JSON of a directory that is not empty, in the form without blanks that ika and restic write.
///
/// It is not generic, so that it is compiled with this crate's optimization and not with its caller's.
pub(crate) fn decode_entries(json: &mut BufReader<Plaintext>, visit: &mut dyn FnMut(Node) -> Result<()>) -> Result<()> {
    fn invalid(cause: impl std::fmt::Display) -> Error {
        Error::damaged(format!("invalid JSON of a large tree: {cause}"))
    }
    let mut start = [0; JSON_START.len()];
    json.read_exact(&mut start).map_err(invalid)?;
    if start != *JSON_START {
        return Err(invalid("expected `nodes` at its start"));
    }
    loop {
        let node = Node::deserialize(&mut serde_json::Deserializer::from_reader(&mut *json)).map_err(invalid)?;
        check_entry(None, &node)?;
        visit(node)?;
        let mut separator = [0];
        json.read_exact(&mut separator).map_err(invalid)?;
        match &separator {
            b"," => {}
            b"]" => return Ok(()),
            _ => return Err(invalid("expected `,` or `]` after an entry")),
        }
    }
}

/// A directory in which entries are looked up. Lookups in the order of the names decode each page once.
#[derive(Debug, Default)]
pub struct PagedTree {
    /// Empty for a small directory.
    pages: Vec<Page>,
    /// The number of a page with its entries, or all entries of a small directory.
    open: RefCell<(Option<usize>, Vec<Node>)>,
}

impl PagedTree {
    pub(crate) fn new(builder: TreeBuilder) -> Result<Self> {
        let is_large = builder.is_large();
        let mut pages = Vec::new();
        let mut nodes = Vec::new();
        for node in builder.into_checked() {
            if is_large && nodes.len() == PAGE_NODES {
                pages.push(Page::encode(&take(&mut nodes))?);
            }
            nodes.push(node?);
        }
        if is_large {
            pages.push(Page::encode(&take(&mut nodes))?);
        }
        Ok(Self { pages, open: RefCell::new((None, nodes)) })
    }

    /// The entry with this name.
    pub fn find(&self, name: &[u8]) -> Result<Option<Node>> {
        let open = &mut *self.open.borrow_mut();
        let number = self.pages.partition_point(|page| page.last.0[..] < *name);
        if let Some(page) = self.pages.get(number).filter(|_| open.0 != Some(number)) {
            *open = (Some(number), page.decode()?);
        }
        Ok(open.1.binary_search_by(|node| node.name.0[..].cmp(name)).ok().map(|at| open.1[at].clone()))
    }
}
