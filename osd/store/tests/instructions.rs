//! Instructions that one 4 KiB overwrite costs, from submit to write-back, on one thread.

use std::sync::Arc;

use store::{KeyValue, MemoryKeyValue, RocksKeyValue, bench_steps};
use tests_kit::{case_to_count, count_instructions, counted, expect_instructions};

/// Transactions of one run: beyond the first checkpoint, so that write-back is in it.
const TRANSACTIONS: u64 = 8000;
/// Transactions in each journal group.
const DEPTH: u64 = 32;
/// Memory of the database.
const DATABASE_BYTES: usize = 128 << 20;

/// Instructions per transaction as recorded on x86_64 with AVX2.
///
/// `memory`: the engine over maps in memory. `rocks`: over the real database, its own threads left out.
const RECORDED: [(&str, u64); 2] = [("memory", 37_079), ("rocks", 41_907)];

#[test]
fn a_small_overwrite_costs_no_more_instructions_than_recorded() {
    if let Some(mode) = case_to_count() {
        return run(&mode);
    }
    for (mode, recorded) in RECORDED {
        let Some(all) = count_instructions(mode) else { return };
        expect_instructions(mode, all / TRANSACTIONS, recorded);
    }
}

fn run(mode: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let keys: Arc<dyn KeyValue> = match mode {
        "memory" => Arc::new(MemoryKeyValue::new()),
        _ => Arc::new(RocksKeyValue::create(&folder.path().join("db"), DATABASE_BYTES).expect("a database")),
    };
    let overwrite = bench_steps(keys, TRANSACTIONS, DEPTH).expect("a store with objects");
    counted(&mut || overwrite().expect("all are committed"));
}
