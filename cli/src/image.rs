//! `ika image …`, alias `ika rbd`: block images, with the grammar and the JSON of Ceph's `rbd`.

mod arguments;
mod bench;
mod ceph_options;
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

pub(crate) use arguments::ImageArguments;
use arguments::ImageCommand;
pub(crate) use ceph_options::with_named_arguments;
use client::{Error, Result};
use devices::DeviceCommand;
use session::Session;
use tokio::signal::unix::{SignalKind, signal};

use crate::{arguments::GlobalOptions, console::Console};

/// Time to close images and remove incomplete ones after an interrupt.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command. Whatever the outcome, SIGINT and SIGTERM included, its images are closed and their locks released.
pub(crate) async fn carry_out(global: &GlobalOptions, arguments: ImageArguments, console: Console) -> Result<()> {
    if let ImageCommand::MergeDiff(options) = &arguments.command {
        return transfer::merge(options).await;
    }
    let waits_for_quorum =
        arguments.command.is_service() || matches!(arguments.command, ImageCommand::Device(DeviceCommand::Map(_)));
    let (cluster, defaults) = match arguments.ceph.settings(global)? {
        Some(settings) => {
            ceph_options::connect(&settings, global).await.inspect(|(cluster, _)| console.report_waits(cluster))?
        }
        None if waits_for_quorum => (crate::run::connect(global).await?, block::Defaults::default()),
        None => (crate::run::connect_or_give_up(global).await?, block::Defaults::default()),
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
