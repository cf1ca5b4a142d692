//! The order of a restore of all sources, its checks, and how it continues after an interruption.
//!
//! A conflict with a client's write is reported. The client's object stays the current one, its image stays, and its
//! file is renamed to `before-restore-*`. The config-key `backup/restore` has the names that health omits.

use std::{cell::RefCell, sync::Arc, time::Duration};

use backup_repository::{Id, Repository};
use block::{INCOMPLETE_SUFFIX, ImageSpec, OpenOptions};
use client::{Cluster, CommandArguments, Error, ErrorCode, ErrorKind, Result, mds::FsMap};
use jobs::Meter;
use replies::{fs::MdsStat, pool::Df};
use s3::Administration;
use tokio::time::interval;
use types::Release;

use super::{Held, Plan, RestoreRecord, Stage, Survey, rebuild::Rebuild, survey::is_staged};
use crate::{
    Backup, Catalog, Remote, RestoreOptions, Source,
    findings::{Findings, concerns_one_item},
    restore,
    source::images_of,
    volume::Volume,
};

/// Keeps the record below the monitors' limit for a value.
const PROBLEM_CHARACTERS_MAX: usize = 300;
/// One each second. A client that was killed keeps an image open for 30 seconds.
const RELEASE_ATTEMPTS_MAX: u32 = 120;

/// The result of [`restore_all`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The backup of `all`.
    pub backup: Id,
    /// Whether an earlier call had finished the restore, so that this one changed nothing.
    pub was_finished: bool,
    /// What is missing, or older than the run.
    pub problems: Vec<String>,
}

/// Tells the operator what happens, and collects the problems.
pub(super) struct Log<'a> {
    say: &'a dyn Fn(&str),
    problems: RefCell<Findings>,
}

impl Log<'_> {
    pub fn note(&self, text: &str) {
        (self.say)(&format!("note: {text}"));
    }

    fn problem(&self, text: &str) {
        (self.say)(&format!("warning: {text}"));
        self.problems.borrow_mut().add(format!("{text:.PROBLEM_CHARACTERS_MAX$}"));
    }

    /// Turns the failure of one item into a problem. An outage or a lack of space ends the restore.
    pub fn check(&self, item: &str, outcome: Result<()>) -> Result<()> {
        match outcome.map_err(|error| error.context(format!("restore {item}"))) {
            Err(error) if concerns_one_item(&error) => self.problem(&error.message),
            outcome => outcome?,
        }
        Ok(())
    }
}

/// Whether a restore of all sources into the cluster has finished.
pub async fn is_restored(cluster: &Cluster) -> Result<bool> {
    Ok(RestoreRecord::load(cluster).await?.is_some_and(|record| record.stage != Stage::Restoring))
}

/// The ids of the clusters that a restore of all sources has made this cluster from, directly or not.
pub async fn restored_from(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(RestoreRecord::load(cluster).await?.map_or_else(Vec::new, |record| record.origins.into_keys().collect()))
}

/// Whether a metadata server has registered.
pub async fn has_mds(cluster: &Cluster) -> Result<bool> {
    let MdsStat { fsmap } = cluster.command_as("mds stat", CommandArguments::new()).await?;
    Ok(fsmap.standbys + fsmap.by_rank.len() > 0)
}

/// Restores a run of `all` into a cluster without data, or continues such a restore. `repository` is that of `remote`,
/// `text` is as for [`Plan::read`], and `say` receives a line for each step.
///
/// The cluster's jobs and some settings of its buckets stay paused until [`resume`](super::resume).
pub async fn restore_all(
    cluster: &Cluster,
    remote: &Remote,
    repository: &Arc<Repository>,
    text: &str,
    meter: &Meter,
    say: &dyn Fn(&str),
) -> Result<Restored> {
    let earlier = RestoreRecord::load(cluster).await?.filter(|record| record.stage != Stage::Resumed);
    let plan = match &earlier {
        None => Plan::read(repository, text).await?,
        Some(record) => {
            let id = record.backup.to_string();
            let other = format!("this cluster has begun to restore the backup {}", record.backup.short());
            if text != Source::All.to_string() && !id.starts_with(&text.to_ascii_lowercase()) {
                return Err(Error::exists(other));
            }
            Plan::read(repository, &id).await.map_err(|error| error.context(other))?
        }
    };
    let was_finished = earlier.as_ref().is_some_and(|record| record.stage == Stage::Paused);
    let problems = earlier.as_ref().map(|record| record.problems.clone()).unwrap_or_default();
    let log = Log { say, problems: RefCell::new(problems) };
    if !was_finished {
        let remote = &remote.bound_to(repository);
        Box::pin(Restore { cluster, remote, repository, plan: &plan, meter, log: &log }.run(earlier)).await?;
    }
    Ok(Restored { backup: plan.run.id, was_finished, problems: log.problems.into_inner().lines() })
}

struct Restore<'a> {
    cluster: &'a Cluster,
    remote: &'a Remote,
    repository: &'a Arc<Repository>,
    plan: &'a Plan,
    meter: &'a Meter,
    log: &'a Log<'a>,
}

impl Restore<'_> {
    async fn run(&self, earlier: Option<RestoreRecord>) -> Result<()> {
        let Self { cluster, plan, log, .. } = *self;
        self.check_services().await?;
        // Only the source that an earlier call was working on may be partly there.
        let interrupted = earlier.as_ref().filter(|record| record.has_setup).map(|record| record.done);
        let mut record = match earlier {
            Some(record) => record,
            None => Box::pin(self.begin()).await?,
        };
        let rebuild = Rebuild { cluster, setup: &plan.inventory.setup, log };
        if !record.has_setup {
            (log.say)("restoring pools, users and settings");
            Box::pin(rebuild.before_data(self.remote)).await?;
            // The run may have saved buckets, but not the settings of S3.
            let has_buckets = plan.inventory.sources.iter().any(|source| matches!(source, Source::Bucket(_)));
            if has_buckets && plan.inventory.setup.s3.is_none() {
                Administration::open(cluster.clone()).await?.prepare_unused_tables().await?;
            }
            // A cluster without buckets has no user whose revoked keys could matter, except the original cluster.
            let force = plan.state.manifest.hostname != cluster.map().cluster.to_string();
            let options = RestoreOptions { force, ..RestoreOptions::default() };
            let outcome = Box::pin(restore(cluster, self.repository, &plan.state, &options, self.meter)).await;
            if outcome.is_err() {
                self.check_remote().await?;
            }
            log.check("the S3 users", outcome.map(drop))?;
            record.has_setup = true;
            self.save(&mut record).await?;
        }
        for (at, member) in plan.members.iter().enumerate().skip(record.done) {
            if let Some(backup) = member {
                (log.say)(&format!("restoring {} ({} of {})", backup.source, at + 1, plan.members.len()));
                Box::pin(self.restore_source(backup, interrupted == Some(at))).await?;
            }
            record.done = at + 1;
            self.save(&mut record).await?;
        }
        Box::pin(rebuild.after_data(&Held::open(cluster).await?)).await?;
        record.stage = Stage::Paused;
        self.save(&mut record).await
    }

    async fn save(&self, record: &mut RestoreRecord) -> Result<()> {
        record.problems = self.log.problems.borrow().clone();
        record.store(self.cluster).await
    }

    async fn check_services(&self) -> Result<()> {
        let map = self.cluster.refresh_map().await?;
        if !map.daemons_support(Release::FIFTH) {
            return Err(Error::invalid("a restore of `all` needs `require_osd_release` 5; finish the upgrade first"));
        }
        let needs_mds = self.plan.has_file_systems() || !FsMap::of(map.map())?.file_systems.is_empty();
        if needs_mds && !has_mds(self.cluster).await? {
            return Err(Error::retry("the file systems need a metadata server; give a host the role `mds`"));
        }
        Ok(())
    }

    /// Checks all that can refuse the restore, and then records it.
    async fn begin(&self) -> Result<RestoreRecord> {
        let Self { cluster, plan, log, .. } = *self;
        for source in Survey::take(cluster).await?.complete()? {
            // The restore adds no object of an application to that pool.
            if matches!(source, Source::Objects(_)) && !plan.inventory.sources.contains(&source) {
                continue;
            }
            if let Source::Volume(file_system, None) = &source
                && Volume::find(cluster, file_system, None).await?.is_empty(cluster).await?
            {
                continue;
            }
            return Err(Error::exists(format!(
                "the cluster already has {source}; `all` is restored only into a cluster without buckets, images, \
                 subvolumes, files and objects, so restore single sources instead"
            )));
        }
        let Df { stats, .. } = cluster.command_as("df", CommandArguments::new()).await?;
        // The space is unknown until the manager has a report of every OSD.
        if stats.total_bytes > 0 && stats.num_osds >= cluster.map().osds.len() {
            plan.check_space(stats.total_avail_bytes)?.inspect(|warning| log.note(warning));
        }
        plan.gaps.iter().for_each(|gap| log.problem(gap));
        let mut origins = plan.inventory.origins.clone();
        origins.insert(plan.run.manifest.hostname.clone(), cluster.time().await?.now_ms());
        let mut record = RestoreRecord {
            stage: Stage::Restoring,
            backup: plan.run.id,
            origins,
            has_setup: false,
            done: 0,
            problems: Findings::default(),
        };
        self.save(&mut record).await.map(|()| record)
    }

    async fn restore_source(&self, backup: &Backup, was_interrupted: bool) -> Result<()> {
        // An image gets its name only when it is complete.
        if was_interrupted && let Source::Image(spec) = &backup.source {
            match backup.source.check_exists(self.cluster).await {
                Err(error) if error.kind == ErrorKind::NotFound => {
                    release_staged(self.cluster, spec, RELEASE_ATTEMPTS_MAX).await?
                }
                found => {
                    return found.map(|()| self.log.note(&format!("{} exists, and stays as it is", backup.source)));
                }
            }
        }
        if was_interrupted && matches!(backup.source, Source::Volume(..)) {
            self.log.note("the volume may wait until the session of the interrupted restore has timed out");
        }
        // A client may have created the bucket, or written to the volume or the pool. The restore then adds to that.
        let force = !matches!(backup.source, Source::Image(_));
        let options = RestoreOptions { force, is_part_of_all: true, ..RestoreOptions::default() };
        match Box::pin(restore(self.cluster, self.repository, backup, &options, self.meter)).await {
            Ok(remarks) => remarks.iter().for_each(|it| self.log.problem(&format!("{}: {it}", backup.source))),
            Err(error) => {
                self.check_remote().await.map_err(|failure| failure.context(&error))?;
                if !concerns_one_item(&error) {
                    return Err(error);
                }
                self.log.problem(&error.message);
            }
        }
        Ok(())
    }

    /// A remote that has gone or refuses the key fails every source alike. That must end the restore, so that it can
    /// be continued.
    async fn check_remote(&self) -> Result<()> {
        Catalog::read(self.repository).await?.complete_id(&self.plan.run.id.to_string()).map(drop)
    }
}

/// Waits until an interrupted restore no longer holds its staged image. The restore of the image then continues in it,
/// and reports any other image with that name.
async fn release_staged(cluster: &Cluster, spec: &ImageSpec, attempts_max: u32) -> Result<()> {
    let name = format!("{}{INCOMPLETE_SUFFIX}", spec.image);
    let mut attempts = interval(Duration::from_secs(1));
    let mut remaining = attempts_max;
    let release = async || {
        let images = images_of(cluster, spec).await?;
        match is_staged(&images, &name).await {
            Err(error) if !concerns_one_item(&error) => Err(error),
            Ok(true) => {
                let image = images.open(&name, &OpenOptions::read_only()).await?;
                let is_held = image.watchers().await.map(|watchers| !watchers.is_empty());
                image.close().await?;
                if is_held? {
                    Err(Error::coded(ErrorCode::Busy, format!("a client has `{name}` open")))
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        }
    };
    loop {
        attempts.tick().await;
        match release().await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.code() == Some(ErrorCode::Busy) && remaining > 0 => remaining -= 1,
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use block::{CreateOptions, Images};
    use block_transfer::StagedImage;

    use super::*;

    #[tokio::test]
    async fn the_wait_for_a_staged_image_ends_at_the_limit_or_when_the_image_is_closed() -> Result<()> {
        let (daemons, pool) = testing::Cluster::with_pool("demo").await?;
        let images = Images::new(&daemons.connect().await?, "demo", "").await?;
        let staged = StagedImage::create(&images, "disk", 4096, &CreateOptions::default()).await?;
        let spec: ImageSpec = "demo/disk".parse()?;
        let error = Box::pin(release_staged(pool.cluster(), &spec, 1)).await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::Busy), "{error}");
        let close = async {
            tokio::time::sleep_until(tokio::time::Instant::now() + Duration::from_millis(200)).await;
            staged.image().close().await
        };
        let (released, closed) = tokio::join!(Box::pin(release_staged(pool.cluster(), &spec, 60)), close);
        released.and(closed)
    }
}
