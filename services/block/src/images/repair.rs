//! Rebuilds the directories and object maps of a pool from the headers and the data that are left (decision 0630).
//!
//! Only missing objects and entries are written, also where a salvage has lost omap entries (decision 0720),
//! so a repair is safe beside clients and can be repeated.
//!
//! A rebuilt object map must stay below 8 MiB. It takes 72 bytes per snapshot and GiB of data with the default object
//! size.
//!
//! After the rebuild of an object map, diffs from existing snapshots contain all data.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    Error, ErrorKind, LOST_OMAP_XATTR, Object, OpBuilder, Result,
    classes::{
        encode_json,
        rbd::{
            ChildLink, DirectoryChange, Entry, Header, ID_PREFIX, Mark, NAME_PREFIX, OBJECTS_PER_PAGE, Page, Stage,
            page_key,
        },
    },
};
use futures::{TryStreamExt, future::BoxFuture};

use crate::{
    Images,
    layout::Layout,
    location::{Location, PAGE_KEYS, if_exists, loss_of, reserved},
    tasks::for_each,
};

/// Data objects of an image whose object map can be rebuilt: 16 TiB with the default object size.
const OBJECTS_MAX: u64 = 1 << 22;

/// The result of [`Images::repair_pool`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolRepair {
    /// Describes each change.
    pub repaired: Vec<String>,
    /// Describes each image that stays unusable.
    pub failed: Vec<String>,
}

impl Images {
    /// Rebuilds what a lost PG held of the directories and object maps in all namespaces of the pool. An image whose
    /// name is lost becomes `recovered-ID`. Lists all objects of the pool.
    pub fn repair_pool(&self) -> BoxFuture<'_, Result<PoolRepair>> {
        Box::pin(async move {
            let mut namespaces = BTreeMap::from([(String::new(), Vec::new())]);
            let (mut objects, mut report) = (self.pool.objects_of_all_namespaces(), PoolRepair::default());
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            while let Some(object) = objects.try_next().await? {
                let id = object.name.strip_prefix(b"rbd_header.").map(text);
                if id.is_some() || object.name == self.directory().0.name().name {
                    namespaces.entry(text(&object.namespace)).or_default().extend(id);
                }
                if object.name.starts_with(b"rbd_") && !object.name.starts_with(b"rbd_data.") {
                    report.repaired.extend(self.keep_remaining_entries(&self.pool.object_named(object)).await?);
                }
            }
            for namespace in self.namespace_list().await? {
                namespaces.entry(namespace).or_default();
            }
            for (namespace, ids) in namespaces {
                if !namespace.is_empty() {
                    self.register_namespace(&namespace).await?;
                }
                self.in_pool(self.pool.id(), &namespace).await?.repair_namespace(&ids, &mut report).await?;
            }
            Ok(report)
        })
    }

    /// Makes an object with lost omap entries usable, and describes the loss. An image's object map is rebuilt later.
    async fn keep_remaining_entries(&self, object: &Object) -> Result<Option<String>> {
        if !object.has_lost_omap().await? {
            return Ok(None);
        }
        let (name, pool) = (object.name(), self.pool.namespace(&object.name().namespace));
        if let Some(id) = name.name.strip_prefix(b"rbd_object_map.") {
            let header = pool.object([b"rbd_header.", id].concat());
            if if_exists(header.operate(OpBuilder::new().stat()).await)?.is_some() {
                return Ok(None);
            }
        }
        let lost = if name.name == self.directory().0.name().name {
            complete_directory(object).await?;
            "names of images"
        } else if name.name.starts_with(b"rbd_header.") {
            "the image's metadata, options or group; repair the pools of its clones too"
        } else {
            "some of its records"
        };
        object.accept_lost_omap().await?;
        Ok(Some(format!("`{name}` is usable again, and may have lost {lost}")))
    }

    async fn repair_namespace(&self, ids: &[String], report: &mut PoolRepair) -> Result<()> {
        self.directory().0.operate(reserved().create()).await?;
        for id in ids {
            if let Err(error) = self.repair_image(id, &mut report.repaired).await {
                report.failed.push(format!("the image with id `{id}`: {error}"));
            }
        }
        for entry in self.list().await? {
            if if_exists(self.location(&entry.id).header().operate(OpBuilder::new().stat()).await)?.is_none() {
                report.failed.push(format!("`{}` has no header; remove it, and restore it", self.spec(&entry.name)));
            }
        }
        Ok(())
    }

    async fn repair_image(&self, id: &str, repaired: &mut Vec<String>) -> Result<()> {
        // The entry is read first, because it exists before and after the header.
        let (entry, location) = (self.directory().find_id(id).await?, self.location(id));
        let Some((header, _)) = location.try_read().await? else { return Ok(()) };
        let name = entry.as_ref().map_or_else(|| format!("recovered-{id}"), |entry| entry.name.clone());
        let spec = self.spec(&name);
        if entry.is_none() {
            self.directory().change(&DirectoryChange::Add { name, id: id.to_owned() }).await?;
            repaired.push(format!("an image of {} bytes had lost its name, and is now `{spec}`", header.size));
        }
        let is_partial = location.map().has_lost_omap().await?;
        if header.stage != Stage::Ready {
            return if is_partial { location.map().accept_lost_omap().await } else { Ok(()) };
        }
        if is_partial || if_exists(location.map().operate(OpBuilder::new().stat()).await)?.is_none() {
            rebuild_object_map(&location, &header, is_partial).await?;
            repaired.push(format!("rebuilt the object map of `{spec}`"));
        }
        if relink_to_parent(&location, &header).await? {
            repaired.push(format!("linked the clone `{spec}` to its parent again"));
        }
        Ok(())
    }
}

/// A listed image has two equal entries. Restores each from the other.
async fn complete_directory(directory: &Object) -> Result<()> {
    let remaining = directory.remaining_omap().await?;
    for record in remaining.values() {
        let Entry { name, id, trash: None, .. } = Entry::decode(record)? else { continue };
        for key in [format!("{NAME_PREFIX}{name}"), format!("{ID_PREFIX}{id}")].map(String::into_bytes) {
            if !remaining.contains_key(&key) {
                directory.operate(while_partial().omap_set([(key, record.clone())].into())).await?;
            }
        }
    }
    Ok(())
}

/// Begins a write that fails if another repair has ended meanwhile.
fn while_partial() -> OpBuilder {
    OpBuilder::new().compare_xattr(LOST_OMAP_XATTR, client::Comparison::NotEqual, "").full_try()
}

/// Restores a clone's link if its parent counts more clones than it lists. Without the link, the count never falls.
async fn relink_to_parent(location: &Location, header: &Header) -> Result<bool> {
    let Some(parent) = header.live_parent() else { return Ok(false) };
    let link = ChildLink { snapshot: parent.snapshot, child: location.image.clone() };
    let parent = Location::find(location.cluster(), &parent.image).await?;
    let Some(stat) = if_exists(parent.header().operate(OpBuilder::new().stat()).await)? else { return Ok(false) };
    let (snapshots, links) = (parent.read().await?.0.snapshots, parent.child_links().await?);
    let counted = snapshots.iter().find(|snapshot| snapshot.id == link.snapshot).map_or(0, |found| found.children);
    if links.contains(&link) || links.iter().filter(|other| other.snapshot == link.snapshot).count() >= counted as usize
    {
        return Ok(false);
    }
    let write = reserved().assert_version(stat.user_version).omap_set([(link.key(), encode_json(&link))].into());
    Ok(parent.header().operate(write).await.map(|_| true)?)
}

/// Marks every object that exists, has a clone or may be lost as changed in every generation. A partial map keeps
/// its remaining pages.
async fn rebuild_object_map(location: &Location, header: &Header, is_partial: bool) -> Result<()> {
    let size = header.snapshots.iter().map(|snapshot| snapshot.size).fold(header.size, u64::max);
    let objects = Layout { order: header.order }.objects(&(0..size));
    if objects.end > OBJECTS_MAX {
        return Err(Error::invalid(format!(
            "cannot rebuild an object map of {} objects: expected at most {OBJECTS_MAX}",
            objects.end
        )));
    }
    let data = &location.data_pool(header).await?;
    let probe = |index| async move {
        let object = location.data_object(data, index);
        match object.clones().await {
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => {
                Ok(loss_of(&object).map(|_| index))
            }
            outcome => outcome.map(|_| Some(index)),
        }
    };
    let remaining = if is_partial { location.map().remaining_omap().await? } else { BTreeMap::new() };
    let unknown: Vec<u64> =
        objects.filter(|index| !remaining.contains_key(&page_key(index / OBJECTS_PER_PAGE))).collect();
    let mut pages = BTreeMap::<u64, Page>::new();
    for index in for_each(unknown, probe).await?.into_iter().flatten() {
        for generation in header.snapshots.iter().map(|snapshot| snapshot.id.0).chain([0, header.sequence]) {
            pages.entry(index / OBJECTS_PER_PAGE).or_default().mark(index, Mark::Changed(generation));
        }
    }
    let pages: Vec<(Vec<u8>, Bytes)> = pages.iter().map(|(number, page)| (page_key(*number), page.encode())).collect();
    // One operation, because a partial map would hide data from exports and backups.
    let create = if is_partial {
        while_partial().remove_xattr(LOST_OMAP_XATTR)
    } else {
        OpBuilder::new().create_exclusive().full_try()
    };
    let write =
        pages.chunks(PAGE_KEYS as usize).fold(create, |write, pages| write.omap_set(pages.iter().cloned().collect()));
    Ok(location.map().operate(write).await.map(drop)?)
}
