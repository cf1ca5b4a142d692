//! `ika image migration …`

use block::{Image, ImageSpec};
use block_transfer::migration::{self, Status};
use clap::{Args, Subcommand};
use client::{Error, Result};
use serde_json::{Value, json};

use super::{
    arguments::{Destination, Layout},
    session::Session,
};
use crate::{Declare, Effect::Reads, progress::Unit};

#[derive(Debug, Subcommand)]
pub(super) enum MigrationCommand {
    /// Hide an image and create its replacement, which clients can use at once
    Prepare {
        /// An image that no client has open
        source: String,
        /// The new image [default: the source's name]
        image: Option<String>,
        #[command(flatten)]
        destination: Destination,
        #[command(flatten)]
        layout: Layout,
    },
    /// Copy the remaining data, also while the new image is in use
    Execute(Migrated),
    /// Remove the source of an executed migration
    Commit(Migrated),
    /// Return to the source, with all changes to the new image; no client may have that open
    Abort(Migrated),
    /// Show the images and the state of a migration
    #[command(effect = Reads)]
    Status(Migrated),
}

#[derive(Debug, Args)]
pub(super) struct Migrated {
    /// The source or the new image
    image: String,
}

pub(super) async fn run(session: &Session, command: MigrationCommand) -> Result<()> {
    use MigrationCommand::{Abort, Commit, Execute, Prepare};
    let spec = session.image_spec(match &command {
        Prepare { source, .. } => source,
        Execute(named) | Commit(named) | Abort(named) | MigrationCommand::Status(named) => &named.image,
    })?;
    let (images, name) = (session.images(&spec).await?, &spec.image);
    match command {
        Prepare { image, destination, layout, .. } => {
            let new = match image {
                Some(text) => session.destination_spec(&text, &destination)?,
                None => ImageSpec {
                    pool: destination.dest_pool.unwrap_or_else(|| spec.pool.clone()),
                    namespace: destination.dest_namespace.unwrap_or_else(|| spec.namespace.clone()),
                    ..spec.clone()
                },
            };
            let (source, to) = (session.open_read_only(&spec).await?, session.images(&new).await?);
            session.clean_up().await?;
            let inherited = to.defaults()?.with_features(source.features().into_iter().map(str::to_owned).collect());
            let (to, progress) = (to.with_defaults(layout.features(&inherited)), session.progress(Unit::Bytes));
            migration::prepare((&images, name), (&to, &new.image), &layout.options(None), &progress).await
        }
        Execute(_) => migration::execute(&images, name, &session.object_progress()).await,
        Commit(_) => migration::commit(&images, name, &session.object_progress()).await,
        Abort(_) => migration::abort(&images, name, &session.progress(Unit::Bytes)).await,
        MigrationCommand::Status(_) => {
            let missing = || Error::not_found(format!("image `{spec}` is not being migrated"));
            let (text, value) = describe(session, &migration::status(&images, name).await?.ok_or_else(missing)?);
            session.console.show(|| text, || value)
        }
    }
}

/// The migration of an open image, as text and as JSON.
pub(super) async fn of(session: &Session, image: &Image) -> Result<Option<(String, Value)>> {
    let status = Box::pin(migration::status(&session.images(image.spec()).await?, &image.spec().image)).await?;
    Ok(status.map(|status| describe(session, &status)))
}

fn describe(session: &Session, status: &Status) -> (String, Value) {
    let (mut text, mut value) = ("Migration:".to_owned(), json!({ "state": status.state.name() }));
    for (title, prefix, end) in [("source", "source", &status.source), ("destination", "dest", &status.destination)] {
        let pool = session
            .cluster
            .map()
            .pools
            .get(&end.image.pool)
            .map_or_else(|| end.image.pool.to_string(), |pool| pool.name.clone());
        let spec = ImageSpec { pool, namespace: end.image.namespace.clone(), image: end.name.clone(), snapshot: None };
        text += &format!("\n\t{title}: {spec} ({})", end.image.id);
        for (key, field) in [
            ("pool_name", &spec.pool),
            ("pool_namespace", &spec.namespace),
            ("image_name", &spec.image),
            ("image_id", &end.image.id),
        ] {
            value[format!("{prefix}_{key}")] = json!(field);
        }
    }
    (format!("{text}\n\tstate: {}", status.state.name()), value)
}
