//! The job that takes snapshots of images, groups and volumes at one instant.
//!
//! The checkpoint lists the snapshots that the job has made. A snapshot is announced there before it is taken, and
//! leaves the list after it is removed. The job removes a snapshot only if its name and its id are both as listed.
//!
//! If an expired snapshot cannot be removed, the others still expire, and the job fails until that removal succeeds. It
//! keeps taking its snapshots meanwhile. The secondaries of mirrors are skipped, except a single volume.

use async_trait::async_trait;
use backup_repository::Timestamp;
use block::{Group, Image, OpenOptions};
use client::{Cluster, Error, ErrorKind, Result};
use filesystem::VolumeAdmin;
use futures::future::{BoxFuture, join_all};
use jobs::{Kind, Retention, Run};
use serde::{Deserialize, Serialize};

use crate::{Source, source::images_of, volume::Volume};

/// Snapshots that a schedule keeps of an image or a volume. That leaves room below the limits of those.
const KEPT_MAX: usize = 300;
/// Snapshots that a schedule keeps if it has a group of images.
const KEPT_OF_GROUP_MAX: usize = 100;
/// Sources of a snapshot schedule. The first stays paused while the others pause.
const SOURCES_MAX: usize = 16;
/// The checkpoint's bytes for all snapshots, for the time of one, and for its id in one source.
const CHECKPOINT_BYTES: usize = 23_000;
const TIME_BYTES: usize = 20;
const ID_BYTES: usize = 28;

/// The arguments of a [`SnapshotJob`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSpec {
    sources: Vec<Source>,
    keep: Retention,
}

impl SnapshotSpec {
    /// `sources` are up to 16 images, groups and volumes.
    pub fn new(mut sources: Vec<Source>, keep: Retention) -> Result<Self> {
        sources.sort();
        sources.dedup();
        if let Some(other) =
            sources.iter().find(|source| !matches!(source, Source::Image(_) | Source::Group(_) | Source::Volume(..)))
        {
            return Err(Error::invalid(format!("invalid source `{other}`: expected an image, a group or a volume")));
        }
        if !(1..=SOURCES_MAX).contains(&sources.len()) {
            return Err(Error::invalid(format!("invalid number of sources: expected 1 to {SOURCES_MAX}")));
        }
        let has_group = sources.iter().any(|source| matches!(source, Source::Group(_)));
        let recorded_max = CHECKPOINT_BYTES / (TIME_BYTES + ID_BYTES * sources.len());
        let kept_max = recorded_max.min(if has_group { KEPT_OF_GROUP_MAX } else { KEPT_MAX });
        if keep.count_max() > kept_max {
            return Err(Error::invalid(format!("invalid retention `{keep}`: expected at most {kept_max} snapshots")));
        }
        Ok(Self { sources, keep })
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Checkpoint {
    /// The time of each snapshot, which gives its name, and its id in each source.
    made: Vec<(u64, Vec<String>)>,
    /// The time of a snapshot that may exist in some sources.
    announced: Option<u64>,
}

impl Checkpoint {
    /// The snapshot that was taken last never expires.
    fn expired(&self, keep: &Retention) -> Vec<(u64, Vec<String>)> {
        let times: Vec<u64> = self.made.iter().map(|(time_ms, _)| *time_ms).collect();
        let older = self.made.iter().zip(keep.keeps(&times)).take(times.len().saturating_sub(1));
        older.filter(|(_, kept)| !kept).map(|(made, _)| made.clone()).collect()
    }
}

/// An open source.
enum Member {
    Image(Image),
    Group(Group),
    Volume(VolumeAdmin, u64),
}

impl Member {
    async fn open(cluster: &Cluster, source: &Source) -> Result<Self> {
        match source {
            Source::Image(spec) => Image::open(cluster, spec, &OpenOptions::default()).await.map(Self::Image),
            Source::Group(spec) => images_of(cluster, spec).await?.group(&spec.image).map(Self::Group),
            Source::Volume(file_system, name) => {
                let volume = Volume::find(cluster, file_system, name.as_deref()).await?;
                Ok(Self::Volume(volume.admin(cluster).await?, volume.id()))
            }
            Source::Bucket(_) | Source::Objects(_) | Source::Cluster | Source::All => {
                Err(Error::invalid(format!("{source} has no snapshots")))
            }
        }
    }

    /// What tells the snapshot with this name from any other that has had the name.
    async fn id_of(&self, name: &str) -> Result<Option<String>> {
        Ok(match self {
            Self::Image(image) => {
                let found = image.all_snapshots().await?.into_iter().find(|record| record.info.name == name);
                found.map(|record| format!("{:x}", record.token))
            }
            Self::Group(group) => {
                let found = group.snapshots().await?.into_iter().find(|snapshot| snapshot.name == name);
                found.map(|snapshot| snapshot.image_snapshot())
            }
            Self::Volume(admin, volume) => {
                let found = admin.snapshots().await?.into_iter().find(|snapshot| snapshot.name == name);
                found.map(|snapshot| format!("{volume}.{}", snapshot.number))
            }
        })
    }

    async fn is_secondary(&self) -> Result<bool> {
        match self {
            Self::Image(image) => Ok(image.is_write_protected()),
            Self::Group(group) => {
                let specs = group.images().await?;
                for spec in &specs {
                    let image = Image::open(group.pool().cluster(), spec, &OpenOptions::read_only()).await?;
                    let is_writable = !image.is_write_protected();
                    if image.close().await.map(|()| is_writable)? {
                        return Ok(false);
                    }
                }
                Ok(!specs.is_empty())
            }
            Self::Volume(admin, _) => Ok(!admin.is_writable().await?),
        }
    }

    async fn create(&self, name: &str) -> Result<()> {
        match self {
            Self::Image(image) => image.snapshot_create(name).await,
            Self::Group(group) => group.snapshot_create(name).await,
            Self::Volume(admin, _) => admin.create_snapshot(name).await.map(drop),
        }
    }

    /// Leaves a protected snapshot alone; it then belongs to the operator.
    async fn remove(&self, name: &str) -> Result<()> {
        match self {
            Self::Image(image)
                if image.snapshots().await?.iter().any(|found| found.name == name && found.protected) =>
            {
                Ok(())
            }
            Self::Image(image) => image.snapshot_remove(name).await,
            Self::Group(group) if group.snapshot_is_protected(name).await? => Ok(()),
            Self::Group(group) => group.snapshot_remove(name).await,
            Self::Volume(admin, _) => admin.remove_snapshot(name).await,
        }
    }

    async fn close(self) -> Result<()> {
        match self {
            Self::Image(image) => image.close().await?,
            Self::Group(_) => {}
            Self::Volume(admin, _) => admin.close().await,
        }
        Ok(())
    }
}

/// The kind of job `snapshot`.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotJob;

#[async_trait(?Send)]
impl Kind for SnapshotJob {
    fn name(&self) -> &'static str {
        "snapshot"
    }

    async fn run(&self, run: &Run<'_>) -> Result<String> {
        let SnapshotSpec { sources, keep } = run.spec()?;
        let (spec, mut members) = (SnapshotSpec::new(sources, keep)?, Vec::new());
        for source in &spec.sources {
            members.push(Member::open(run.cluster(), source).await.map_err(|error| error.context(source))?);
        }
        let mut outcome = Box::pin(async {
            let secondaries = secondaries(&spec.sources, &members).await?;
            match (&secondaries[..], &members[..]) {
                ([], _) | (_, [Member::Volume(..)]) => rotate(run, &members, &spec.keep).await,
                _ if secondaries.len() == members.len() => Ok("skipped: the sources are a mirror's secondaries".into()),
                ([first, ..], _) => {
                    Err(Error::exists(format!("{first} is a mirror's secondary, and other sources are not")))
                }
            }
        })
        .await;
        for member in members {
            let closed = member.close().await;
            outcome = outcome.and_then(|summary| closed.map(|()| summary));
        }
        outcome
    }
}

async fn secondaries<'a>(sources: &'a [Source], members: &[Member]) -> Result<Vec<&'a Source>> {
    let mut found = Vec::new();
    for (source, member) in sources.iter().zip(members) {
        found.extend(member.is_secondary().await?.then_some(source));
    }
    Ok(found)
}

/// Pauses the groups, then the images and then the volumes. Each snapshot is taken before its own pause ends, so all
/// show the instant at which the last one had paused.
fn create_together<'a>(members: &'a [Member], name: &'a str) -> BoxFuture<'a, Result<()>> {
    let (mut images, mut volumes) = (Vec::new(), Vec::new());
    for member in members {
        match member {
            Member::Image(image) => images.push(image.clone()),
            Member::Volume(admin, _) => volumes.push(admin),
            Member::Group(_) => {}
        }
    }
    let mut inner: BoxFuture<'a, Result<()>> = Box::pin(create_in_volumes(volumes, name));
    if !images.is_empty() {
        inner = Box::pin(async move { Image::snapshot_create_together(&images, name, inner).await });
    }
    // All schedules pause in the same order, so that none waits for another in a cycle.
    for member in members.iter().rev() {
        if let Member::Group(group) = member {
            inner = Box::pin(group.snapshot_create_with(name, inner));
        }
    }
    inner
}

/// After a failure, the pauses end with the sessions.
async fn create_in_volumes(volumes: Vec<&VolumeAdmin>, name: &str) -> Result<()> {
    let mut snapshots = Vec::new();
    for admin in volumes {
        snapshots.push(admin.pause().await?.create_snapshot(name));
    }
    join_all(snapshots).await.into_iter().try_for_each(|snapshot| snapshot.map(drop))
}

/// Removes the snapshots of a failed attempt, which may be incomplete or show different instants.
async fn discard(members: &[Member], name: &str) -> Result<()> {
    for member in members {
        if member.id_of(name).await?.is_some() {
            member.remove(name).await?;
        }
    }
    Ok(())
}

/// Such as `nightly-20260131T020000Z`.
fn name_at(job: &str, time_ms: u64) -> String {
    format!("{job}-{}", Timestamp::from_milliseconds(time_ms - time_ms % 1000).to_string().replace(['-', ':'], ""))
}

async fn rotate(run: &Run<'_>, members: &[Member], keep: &Retention) -> Result<String> {
    let mut checkpoint: Checkpoint = run.checkpoint()?;
    if let Some(time_ms) = checkpoint.announced {
        discard(members, &name_at(run.name(), time_ms)).await?;
    } else if let Some(&(time_ms, _)) = checkpoint.made.last()
        && run.retries_attempt_at(time_ms)
        && !checkpoint.expired(keep).is_empty()
    {
        // Only the expiry has failed. A snapshot for each retry would displace the older ones.
        let count = expire(run, members, keep, checkpoint).await?;
        return Ok(format!("already took {}, expired {count}", name_at(run.name(), time_ms)));
    }
    let time_ms = run.cluster().time().await?.confirmed_ms();
    let name = name_at(run.name(), time_ms);
    for member in members {
        if member.id_of(&name).await?.is_some() {
            let is_own = checkpoint.made.iter().any(|(made_ms, _)| name_at(run.name(), *made_ms) == name);
            return if is_own {
                Ok(format!("already took {name}"))
            } else {
                Err(Error::exists(format!("{name} exists")))
            };
        }
    }
    checkpoint.announced = Some(time_ms);
    run.save_checkpoint(&checkpoint).await?;
    let created = match members {
        [only] => only.create(&name).await,
        _ => create_together(members, &name).await,
    };
    if let Err(error) = created {
        return discard(members, &name).await.map_err(|failure| failure.context(&error)).and(Err(error));
    }
    let mut ids = Vec::new();
    for member in members {
        ids.push(member.id_of(&name).await?.ok_or_else(|| Error::not_found(format!("{name} was removed at once")))?);
    }
    checkpoint.made.push((time_ms, ids));
    checkpoint.announced = None;
    run.save_checkpoint(&checkpoint).await?;
    let count = expire(run, members, keep, checkpoint).await.map_err(|error| error.context(format!("took {name}")))?;
    Ok(format!("took {name}, expired {count}"))
}

/// Returns the number of expired snapshots. One that cannot be removed stays listed, and does not hold up the others.
async fn expire(run: &Run<'_>, members: &[Member], keep: &Retention, mut checkpoint: Checkpoint) -> Result<usize> {
    let (expired, mut failure) = (checkpoint.expired(keep), None);
    for made @ (made_ms, ids) in &expired {
        let (old, mut is_removed) = (name_at(run.name(), *made_ms), true);
        for member in members {
            if member.id_of(&old).await?.is_some_and(|id| ids.contains(&id))
                && let Err(error) = member.remove(&old).await
                && error.kind != ErrorKind::NotFound
            {
                failure.get_or_insert_with(|| error.context(format!("remove {old}")));
                is_removed = false;
            }
        }
        if is_removed {
            checkpoint.made.retain(|other| other != made);
            run.save_checkpoint(&checkpoint).await?;
        }
    }
    failure.map_or(Ok(expired.len()), Err)
}
