//! The steps that retire an OSD, with or without a replacement. Each follows from the current state, so an interrupted
//! retirement continues.
//!
//! If too few OSDs remain, the replica count is lowered as far as the operator's goal allows: to two for `disk`, and to
//! one for `none`. Exit code 4 means that the drain was cancelled or that CRUSH cannot place all replicas without the
//! OSD, and 6 that the remaining OSDs are too small.

/// An OSD that is in the map and is to be retired.
#[derive(Debug, Clone, Copy)]
pub struct Osd {
    /// Whether the map marks the OSD in.
    pub is_in: bool,
    /// Whether the map marks the OSD up.
    pub is_up: bool,
    /// Whether the caller still runs, or would restart, the OSD's process.
    pub has_process: bool,
}

/// What the caller does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Mark the OSD out, which moves its data.
    MarkOut,
    /// Stop the process, once `osd safe-to-destroy` says yes.
    Stop,
    /// Wait until the map marks the OSD down.
    AwaitDown,
    /// Purge the OSD, once `osd safe-to-destroy` says yes. Only then may its device be erased.
    Purge,
}

impl Osd {
    /// Whether the other OSDs must be able to hold all replicas before the drain begins. Draining an OSD that is down
    /// cannot reduce redundancy.
    pub fn needs_room(self) -> bool {
        self.is_up
    }

    /// The next step.
    pub fn next_step(self) -> Step {
        match self {
            Self { is_in: true, .. } => Step::MarkOut,
            Self { has_process: true, .. } => Step::Stop,
            Self { is_up: true, .. } => Step::AwaitDown,
            Self { .. } => Step::Purge,
        }
    }
}

/// Refuses a drain that would never finish, because the remaining OSDs cannot hold all replicas of a pool.
///
/// `placeable` has, for each PG, the number of its `size` replicas or shards that the pool's rule can place on the
/// remaining OSDs that are up. The error calls the drained OSDs `subject`.
pub fn check_placement(
    pool: &str,
    size: u32,
    is_erasure: bool,
    placeable: impl IntoIterator<Item = usize>,
    subject: &str,
) -> Result<(), String> {
    let unit = if is_erasure { "shards" } else { "replicas" };
    match placeable.into_iter().filter(|count| *count < size as usize).count() {
        0 => Ok(()),
        short => Err(format!(
            "without {subject}, the OSDs that are up cannot hold {size} {unit} of {short} PGs in pool {pool}"
        )),
    }
}

/// Refuses a drain whose data would fill the other OSDs beyond the backfillfull ratio even when spread evenly.
///
/// `used_kib` counts all OSDs, and `capacity_kib` those that remain. The error calls the drained OSDs `subject`.
pub fn check_capacity(
    used_kib: u64,
    capacity_kib: u64,
    backfillfull_permille: u64,
    subject: &str,
) -> Result<(), String> {
    let usable = capacity_kib / 1000 * backfillfull_permille;
    // A capacity of 0 means that no statistics have arrived yet.
    if capacity_kib == 0 || used_kib <= usable {
        return Ok(());
    }
    Err(format!(
        "the cluster stores {} MiB, and without {subject} it holds only {} MiB below the backfillfull ratio; add an \
         OSD or delete data first",
        used_kib >> 10,
        usable >> 10
    ))
}
