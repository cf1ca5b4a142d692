//! What the map records about an erasure-coded pool besides k and m.
//!
//! Readers of every release decode erasure-coded pools, but they accept no new field in a pool's record and no
//! `min_size` below k + 1. The stripe unit, the matrix, the profile's name and a lowered `min_size` are therefore pool
//! options, which every reader keeps.

use types::{Error, Result, limits};

use crate::{Pool, PoolKind};

const PROFILE: &str = "erasure_code_profile";
const STRIPE_UNIT: &str = "erasure_stripe_unit";
const MATRIX: &str = "erasure_matrix";
/// Present if the operator lowered `min_size` to k.
const WRITES_WITH_K: &str = "erasure_min_size_k";

/// The only matrix: a Vandermonde matrix over GF(2^8), made systematic.
pub const ERASURE_MATRIX: &str = "systematic_vandermonde";
/// The stripe unit of a profile that sets none.
pub const STRIPE_UNIT_DEFAULT: u32 = 16 << 10;

/// The code and stripe geometry of a pool. It is fixed when the pool is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErasureLayout {
    /// k.
    pub data_shards: u32,
    /// m.
    pub parity_shards: u32,
    /// Consecutive bytes of an object that lie in one shard.
    pub stripe_unit: u32,
}

impl ErasureLayout {
    /// Refuses a layout that OSDs cannot serve.
    ///
    /// # Errors
    /// `Invalid`, with the offending value and its range.
    pub fn check(self) -> Result<()> {
        let counts = [
            ("k", self.data_shards, limits::ERASURE_DATA_SHARDS),
            ("m", self.parity_shards, limits::ERASURE_PARITY_SHARDS),
        ];
        if let Some((name, value, range)) = counts.into_iter().find(|(_, value, range)| !range.contains(value)) {
            let (least, most) = range.into_inner();
            return Err(Error::invalid(format!(
                "invalid {name} `{value}`: expected an integer from {least} to {most}"
            )));
        }
        let (least, most) = limits::ERASURE_STRIPE_UNIT_BYTES.into_inner();
        if !(least..=most).contains(&self.stripe_unit) || !self.stripe_unit.is_multiple_of(least) {
            return Err(Error::invalid(format!(
                "invalid stripe_unit `{}`: expected a multiple of {least} up to {most}",
                self.stripe_unit
            )));
        }
        Ok(())
    }
}

impl Pool {
    /// The layout of an erasure-coded pool; `None` for a replicated pool.
    pub fn erasure(&self) -> Option<ErasureLayout> {
        let PoolKind::Erasure { data_shards, parity_shards } = self.kind else { return None };
        let stripe_unit = self.options.get(STRIPE_UNIT).and_then(|text| text.parse().ok());
        Some(ErasureLayout { data_shards, parity_shards, stripe_unit: stripe_unit.unwrap_or(STRIPE_UNIT_DEFAULT) })
    }

    /// This pool as an erasure-coded one, with `size` k + m and `min_size` k + 1.
    #[must_use]
    pub fn with_erasure(mut self, layout: ErasureLayout, profile: &str) -> Self {
        let ErasureLayout { data_shards, parity_shards, stripe_unit } = layout;
        self.kind = PoolKind::Erasure { data_shards, parity_shards };
        (self.size, self.min_size) = (data_shards + parity_shards, data_shards + 1);
        let options = [(PROFILE, profile), (STRIPE_UNIT, &stripe_unit.to_string()), (MATRIX, ERASURE_MATRIX)];
        self.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
        self
    }

    /// The name of the profile that the pool was created from.
    pub fn erasure_profile(&self) -> Option<&str> {
        self.options.get(PROFILE).map(String::as_str)
    }

    /// Whether the OSD at a position of the acting set stores the omap, and so can be primary. In an erasure-coded pool
    /// these are the first m + 1 positions: while k shards are present, the first of them is one of these.
    pub fn holds_omap(&self, position: usize) -> bool {
        match self.kind {
            PoolKind::Replicated => true,
            PoolKind::Erasure { parity_shards, .. } => position <= parity_shards as usize,
        }
    }

    /// The replicas or shards that a PG needs to accept writes: what the operator sees and sets as `min_size`.
    pub fn write_min_size(&self) -> u32 {
        match self.kind {
            PoolKind::Erasure { data_shards, .. } if self.options.contains_key(WRITES_WITH_K) => data_shards,
            _ => self.min_size,
        }
    }

    /// Sets [`Pool::write_min_size`]. In an erasure-coded pool it must be at least k.
    pub fn set_write_min_size(&mut self, min_size: u32) {
        self.options.remove(WRITES_WITH_K);
        self.min_size = min_size;
        if matches!(self.kind, PoolKind::Erasure { data_shards, .. } if data_shards == min_size) {
            self.options.insert(WRITES_WITH_K.to_owned(), "true".to_owned());
            self.min_size += 1;
        }
    }

    /// The replicas or shards that a PG needs to serve reads and to recover.
    pub fn read_min_size(&self) -> u32 {
        match self.kind {
            PoolKind::Replicated => self.min_size,
            PoolKind::Erasure { data_shards, .. } => data_shards,
        }
    }

    /// The number of replicas or shards that together hold each byte once: 1, or k.
    pub fn data_shards(&self) -> u32 {
        match self.kind {
            PoolKind::Replicated => 1,
            PoolKind::Erasure { data_shards, .. } => data_shards,
        }
    }

    /// The raw space that `stored` bytes of large objects take on all OSDs together.
    pub fn raw_bytes(&self, stored: u64) -> u64 {
        scale(stored, self.size, self.data_shards())
    }

    /// The bytes of large objects that fit into `raw` bytes on all OSDs together.
    pub fn stored_bytes(&self, raw: u64) -> u64 {
        scale(raw, self.data_shards(), self.size)
    }

    /// Whether an option is part of the layout, and so is not the operator's to set.
    pub(crate) fn is_erasure_option(name: &str) -> bool {
        [PROFILE, STRIPE_UNIT, MATRIX, WRITES_WITH_K].contains(&name)
    }

    /// Whether OSDs can serve the layout that the options record. Pools of offline tools record none.
    pub(crate) fn has_valid_layout(&self) -> bool {
        let Some(unit) = self.options.get(STRIPE_UNIT) else { return true };
        self.erasure().is_some_and(|layout| layout.stripe_unit.to_string() == *unit && layout.check().is_ok())
    }
}

fn scale(bytes: u64, numerator: u32, denominator: u32) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(numerator) / u128::from(denominator.max(1))).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
