//! Instructions that one small operation costs in a cluster of three OSDs over stores in memory: the client, the sessions and
//! all three OSDs together, without the kernel.
//!
//! All are on one thread and their clock stands still, so neither the order of threads nor heartbeats are in the count (decision 0141).

mod clock;
mod cluster;

use futures::{StreamExt, stream};
use tests_kit::{case_to_count, count_instructions, counted, expect_instructions};
use tokio::{runtime, task::LocalSet};

/// Instructions per operation as recorded on x86_64 with AVX2.
const RECORDED: [(&str, u64); 2] = [("write", 193_900), ("read", 55_300)];

static BLOCK: [u8; 4096] = [0x5a; 4096];
const OBJECTS: u64 = 64;
const IN_FLIGHT: usize = 32;
const OPERATIONS: u64 = 2000;
/// Writes before those, after which every object is there and buffers have their sizes.
const FIRST_WRITES: u64 = 256;

#[test]
fn a_small_operation_costs_no_more_instructions_than_recorded() {
    if let Some(what) = case_to_count() {
        return run(&what);
    }
    for (what, recorded) in RECORDED {
        let Some(all) = count_instructions(what) else { return };
        expect_instructions(what, all / OPERATIONS, recorded);
    }
}

fn run(what: &str) {
    clock::stop();
    let runtime = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let daemons = LocalSet::new();
    let ready = clock::run_during(async {
        let pool = cluster::start().await.expect("the cluster starts");
        load(&pool, "write", FIRST_WRITES).await;
        pool
    });
    let pool = daemons.block_on(&runtime, ready);
    counted(&mut || daemons.block_on(&runtime, load(&pool, what, OPERATIONS)));
}

async fn load(pool: &client::Pool, what: &str, count: u64) {
    let operate = async |index: u64| {
        let object = pool.object((index % OBJECTS).to_string());
        match what {
            "write" => object.write_full(&BLOCK[..]).await.expect("written"),
            _ => assert_eq!(object.read(0..4096).await.expect("read").len(), BLOCK.len()),
        }
    };
    stream::iter(0..count).for_each_concurrent(IN_FLIGHT, operate).await;
}
