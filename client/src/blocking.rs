//! Blocking access to the library: call [`wait`](Wait::wait) where async code would use `.await`.
//!
//! ```
//! use client::blocking::{Wait, WaitEach};
//!
//! # fn main() -> client::Result<()> {
//! # let memory = testing::Cluster::start(testing::Settings::default()).wait()?;
//! # memory.create_pool("demo").wait()?;
//! # let config = memory.config();
//! let pool = client::Cluster::connect(config).wait()?.pool("demo").wait()?;
//! pool.object("greeting").write_full("hello").wait()?;
//! assert_eq!(pool.object("greeting").read_all().wait()?, "hello");
//! for name in pool.objects().wait_each() {
//!     println!("{}", name?);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The whole API is available this way, because the module wraps futures instead of duplicating functions. The first
//! `wait` starts one background thread, which runs every connection that was opened through this module.

use std::sync::OnceLock;

use futures::{Stream, StreamExt};
use tokio::runtime::{Builder, Runtime};

static RUNTIME: OnceLock<Runtime> = OnceLock::new();

fn runtime() -> &'static Runtime {
    RUNTIME.get_or_init(|| {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("ika-client").enable_all().build();
        runtime.expect("cannot start the client's background thread")
    })
}

/// Blocks the calling thread until a future completes.
///
/// ```
/// # use client::blocking::Wait;
/// assert_eq!(async { 1 + 1 }.wait(), 2);
/// ```
pub trait Wait: Future + Sized {
    /// Runs the future to completion and returns its output.
    ///
    /// # Panics
    /// When called from async code, where it would block other tasks. Use `.await` there.
    fn wait(self) -> Self::Output {
        runtime().block_on(self)
    }
}

impl<F: Future> Wait for F {}

/// Turns a stream into a blocking iterator.
///
/// ```
/// # use client::blocking::WaitEach;
/// assert_eq!(futures::stream::iter(1..4).wait_each().sum::<i32>(), 6);
/// ```
pub trait WaitEach: Stream + Sized + Unpin {
    /// Returns an iterator that blocks for each item. Like [`Wait::wait`], it panics in async code.
    fn wait_each(self) -> Each<Self> {
        Each { stream: self }
    }
}

impl<S: Stream + Unpin> WaitEach for S {}

/// A blocking iterator over the items of a stream.
///
/// ```
/// # use client::blocking::{Each, WaitEach};
/// let mut numbers: Each<_> = futures::stream::iter(1..4).wait_each();
/// assert_eq!(numbers.next(), Some(1));
/// ```
#[derive(Debug)]
pub struct Each<S> {
    stream: S,
}

impl<S: Stream + Unpin> Iterator for Each<S> {
    type Item = S::Item;

    fn next(&mut self) -> Option<S::Item> {
        self.stream.next().wait()
    }
}
