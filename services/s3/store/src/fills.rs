//! Lets one task fill a cache entry, while the other tasks that miss the entry wait for it.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::sync::watch;

use crate::timers::within;

/// The first fill may have begun too early for a waiting task. If the second stores nothing either, as after an error,
/// all waiting tasks load at once and not one after another.
const WAITS_MAX: usize = 2;
/// The filling task may be paused.
const WAIT_TIME_MAX: Duration = Duration::from_secs(5);

/// The running fills, by the name of their entry. A channel closes when its fill ends.
#[derive(Debug, Default)]
pub(crate) struct Fills(Mutex<HashMap<String, watch::Sender<()>>>);

pub(crate) enum Lookup<'a, T> {
    Hit(T),
    /// The caller loads and stores the entry, and then drops this.
    Miss(Option<Fill<'a>>),
}

pub(crate) struct Fill<'a>(&'a Fills, &'a str);

impl Drop for Fill<'_> {
    fn drop(&mut self) {
        self.0.running().remove(self.1);
    }
}

impl Fills {
    fn running(&self) -> MutexGuard<'_, HashMap<String, watch::Sender<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `cached` must judge an entry's age by the time of this call, or a slow fill would serve no waiting task.
    pub async fn look_up<'a, T>(&'a self, name: &'a str, cached: impl Fn() -> Option<T>) -> Lookup<'a, T> {
        for _ in 0..WAITS_MAX {
            if let Some(value) = cached() {
                return Lookup::Hit(value);
            }
            let mut end = {
                let mut running = self.running();
                let Some(fill) = running.get(name) else {
                    running.insert(name.to_owned(), watch::Sender::new(()));
                    return Lookup::Miss(Some(Fill(self, name)));
                };
                fill.subscribe()
            };
            Box::pin(within(WAIT_TIME_MAX, end.changed())).await;
        }
        cached().map_or(Lookup::Miss(None), Lookup::Hit)
    }
}
