//! The namespaces of a pool.
//!
//! A namespace exists if its directory object does. The list of names is written first and erased last, so an
//! interrupted creation or removal can be repeated.

use bytes::Bytes;
use client::{
    Error, ErrorKind, Object, OpBuilder, Result,
    classes::rbd::{DirectoryChange, NAME_PREFIX, check_name},
};

use crate::{
    Images,
    directory::Directory,
    location::{ignore_not_found, list_omap},
    outcomes::{repeat, resolve},
};

impl Images {
    /// Creates a namespace in this handle's pool.
    pub async fn namespace_create(&self, name: &str) -> Result<()> {
        check_name("namespace", name)?;
        self.register_namespace(name).await?;
        let directory = Directory::of(&self.pool.namespace(name));
        let create = || async { Ok(directory.0.update().create_exclusive().full_try().run().await.map(drop)?) };
        match resolve(create, || directory.exists()).await {
            Err(error) if error.kind == ErrorKind::Exists => {
                Err(Error::exists(format!("namespace `{name}` already exists in pool `{}`", self.pool.name())))
            }
            created => created,
        }
    }

    /// Lists the namespaces of this handle's pool by name, without the default one.
    pub async fn namespace_list(&self) -> Result<Vec<String>> {
        Ok(list_omap(&self.namespaces(), NAME_PREFIX).await?.into_keys().collect())
    }

    /// Removes a namespace of this handle's pool. Fails with `NotEmpty` while it has images, also in its trash.
    pub async fn namespace_remove(&self, name: &str) -> Result<()> {
        check_name("namespace", name)?;
        if !self.namespace_list().await?.iter().any(|known| known == name) {
            return Err(self.no_namespace(name));
        }
        ignore_not_found(Directory::of(&self.pool.namespace(name)).change(&DirectoryChange::Destroy).await)?;
        Ok(repeat(&self.namespaces(), OpBuilder::new().omap_remove([key(name)])).await.map(drop)?)
    }

    /// Adds a name to the list of namespaces.
    pub(super) async fn register_namespace(&self, name: &str) -> Result<()> {
        repeat(&self.namespaces(), OpBuilder::new().omap_set([(key(name), Bytes::new())].into()).full_try()).await?;
        Ok(())
    }

    pub(super) fn no_namespace(&self, name: &str) -> Error {
        Error::not_found(format!("namespace `{name}` does not exist in pool `{}`", self.pool.name()))
    }

    fn namespaces(&self) -> Object {
        self.pool.namespace("").object("rbd_namespace")
    }
}

fn key(name: &str) -> Vec<u8> {
    format!("{NAME_PREFIX}{name}").into_bytes()
}
