//! Reads and changes of a namespace's directory object.

use client::{
    Object, OpBuilder, Pool, Result, SubOpResult,
    classes::rbd::{DirectoryChange, Entry, ID_PREFIX, TRASH_PREFIX},
};

use crate::location::{call, check_not_lost, if_exists, list_omap, reserved, unexpected_reply};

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
        call(&self.0, reserved(), "directory_change", change).await.map(drop)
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
