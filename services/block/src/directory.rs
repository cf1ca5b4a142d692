//! Reads and changes of a namespace's directory object.

use client::{
    Error, Object, OpBuilder, Pool, Result, SubOpResult,
    classes::rbd::{DirectoryChange, Entry, ID_PREFIX, TRASH_PREFIX},
};

use crate::{
    location::{call_once, check_not_lost, if_exists, list_omap, reserved, unexpected_reply},
    outcomes::resolve,
};

#[derive(Debug, Clone)]
pub(crate) struct Directory(pub Object);

impl Directory {
    /// The directory of the pool handle's namespace.
    pub fn of(pool: &Pool) -> Self {
        Self(pool.object("rbd_directory"))
    }

    pub async fn exists(&self) -> Result<bool> {
        let found = if_exists(self.0.operate(OpBuilder::new().stat()).await)?;
        check_not_lost(&self.0).await.map(|()| found.is_some())
    }

    pub async fn change(&self, change: &DirectoryChange) -> Result<()> {
        self.submit(reserved(), change).await
    }

    /// Appends the change to `operation`, and runs it.
    pub async fn submit(&self, operation: OpBuilder, change: &DirectoryChange) -> Result<()> {
        let has_taken_effect = || async {
            Ok(match change {
                DirectoryChange::Add { id, .. } => self.find_id(id).await?.is_some(),
                DirectoryChange::Trash { id, deleted_ms, .. } => {
                    let trashed = self.find(TRASH_PREFIX, id).await?.and_then(|entry| entry.trash);
                    trashed.is_some_and(|trashed| trashed.deleted_ms == *deleted_ms)
                }
                DirectoryChange::Restore { id, .. } => self.find(ID_PREFIX, id).await?.is_some(),
                DirectoryChange::Rename { .. } => {
                    return Err(Error::internal("the change does not identify its image"));
                }
                DirectoryChange::Remove(_) | DirectoryChange::SetRemoving { .. } | DirectoryChange::Destroy => false,
            })
        };
        resolve(|| call_once(&self.0, operation.clone(), "directory_change", change), has_taken_effect).await
    }

    /// Renames the image that has this id and the name `from`.
    pub async fn rename(&self, id: &str, from: &str, to: &str) -> Result<()> {
        let change = DirectoryChange::Rename { from: from.to_owned(), to: to.to_owned() };
        let has_taken_effect = || async {
            match self.find(ID_PREFIX, id).await? {
                Some(entry) if entry.name == to || entry.name == from => Ok(entry.name == to),
                _ => Err(Error::not_found("another client has renamed or removed the image")),
            }
        };
        resolve(|| call_once(&self.0, reserved(), "directory_change", &change), has_taken_effect).await
    }

    pub async fn list(&self, prefix: &str) -> Result<Vec<Entry>> {
        let entries = list_omap(&self.0, prefix).await?;
        check_not_lost(&self.0).await?;
        entries.values().map(|bytes| Entry::decode(bytes)).collect()
    }

    pub async fn find(&self, prefix: &str, rest: &str) -> Result<Option<Entry>> {
        self.find_any(vec![format!("{prefix}{rest}")]).await
    }

    /// Finds a listed image or an image in the trash.
    pub async fn find_id(&self, id: &str) -> Result<Option<Entry>> {
        self.find_any(vec![format!("{ID_PREFIX}{id}"), format!("{TRASH_PREFIX}{id}")]).await
    }

    async fn find_any(&self, keys: Vec<String>) -> Result<Option<Entry>> {
        let Some(reply) = if_exists(self.0.operate(OpBuilder::new().omap_get_keys(keys)).await)? else {
            return check_not_lost(&self.0).await.map(|()| None);
        };
        let [SubOpResult::Omap(page)] = &reply.results[..] else { return Err(unexpected_reply()) };
        page.entries.first().map(|(_, bytes)| Entry::decode(bytes)).transpose()
    }
}
