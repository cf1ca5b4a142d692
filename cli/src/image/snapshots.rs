//! `ika image snap …`

use block::{ImageSpec, SnapshotKind, SnapshotRecord};
use clap::Subcommand;
use client::{Error, ErrorCode, Result};
use serde_json::json;

use super::session::{Session, timestamp};
use crate::{
    Declare,
    Effect::{Creates, Reads},
    figures::{
        Side::{Left, Right},
        bytes, listing,
    },
};

#[derive(Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// Create a snapshot, also while the image is in use
    #[command(effect = Creates, visible_alias = "add")]
    Create {
        /// The new snapshot
        snapshot: String,
    },
    /// List an image's snapshots, oldest first
    #[command(effect = Reads, visible_alias = "list")]
    Ls {
        /// The image
        image: String,
        /// Include the snapshots of mirrors and groups
        #[arg(long, short)]
        all: bool,
    },
    /// Remove a snapshot; its clones keep working
    #[command(visible_alias = "remove")]
    Rm {
        /// A snapshot that is not protected
        snapshot: String,
    },
    /// Rename a snapshot
    Rename {
        /// The snapshot
        snapshot: String,
        /// The same image with the snapshot's new name
        new_snapshot: String,
    },
    /// Replace an image's content with that of a snapshot
    #[command(visible_alias = "revert")]
    Rollback {
        /// The snapshot
        snapshot: String,
    },
    /// Protect a snapshot from removal
    Protect {
        /// The snapshot
        snapshot: String,
    },
    /// Allow the removal of a snapshot
    Unprotect {
        /// A snapshot without clones
        snapshot: String,
    },
    /// Remove all snapshots of an image that are not protected
    Purge {
        /// The image
        image: String,
    },
}

pub(super) async fn run(session: &Session, command: SnapshotCommand) -> Result<()> {
    let open = async |snapshot: &str| {
        let (spec, name) = session.snapshot_spec(snapshot)?;
        session.open(&spec).await.map(|image| (image, name))
    };
    match command {
        SnapshotCommand::Create { snapshot } => {
            let (image, name) = open(&snapshot).await?;
            image.snapshot_create(&name).await
        }
        SnapshotCommand::Rm { snapshot } => {
            let (spec, name) = session.snapshot_spec(&snapshot)?;
            match session.open(&spec).await {
                Err(error) if error.code() == Some(ErrorCode::NoPool) => {
                    session.images(&spec).await?.remove_lost_snapshots(&spec.image, Some(&name)).await
                }
                image => image?.snapshot_remove(&name).await,
            }
        }
        SnapshotCommand::Rollback { snapshot } => {
            let (image, name) = open(&snapshot).await?;
            image.snapshot_rollback(&name, &session.object_progress()).await?;
            if !image.watchers().await?.is_empty() {
                session
                    .console
                    .remark("ika: another client has the image open; restart it, because its caches are stale");
            }
            Ok(())
        }
        SnapshotCommand::Protect { snapshot } => {
            let (image, name) = open(&snapshot).await?;
            image.snapshot_protect(&name).await
        }
        SnapshotCommand::Unprotect { snapshot } => {
            let (image, name) = open(&snapshot).await?;
            image.snapshot_unprotect(&name).await
        }
        SnapshotCommand::Rename { snapshot, new_snapshot } => {
            let (image, name) = open(&snapshot).await?;
            let mut new = ImageSpec::parse_with_defaults(&new_snapshot, &image.spec().pool, &image.spec().namespace)?;
            match new.snapshot.take() {
                Some(new_name) if new == *image.spec() => image.snapshot_rename(&name, &new_name).await,
                _ => Err(Error::invalid(format!("invalid snapshot `{new_snapshot}`: expected {}@NAME", image.spec()))),
            }
        }
        SnapshotCommand::Ls { image, all } => list(session, &image, all).await,
        SnapshotCommand::Purge { image } => purge(session, &image).await,
    }
}

async fn list(session: &Session, image: &str, all: bool) -> Result<()> {
    let mut snapshots = session.open_read_only(&session.image_spec(image)?).await?.all_snapshots().await?;
    snapshots.retain(|snapshot| all || snapshot.kind == SnapshotKind::User);
    let head = [("SNAPID", Right), ("NAME", Left), ("SIZE", Right), ("PROTECTED", Left), ("TIMESTAMP", Left)];
    let rows = snapshots.iter().map(|SnapshotRecord { info: it, .. }| {
        let protected = if it.protected { "yes" } else { "" }.to_owned();
        vec![it.id.to_string(), it.name.clone(), bytes(it.size), protected, timestamp(it.created_ms)]
    });
    let values = snapshots.iter().map(|SnapshotRecord { info: it, kind, .. }| {
        let (protected, timestamp) = (it.protected.to_string(), timestamp(it.created_ms));
        let mut value =
            json!({ "id": it.id, "name": it.name, "size": it.size, "protected": protected, "timestamp": timestamp });
        if all {
            value["namespace"] = json!({ "type": kind.name() });
        }
        value
    });
    session.console.show(|| listing(&head, rows), || values.collect())
}

async fn purge(session: &Session, image: &str) -> Result<()> {
    let spec = session.image_spec(image)?;
    let image = match session.open(&spec).await {
        Err(error) if error.code() == Some(ErrorCode::NoPool) => {
            return session.images(&spec).await?.remove_lost_snapshots(&spec.image, None).await;
        }
        image => image?,
    };
    let (protected, removable): (Vec<_>, Vec<_>) = image.snapshots().await?.into_iter().partition(|it| it.protected);
    for snapshot in removable {
        image.snapshot_remove(&snapshot.name).await?;
    }
    if protected.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = protected.iter().map(|snapshot| format!("`{}`", snapshot.name)).collect();
    Err(Error::coded(ErrorCode::Busy, format!("protected snapshots were kept: {}", names.join(", "))))
}
