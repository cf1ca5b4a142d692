//! Rebuilds the directories and object maps of a pool from the headers and the data that are left (decision 0630).
//!
//! Only missing objects and entries are written, so a repair is safe beside clients and can be repeated.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    Error, ErrorKind, OpBuilder, Result,
    classes::rbd::{DirectoryChange, Header, Mark, OBJECTS_PER_PAGE, Page, Stage, page_key},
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
            let known = self.namespace_list().await?.into_iter().chain([String::new()]);
            let mut namespaces: BTreeMap<String, Vec<String>> = known.map(|name| (name, Vec::new())).collect();
            let (mut objects, mut report) = (self.pool.objects_of_all_namespaces(), PoolRepair::default());
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            while let Some(object) = objects.try_next().await? {
                let id = object.name.strip_prefix(b"rbd_header.").map(text);
                if id.is_some() || object.name == self.directory().0.name().name {
                    namespaces.entry(text(&object.namespace)).or_default().extend(id);
                }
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
        if header.stage == Stage::Ready && if_exists(location.map().operate(OpBuilder::new().stat()).await)?.is_none() {
            rebuild_object_map(&location, &header).await?;
            repaired.push(format!("rebuilt the object map of `{spec}`"));
        }
        Ok(())
    }
}

/// Marks every object that exists, has a clone or may be lost as changed in every generation.
async fn rebuild_object_map(location: &Location, header: &Header) -> Result<()> {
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
    let mut pages = BTreeMap::<u64, Page>::new();
    for index in for_each(objects, probe).await?.into_iter().flatten() {
        for generation in header.snapshots.iter().map(|snapshot| snapshot.id.0).chain([0, header.sequence]) {
            pages.entry(index / OBJECTS_PER_PAGE).or_default().mark(index, Mark::Changed(generation));
        }
    }
    let pages: Vec<(Vec<u8>, Bytes)> = pages.iter().map(|(number, page)| (page_key(*number), page.encode())).collect();
    // One operation, because a partial map would hide data from exports and backups.
    let create = OpBuilder::new().create_exclusive().full_try();
    let write =
        pages.chunks(PAGE_KEYS as usize).fold(create, |write, pages| write.omap_set(pages.iter().cloned().collect()));
    Ok(location.map().operate(write).await.map(drop)?)
}
