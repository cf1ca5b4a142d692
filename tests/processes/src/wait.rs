//! Waits for a fact that no event announces. This is the only polling loop of the process tests.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::Instant;

/// How long a test waits for a fact on a busy machine. Only a failing test waits this long.
pub const PATIENCE: Duration = Duration::from_secs(180);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Repeats `check` until it succeeds, and returns its value. After `patience`, fails with the last error.
///
/// `what` completes the sentence "waiting until …".
pub async fn eventually_within<T>(
    what: &str,
    patience: Duration,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let begun = Instant::now();
    loop {
        let attempt = Instant::now();
        match check().await {
            Ok(value) => {
                if attempt - begun > PAUSE_MAX {
                    eprintln!("waited {:.1?} until {what}", begun.elapsed());
                }
                return Ok(value);
            }
            Err(error) if attempt - begun > patience => {
                bail!("timed out after {patience:?} waiting until {what}: {error:#}")
            }
            Err(_) => {}
        }
        // Most checks start a process, and must leave the CPU to the cluster.
        let pause = (begun.elapsed() / 16).max(2 * attempt.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX);
        platform::pause(pause).await;
    }
}

/// Repeats a blocking `check` until it succeeds, for at most [`PATIENCE`].
pub async fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    eventually_within(what, PATIENCE, async || check()).await
}

/// Repeats a blocking `condition` until it is true, for at most [`PATIENCE`]. An error ends the wait at once.
pub async fn wait_until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    let has_ended = || match condition() {
        Ok(false) => bail!("the condition is still false"),
        ended => Ok(ended.map(drop)),
    };
    eventually(what, has_ended).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timeout_names_the_fact_and_the_last_error() {
        let begun = Instant::now();
        let error = eventually::<()>("osd.0 is up", || bail!("osd.0 is down")).await.unwrap_err();
        assert_eq!(error.to_string(), "timed out after 180s waiting until osd.0 is up: osd.0 is down");
        assert!((PATIENCE..=PATIENCE + PAUSE_MAX).contains(&begun.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_of_a_condition_ends_the_wait() {
        let mut results = [Ok(false), Ok(true), Ok(false), Err(anyhow::anyhow!("the load has exited"))].into_iter();
        wait_until("the load writes", || results.next().unwrap()).await.unwrap();
        let error = wait_until("the load writes", || results.next().unwrap()).await.unwrap_err();
        assert_eq!(error.to_string(), "the load has exited");
    }
}
