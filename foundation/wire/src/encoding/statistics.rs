//! Tags of reports and of the manager's digest.

use super::field::{newtype, record};
use crate::{
    ClusterDigest, CopyProgress, IoCounters, OsdStatistics, OverduePgs, PgStateFlags, PgStatistics, SlowOsd,
    StatisticsReport,
};

newtype!(PgStateFlags);
record!(IoCounters {
    1 read_ops, 2 read_bytes, 3 write_ops, 4 write_bytes, 5 recovered_objects, 6 recovered_bytes,
});
record!(PgStatistics {
    1 pg, 2 state, 3 epoch, 4 last_update, 5 up, 6 acting, 7 objects, 8 bytes, 9 degraded_copies, 10 misplaced_copies,
    11 unfound_objects, 12 last_epoch_clean, 13 io, 60 scrub, 80 left_bytes,
});
record!(OsdStatistics {
    1 osd, 2 usage, 3 pgs, 4 commit_latency_microseconds, 5 slow_ops, 80 recovered_bytes, 81 device_cost_microseconds,
    110 refused_connections,
});
record!(StatisticsReport { 1 osd, 2 pgs, 3 store });
record!(SlowOsd { 1 osd, 2 cost_microseconds, 3 usual_microseconds });
record!(OverduePgs { 1 count, 2 listed });
record!(CopyProgress { 1 left_bytes, 2 copied_bytes, 3 seconds });
record!(ClusterDigest {
    1 osds, 2 pools, 3 pg_states, 4 pgs_not_clean, 5 rates, 6 degraded_copies, 7 misplaced_copies, 8 copies,
    9 unfound_objects, 60 scrub_errors, 80 copying, 81 slow_osds, 130 not_scrubbed, 131 not_deep_scrubbed,
});
