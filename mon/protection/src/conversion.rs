//! The erasure-coded pools that ika creates for S3 data, and how far the data has moved (decision 0550).
//!
//! The stage is the value of the key `protection` of the pool's application `rgw`. The monitors begin a move, and
//! a job performs it and records its end.

use map::Pool;

/// The replicated pool in which gateways store object data at first.
pub const S3_DATA_POOL: &str = ".s3.data";

/// What an erasure-coded pool that ika manages is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// The S3 data is moving into the pool.
    Filling,
    /// The pool has the S3 data.
    Active,
    /// The S3 data is moving out of the pool.
    Draining,
    /// No storage class uses the pool. The monitors remove it once it is empty.
    Retired,
}

impl Stage {
    /// The application whose metadata has the stage.
    pub const APPLICATION: &str = Pool::S3_STAGE_KEY.0;
    /// The key in that metadata.
    pub const KEY: &str = Pool::S3_STAGE_KEY.1;

    /// `None` for every pool other than those that `protection set --erasure` has created.
    pub fn of(pool: &Pool) -> Option<Self> {
        let stored = pool.applications.get(Self::APPLICATION)?.get(Self::KEY)?;
        let stages = [Self::Filling, Self::Active, Self::Draining, Self::Retired];
        stages.into_iter().find(|stage| stage.name() == stored && pool.erasure().is_some())
    }

    /// The stored value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Filling => "filling",
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Retired => "retired",
        }
    }

    /// Whether the pool receives the new S3 data.
    pub fn is_target(self) -> bool {
        matches!(self, Self::Filling | Self::Active)
    }

    /// Whether a move is unfinished.
    pub fn is_moving(self) -> bool {
        matches!(self, Self::Filling | Self::Draining)
    }
}
