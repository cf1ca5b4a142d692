//! `ika image …`, alias `ika rbd`: block images, with the grammar and the JSON of Ceph's `rbd`.

mod arguments;
mod bench;
mod devices;
mod groups;
mod inspect;
mod lifecycle;
mod locks;
mod metadata;
mod migration;
mod mirror;
mod session;
mod settings;
mod snapshots;
mod transfer;
mod trash;

use std::time::Duration;

use arguments::ImageCommand;
pub(crate) use arguments::{ImageArguments, NAMED_ARGUMENTS, with_named_arguments};
use client::{Error, Result};
use devices::DeviceCommand;
pub(crate) use inspect::used_bytes;
use session::Session;
use tokio::signal::unix::{SignalKind, signal};

use crate::{Connection, console::Console};

/// Time to close images and remove incomplete ones after an interrupt.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command. Whatever the outcome, SIGINT and SIGTERM included, its images are closed and their locks released.
pub(crate) async fn carry_out(connection: &Connection, arguments: ImageArguments, console: Console) -> Result<()> {
    if let ImageCommand::MergeDiff(options) = &arguments.command {
        return transfer::merge(options).await;
    }
    let waits_for_quorum =
        arguments.command.is_service() || matches!(arguments.command, ImageCommand::Device(DeviceCommand::Map(_)));
    let (cluster, defaults) = match arguments.ceph.connect(connection).await? {
        Some(connected) => connected,
        None if waits_for_quorum => {
            (connection.wait_for(&connection.load_config()?).await?, block::Defaults::default())
        }
        None => (connection.connect().await?, block::Defaults::default()),
    };
    let listen = |kind| signal(kind).map_err(|error| Error::internal(format!("cannot listen for signals: {error}")));
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let mut interrupted = async || {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let session = Session::new(cluster, defaults, arguments.scope, console);
    if let ImageCommand::Device(DeviceCommand::Map(options)) = arguments.command {
        return devices::map(&session, options, interrupted()).await;
    }
    let is_service = arguments.command.is_service();
    let outcome = tokio::select! {
        outcome = dispatch(&session, arguments.command) => Some(outcome),
        () = interrupted() => None,
    };
    let cleaned = tokio::select! {
        cleaned = session.clean_up() => cleaned,
        _ = tokio::time::timeout(CLEANUP_TIMEOUT, interrupted()) => {
            Err(Error::closed("the images were not closed; their locks expire by themselves"))
        }
    };
    let stopped =
        || if is_service { Ok(()) } else { Err(Error::closed("interrupted; run the command again to finish")) };
    match (outcome.unwrap_or_else(stopped), cleaned) {
        (Err(error), Err(later)) => {
            console.remark(&format!("ika: {later}"));
            Err(error)
        }
        (outcome, cleaned) => outcome.and(cleaned),
    }
}

async fn dispatch(session: &Session, command: ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Lifecycle(command) => lifecycle::run(session, command).await,
        ImageCommand::Inspect(command) => inspect::run(session, command).await,
        ImageCommand::Transfer(command) => transfer::run(session, command).await,
        ImageCommand::Device(_) | ImageCommand::MergeDiff(_) => unreachable!("these commands run before the dispatch"),
        ImageCommand::Settings(command) => settings::run(session, command).await,
        ImageCommand::Group(command) => groups::run(session, command).await,
        ImageCommand::Snap(command) => snapshots::run(session, command).await,
        ImageCommand::Lock(command) => locks::run(session, command).await,
        ImageCommand::Trash(command) => trash::run(session, command).await,
        ImageCommand::ImageMeta(command) => metadata::run(session, command).await,
        ImageCommand::Migration(command) => Box::pin(migration::run(session, command)).await,
        ImageCommand::Mirror(command) => mirror::run(session, command).await,
        ImageCommand::Bench(options) => bench::run(session, &options).await,
    }
}
