//! Tells the operator what a slow command waits for. With `--format json`, standard error holds only the error.

use std::{pin::pin, time::Duration};

use client::Cluster;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::console::Console;

const SILENCE_MAX: Duration = Duration::from_secs(5);

impl Console {
    fn report_wait(self, subject: &str) {
        if !self.format.is_json() {
            self.remark(&format!("ika: waiting for {subject}; see `ika health detail`"));
        }
    }

    /// Runs `work`, and names `subject` if it takes long.
    pub(crate) async fn wait_for<T>(self, subject: &str, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(outcome) = timeout(SILENCE_MAX, &mut work).await {
            return outcome;
        }
        self.report_wait(subject);
        work.await
    }

    /// Reports the connection's slow operations, each time after twice the wait, until the runtime ends.
    pub fn report_waits(self, cluster: &Cluster) {
        let cluster = cluster.clone();
        tokio::spawn(async move {
            let (mut ticks, mut threshold) = (interval(Duration::from_secs(1)), SILENCE_MAX);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                if let Some((waited, subject)) = cluster.longest_wait().filter(|(waited, _)| *waited >= threshold) {
                    self.report_wait(&subject);
                    threshold = waited * 2;
                }
            }
        });
    }
}
