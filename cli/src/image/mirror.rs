//! `ika image mirror …`

use std::{path::PathBuf, time::Duration};

use block::{ImageSpec, Images};
use block_transfer::mirror::{self, Divergence, Synced};
use clap::{Args, Subcommand};
use client::{Cluster, Error, ErrorKind, Result};
use serde_json::json;
use tokio::time::MissedTickBehavior;

use super::session::{Session, timestamp};
use crate::{Declare, Effect::Reads, figures::bytes, progress::Unit};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(366 * 86_400);

#[derive(Debug, Subcommand)]
pub(super) enum MirrorCommand {
    /// Copy an image's changes to a second cluster at intervals, until stopped
    Run(RunOptions),
    #[command(flatten)]
    Role(RoleCommand),
    /// Run `status`, `promote`, `demote` or `disable` in Ceph's spelling
    #[command(subcommand)]
    Image(RoleCommand),
}

#[derive(Debug, Args)]
pub(super) struct RunOptions {
    /// The primary image
    image: String,
    /// Connect to the second cluster with this configuration file
    #[arg(long, value_name = "FILE")]
    peer_config: PathBuf,
    /// Use this image of the second cluster; it is created if missing [default: the same name]
    #[arg(long, value_name = "IMAGE")]
    peer_image: Option<String>,
    /// Store the data of a newly created peer image in this pool
    #[arg(long, value_name = "POOL")]
    peer_data_pool: Option<String>,
    /// Start a sync this often
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_interval)]
    interval: Duration,
    /// Sync once and exit
    #[arg(long)]
    pub once: bool,
    /// Discard the peer image's writes that this image never received
    #[arg(long, requires = "once")]
    resync: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum RoleCommand {
    /// Show an image's role and its newest mirror snapshot
    #[command(effect = Reads)]
    Status {
        /// The image
        image: String,
    },
    /// Make a secondary image writable
    Promote {
        /// The image
        image: String,
        /// Promote although the primary was not demoted; its writes since the last sync are missing
        #[arg(long)]
        force: bool,
    },
    /// End the mirroring of an image and remove its mirror snapshots
    Disable {
        /// The image
        image: String,
        /// Make a secondary image an ordinary one, with the content of its last complete sync
        #[arg(long)]
        force: bool,
    },
    /// Stop writes to the primary image, so that the other image can be promoted after one more sync
    Demote {
        /// The image
        image: String,
    },
}

fn parse_interval(text: &str) -> Result<Duration> {
    let interval = types::parse_duration(text)?;
    let is_valid = (INTERVAL_MIN..=INTERVAL_MAX).contains(&interval);
    if is_valid { Ok(interval) } else { Err(Error::invalid("expected a duration from 1s to 366d")) }
}

pub(super) async fn run(session: &Session, command: MirrorCommand) -> Result<()> {
    let command = match command {
        MirrorCommand::Run(options) => return sync_periodically(session, &options).await,
        MirrorCommand::Role(command) | MirrorCommand::Image(command) => command,
    };
    let open = async |image: &str| {
        let spec = session.image_spec(image)?;
        mirror::open(&session.images(&spec).await?, &spec.image).await.map(|image| session.track(image))
    };
    match command {
        RoleCommand::Promote { image, force } => mirror::promote(&open(&image).await?, force).await,
        RoleCommand::Demote { image } => mirror::demote(&open(&image).await?).await,
        RoleCommand::Disable { image, force } => mirror::disable(&open(&image).await?, force).await,
        RoleCommand::Status { image } => status(session, &session.image_spec(&image)?).await,
    }
}

async fn status(session: &Session, spec: &ImageSpec) -> Result<()> {
    let status = mirror::status(&session.open_read_only(spec).await?).await?;
    let (snapshot, taken) = status.snapshot.map(|it| (it.name, timestamp(it.created_ms))).unzip();
    let mut lines = vec![
        format!("{}:", spec.image),
        format!("global_id: {}", status.mirror_id),
        format!("role: {}", if status.is_primary { "primary" } else { "secondary" }),
    ];
    lines.extend(snapshot.iter().map(|name| format!("snapshot: {name}")));
    lines.extend(taken.iter().map(|time| format!("last_update: {time}")));
    lines.extend(status.copied_bytes.map(|offset| format!("unfinished sync at: {}", bytes(offset))));
    let value = json!({
        "name": spec.image, "global_id": status.mirror_id, "primary": status.is_primary, "snapshot": snapshot,
        "last_update": taken, "unfinished_sync_offset": status.copied_bytes,
    });
    session.console.show(|| lines.join("\n  "), || value)
}

async fn sync_periodically(session: &Session, options: &RunOptions) -> Result<()> {
    let spec = session.image_spec(&options.image)?;
    let peer_spec = match &options.peer_image {
        Some(text) => ImageSpec::parse_with_defaults(text, &spec.pool, &spec.namespace)?,
        None => spec.clone(),
    };
    if peer_spec.snapshot.is_some() {
        return Err(Error::invalid(format!("invalid peer image `{peer_spec}`: expected an image, not a snapshot")));
    }
    let peer = crate::config_search::load_peer_config(&options.peer_config)?;
    let peer = Cluster::connect(&peer).await.map_err(|error| error.context("peer"))?;
    let mut ticks = tokio::time::interval(options.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let synced = sync(session, &spec, (&peer, &peer_spec), options).await;
        match session.clean_up().await.and(synced) {
            Ok(Synced { snapshot, bytes: copied }) => session.console.show(
                || format!("synced {spec} to the peer's {peer_spec}: {} copied", bytes(copied)),
                || json!({ "image": spec.to_string(), "snapshot": snapshot, "bytes": copied }),
            )?,
            Err(error) if !options.once && is_transient(&error) => {
                session.console.remark(&format!("ika: the sync failed and will be retried: {error}"));
            }
            Err(error) => return Err(error),
        }
        if options.once {
            return Ok(());
        }
    }
}

/// Whether a later sync can succeed without the operator.
fn is_transient(error: &Error) -> bool {
    use client::ErrorCode::{Blocklisted, LockBusy};
    matches!(error.kind, ErrorKind::Retry | ErrorKind::Full) || matches!(error.code(), Some(Blocklisted | LockBusy))
}

async fn sync(
    session: &Session,
    spec: &ImageSpec,
    peer: (&Cluster, &ImageSpec),
    options: &RunOptions,
) -> Result<Synced> {
    let (peer, peer_spec) = peer;
    let primary = session.open(spec).await?;
    let prepared = async {
        let images = Images::new(peer, &peer_spec.pool, &peer_spec.namespace).await?;
        mirror::prepare_secondary(&primary, &images, &peer_spec.image, options.peer_data_pool.clone()).await
    };
    let secondary = session.track(prepared.await.map_err(|error| error.context("peer"))?);
    let divergence = if options.resync { Divergence::Resync } else { Divergence::Refuse };
    mirror::sync(&primary, &secondary, divergence, &session.progress(Unit::Bytes)).await
}
