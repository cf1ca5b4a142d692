//! The space of a simulated device.

use store::{FaultyStore, ObjectStore};
use types::{StoreUsage, Time, Transaction};

/// The size of a finite device. Its last hundredth, which an OSD keeps for writes in flight, fits those of the workload.
const DEVICE_BYTES: u64 = 12 << 20;

/// A device is unlimited, except during a fault.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Space {
    /// Until then the device reports that it is full, but accepts writes.
    pub full_until: Time,
    /// Until `finite_until`, other data takes all but this much of the device.
    limit_bytes: u64,
    finite_until: Time,
}

impl Space {
    /// Leaves this many thousandths of the device free.
    pub fn limit(&mut self, store: &FaultyStore, free_permille: u64, until: Time) {
        self.limit_bytes = store.applied().allocated_bytes() + DEVICE_BYTES * free_permille / 1000;
        self.finite_until = until;
    }

    fn free_bytes(self, store: &FaultyStore, now: Time) -> Option<u64> {
        (now < self.finite_until).then(|| self.limit_bytes.saturating_sub(store.applied().allocated_bytes()))
    }

    /// Whether less is free than the last hundredth, by a margin for the OSD's estimates.
    pub fn is_past_reserve(self, store: &FaultyStore, now: Time) -> bool {
        self.free_bytes(store, now).is_some_and(|free| free < DEVICE_BYTES / 105)
    }

    pub fn usage(self, store: &FaultyStore, now: Time) -> StoreUsage {
        let mut usage = store.usage().expect("the store is open");
        if let Some(free) = self.free_bytes(store, now) {
            (usage.total_bytes, usage.used_bytes) = (DEVICE_BYTES, DEVICE_BYTES.saturating_sub(free));
        }
        if now < self.full_until {
            usage.used_bytes = usage.total_bytes;
        }
        usage
    }

    /// A real OSD stops when a transaction does not fit.
    pub fn assert_fits(self, store: &FaultyStore, now: Time, transaction: &Transaction) {
        let (bytes, free) = (transaction.data_bytes() as u64, self.free_bytes(store, now).unwrap_or(u64::MAX));
        assert!(bytes <= free, "a device overflows: {bytes} bytes are written, and {free} are free");
    }
}
