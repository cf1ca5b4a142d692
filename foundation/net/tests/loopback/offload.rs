//! Large frames on other threads.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use net::data::{Offload, Session};
use nix::time::{ClockId, clock_gettime};
use tokio::{
    io::AsyncWriteExt,
    runtime::{Builder, Runtime},
    task::yield_now,
};
use types::ErrorKind;
use wire::{Message, SubOp, SubOpResult};

use crate::{
    pair, run,
    sessions::{by_both_ways, listener, next, next_frame, op, ping, reply, tapped, travel_unchanged},
};

const BYTES_MIN: usize = 256 << 10;

fn one_thread() -> (Runtime, Offload) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let offload = Offload::new(runtime.handle().clone(), BYTES_MIN);
    (runtime, offload)
}

fn offloaded(ends: (Session, Session), offload: &Offload) -> (Session, Session) {
    ends.0.offload_to(offload);
    ends.1.offload_to(offload);
    ends
}

fn data(bytes: usize) -> Message {
    reply(1, vec![SubOpResult::Data(Bytes::from(vec![7; bytes]))])
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("a clock").into()
}

#[test]
fn large_and_small_frames_keep_their_order() {
    let (_runtime, offload) = &one_thread();
    by_both_ways(|mut listener| async move {
        for is_encrypted in [false, true] {
            listener.encryption().require(is_encrypted, is_encrypted);
            travel_unchanged(offloaded(pair(&mut listener, "client.admin").await, offload)).await;
        }
    });
}

#[test]
fn the_other_thread_has_most_of_the_cpu_time_of_large_frames() {
    let (runtime, offload) = &one_thread();
    by_both_ways(|mut listener| async move {
        listener.encryption().require(true, true);
        let (mut client, server) = offloaded(pair(&mut listener, "client.admin").await, offload);
        let message = data(4 << 20);
        let times = async || (thread_cpu_time(), runtime.spawn(async { thread_cpu_time() }).await.expect("a time"));
        let before = times().await;
        for _ in 0..32 {
            server.sender.try_send(&message).expect("room");
            next(&mut client).await;
        }
        let after = times().await;
        let (own, other) = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
        println!("own thread {own:?}, other thread {other:?}");
        // The own thread still polls a TCP socket, and the number of those wake-ups depends on scheduling.
        let factor: u32 = if server.is_encrypted { 1 } else { 3 };
        assert!(own * factor < other);
    });
}

#[test]
fn only_large_frames_need_the_other_threads() {
    let (runtime, offload) = one_thread();
    drop(runtime);
    let offload = &offload;
    by_both_ways(|mut listener| async move {
        for is_sender_offloaded in [false, true] {
            let (mut client, server) = pair(&mut listener, "client.admin").await;
            (if is_sender_offloaded { &server } else { &client }).offload_to(offload);
            for message in [ping(1), data(4096), data(BYTES_MIN / 2)] {
                server.sender.try_send(&message).expect("room");
                assert!(next(&mut client).await == message);
            }
            server.sender.try_send(&data(BYTES_MIN)).expect("room");
            if is_sender_offloaded {
                while server.sender.is_open() {
                    yield_now().await;
                }
            } else {
                assert_eq!(client.receiver.next().await.expect("an error").expect_err("none").kind, ErrorKind::Closed);
            }
        }
    });
}

#[test]
fn a_paused_payload_continues_and_a_damaged_or_truncated_one_ends_the_session() {
    let (runtime, offload) = &one_thread();
    run(async {
        for failure in [None, Some(ErrorKind::Invalid), Some(ErrorKind::Closed)] {
            let (client, mut server, mut client_side, mut server_side) = tapped(&mut listener().await).await;
            server.offload_to(offload);
            let message = op(1, SubOp::WriteFull(vec![7; BYTES_MIN].into()));
            client.sender.try_send(&message).expect("room");
            let mut frame = next_frame(&mut client_side).await;
            server_side.write_all(&frame[..1000]).await.expect("passed on");
            match failure {
                Some(ErrorKind::Invalid) => frame[BYTES_MIN / 2] ^= 1,
                Some(_) => frame.truncate(BYTES_MIN / 2),
                // Each call of `next` is dropped, until the other thread has returned the payload.
                None => loop {
                    platform::pause(Duration::from_millis(20)).await;
                    assert!(server.receiver.next().now_or_never().is_none());
                    if runtime.metrics().num_alive_tasks() == 0 {
                        break;
                    }
                },
            }
            let rest = async {
                server_side.write_all(&frame[1000..]).await.expect("passed on");
                server_side.shutdown().await.expect("closed");
            };
            let ((), received) = tokio::join!(rest, server.receiver.next());
            assert!(received.expect("a result").map_err(|error| error.kind) == failure.map_or(Ok(message), Err));
        }
    });
}
