//! The lanes against the scalar library, and how well uploads fill them.

use futures::future::join_all;
use md5::{Digest, Md5};

use super::*;
use crate::{memory::Budget, timers::within};

fn noise(seed: usize, length: usize) -> Bytes {
    let mut random = types::SeededRandom::new(types::Seed(seed as u64));
    (0..length).map(|_| u8::try_from(random.below(256)).unwrap()).collect()
}

fn extent(bytes: Bytes, budget: &Budget) -> Extent {
    Extent { share: Some(Arc::new(budget.try_take(bytes.len()).unwrap())), bytes }
}

fn new_lanes(cpus: usize) -> Arc<Lanes> {
    Arc::new(Lanes::new(cpus, &MetricRegistry::new("test")))
}

/// Hashes one message for each stream, in extents of unequal lengths. Returns the mean number of lanes in use.
async fn upload_concurrently(lanes: &Arc<Lanes>, streams: usize) -> u64 {
    let budget = Budget::new(1 << 30);
    let upload = async |seed: usize| {
        let message = noise(seed, 4 * (JOB_BYTES_MIN + 331 * seed));
        let mut stream = Md5Stream::new();
        stream.use_lanes(lanes);
        for part in message.chunks(message.len() / 4) {
            stream.absorb(&extent(message.slice_ref(part), &budget)).await.unwrap();
            // Stands for the write to the OSDs. Virtual time does not advance while a batch runs.
            pause(GATHER_MAX / 10).await;
        }
        stream.catch_up().await.unwrap();
        assert_eq!(stream.finish(), <[u8; 16]>::from(Md5::digest(&message)), "stream {seed} of {streams}");
    };
    join_all((0..streams).map(upload)).await;
    let bytes = |width: u64| lanes.hashed.with(width).value();
    (1..=8).map(|width| width * bytes(width)).sum::<u64>() / (1..=8).map(bytes).sum::<u64>()
}

#[test]
fn every_length_and_split_has_the_digest_of_the_library() {
    let message = noise(0, 200);
    for length in 0..message.len() {
        for step in [1, 7, 63, 64, 65, 200] {
            let mut stream = Md5Stream::new();
            message[..length].chunks(step).for_each(|bytes| stream.update(bytes));
            assert_eq!(stream.finish(), <[u8; 16]>::from(Md5::digest(&message[..length])), "{length} by {step}");
        }
    }
}

#[test]
fn a_batch_of_any_width_equals_the_scalar_function() {
    let budget = Budget::new(0);
    for width in 1..=LANES {
        let mut jobs = Vec::new();
        let mut expected = Vec::new();
        for lane in 0..width {
            let bytes = noise(lane, (lane * 5 + width) % 7 * BLOCK_BYTES + lane).slice(lane..);
            let mut state = INITIAL.map(|word| word.rotate_left(u32::try_from(lane).unwrap()));
            let (reply, result) = oneshot::channel();
            jobs.push(Job { state, bytes: bytes.clone(), _share: Arc::new(budget.try_take(0).unwrap()), reply });
            compress(&mut state, bytes.as_chunks().0);
            expected.push((state, result));
        }
        compute(jobs, detect_kernel(), &new_lanes(1).hashed);
        for (lane, (state, mut result)) in expected.into_iter().enumerate() {
            assert_eq!(result.try_recv(), Ok(state), "lane {lane} of {width}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sixteen_uploads_fill_six_lanes() {
    let filled = upload_concurrently(&new_lanes(2), 16).await;
    assert!(if detect_kernel().is_some() { filled >= 6 } else { filled == 1 }, "{filled} lanes");
}

#[tokio::test(start_paused = true)]
async fn uploads_stay_scalar_below_three_streams_and_while_each_has_a_cpu() {
    assert_eq!(upload_concurrently(&new_lanes(1), 2).await, 1);
    assert_eq!(upload_concurrently(&new_lanes(4), 4).await, 1);
}

#[tokio::test(start_paused = true)]
async fn silent_uploads_delay_no_other_upload_and_return_their_memory() {
    let lanes = new_lanes(1);
    let budget = Budget::new(5 * JOB_BYTES_MIN);
    let message = noise(0, JOB_BYTES_MIN);
    let begin = async || {
        let mut stream = Md5Stream::new();
        stream.use_lanes(&lanes);
        stream.absorb(&extent(message.clone(), &budget)).await.unwrap();
        stream
    };
    let _silent = [begin().await, begin().await, begin().await];
    let mut active = begin().await;
    within(GATHER_MAX / 2, active.catch_up()).await.expect("the batch starts on demand").unwrap();
    assert_eq!(active.finish(), <[u8; 16]>::from(Md5::digest(&message)));
    let _also_silent = begin().await;
    pause(2 * GATHER_MAX).await;
    assert!(budget.try_take(5 * JOB_BYTES_MIN).is_some());
}
