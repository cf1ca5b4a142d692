//! `ika image lock …`

use block::{ClientId, LockOwner};
use clap::Subcommand;
use client::{Error, Result};
use serde_json::json;

use super::session::{Session, timestamp};
use crate::figures::{Side::Left, table};

#[derive(Debug, Subcommand)]
pub(super) enum LockCommand {
    /// Show the client that holds an image's exclusive lock
    #[command(visible_alias = "list")]
    Ls {
        /// The image
        image: String,
    },
    /// Break the lock; its holder is blocklisted and can no longer write
    #[command(visible_alias = "remove")]
    Rm {
        /// The image
        image: String,
        /// The ID that `lock ls` shows
        lock_id: String,
        /// The holder that `lock ls` shows, such as client.4123
        #[arg(value_parser = parse_locker)]
        locker: ClientId,
    },
}

pub(super) async fn run(session: &Session, command: LockCommand) -> Result<()> {
    match command {
        LockCommand::Ls { image } => {
            let owner = session.open_read_only(&session.image_spec(&image)?).await?.lock_owner().await?;
            let fields = owner.map(|LockOwner { client, since_ms }| {
                [format!("client.{}", client.0), lock_id(client), timestamp(since_ms)]
            });
            let plain = |fields: &[String; 3]| {
                let table = table(&[("Locker", Left), ("ID", Left), ("Since", Left)], [fields.to_vec()]);
                format!("There is 1 exclusive lock on this image.\n{table}")
            };
            let values = fields.iter().map(|[locker, id, since]| json!({ "id": id, "locker": locker, "since": since }));
            session.console.show(|| fields.iter().map(plain).collect(), || values.collect())
        }
        LockCommand::Rm { image, lock_id: id, locker } => {
            let spec = session.image_spec(&image)?;
            if id != lock_id(locker) {
                return Err(Error::not_found(format!("client.{} holds no lock `{id}` on image `{spec}`", locker.0)));
            }
            session.open(&spec).await?.lock_break(locker).await
        }
    }
}

fn lock_id(holder: ClientId) -> String {
    format!("auto {}", holder.0)
}

fn parse_locker(text: &str) -> Result<ClientId, String> {
    let number = text.strip_prefix("client.").and_then(|number| number.parse().ok());
    number.map(ClientId).ok_or_else(|| "expected client.NUMBER".to_owned())
}
