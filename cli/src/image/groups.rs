//! `ika image group …`

use block::{Group, GroupSnapshot, ImageSpec};
use clap::Subcommand;
use client::{Error, Result};
use serde_json::json;

use super::session::Session;
use crate::{
    Declare,
    Effect::{Creates, Reads},
    figures::{Side::Left, listing},
    progress::Unit,
};

#[derive(Debug, Subcommand)]
pub(super) enum GroupCommand {
    /// Create an empty group
    #[command(effect = Creates)]
    Create {
        /// The group, as [POOL/[NAMESPACE/]]NAME
        group: String,
    },
    /// List the groups of a pool
    #[command(effect = Reads, visible_alias = "list")]
    Ls {
        /// The pool [default: that of --pool]
        #[arg(value_name = "POOL[/NAMESPACE]")]
        pool_spec: Option<String>,
    },
    /// Remove a group and its snapshots; the images stay
    #[command(visible_alias = "remove")]
    Rm {
        /// The group, as [POOL/[NAMESPACE/]]NAME
        group: String,
    },
    /// Rename a group within its pool and namespace
    Rename {
        /// The group, as [POOL/[NAMESPACE/]]NAME
        group: String,
        /// Its new name
        new_name: String,
    },
    /// Manage a group's images
    #[command(subcommand)]
    Image(MemberCommand),
    /// Manage a group's snapshots
    #[command(subcommand)]
    Snap(GroupSnapshotCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum MemberCommand {
    /// Add an image of any pool to a group
    Add {
        /// The group, as [POOL/[NAMESPACE/]]NAME
        group: String,
        /// The image
        image: String,
    },
    /// List a group's images
    #[command(effect = Reads, visible_alias = "list")]
    Ls {
        /// The group, as [POOL/[NAMESPACE/]]NAME
        group: String,
    },
    /// Take an image out of a group
    #[command(visible_alias = "remove")]
    Rm {
        /// The group, as [POOL/[NAMESPACE/]]NAME
        group: String,
        /// The image
        image: String,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum GroupSnapshotCommand {
    /// Take a snapshot of all images at one instant, also while they are in use
    #[command(effect = Creates)]
    Create {
        /// The snapshot, as GROUP@NAME
        group: String,
    },
    /// List a group's snapshots, oldest first
    #[command(effect = Reads, visible_alias = "list")]
    Ls {
        /// The group, as [POOL/[NAMESPACE/]]NAME
        group: String,
    },
    /// Remove a snapshot
    #[command(visible_alias = "remove")]
    Rm {
        /// The snapshot, as GROUP@NAME
        group: String,
    },
    /// Rename a snapshot
    Rename {
        /// The snapshot, as GROUP@NAME
        group: String,
        /// Its new name
        new_name: String,
    },
    /// Return all images to a snapshot; they must be closed
    Rollback {
        /// The snapshot, as GROUP@NAME
        group: String,
    },
}

async fn find(session: &Session, text: &str) -> Result<Group> {
    let spec = session.image_spec(text)?;
    session.images(&spec).await?.group(&spec.image)
}

pub(super) async fn run(session: &Session, command: GroupCommand) -> Result<()> {
    match command {
        GroupCommand::Create { group } => find(session, &group).await?.create().await,
        GroupCommand::Rm { group } => find(session, &group).await?.remove().await,
        GroupCommand::Ls { pool_spec } => {
            let names = session.pool(pool_spec.as_deref()).await?.groups().await?;
            session.console.show(|| names.join("\n"), || json!(names))
        }
        GroupCommand::Rename { group, new_name } => {
            let old = session.image_spec(&group)?;
            let new = ImageSpec::parse_with_defaults(&new_name, &old.pool, &old.namespace)?;
            if new != (ImageSpec { image: new.image.clone(), ..old }) {
                return Err(Error::invalid(format!("invalid name `{new}`: expected the same pool and namespace")));
            }
            find(session, &group).await?.rename(&new.image).await
        }
        GroupCommand::Image(command) => members(session, command).await,
        GroupCommand::Snap(command) => snapshots(session, command).await,
    }
}

async fn members(session: &Session, command: MemberCommand) -> Result<()> {
    let locate = async |image: &str| {
        let spec = session.image_spec(image)?;
        let images = session.images(&spec).await?;
        images.id_of(&spec.image).await.map(|id| (images, id))
    };
    match command {
        MemberCommand::Add { group, image } => {
            let (images, id) = locate(&image).await?;
            find(session, &group).await?.add_image(&images, &id).await
        }
        MemberCommand::Rm { group, image } => {
            let (images, id) = locate(&image).await?;
            find(session, &group).await?.remove_image(&images, &id).await
        }
        MemberCommand::Ls { group } => {
            let specs = find(session, &group).await?.images().await?;
            let values = specs
                .iter()
                .map(|it| json!({ "image": it.image, "pool": it.pool, "namespace": it.namespace, "state": 0 }));
            session.console.show(|| specs.iter().map(|spec| format!("{spec}\n")).collect(), || values.collect())
        }
    }
}

async fn snapshots(session: &Session, command: GroupSnapshotCommand) -> Result<()> {
    let locate = async |text: &str| {
        let (spec, name) = session.snapshot_spec(text)?;
        session.images(&spec).await?.group(&spec.image).map(|group| (group, name))
    };
    match command {
        GroupSnapshotCommand::Create { group } => {
            let (group, name) = locate(&group).await?;
            group.snapshot_create(&name).await
        }
        GroupSnapshotCommand::Rm { group } => {
            let (group, name) = locate(&group).await?;
            group.snapshot_remove(&name).await
        }
        GroupSnapshotCommand::Rename { group, new_name } => {
            let (group, name) = locate(&group).await?;
            group.snapshot_rename(&name, &new_name).await
        }
        GroupSnapshotCommand::Rollback { group } => {
            let (group, name) = locate(&group).await?;
            group.snapshot_rollback(&name, &session.progress(Unit::Things("images"))).await
        }
        GroupSnapshotCommand::Ls { group } => {
            let snapshots = find(session, &group).await?.snapshots().await?;
            let state = |snapshot: &GroupSnapshot| if snapshot.complete { "ok" } else { "incomplete" };
            let rows = snapshots.iter().map(|it| vec![it.name.clone(), state(it).to_owned()]);
            let values = snapshots.iter().map(|it| json!({ "snapshot": it.name, "state": state(it) }));
            session.console.show(|| listing(&[("NAME", Left), ("STATUS", Left)], rows), || values.collect())
        }
    }
}
