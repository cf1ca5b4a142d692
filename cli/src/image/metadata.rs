//! `ika image image-meta …`

use clap::Subcommand;
use client::{Error, Result};
use serde_json::json;

use super::session::Session;
use crate::{
    Declare,
    Effect::Reads,
    figures::{Side::Left, listing},
};

#[derive(Debug, Subcommand)]
pub(super) enum MetadataCommand {
    /// Show the value of a key
    #[command(effect = Reads)]
    Get {
        /// The image
        image: String,
        /// The key
        key: String,
    },
    /// Set a key; conf_rbd_qos_iops_limit and conf_rbd_qos_bps_limit limit the image's I/O
    Set {
        /// The image
        image: String,
        /// The key
        key: String,
        /// Its value
        #[arg(allow_hyphen_values = true)]
        value: String,
    },
    /// List all keys and values
    #[command(effect = Reads, visible_alias = "ls")]
    List {
        /// The image
        image: String,
    },
    /// Remove a key
    #[command(visible_alias = "rm")]
    Remove {
        /// The image
        image: String,
        /// The key
        key: String,
    },
}

pub(super) async fn run(session: &Session, command: MetadataCommand) -> Result<()> {
    match command {
        MetadataCommand::Get { image, key } => {
            let spec = session.image_spec(&image)?;
            let value = session.open_read_only(&spec).await?.metadata_get(&key).await?;
            let value = value.ok_or_else(|| Error::not_found(format!("image `{spec}` has no metadata key `{key}`")))?;
            session.console.show(|| format!("{value}\n"), || json!(value))
        }
        MetadataCommand::List { image } => {
            let pairs = session.open_read_only(&session.image_spec(&image)?).await?.metadata_list().await?;
            let rows = pairs.iter().map(|(key, value)| vec![key.clone(), value.clone()]);
            session.console.show(|| listing(&[("Key", Left), ("Value", Left)], rows), || json!(pairs))
        }
        MetadataCommand::Set { image, key, value } => {
            session.open(&session.image_spec(&image)?).await?.metadata_set(&key, &value).await
        }
        MetadataCommand::Remove { image, key } => {
            session.open(&session.image_spec(&image)?).await?.metadata_remove(&key).await
        }
    }
}
