//! Instructions that one 4 KiB overwrite costs, from submit to write-back, on one thread.

use tests_kit::{can_count_instructions, count_instructions, expect_instructions};

/// Transactions of one run: beyond the first checkpoint, so that write-back is in it.
const TRANSACTIONS: u64 = 8000;

/// Mode of the example `steps`, and instructions per transaction as recorded on x86_64 with AVX2.
///
/// `memory`: the engine over maps in memory. `rocks`: over the real database, its own threads left out.
const RECORDED: [(&str, u64); 2] = [("memory", 27_182), ("rocks", 33_499)];

#[test]
fn a_small_overwrite_costs_no_more_instructions_than_recorded() {
    if !can_count_instructions() {
        return;
    }
    for (mode, recorded) in RECORDED {
        let all = count_instructions("steps", &[mode, &TRANSACTIONS.to_string()], Some("*bench::steps::overwrite*"));
        expect_instructions(mode, all / TRANSACTIONS, recorded);
    }
}
