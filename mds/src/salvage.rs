//! Rebuilds the journal and the index of a volume from the objects that are left. `mds_state::salvage` decides.
//!
//! The surviving leaves are copied into a new index, and removed only afterwards. A crash leaves the marker object,
//! which keeps the volume offline; the next salvage then merges the leaves of both indexes.

use std::collections::BTreeMap;

use client::{
    LOST_OMAP_XATTR, OpBuilder, Pool, SnapshotId, SubOpResult,
    classes::index::{CLASS, LeafRead, Reply, State, decode, encode},
};
use futures::{StreamExt, TryStreamExt, stream};
use index::Index;
use mds_state::{
    Ino, OBJECT_BYTES, Timestamp, change_log,
    format::{Entries, INDEX_NAME, Key, SALVAGE_NAME, object_name, parse_object_name},
    protocol::CheckReport,
    salvage::Salvage,
};
use platform::random_number;
use types::{ClientId, Error, Result};

use crate::{
    journal::Journal,
    logged_index::read_log,
    snapshot_records,
    storage::{Leaves, PAGE_KEYS, PARALLEL, Pools, create_index, find_damage, preserving, unless_missing, write_back},
};

/// Salvages a volume that this daemon owns and does not serve. `cause` is the damage that was found.
pub(crate) async fn run(Pools { metadata, data }: &Pools, cause: &str, now: Timestamp) -> Result<CheckReport> {
    let journal = Journal::read_remaining(metadata).await?;
    let mut salvage = Salvage::new(journal.checkpoint().ok().flatten(), &journal.batches());
    salvage.report.add_problem(cause.to_owned());
    salvage.add_change_log(&read_log(metadata).await?.0);
    let (root, files) = (format!("{INDEX_NAME}.root"), list_files(data).await?);
    let leaves = list_leaves(metadata, &root).await?;
    let mut records = Records::of(metadata, &leaves);
    while let Some(page) = records.next().await? {
        salvage.visit(page);
    }
    salvage.visit(snapshot_records::read(metadata).await?);
    let mut barrier = metadata.cluster().map().epoch().0;
    for client in salvage.plan(random_number()?) {
        barrier = barrier.max(metadata.cluster().blocklist(ClientId(client)).await?.0);
    }

    let marker = metadata.using_reserve().object(SALVAGE_NAME);
    marker.operate(OpBuilder::new().use_reserve().create()).await?;
    let pool = preserving(metadata, &salvage.context())?.using_reserve();
    unless_missing(pool.object(&root).remove().await)?;
    let index = create_index(Leaves::new(pool.clone())).await?;
    write_back(&index, &salvage.first_records(files.keys().next_back().copied().unwrap_or(0), barrier)).await?;
    let mut records = Records::of(metadata, &leaves);
    while let Some(page) = records.next().await? {
        write_back(&index, &salvage.copy(page)).await?;
    }
    reconcile(&mut salvage, &index, data, files, now).await?;
    // An outdated copy goes before the leaf that shows it to be outdated.
    for leaf in &leaves {
        unless_missing(pool.object(&leaf.name).remove().await)?;
    }
    for name in change_log::NAMES {
        unless_missing(pool.object(name).remove().await)?;
    }
    for snapshot in salvage.snapshots().to_vec() {
        if let Some(damage) = find_damage(metadata.at(SnapshotId(snapshot.ids.metadata)))
            .await
            .unwrap_or_else(|error| Some(error.message))
        {
            salvage.report.add_problem(format!("snapshot `{}` stays damaged: {damage}", snapshot.name));
        }
    }
    journal.reset(salvage.checkpoint()).await?;
    unless_missing(marker.remove().await)?;
    Ok(CheckReport { is_repaired: true, ..salvage.report })
}

/// The indexes of each file's data objects, in any order.
pub(crate) type Files = BTreeMap<Ino, Vec<u64>>;

pub(crate) async fn list_files(data: &Pool) -> Result<Files> {
    let (mut files, mut objects) = (BTreeMap::<_, Vec<_>>::new(), data.objects());
    while let Some(object) = objects.try_next().await? {
        if let Some((ino, index)) = parse_object_name(&object.name) {
            files.entry(ino).or_default().push(index);
        }
    }
    Ok(files)
}

async fn reconcile(
    salvage: &mut Salvage,
    index: &Index<Leaves>,
    data: &Pool,
    files: Files,
    now: Timestamp,
) -> Result<()> {
    let read = |(ino, objects): (Ino, Vec<u64>)| async move {
        let last = objects.iter().copied().max().unwrap_or(0);
        let stat = unless_missing(data.object(object_name(ino, last)).stat().await)?;
        let end = stat.map_or(0, |stat| last * OBJECT_BYTES + stat.size.min(OBJECT_BYTES));
        Ok::<_, Error>((ino, index.get(&Key::Inode(ino).encode()).await?, objects, end))
    };
    let (mut files, mut changes) = (stream::iter(files).map(read).buffered(PARALLEL), Vec::new());
    while let Some((ino, stored, objects, end)) = files.try_next().await? {
        changes.extend(salvage.reconcile(ino, stored.as_deref(), (&objects, end), now));
    }
    write_back(index, &changes).await
}

struct Leaf {
    name: String,
    /// False for an empty leaf, and for the target of a split whose source still has the keys.
    is_current: bool,
    /// Whether it has lost omap entries.
    is_partial: bool,
}

/// A leaf that exists but cannot be read stops the salvage, because the OSDs may still be able to repair it.
async fn read_leaf(pool: &Pool, name: &str, is_partial: bool, request: &LeafRead) -> Result<Reply> {
    let read = if is_partial { OpBuilder::new().get_xattr(LOST_OMAP_XATTR) } else { OpBuilder::new() };
    let reply = pool.object(name).operate(read.call(CLASS, "leaf_read", encode(request))).await;
    let reply = reply.map_err(Error::from).and_then(|mut reply| match reply.results.pop() {
        Some(SubOpResult::Data(output)) => decode(&output),
        _ => Err(Error::internal("the OSD returned no output")),
    });
    reply.map_err(|error| error.context(format_args!("cannot read `{name}`; repair its PG, or remove the object")))
}

/// Lists the leaves of every index of the volume, the current ones last.
async fn list_leaves(pool: &Pool, root: &str) -> Result<Vec<Leaf>> {
    let (mut leaves, mut targets, mut objects) = (Vec::new(), Vec::new(), pool.objects());
    while let Some(object) = objects.try_next().await? {
        let name = String::from_utf8_lossy(&object.name).into_owned();
        let Some((instance, _)) = name.rsplit_once('.').filter(|_| name.starts_with(INDEX_NAME) && name != root) else {
            continue;
        };
        let is_partial = pool.object(&name).has_lost_omap().await?;
        let Reply::Leaf(header) = read_leaf(pool, &name, is_partial, &LeafRead::Stat).await? else {
            return Err(Error::internal(format!("index leaf `{name}` returned no header")));
        };
        if let State::Copying(split) = &header.state {
            targets.push(format!("{instance}.{:x}", split.target));
        }
        leaves.push(Leaf { name, is_partial, is_current: header.version > 0 && header.state != State::Frozen });
    }
    leaves.iter_mut().for_each(|leaf| leaf.is_current &= !targets.contains(&leaf.name));
    leaves.sort_by_key(|leaf| leaf.is_current);
    Ok(leaves)
}

/// Reads the records of the current leaves without the root.
struct Records<'a> {
    pool: &'a Pool,
    leaves: &'a [Leaf],
    from: Vec<u8>,
}

impl<'a> Records<'a> {
    fn of(pool: &'a Pool, leaves: &'a [Leaf]) -> Self {
        Self { pool, leaves: &leaves[leaves.partition_point(|leaf| !leaf.is_current)..], from: Vec::new() }
    }

    async fn next(&mut self) -> Result<Option<Entries>> {
        let Some((leaf, rest)) = self.leaves.split_first() else { return Ok(None) };
        let scan = LeafRead::Scan { from: std::mem::take(&mut self.from), prefix: Vec::new(), limit: PAGE_KEYS };
        let (entries, more) = match read_leaf(self.pool, &leaf.name, leaf.is_partial, &scan).await? {
            Reply::Entries { entries, more, .. } => (entries, more),
            // The previous page ended at the leaf's bound.
            Reply::Moved(_) => (Vec::new(), false),
            _ => return Err(Error::internal(format!("index leaf `{}` returned no entries", leaf.name))),
        };
        match entries.last() {
            Some((last, _)) if more => self.from = [last.as_slice(), &[0]].concat(),
            _ => self.leaves = rest,
        }
        Ok(Some(entries))
    }
}
