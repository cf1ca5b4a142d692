//! A whole cluster within your test: the real monitor, the real OSDs, the ordinary client library; no disks, no
//! daemons, no fixed ports.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> client::Result<()> {
//! let cluster = testing::Cluster::start(testing::Settings::default()).await?;
//! cluster.create_pool("demo").await?;
//!
//! let client = cluster.connect().await?;
//! let greeting = client.pool("demo").await?.object("greeting");
//! greeting.write_full("hello").await?;
//! assert_eq!(greeting.read_all().await?, "hello");
//! # Ok(())
//! # }
//! ```
//!
//! It starts in a fraction of a second and ends when it is dropped; what was stored is gone then. Several tests may
//! share one, each with a pool of its own: a cluster belongs to no runtime. An OSD can be killed and started again
//! with what it held.
//!
//! Owns: the threads on which the daemons' shells run, and the memory that stands for their devices. Does not know: how
//! any of them works. Unlike a cluster of processes it has one monitor and no manager, hence no statistics and no
//! quotas.

mod cluster;
mod daemon;
mod loss;
mod outage;

pub use cluster::{Cluster, MachineSnapshot, Settings, run};
