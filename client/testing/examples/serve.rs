//! A cluster in memory for other processes of this machine: writes the file that clients read, and serves until interrupted.
//!
//! ```sh
//! cargo run -p ika-testing --example serve -- ika.toml &
//! IKA_CONFIG=ika.toml ika status
//! ```

use std::{env, fs};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let path =
        env::args_os().nth(1).ok_or("missing path for the client configuration file: expected `serve ika.toml`")?;
    let cluster = testing::Cluster::start(testing::Settings::default()).await?;
    fs::write(&path, cluster.config().to_toml())?;
    println!("wrote the client configuration to {}", path.display());
    tokio::signal::ctrl_c().await?;
    Ok(())
}
