//! Compacts the store's database after much omap data has been removed.
//!
//! RocksDB drops removed values only in the compactions that later writes cause. Its count of tombstones cannot serve
//! as the trigger, because trimming the PG logs makes tombstones all the time.

use std::time::Duration;

use store::ObjectStore;
use telemetry::clock::boot_clock_now;
use types::{Result, Time};

/// Less removed data than this is left to RocksDB.
const REMOVED_BYTES_MIN: u64 = 4 << 20;
/// A compaction may rewrite the whole database, so the removed data must be one part in this many of its size.
const DATABASE_SHARE: u64 = 4;
/// The pause after a step, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Compactor {
    /// The most omap data since the last compaction began.
    peak_bytes: u64,
    /// Where the running compaction continues.
    next_key: Option<Vec<u8>>,
    paused_until: Time,
}

impl Compactor {
    /// Notes the omap data of all PGs, and takes one step of a compaction if one is due. Blocks.
    pub fn advance(&mut self, store: &dyn ObjectStore, omap_bytes: u64) {
        self.peak_bytes = self.peak_bytes.max(omap_bytes);
        let begun = boot_clock_now();
        if begun < self.paused_until {
            return;
        }
        let stepped = self.step(omap_bytes, || Ok(store.usage()?.metadata_bytes), |from| store.compact(from));
        let now = boot_clock_now();
        self.paused_until = now + now.since(begun) * PAUSE_FACTOR;
        if let Err(error) = stepped {
            tracing::warn!(%error, "cannot compact the database");
            self.paused_until = now + PAUSE_AFTER_ERROR;
        }
    }

    fn step(
        &mut self,
        omap_bytes: u64,
        database_bytes: impl FnOnce() -> Result<u64>,
        compact: impl FnOnce(&[u8]) -> Result<Option<Vec<u8>>>,
    ) -> Result<()> {
        let removed = self.peak_bytes.saturating_sub(omap_bytes);
        if self.next_key.is_none() && removed >= REMOVED_BYTES_MIN && removed >= database_bytes()? / DATABASE_SHARE {
            tracing::info!(removed_bytes = removed, "compacting the database");
            (self.peak_bytes, self.next_key) = (omap_bytes, Some(Vec::new()));
        }
        if let Some(from) = &self.next_key {
            self.next_key = compact(from)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use types::Error;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Steps with a database of 100 MiB whose compaction has this outcome. Returns the key at which it was compacted.
    fn step(compactor: &mut Compactor, omap_mib: u64, outcome: Result<Option<&str>>) -> Option<String> {
        let (mut compacted, is_ok) = (None, outcome.is_ok());
        let compact = |from: &[u8]| {
            compacted = Some(String::from_utf8_lossy(from).into_owned());
            outcome.map(|next| next.map(Vec::from))
        };
        assert_eq!(compactor.step(omap_mib * MIB, || Ok(100 * MIB), compact).is_ok(), is_ok);
        compacted
    }

    #[test]
    fn a_compaction_starts_once_a_quarter_of_the_database_is_removed_and_resumes_after_an_error() {
        let compactor = &mut Compactor { peak_bytes: 80 * MIB, ..Compactor::default() };
        assert_eq!(step(compactor, 56, Ok(None)), None);
        assert_eq!(step(compactor, 55, Ok(Some("m"))).as_deref(), Some(""));
        assert_eq!(step(compactor, 55, Err(Error::full("no room"))).as_deref(), Some("m"));
        assert_eq!(step(compactor, 20, Ok(None)).as_deref(), Some("m"));
        // The first compaction may have passed the keys that were removed while it ran.
        assert_eq!(step(compactor, 20, Ok(None)).as_deref(), Some(""));
        assert_eq!(step(compactor, 0, Ok(None)), None);
    }
}
