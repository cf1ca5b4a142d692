//! The pools whose S3 uploads go to the replicated data pool while they take no writes (decision 0652).

use types::Release;

use crate::{Pool, PublishedMap};

impl Pool {
    /// The application and the key that mark the erasure-coded pools of `protection set --erasure`.
    pub const S3_STAGE_KEY: (&str, &str) = ("rgw", "protection");
}

impl PublishedMap {
    /// Whether only S3 gateways use the pool, and store new data in another while it [blocks](Self::blocks_writes).
    pub fn has_s3_fallback(&self, pool: &Pool) -> bool {
        let (application, key) = Pool::S3_STAGE_KEY;
        pool.erasure().is_some()
            && pool.applications.len() == 1
            && pool.applications.get(application).is_some_and(|settings| settings.contains_key(key))
            && self.daemons_support(Release::SIXTH)
    }

    /// Whether a PG of the pool has too few acting OSDs for writes. This maps all PGs of the pool.
    pub fn blocks_writes(&self, pool: &Pool) -> bool {
        let mut placer = self.placer();
        pool.pgs().any(|pg| placer.place(pg).acting_osds().count() < pool.write_min_size() as usize)
    }
}
