//! Crowds in virtual time.

use std::cell::Cell;

use futures::{FutureExt, future::join_all};

use super::*;
use crate::timers::pause;

/// Small requests in the least window, and transfer slots of a busy key in the least memory.
const WINDOW: usize = 32;
const SLOTS: usize = 68;

fn smallest() -> Arc<Admission> {
    let admission = Admission::new(&MetricRegistry::new("test"));
    admission.set_memory(MEMORY_BYTES_MIN);
    admission.set_osds(1);
    admission
}

/// Returns how many requests of a crowd a serial OSD serves before the one that another key sends after them.
async fn served_before_a_light_key(crowd: usize, keys: usize) -> usize {
    let (admission, osd, served) = (smallest(), tokio::sync::Mutex::new(()), Cell::new(0));
    let request = async |key: String| {
        let _ticket = admission.admit(key.into()).await.unwrap();
        let _osd = osd.lock().await;
        pause(Duration::from_millis(2)).await;
        served.replace(served.get() + 1)
    };
    let light = async {
        pause(Duration::from_millis(1)).await;
        request("light".into()).await
    };
    let (_, before) = tokio::join!(join_all((0..crowd).map(|number| request((number % keys).to_string()))), light);
    assert_eq!((served.get(), admission.waiting(), admission.window.held_for(Duration::ZERO)), (crowd + 1, 0, 0));
    before
}

#[tokio::test(start_paused = true)]
async fn the_wait_of_a_light_key_does_not_grow_with_the_crowd() {
    for crowd in [200, 2000] {
        assert_eq!(served_before_a_light_key(crowd, 1).await, WINDOW);
        assert!(served_before_a_light_key(crowd, 50).await <= WINDOW * 5 / 4 + 50);
    }
}

#[tokio::test(start_paused = true)]
async fn the_small_bodies_in_memory_do_not_grow_with_the_crowd() {
    let (admission, bodies) = (smallest(), Cell::new(0));
    let upload = async || {
        let ticket = admission.admit("a".into()).await.unwrap();
        ticket.leave_window();
        assert!(bodies.replace(bodies.get() + 1) <= 2 * WINDOW);
        ticket.enter_window().await;
        pause(Duration::from_millis(2)).await;
        bodies.set(bodies.get() - 1);
    };
    join_all((0..1000).map(|_| upload())).await;
}

#[tokio::test(start_paused = true)]
async fn stalled_transfers_are_limited_and_block_neither_small_requests_nor_other_keys() {
    let admission = smallest();
    let transfer = async |key: &str, length| {
        let ticket = admission.admit(key.into()).await?;
        ticket.begin_transfer(Some(length)).await.map(|()| ticket)
    };
    let large = PRIVATE_BYTES as u64 + 1;
    let mut stalled: Vec<_> = join_all((0..900).map(|_| transfer("a", large))).await.into_iter().flatten().collect();
    assert_eq!((stalled.len(), admission.refused.with("memory").value()), (SLOTS, 900 - SLOTS as u64));
    assert!(transfer("a", large - 1).await.is_ok() && transfer("b", large).await.is_ok());
    assert!(matches!(transfer("a", large).await, Err(StoreError::Overloaded)));
    assert_eq!(admission.overdue(), 0, "a slow client is not a slow cluster");
    stalled.pop();
    assert!(transfer("a", large).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn bulk_data_leaves_room_for_small_requests_of_the_same_key() {
    let admission = smallest();
    let upload = admission.admit("a".into()).await.unwrap();
    upload.begin_transfer(None).await.unwrap();
    let writes: Vec<_> = (0..9).filter_map(|_| upload.permit_data(4 << 20).now_or_never()).collect();
    assert_eq!((writes.len(), admission.waiting()), (4, 0));
    assert!(admission.admit("a".into()).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn the_steps_of_a_long_request_stay_within_the_window_and_are_not_overdue() {
    let admission = smallest();
    let ticket = admission.admit("a".into()).await.unwrap();
    let step = async || {
        pause(Duration::from_secs(1)).await;
        assert!(admission.window.held_for(Duration::ZERO) <= WINDOW && admission.overdue() == 0);
    };
    let began = tokio::time::Instant::now();
    join_all((0..40 * WINDOW).map(|_| ticket.run_step(step()))).await;
    assert!(began.elapsed() > OVERDUE_AFTER);
}

#[tokio::test(start_paused = true)]
async fn requests_that_hang_become_overdue_and_do_not_close_the_window() {
    let admission = smallest();
    let hanging = join_all((0..3 * WINDOW).map(|_| admission.admit("a".into()))).await;
    assert!(hanging.iter().all(Result::is_ok) && admission.overdue() == 0);
    pause(OVERDUE_AFTER).await;
    assert_eq!(admission.overdue(), 3 * WINDOW);
    drop(hanging);
    assert_eq!(admission.overdue(), 0);
}

#[test]
fn each_use_of_the_buffers_leaves_room_for_the_more_urgent_ones() {
    let buffers = &smallest().buffers;
    let fill = |budget: &Budget| std::iter::from_fn(|| budget.try_take(1 << 20)).collect::<Vec<_>>();
    let shares = [&buffers.for_references(), &buffers.for_transfers(), buffers].map(fill);
    assert_eq!(shares.map(|shares| shares.len()), [16, 8, 8]);
    assert_eq!(fill(buffers).len(), 32);
}
