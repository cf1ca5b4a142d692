//! The job that syncs one pool or volume to a remote.
//!
//! After a primary has returned to a snapshot of its machine, the copies of its later images and subvolumes are
//! `diverged` too. A resync moves those images to the trash, and leaves those subvolumes. If the mirror itself was
//! enabled after the snapshot, the peer's job in the other direction reports the copies whose primaries are gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use async_trait::async_trait;
use client::{
    ClientId, Cluster, Config, Error, ErrorCode, ErrorKind, Options, Result,
    mds::FsMap,
    records::{Key, MIRROR_CLIENT},
};
use futures::future::LocalBoxFuture;
use jobs::{Event, Job, Jobs, Kind, Run, State};
use mirror_state::Replica;
use serde::{Deserialize, Serialize};
use types::{ClusterId, Release};

use crate::{
    Resource, file_system,
    pool::{PoolSync, all_members},
    subvolume_warning, volume,
};

/// How long the remote's monitors may take to reply. A run that waited for ever would keep other jobs from its worker.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(30);
/// The errors of single images that a checkpoint keeps, and the characters of each.
const ERRORS_MAX: usize = 20;
const ERROR_CHARACTERS_MAX: usize = 300;
/// The mirror ids of split brains that a checkpoint keeps.
const SPLITS_MAX: usize = 400;
/// How often a command looks whether another process has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn poll_pause() {
    platform::pause(POLL_INTERVAL).await;
}

/// Connects to another cluster that can hold mirrors.
pub async fn connect(config: &Config) -> Result<Cluster> {
    let options = Options { timeout: Some(MONITOR_TIMEOUT), ..Options::default() };
    let peer = Cluster::connect_with(config, options).await?.with_timeouts(None, Some(MONITOR_TIMEOUT));
    if !peer.map().daemons_support(Release::FOURTH) {
        return Err(Error::invalid("mirrors need `require_osd_release` 4; finish the upgrade first"));
    }
    Ok(peer)
}

/// The arguments of a [`MirrorJob`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MirrorSpec {
    /// A pool or a volume of the job's cluster.
    pub source: Resource,
    /// The name of a remote.
    pub remote: String,
    /// A resource of the same kind in the remote.
    pub destination: Resource,
    /// The remote's pool for the data of new images and subvolumes.
    pub data_pool: Option<String>,
}

fn wrong_kinds() -> Error {
    Error::invalid(
        "invalid mirror: expected two pools, file systems or volumes; for one image, see `ika image mirror run`",
    )
}

impl MirrorSpec {
    /// A mirror to the same name in the remote.
    pub fn new(source: Resource, remote: &str) -> Self {
        Self { destination: source.clone(), source, remote: remote.to_owned(), data_pool: None }
    }

    /// Fails unless both clusters have what the mirror needs. A missing subvolume is created later.
    pub async fn check(&self, cluster: &Cluster, peer: &Cluster) -> Result<()> {
        self.source.check_exists(cluster).await?;
        let in_remote = |error: Error| error.context(format!("remote `{}`", self.remote));
        match (&self.source, &self.destination) {
            (Resource::Pool(_), Resource::Pool(_)) => self.destination.check_exists(peer).await.map_err(in_remote)?,
            (Resource::FileSystem(_), _) if !cluster.map().daemons_support(Release::SIXTH) => {
                return Err(Error::invalid(
                    "a mirror of `fs:` needs `require_osd_release` 6; finish the upgrade first",
                ));
            }
            (Resource::FileSystem(_), Resource::FileSystem(_)) => {
                self.destination.check_exists(peer).await.map_err(in_remote)?
            }
            (Resource::Volume(..), Resource::Volume(_, None)) if self.data_pool.is_some() => {
                return Err(Error::invalid("a data pool applies only to a pool or a subvolume"));
            }
            (Resource::Volume(..), Resource::Volume(file_system, _)) => {
                FsMap::of(peer.map().map())?.file_system(file_system).map_err(in_remote)?;
            }
            _ => return Err(wrong_kinds()),
        }
        match &self.data_pool {
            Some(pool) => peer.pool(pool).await.map(drop).map_err(in_remote),
            None => Ok(()),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The remote and the client id of a run that may still have requests in flight there.
    pub peer: Option<(ClusterId, u64)>,
    /// Whether the remote has that id in [`client_key`]. Since release 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_peer_recorded: bool,
    /// The first errors of the last run that has ended, by image.
    pub errors: BTreeMap<String, String>,
    /// The first images and volumes of which that run has found later states at the peer. Since release 7.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub diverged: BTreeSet<Resource>,
    /// Whether that run has found a divergence, which [`Job::deadline`] then reports at once. Since release 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_operator: bool,
    /// The first mirror ids for which that run has found primaries on both sides. Since release 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub splits: BTreeSet<String>,
}

/// The remote's config-key with the client id of a job's last run. A remote that returns to an earlier state issues
/// its client ids again, and the key returns with it.
fn client_key(cluster: ClusterId, job: &str) -> Key {
    MIRROR_CLIENT.of(cluster).join(job)
}

impl Checkpoint {
    /// Fences the run that may still have requests in flight at `peer`, and takes its place.
    pub async fn take_over(&mut self, peer: &Cluster, key: &Key) -> Result<()> {
        let (cluster, own, record) = (peer.map().cluster, peer.client_id().0, peer.record(key.clone()));
        if let Some((_, predecessor)) = self.peer.filter(|(used, _)| *used == cluster)
            && (!self.is_peer_recorded || record.text().await? == Some(predecessor.to_string()))
        {
            peer.blocklist(ClientId(predecessor)).await?;
        }
        // A promotion's last sync must also work if the remote's monitors have no room for the key.
        self.is_peer_recorded = match record.set(&own).await {
            Err(error) if error.kind == ErrorKind::Full => false,
            outcome => outcome.map(|()| true)?,
        };
        self.peer = Some((cluster, own));
        Ok(())
    }
}

/// A mirror's job.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Mirror {
    /// The job's name.
    pub name: String,
    /// What it mirrors.
    pub spec: MirrorSpec,
    job: Job,
}

impl Mirror {
    /// The mirror jobs of a cluster.
    pub async fn list(cluster: &Cluster) -> Result<Vec<Self>> {
        let mut mirrors = Vec::new();
        // `ika job ls` and the health check report unreadable records.
        for (name, job) in Jobs::new(cluster).list().await? {
            if let Some(job) = job.ok().filter(|job| job.definition().kind == MirrorJob::KIND) {
                let invalid = |error| Error::damaged(format!("job `{name}` has invalid arguments: {error}"));
                let spec = MirrorSpec::deserialize(&job.definition().spec).map_err(invalid)?;
                mirrors.push(Self { name, spec, job });
            }
        }
        Ok(mirrors)
    }

    /// The job that sends a resource.
    pub async fn of(cluster: &Cluster, resource: &Resource) -> Result<Option<Self>> {
        Ok(Self::list(cluster).await?.into_iter().find(|mirror| mirror.spec.source.contains(resource)))
    }

    /// Waits for a run that begins after this call. Returns why it has failed for `resource`, if it has.
    pub async fn run_now(&self, cluster: &Cluster, resource: &Resource) -> Result<Option<String>> {
        let jobs = Jobs::new(cluster);
        let before = loop {
            match jobs.control(&self.name, Event::Trigger).await {
                Err(error) if error.kind == ErrorKind::Exists => {
                    if jobs.get(&self.name).await?.state(0) == State::Paused {
                        return Err(error);
                    }
                    poll_pause().await;
                }
                job => break job?,
            }
        };
        loop {
            let job = jobs.get(&self.name).await?;
            if job.last_outcome() != before.last_outcome() || job.state(0) == State::Paused {
                return Ok(Self { job, ..self.clone() }.error_of(resource));
            }
            poll_pause().await;
        }
    }

    /// Whether the last run has found that the peer's copy of a primary is a primary too.
    pub(crate) fn is_split(&self, replica: &Replica) -> bool {
        let Checkpoint { splits, .. } = Checkpoint::deserialize(self.job.checkpoint()).unwrap_or_default();
        replica.is_writable && replica.mirror_id().is_ok_and(|id| splits.contains(id))
    }

    /// The images and volumes of which the last run has found later states at the peer. Some may not exist here.
    pub(crate) fn diverged(&self) -> BTreeSet<Resource> {
        Checkpoint::deserialize(self.job.checkpoint()).unwrap_or_default().diverged
    }

    /// Why the job is behind its schedule although it has not failed, as when the peer does not reply.
    pub(crate) fn delay(&self, now_ms: u64) -> Option<String> {
        let is_last_run_good = self.job.last_outcome().is_none_or(|last| last.is_success);
        let (_, cause) = self.job.deadline().filter(|_| is_last_run_good && self.job.is_overdue(now_ms))?;
        Some(format!("the job {} {cause}", self.name))
    }

    /// Why the job does not sync a resource.
    pub(crate) fn error_of(&self, resource: &Resource) -> Option<String> {
        if self.job.state(0) == State::Paused {
            return Some(format!("the job {} is paused", self.name));
        }
        let failure = self.job.last_outcome().filter(|last| !last.is_success)?;
        let Checkpoint { mut errors, .. } = Checkpoint::deserialize(self.job.checkpoint()).unwrap_or_default();
        let has_all_errors = (1..ERRORS_MAX).contains(&errors.len());
        let is_spared = has_all_errors && *resource != self.spec.source;
        errors.remove(&resource.to_string()).or((!is_spared).then(|| failure.message.clone()))
    }
}

/// Returns the configuration and the key of a remote, given the job's cluster and the remote's name.
pub type FindRemote = for<'a> fn(&'a Cluster, &'a str) -> LocalBoxFuture<'a, Result<Config>>;

/// The kind of job `mirror`.
#[derive(Debug, Clone, Copy)]
pub struct MirrorJob(pub FindRemote);

impl MirrorJob {
    /// The name of the kind.
    pub const KIND: &str = "mirror";

    async fn take_over(&self, run: &Run<'_>, remote: &str, checkpoint: &mut Checkpoint) -> Result<Cluster> {
        let peer = connect(&self.0(run.cluster(), remote).await?).await?;
        checkpoint.take_over(&peer, &client_key(run.cluster().map().cluster, run.name())).await.map(|()| peer)
    }
}

#[async_trait(?Send)]
impl Kind for MirrorJob {
    fn name(&self) -> &'static str {
        Self::KIND
    }

    async fn run(&self, run: &Run<'_>) -> Result<String> {
        let (spec, mut checkpoint) = (run.spec::<MirrorSpec>()?, run.checkpoint::<Checkpoint>()?);
        let in_remote = |error: Error| error.context(format!("remote `{}`", spec.remote));
        let peer = self.take_over(run, &spec.remote, &mut checkpoint).await;
        checkpoint.errors.retain(|_, _| peer.is_ok());
        run.save_checkpoint(&checkpoint).await?;
        let peer = peer.map_err(in_remote)?;
        let mut failures = Vec::new();
        let work = async {
            let outcome = sync(run, &peer, &spec, &mut failures).await;
            if outcome.is_ok() && failures.is_empty() {
                return (outcome, BTreeSet::new());
            }
            // The run's own error says more than an error of this search.
            (outcome, find_splits(run.cluster(), &peer, &spec).await.unwrap_or_default())
        };
        let (outcome, splits) = tokio::select! {
            ended = Box::pin(work) => ended,
            error = until_unreachable(&peer) => {
                checkpoint.errors.clear();
                return run.save_checkpoint(&checkpoint).await.and(Err(in_remote(error)));
            }
        };
        let is_divergence = |error: &Error| error.code() == Some(ErrorCode::Diverged);
        failures.sort_by_key(|(_, error)| !is_divergence(error));
        let parts = failures.iter().take(ERRORS_MAX).filter(|(_, error)| is_divergence(error)).map(|(part, _)| part);
        let whole = outcome.as_ref().is_err_and(is_divergence).then_some(&spec.source);
        let diverged: BTreeSet<Resource> = parts.chain(whole).cloned().collect();
        let shorten = |(image, error): &(Resource, Error)| {
            (image.to_string(), error.message.chars().take(ERROR_CHARACTERS_MAX).collect())
        };
        run.save_checkpoint(&Checkpoint {
            peer: None,
            is_peer_recorded: false,
            needs_operator: !diverged.is_empty(),
            diverged,
            splits,
            // An image keeps its first error.
            errors: failures.iter().take(ERRORS_MAX).rev().map(shorten).collect(),
        })
        .await?;
        let (synced, count) = (outcome?, failures.len());
        match failures.into_iter().next() {
            Some((first, error)) => {
                let kind = if matches!(first, Resource::Volume(..)) { "volumes" } else { "images" };
                Err(error.context(format!("{kind} that failed: {count}; {first}")))
            }
            None => {
                let warning = subvolume_warning(run.cluster(), &spec.source).await?.map(|text| format!("; {text}"));
                Ok(format!("synced: {synced}; sent {} bytes{}", run.meter().transferred(), warning.unwrap_or_default()))
            }
        }
    }
}

/// Returns the number of images or volumes that it has synced.
async fn sync(
    run: &Run<'_>,
    peer: &Cluster,
    spec: &MirrorSpec,
    failures: &mut Vec<(Resource, Error)>,
) -> Result<usize> {
    let (cluster, meter, data_pool) = (run.cluster(), run.meter(), spec.data_pool.as_deref());
    match (&spec.source, &spec.destination) {
        (Resource::Pool(pool), Resource::Pool(peer_pool)) => {
            PoolSync::open((cluster, pool), (peer, peer_pool), data_pool, meter).await?.run(failures).await
        }
        (Resource::FileSystem(name), Resource::FileSystem(peer_name)) => {
            file_system::sync((cluster, name), (peer, peer_name), (data_pool, meter), failures).await
        }
        (Resource::Volume(file_system, name), Resource::Volume(peer_file_system, peer_name)) => {
            let source = volume::Record::find(cluster, file_system, name.as_deref()).await?;
            let destination = (peer, peer_file_system.as_str(), peer_name.as_deref());
            Box::pin(volume::sync(source, destination, data_pool, meter)).await.map(usize::from)
        }
        _ => Err(wrong_kinds()),
    }
}

/// The first mirror ids of the images or volumes that are primaries on both sides.
pub(crate) async fn find_splits(cluster: &Cluster, peer: &Cluster, spec: &MirrorSpec) -> Result<BTreeSet<String>> {
    let primaries = async |cluster, resource: &Resource| -> Result<BTreeSet<String>> {
        let replicas = match resource {
            Resource::Pool(pool) => {
                all_members(cluster, pool).await?.into_iter().map(|member| member.replica).collect()
            }
            Resource::Volume(file_system, name) => {
                vec![volume::Record::find(cluster, file_system, name.as_deref()).await?.replica().await]
            }
            Resource::FileSystem(name) => {
                let mut replicas = Vec::new();
                for record in file_system::volumes(cluster, name).await? {
                    replicas.push(record.replica().await);
                }
                replicas
            }
            Resource::Image(_) => return Err(wrong_kinds()),
        };
        let writable = replicas.into_iter().flatten().filter(|replica| replica.is_writable);
        Ok(writable.filter_map(|replica| Some(replica.mirror_id().ok()?.to_owned())).collect())
    };
    let own = primaries(cluster, &spec.source).await?;
    Ok(primaries(peer, &spec.destination).await?.intersection(&own).take(SPLITS_MAX).cloned().collect())
}

async fn until_unreachable(peer: &Cluster) -> Error {
    loop {
        platform::pause(MONITOR_TIMEOUT / 3).await;
        if let Err(error) = peer.refresh_map().await {
            return error;
        }
    }
}
