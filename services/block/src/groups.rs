//! Groups of images whose snapshots are taken at one instant: creation, names and membership.
//!
//! A group's record changes by compare-and-swap. An image is linked to the group before the record lists it, and a link
//! that the record does not confirm is void, so a crash leaves nothing to clean up.

mod record;
mod snapshots;

use bytes::Bytes;
use client::{
    Comparison, Error, ErrorCode, Object, Pool, Result,
    classes::{
        decode_json, encode_json,
        rbd::{ImageRef, check_name},
    },
};
use platform::random_number;
pub use record::GroupSnapshot;
use record::{Link, Record};
pub(crate) use snapshots::snapshot_together;

use crate::{
    Image, ImageSpec, Images,
    directory::Directory,
    features::require_fourth_release,
    location::{Location, list_omap, pool_by_id, reserved, unless_pool_is_gone},
    outcomes::repeat,
};

/// Images of a group, including former ones while it has snapshots. A snapshot pauses all members.
const IMAGES_MAX: usize = 64;
const LINK_KEY: &str = "group";

/// A group of images, which may be in different pools.
#[derive(Debug, Clone)]
pub struct Group {
    /// With the namespace applied.
    pool: Pool,
    namespace: String,
    name: String,
}

impl Images {
    /// The group of this name in the handle's pool and namespace. It does not have to exist.
    pub fn group(&self, name: &str) -> Result<Group> {
        check_name("group", name)?;
        Ok(Group { pool: self.pool.clone(), namespace: self.namespace().to_owned(), name: name.to_owned() })
    }

    /// Lists the groups by name.
    pub async fn groups(&self) -> Result<Vec<String>> {
        Ok(list_omap(&directory(&self.pool), "").await?.into_keys().collect())
    }

    /// The id of a listed image.
    pub async fn id_of(&self, name: &str) -> Result<String> {
        Ok(self.entry(name).await?.id)
    }
}

impl Image {
    /// The group that the image belongs to.
    pub async fn group(&self) -> Result<Option<Group>> {
        Group::of(&self.session.location).await
    }
}

impl Group {
    pub(crate) async fn of(image: &Location) -> Result<Option<Self>> {
        let Some(link) = image.header().omap_values([LINK_KEY]).await?.into_values().next() else { return Ok(None) };
        let Link { pool, namespace, id } = decode_json(&link)?;
        let Some(pool) = unless_pool_is_gone(pool_by_id(image.cluster(), pool).await)? else { return Ok(None) };
        let pool = pool.namespace(&namespace);
        for (name, bytes) in list_omap(&directory(&pool), "").await? {
            let record = Record::decode(&bytes)?;
            if record.id == id && record.members.contains(&image.image) {
                return Ok(Some(Self { pool, namespace, name }));
            }
        }
        Ok(None)
    }

    /// The group's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The pool that stores the group.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Creates the group without members.
    pub async fn create(&self) -> Result<()> {
        require_fourth_release(self.pool.cluster(), "a group").await?;
        repeat(&directory(&self.pool), reserved().create()).await?;
        let is_created = self.swap(&[(&self.name, None, Some(&Record::new(random_number()?)))]).await?;
        if is_created { Ok(()) } else { Err(already_exists(&self.name)) }
    }

    /// Renames the group within its pool and namespace.
    pub async fn rename(&self, name: &str) -> Result<()> {
        check_name("group", name)?;
        loop {
            let record = self.load().await?;
            if self.find(name).await?.is_some() {
                return Err(already_exists(name));
            }
            if self.swap(&[(&self.name, Some(&record), None), (name, None, Some(&record))]).await? {
                return Ok(());
            }
        }
    }

    /// Removes the group and its snapshots. The images stay.
    pub async fn remove(&self) -> Result<()> {
        loop {
            let record = self.load().await?;
            match record.snapshots.first() {
                Some(snapshot) => self.snapshot_remove(&snapshot.name).await?,
                None if self.swap(&[(&self.name, Some(&record), None)]).await? => return Ok(()),
                None => {}
            }
        }
    }

    /// Adds the image with this id. An image belongs to at most one group, and cannot be removed meanwhile.
    pub async fn add_image(&self, images: &Images, id: &str) -> Result<()> {
        let image = images.location(id);
        let link = Link { pool: self.pool.id(), namespace: self.namespace.clone(), id: self.load().await?.id };
        if let Some(group) = Self::of(&image).await? {
            return Err(Error::exists(format!("the image already belongs to group `{}`", group.name)));
        }
        repeat(&image.header(), reserved().assert_exists().omap_set([(LINK_KEY.into(), encode_json(&link))].into()))
            .await?;
        self.update(|record| {
            record.former_members.retain(|member| *member != image.image);
            record.members.retain(|member| *member != image.image);
            if record.members.len() + record.former_members.len() >= IMAGES_MAX {
                return Err(Error::coded(ErrorCode::TooLarge, format!("a group has at most {IMAGES_MAX} images")));
            }
            record.members.push(image.image.clone());
            Ok(())
        })
        .await
    }

    /// Takes the image with this id out of the group. It keeps its parts of the group's snapshots.
    pub async fn remove_image(&self, images: &Images, id: &str) -> Result<()> {
        let image = images.location(id).image;
        self.update(|record| {
            let position = record.members.iter().position(|member| *member == image);
            let position =
                position.ok_or_else(|| Error::not_found(format!("the image is not in group `{}`", self.name)))?;
            record.former_members.push(record.members.remove(position));
            Ok(())
        })
        .await
    }

    /// The members, in the order in which they were added, without those whose pool has been deleted.
    pub async fn images(&self) -> Result<Vec<ImageSpec>> {
        let mut specs = Vec::new();
        for member in self.load().await?.members {
            specs.extend(self.locate(&member).await?.map(|(_, spec)| spec));
        }
        Ok(specs)
    }

    /// `None` if the image or its pool has been removed.
    async fn locate(&self, image: &ImageRef) -> Result<Option<(Location, ImageSpec)>> {
        let Some(location) = unless_pool_is_gone(Location::find(self.pool.cluster(), image).await)? else {
            return Ok(None);
        };
        let (pool, namespace) = (location.pool.name().to_owned(), image.namespace.clone());
        let entry = Directory::of(&location.pool).find_id(&image.id).await?;
        Ok(entry.map(|entry| (location, ImageSpec { pool, namespace, image: entry.name, snapshot: None })))
    }

    async fn find(&self, name: &str) -> Result<Option<Record>> {
        list_omap(&directory(&self.pool), name).await?.get("").map(Record::decode).transpose()
    }

    async fn load(&self) -> Result<Record> {
        self.find(&self.name).await?.ok_or_else(|| Error::not_found(format!("group `{}` does not exist", self.name)))
    }

    async fn update<T>(&self, change: impl Fn(&mut Record) -> Result<T>) -> Result<T> {
        loop {
            let old = self.load().await?;
            let mut new = old.clone();
            let result = change(&mut new)?;
            if new.snapshots.is_empty() {
                new.former_members.clear();
            }
            if self.swap(&[(&self.name, Some(&old), Some(&new))]).await? {
                return Ok(result);
            }
        }
    }

    /// Atomically applies changes of the form (name, old, new). Returns false if a stored record is not the old one.
    async fn swap(&self, changes: &[(&str, Option<&Record>, Option<&Record>)]) -> Result<bool> {
        let mut operation = reserved();
        for &(name, old, _) in changes {
            operation = operation.compare_omap(name, Comparison::Equal, old.map_or_else(Bytes::new, encode_json));
        }
        for &(name, _, new) in changes {
            operation = match new {
                Some(record) => operation.omap_set([(name.into(), encode_json(record))].into()),
                None => operation.omap_remove([name]),
            };
        }
        match repeat(&directory(&self.pool), operation).await {
            Ok(_) => return Ok(true),
            Err(failure) if failure.error.code() == Some(ErrorCode::CompareFailed) => {}
            Err(failure) => return Err(failure.error),
        }
        // The conflict may be with an earlier attempt of this swap.
        for &(name, _, new) in changes {
            if self.find(name).await?.as_ref() != new {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn directory(pool: &Pool) -> Object {
    pool.object("rbd_groups")
}

fn already_exists(name: &str) -> Error {
    Error::exists(format!("group `{name}` already exists"))
}
