//! The job that takes a snapshot of an image, a volume, a group, or a group and a volume at one instant.
//!
//! The checkpoint lists the snapshots that the job has made. A snapshot is announced there before it is taken, and
//! leaves the list after it is removed. The job removes a snapshot only if its name and its id are both as listed.

use async_trait::async_trait;
use backup_repository::Timestamp;
use block::{Group, Image, OpenOptions};
use client::{Cluster, Error, ErrorKind, Result};
use filesystem::VolumeAdmin;
use jobs::{Kind, Retention, Run};
use serde::{Deserialize, Serialize};

use crate::{Source, source::images_of, volume::Volume};

/// Leaves room below the limits of 512 snapshots for an image or a volume, and of 128 for a group.
const KEPT_MAX: usize = 300;
const KEPT_OF_GROUP_MAX: usize = 100;

/// The arguments of a [`SnapshotJob`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSpec {
    sources: Vec<Source>,
    keep: Retention,
}

impl SnapshotSpec {
    /// `sources` is one image, volume or group, or a group and a volume.
    pub fn new(mut sources: Vec<Source>, keep: Retention) -> Result<Self> {
        sources.sort();
        let kept_max = match sources[..] {
            [Source::Image(_) | Source::Volume(..)] => KEPT_MAX,
            [Source::Group(_)] | [Source::Group(_), Source::Volume(..)] => KEPT_OF_GROUP_MAX,
            _ => {
                return Err(Error::invalid(
                    "invalid sources: expected one image, volume or group, or one group and one volume; a second volume \
                     cannot be snapshotted at the same instant, because an MDS cannot pause a volume",
                ));
            }
        };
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
            Source::Bucket(_) | Source::Cluster => Err(Error::invalid(format!("{source} has no snapshots"))),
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
        let mut outcome = Box::pin(rotate(run, &members, &spec.keep)).await;
        for member in members {
            let closed = member.close().await;
            outcome = outcome.and_then(|summary| closed.map(|()| summary));
        }
        outcome
    }
}

/// Such as `nightly-20260131T020000Z`.
fn name_at(job: &str, time_ms: u64) -> String {
    format!("{job}-{}", Timestamp::from_milliseconds(time_ms - time_ms % 1000).to_string().replace(['-', ':'], ""))
}

async fn rotate(run: &Run<'_>, members: &[Member], keep: &Retention) -> Result<String> {
    let mut checkpoint: Checkpoint = run.checkpoint()?;
    // The snapshots of an interrupted attempt may be incomplete, or show different instants.
    if let Some(name) = checkpoint.announced.map(|time_ms| name_at(run.name(), time_ms)) {
        for member in members {
            if member.id_of(&name).await?.is_some() {
                member.remove(&name).await?;
            }
        }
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
    match members {
        [Member::Group(group), volume] => group.snapshot_create_with(&name, Box::pin(volume.create(&name))).await?,
        _ => members[0].create(&name).await?,
    }
    let mut ids = Vec::new();
    for member in members {
        ids.push(member.id_of(&name).await?.ok_or_else(|| Error::not_found(format!("{name} was removed at once")))?);
    }
    checkpoint.made.push((time_ms, ids));
    checkpoint.announced = None;
    run.save_checkpoint(&checkpoint).await?;

    let kept = keep.keeps(&checkpoint.made.iter().map(|(time_ms, _)| *time_ms).collect::<Vec<_>>());
    let expired = checkpoint.made.iter().zip(kept).filter(|((made_ms, _), kept)| !kept && *made_ms != time_ms);
    let expired: Vec<(u64, Vec<String>)> = expired.map(|(made, _)| made.clone()).collect();
    for made @ (made_ms, ids) in &expired {
        let old = name_at(run.name(), *made_ms);
        for member in members {
            if member.id_of(&old).await?.is_some_and(|id| ids.contains(&id)) {
                match member.remove(&old).await {
                    Err(error) if error.kind == ErrorKind::NotFound => {}
                    outcome => outcome.map_err(|error| error.context(format!("remove {old}")))?,
                }
            }
        }
        checkpoint.made.retain(|other| other != made);
        run.save_checkpoint(&checkpoint).await?;
    }
    Ok(format!("took {name}, expired {}", expired.len()))
}
