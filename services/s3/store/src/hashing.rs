//! The MD5 of uploads, computed for several uploads at once in SIMD lanes.
//!
//! MD5 cannot be parallelized within one message. So each large extent becomes a *job*, which waits in a batch while
//! the extent is written to the OSDs. A batch runs on a blocking thread when it is full, when an upload needs one of
//! its results, or after [`GATHER_MAX`].
//!
//! Invariants
//! 1. A job holds bytes that have arrived, so no upload waits for another upload's client.
//! 2. A stream has at most one job, because each job continues from the state that the previous job returned.

#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(test)]
mod tests;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use client::{Error, Result};
use md5::block_api::compress;
use telemetry::{CounterBy, MetricRegistry};
use tokio::sync::oneshot;

use crate::{
    memory::{Extent, Share},
    timers::pause,
};

const LANES: usize = 8;
/// A pass over all lanes costs as much as 1.6 scalar passes, so two jobs would gain little.
const LANES_MIN: usize = 3;
/// Bytes from which an extent is worth a change of threads.
const JOB_BYTES_MIN: usize = 256 << 10;
/// How long a batch waits for more jobs while no upload needs its results.
const GATHER_MAX: Duration = Duration::from_millis(100);
const BLOCK_BYTES: usize = 64;
const INITIAL: State = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];

type State = [u32; 4];
type Block = [u8; BLOCK_BYTES];
type Kernel = fn(&mut [State; LANES], [&[Block]; LANES]);

/// The kernel that this CPU supports.
fn detect_kernel() -> Option<Kernel> {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx2") {
        // SAFETY: the CPU has AVX2.
        return Some(|states, lanes| unsafe { avx2::compress(states, lanes) });
    }
    None
}

#[derive(Debug)]
struct Job {
    state: State,
    /// Whole blocks.
    bytes: Bytes,
    _share: Arc<Share>,
    reply: oneshot::Sender<State>,
}

#[derive(Debug, Default)]
struct Batch {
    number: u64,
    jobs: Vec<Job>,
}

/// The scheduler that all uploads of a process share.
#[derive(Debug)]
pub(crate) struct Lanes {
    kernel: Option<Kernel>,
    /// With fewer streams, each job runs alone and at once.
    streams_min: usize,
    /// Every stream that has had a job holds a clone.
    streams: Arc<()>,
    batch: Mutex<Batch>,
    hashed: CounterBy,
}

impl Lanes {
    /// While each stream can have one of the `cpus`, the scalar code finishes sooner than a lane.
    pub fn new(cpus: usize, registry: &MetricRegistry) -> Self {
        let help = "Bytes of large extents by the number of uploads whose MD5 was computed together.";
        Self {
            kernel: detect_kernel(),
            streams_min: LANES_MIN.max(cpus + 1),
            streams: Arc::default(),
            batch: Mutex::default(),
            hashed: registry.counter_by("md5", "bytes", "lanes", help),
        }
    }

    fn batch(&self) -> MutexGuard<'_, Batch> {
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of the job's batch.
    fn submit(self: &Arc<Self>, job: Job) -> u64 {
        let is_worth_waiting = self.kernel.is_some() && Arc::strong_count(&self.streams) > self.streams_min;
        let mut batch = self.batch();
        batch.jobs.push(job);
        let number = batch.number;
        if !is_worth_waiting || batch.jobs.len() == LANES {
            self.run(&mut batch);
        } else if batch.jobs.len() == 1 {
            let lanes = Arc::clone(self);
            tokio::spawn(async move {
                pause(GATHER_MAX).await;
                lanes.start(number);
            });
        }
        number
    }

    /// Starts a batch unless it has started.
    fn start(&self, number: u64) {
        let mut batch = self.batch();
        if batch.number == number {
            self.run(&mut batch);
        }
    }

    fn run(&self, batch: &mut Batch) {
        batch.number += 1;
        let jobs = std::mem::take(&mut batch.jobs);
        let kernel = self.kernel;
        let hashed = self.hashed.clone();
        tokio::task::spawn_blocking(move || compute(jobs, kernel, &hashed));
    }
}

/// Finishes the jobs from the shortest to the longest, and replies to each as soon as it is finished.
fn compute(mut jobs: Vec<Job>, kernel: Option<Kernel>, hashed: &CounterBy) {
    assert!(jobs.len() <= LANES, "a batch has at most one job for each lane");
    jobs.sort_by_key(|job| std::cmp::Reverse(job.bytes.len()));
    while let Some(mut shortest) = jobs.pop() {
        let length = shortest.bytes.len();
        let blocks: &[Block] = shortest.bytes.as_chunks().0;
        let width = jobs.len() + 1;
        match kernel.filter(|_| width >= LANES_MIN) {
            Some(kernel) => {
                // Unused lanes repeat the shortest job, which has the last lane.
                let mut states = [shortest.state; LANES];
                let mut lanes = [blocks; LANES];
                for (lane, job) in jobs.iter().enumerate() {
                    states[lane] = job.state;
                    lanes[lane] = job.bytes[..length].as_chunks().0;
                }
                kernel(&mut states, lanes);
                for (job, state) in jobs.iter_mut().zip(states) {
                    job.state = state;
                    job.bytes = job.bytes.slice(length..);
                }
                shortest.state = states[LANES - 1];
                hashed.with(width).add((width * length) as u64);
            }
            None => {
                compress(&mut shortest.state, blocks);
                hashed.with(1).add(length as u64);
            }
        }
        // Sending fails only if the upload has been abandoned.
        _ = shortest.reply.send(shortest.state);
    }
}

/// The MD5 of one body.
#[derive(Debug)]
pub(crate) struct Md5Stream {
    /// Outdated while there is a `job`.
    state: State,
    /// The bytes after the last whole block.
    tail: Vec<u8>,
    length: u64,
    lanes: Option<Arc<Lanes>>,
    /// A clone of [`Lanes::streams`].
    membership: Option<Arc<()>>,
    /// The number of the job's batch, and the job's result.
    job: Option<(u64, oneshot::Receiver<State>)>,
}

impl Md5Stream {
    pub fn new() -> Self {
        Self { state: INITIAL, tail: Vec::new(), length: 0, lanes: None, membership: None, job: None }
    }

    /// From now on, large extents become jobs, and [`Self::finish`] needs [`Self::catch_up`] first.
    pub fn use_lanes(&mut self, lanes: &Arc<Lanes>) {
        self.lanes = Some(Arc::clone(lanes));
    }

    /// Counts `bytes`, completes the previous block with their beginning, and keeps their end. Returns the whole
    /// blocks in between.
    fn whole_blocks<'a>(&mut self, bytes: &'a [u8]) -> &'a [Block] {
        assert!(self.job.is_none(), "a stream continues only after its job");
        self.length += bytes.len() as u64;
        let missing = (BLOCK_BYTES - self.tail.len()) % BLOCK_BYTES;
        let (head, rest) = bytes.split_at(missing.min(bytes.len()));
        self.tail.extend_from_slice(head);
        if self.tail.len() == BLOCK_BYTES {
            compress(&mut self.state, self.tail.as_chunks().0);
            self.tail.clear();
        }
        let (blocks, tail) = rest.as_chunks();
        self.tail.extend_from_slice(tail);
        blocks
    }

    /// Hashes on the caller's thread. The stream must have no job.
    pub fn update(&mut self, bytes: &[u8]) {
        let blocks = self.whole_blocks(bytes);
        compress(&mut self.state, blocks);
    }

    /// Hashes an extent, or makes it a job that holds the extent's share of memory until it has run.
    pub async fn absorb(&mut self, extent: &Extent) -> Result<()> {
        self.catch_up().await?;
        let share = extent.share.clone().filter(|_| extent.bytes.len() >= JOB_BYTES_MIN);
        let Some((lanes, share)) = self.lanes.clone().zip(share) else {
            self.update(&extent.bytes);
            return Ok(());
        };
        self.membership.get_or_insert_with(|| Arc::clone(&lanes.streams));
        let bytes = extent.bytes.slice_ref(self.whole_blocks(&extent.bytes).as_flattened());
        let (reply, result) = oneshot::channel();
        self.job = Some((lanes.submit(Job { state: self.state, bytes, _share: share, reply }), result));
        Ok(())
    }

    /// Waits for the stream's job. After an error, the stream must be dropped.
    pub async fn catch_up(&mut self) -> Result<()> {
        let (Some(lanes), Some((batch, result))) = (&self.lanes, &mut self.job) else { return Ok(()) };
        lanes.start(*batch);
        self.state = result.await.map_err(|_| Error::closed("the computation of an upload's MD5 was cancelled"))?;
        self.job = None;
        Ok(())
    }

    pub fn finish(mut self) -> [u8; 16] {
        let bits = self.length.wrapping_mul(8).to_le_bytes();
        let zeroes = (2 * BLOCK_BYTES - 1 - bits.len() - self.tail.len()) % BLOCK_BYTES;
        self.update(&[0x80]);
        self.update(&[0; BLOCK_BYTES][..zeroes]);
        self.update(&bits);
        let mut digest = [0; 16];
        digest.copy_from_slice(self.state.map(u32::to_le_bytes).as_flattened());
        digest
    }
}
