//! Commands that create, reshape and remove images, pools' directories and namespaces.

use block::{ImageSpec, Images};
use clap::Subcommand;
use client::{Error, Result};
use serde_json::json;

use super::{
    arguments::{Destination, Layout, parse_image_size},
    session::Session,
};
use crate::{
    Declare,
    Effect::{Creates, Reads},
    figures::{Side, listing},
};

#[derive(Debug, Subcommand)]
pub(super) enum LifecycleCommand {
    /// Create an empty image; it takes space only as it is written
    #[command(effect = Creates)]
    Create {
        /// The new image
        image: String,
        /// Set the size, such as 10G; a plain number counts MiB
        #[arg(long, short, value_parser = parse_image_size)]
        size: u64,
        #[command(flatten)]
        layout: Layout,
    },
    /// Create a copy-on-write clone of a snapshot
    Clone {
        /// The parent
        snapshot: String,
        /// The new image
        image: String,
        #[command(flatten)]
        destination: Destination,
        #[command(flatten)]
        layout: Layout,
    },
    /// Remove an image and its data
    #[command(visible_alias = "remove")]
    Rm {
        /// An image without snapshots that no client has open
        image: String,
        /// Remove the image's snapshots too, even protected ones; a refusal leaves all of them
        #[arg(long)]
        purge_snapshots: bool,
    },
    /// Rename an image within its pool and namespace
    #[command(visible_alias = "mv")]
    Rename {
        /// The image
        image: String,
        /// Its new name
        new_image: String,
    },
    /// Change an image's size, also while it is in use
    Resize {
        /// The image
        image: String,
        /// Set the size, such as 10G; a plain number counts MiB
        #[arg(long, short, value_parser = parse_image_size)]
        size: u64,
        /// Allow a smaller size, which destroys the data past it
        #[arg(long)]
        allow_shrink: bool,
    },
    /// Copy what a clone shares with its parent, making it independent
    Flatten {
        /// The clone
        image: String,
    },
    /// Free the space of ranges that hold only zeroes
    Sparsify {
        /// The image
        image: String,
        /// Free aligned ranges of this size
        #[arg(long, value_name = "SIZE", default_value = "4K", value_parser = types::parse_size)]
        sparse_size: u64,
    },
    /// Prepare or repair a pool for images
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Manage namespaces, which separate the images of tenants within a pool
    #[command(subcommand)]
    Namespace(NamespaceCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum PoolCommand {
    /// Tag a pool for block images
    Init {
        /// The pool [default: that of --pool]
        #[arg(value_name = "POOL")]
        pool_name: Option<String>,
        /// Tag the pool even if it has another application
        #[arg(long, visible_alias = "yes-i-really-mean-it")]
        force: bool,
    },
    /// Rebuild the image directories and object maps that a pool has lost
    Repair {
        /// The pool [default: that of --pool]
        #[arg(value_name = "POOL")]
        pool_name: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum NamespaceCommand {
    /// Create a namespace
    #[command(effect = Creates)]
    Create {
        /// The namespace [default: that of --pool and --namespace]
        #[arg(value_name = "POOL/NAMESPACE")]
        spec: Option<String>,
    },
    /// List the namespaces of a pool
    #[command(effect = Reads, visible_alias = "list")]
    Ls {
        /// The pool [default: that of --pool]
        #[arg(value_name = "POOL")]
        pool_name: Option<String>,
    },
    /// Remove an empty namespace
    #[command(visible_alias = "remove")]
    Rm {
        /// The namespace [default: that of --pool and --namespace]
        #[arg(value_name = "POOL/NAMESPACE")]
        spec: Option<String>,
    },
}

pub(super) async fn run(session: &Session, command: LifecycleCommand) -> Result<()> {
    let progress = session.object_progress();
    let open = async |image: &str| session.open(&session.image_spec(image)?).await;
    match command {
        LifecycleCommand::Create { image, size, layout } => {
            let spec = session.image_spec(&image)?;
            session.creator(&spec, &layout).await?.create(&spec.image, size, &layout.options(None)).await
        }
        LifecycleCommand::Clone { snapshot, image, destination, layout } => {
            let (parent, name) = session.snapshot_spec(&snapshot)?;
            let parent = ImageSpec { snapshot: Some(name), ..parent };
            let spec = session.destination_spec(&image, &destination)?;
            session.creator(&spec, &layout).await?.create_clone(&parent, &spec.image, &layout.options(None)).await
        }
        LifecycleCommand::Rm { image, purge_snapshots } => {
            let spec = session.image_spec(&image)?;
            let images = session.images(&spec).await?;
            if purge_snapshots {
                images.remove_with_snapshots(&spec.image, &progress).await
            } else {
                images.remove(&spec.image, &progress).await
            }
        }
        LifecycleCommand::Rename { image, new_image } => {
            let old = session.image_spec(&image)?;
            let new = ImageSpec::parse_with_defaults(&new_image, &old.pool, &old.namespace)?;
            if new != (ImageSpec { image: new.image.clone(), ..old.clone() }) {
                return Err(Error::invalid(format!(
                    "invalid name `{new}`: expected an image in the same pool and namespace"
                )));
            }
            session.images(&old).await?.rename(&old.image, &new.image).await
        }
        LifecycleCommand::Resize { image, size, allow_shrink } => {
            let image = open(&image).await?;
            if size < image.size() && !allow_shrink {
                return Err(Error::invalid("shrinking destroys the data past the new size; add --allow-shrink"));
            }
            image.resize(size, allow_shrink, &progress).await
        }
        LifecycleCommand::Flatten { image } => open(&image).await?.flatten(&progress).await,
        LifecycleCommand::Sparsify { image, sparse_size } => open(&image).await?.sparsify(sparse_size, &progress).await,
        LifecycleCommand::Pool(PoolCommand::Init { pool_name, force }) => {
            let images = session.pool(pool_name.as_deref()).await?;
            if force { images.init_forced().await } else { images.init().await }
        }
        LifecycleCommand::Pool(PoolCommand::Repair { pool_name }) => {
            let images = Images::new(&session.cluster, session.pool_spec(pool_name.as_deref()).0, "").await?;
            let report = images.repair_pool().await?;
            crate::affected::show_repair(session.console, &report.repaired, &report.failed)
        }
        LifecycleCommand::Namespace(command) => namespace(session, command).await,
    }
}

async fn namespace(session: &Session, command: NamespaceCommand) -> Result<()> {
    let (NamespaceCommand::Create { spec } | NamespaceCommand::Ls { pool_name: spec } | NamespaceCommand::Rm { spec }) =
        &command;
    let (pool, name) = session.pool_spec(spec.as_deref());
    let images = Images::new(&session.cluster, pool, "").await?;
    match command {
        NamespaceCommand::Ls { .. } => {
            let names = images.namespace_list().await?;
            let plain = || listing(&[("NAME", Side::Left)], names.iter().map(|name| vec![name.clone()]));
            session.console.show(plain, || names.iter().map(|name| json!({ "name": name })).collect())
        }
        _ if name.is_empty() => Err(Error::invalid(format!("invalid namespace `{pool}`: expected POOL/NAMESPACE"))),
        NamespaceCommand::Create { .. } => images.namespace_create(name).await,
        NamespaceCommand::Rm { .. } => images.namespace_remove(name).await,
    }
}
