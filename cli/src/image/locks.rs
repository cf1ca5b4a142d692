//! `ika image lock …`

use block::ClientId;
use clap::Subcommand;
use client::{Result, classes::lock::LockKind};
use serde_json::json;

use super::session::{Session, timestamp};
use crate::{
    Declare,
    Effect::Reads,
    figures::{Side::Left, table},
};

#[derive(Debug, Subcommand)]
pub(super) enum LockCommand {
    /// Take an advisory lock; it stays until `lock rm` and does not stop I/O
    Add {
        /// The image
        image: String,
        /// Any text that identifies the lock
        lock_id: String,
        /// Share the lock with the holders that use this tag
        #[arg(long, value_name = "TAG")]
        shared: Option<String>,
    },
    /// Show the clients that hold an image's locks
    #[command(effect = Reads, visible_alias = "list")]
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
        LockCommand::Add { image, lock_id, shared } => {
            session.open(&session.image_spec(&image)?).await?.advisory_lock(&lock_id, shared.as_deref()).await
        }
        LockCommand::Ls { image } => list(session, &image).await,
        LockCommand::Rm { image, lock_id, locker } => {
            session.open(&session.image_spec(&image)?).await?.remove_locker(locker, &lock_id).await
        }
    }
}

async fn list(session: &Session, image: &str) -> Result<()> {
    let image = session.open_read_only(&session.image_spec(image)?).await?;
    let (lockers, owner) = (image.lockers().await?, image.lock_owner().await?);
    let advisory = lockers.holders.iter().filter(|holder| !holder.cookie.starts_with("auto "));
    let advisory = advisory.map(|holder| [format!("client.{}", holder.client), holder.cookie.clone(), String::new()]);
    let automatic = owner
        .map(|owner| [format!("client.{}", owner.client), format!("auto {}", owner.client), timestamp(owner.since_ms)]);
    let rows: Vec<[String; 3]> = advisory.chain(automatic).collect();
    let plain = || {
        let table = table(&[("Locker", Left), ("ID", Left), ("Since", Left)], rows.iter().map(|row| row.to_vec()));
        let (kind, tag) = if lockers.kind == LockKind::Exclusive {
            ("exclusive", String::new())
        } else {
            ("shared", format!("Lock tag: {}\n", lockers.tag))
        };
        match rows.len() {
            0 => String::new(),
            1 => format!("There is 1 {kind} lock on this image.\n{tag}{table}"),
            count => format!("There are {count} {kind} locks on this image.\n{tag}{table}"),
        }
    };
    let values = rows.iter().map(|[locker, id, since]| json!({ "id": id, "locker": locker, "since": since }));
    session.console.show(plain, || values.collect())
}

fn parse_locker(text: &str) -> Result<ClientId, String> {
    let number = text.strip_prefix("client.").and_then(|number| number.parse().ok());
    number.map(ClientId).ok_or_else(|| "expected client.NUMBER".to_owned())
}
