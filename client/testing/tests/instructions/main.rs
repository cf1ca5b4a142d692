//! Instructions that one small operation costs in a cluster of three OSDs over stores in memory: the client, the sessions and
//! all three OSDs together, without the kernel.
//!
//! All are on one thread and their clock stands still, so neither the order of threads nor heartbeats are in the count (decision 0141).

mod clock;
mod cluster;

use futures::{StreamExt, stream};
use tests_kit::{case_to_count, count_instructions, counted, expect_instructions};
use tokio::{runtime, task::LocalSet};

/// Loads, and their instructions per operation as recorded on x86_64 with AVX2.
///
/// Those on one object show work that grows with the operations before it in the object's queue. They run
/// only in a long run.
const RECORDED: [(Load, u64); 4] = [
    (Load { work: Work::Write, objects: 64, in_flight: 32 }, 135_900),
    (Load { work: Work::Read, objects: 64, in_flight: 32 }, 44_300),
    (Load { work: Work::Write, objects: 1, in_flight: 512 }, 128_000),
    (Load { work: Work::Read, objects: 1, in_flight: 512 }, 48_400),
];

static BLOCK: [u8; 4096] = [0x5a; 4096];
const OPERATIONS: u64 = 2000;
/// Writes before those, after which every object is there and all sessions are open.
const FIRST_WRITES: u64 = 256;

#[derive(Debug, Clone, Copy)]
enum Work {
    Write,
    Read,
}

#[derive(Debug, Clone, Copy)]
struct Load {
    work: Work,
    objects: u64,
    in_flight: usize,
}

#[test]
fn a_small_operation_costs_no_more_instructions_than_recorded() {
    if let Some(index) = case_to_count() {
        return count(RECORDED[index.parse::<usize>().expect("an index")].0);
    }
    let loads = usize::try_from(tests_kit::count(2, 4)).expect("a small number");
    for (index, (load, recorded)) in RECORDED.into_iter().enumerate().take(loads) {
        let Some(all) = count_instructions(&index.to_string()) else { return };
        expect_instructions(&format!("{load:?}"), all / OPERATIONS, recorded);
    }
}

fn count(load: Load) {
    clock::stop();
    let runtime = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let daemons = LocalSet::new();
    let ready = clock::run_during(async {
        let pool = cluster::start().await.expect("the cluster starts");
        Load { work: Work::Write, ..load }.run(&pool, FIRST_WRITES).await;
        pool
    });
    let pool = daemons.block_on(&runtime, ready);
    counted(&mut || daemons.block_on(&runtime, load.run(&pool, OPERATIONS)));
}

impl Load {
    async fn run(self, pool: &client::Pool, operations: u64) {
        let operate = async |index: u64| {
            let object = pool.object((index % self.objects).to_string());
            match self.work {
                Work::Write => object.write_full(&BLOCK[..]).await.expect("written"),
                Work::Read => assert_eq!(object.read(0..4096).await.expect("read").len(), BLOCK.len()),
            }
        };
        stream::iter(0..operations).for_each_concurrent(self.in_flight, operate).await;
    }
}
