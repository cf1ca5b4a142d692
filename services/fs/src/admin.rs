//! Administration of one volume through a session with its MDS.

use std::{fmt, sync::Arc, time::Duration};

use client::{Cluster, CommandArguments, mds::FsMap};
use futures::StreamExt;
use mds_state::{
    Errno,
    control::{Control, MIRROR_SESSION, MIRROR_SNAPSHOT_PREFIX, PAUSE_MAX},
    protocol::{CheckReport, ClientMessage, Operation, Outcome, ServerMessage, SnapshotInfo, VolumeStatus},
};
use replies::fs::FsStatus;
use types::{Error, ErrorKind, Result};

use crate::{
    backend::{Attachment, Backend},
    cluster::ClusterBackend,
    mount::{FrontEnd, TOP},
    volume::Volume,
};

/// The pause before a salvage request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long a snapshot command waits for the monitors to learn of its change, and how often it checks.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_POLL: Duration = Duration::from_millis(50);

/// Status, snapshots, consistency checks and evictions of one volume.
pub struct VolumeAdmin {
    volume: Arc<Volume>,
}

impl fmt::Debug for VolumeAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VolumeAdmin")
    }
}

impl Drop for VolumeAdmin {
    fn drop(&mut self) {
        self.volume.fail(Errno::ENOTCONN, Error::closed("the session is closed"));
    }
}

/// A volume that no client can change. See [`VolumeAdmin::pause`].
#[derive(Debug)]
#[must_use = "the volume stays paused until its time limit"]
pub struct PausedVolume<'a>(&'a VolumeAdmin);

impl PausedVolume<'_> {
    /// Takes a snapshot and resumes the volume. Fails with `Retry` if the pause has ended before.
    pub async fn create_snapshot(self, name: &str) -> Result<SnapshotInfo> {
        let outcome = self.0.control(Control::SnapshotPaused(name.to_owned())).await?;
        self.0.describe_created(name, outcome).await
    }

    /// Resumes the volume without a snapshot.
    pub async fn resume(self) -> Result<()> {
        self.0.control(Control::Resume).await.map(drop)
    }
}

fn unexpected() -> Error {
    Error::internal("the MDS returned a reply of the wrong kind")
}

/// Explains an error number in terms of the operation.
fn explain(errno: Errno, operation: &Operation) -> Error {
    let needs = |capability| Error::denied(format!("this operation needs the MDS capability {capability}"));
    match (operation, errno) {
        (Operation::CreateSnapshot(name), Errno::EEXIST) => Error::exists(format!("snapshot `{name}` already exists")),
        (Operation::CreateSnapshot(_), Errno::EMLINK) => Error::invalid("the volume has the maximum of 512 snapshots"),
        (Operation::CreateSnapshot(name), Errno::EINVAL | Errno::ENOENT | Errno::ENAMETOOLONG) => {
            Error::invalid(format!("invalid snapshot name `{name}`: expected 1 to 255 bytes without `/`"))
        }
        (Operation::CreateSnapshot(_), Errno::EBUSY) => {
            Error::retry("the volume is a mirror's secondary, and has no complete sync that a snapshot could show")
        }
        (Operation::CreateSnapshot(name) | Operation::RemoveSnapshot(name), Errno::EPERM)
            if name.starts_with(MIRROR_SNAPSHOT_PREFIX) =>
        {
            Error::denied(format!("only `ika mirror` creates and removes snapshots such as `{name}`"))
        }
        (Operation::RemoveSnapshot(name), Errno::ENOENT) => {
            Error::not_found(format!("snapshot `{name}` does not exist"))
        }
        (Operation::CreateSnapshot(_) | Operation::RemoveSnapshot(_), Errno::EPERM | Errno::EROFS) => needs("`rws`"),
        (Operation::Evict(client), Errno::ENOENT) => Error::not_found(format!("client {client} has no session")),
        (Operation::Check { .. } | Operation::Evict(_), Errno::EACCES) => needs("`rw` on the path `/`"),
        _ => errno.into(),
    }
}

fn explain_control(errno: Errno, control: Control) -> Error {
    match (control, errno) {
        (_, Errno::ESTALE | Errno::EOPNOTSUPP) => Error::invalid("the MDS is too old for this operation; upgrade it"),
        (Control::Pause, Errno::ETIMEDOUT) => {
            Error::retry(format!("the volume's writers did not pause within {PAUSE_MAX:?}"))
        }
        (Control::Pause, Errno::EPERM | Errno::EROFS) => {
            Error::denied("a pause needs the MDS capability `rws`, and a volume that is not a mirror's secondary")
        }
        (Control::SnapshotPaused(_), Errno::ETIMEDOUT) => Error::retry("the volume's pause ended before its snapshot"),
        (Control::SnapshotPaused(name), _) => explain(errno, &Operation::CreateSnapshot(name)),
        (Control::SetReadOnly(_), Errno::EPERM | Errno::EROFS) => {
            Error::denied("this operation needs a mirror's session with the MDS capability `rw` on the path `/`")
        }
        _ => errno.into(),
    }
}

async fn locate(cluster: &Cluster, file_system: &str, subvolume: Option<&str>) -> Result<(Arc<ClusterBackend>, u64)> {
    let (backend, map) = ClusterBackend::open(cluster, file_system, false).await?;
    let id = match subvolume {
        Some(name) => map.subvolume(file_system, name)?.id.0,
        None => backend.root_volume(),
    };
    Ok((backend, id))
}

/// Asks the volume's MDS for lost objects. An MDS of release 3 cannot look for them.
async fn salvage(attachment: &dyn Attachment, volume: u64, repair: bool) -> Result<CheckReport> {
    while attachment.has_release_4() {
        match attachment.connect().await {
            Ok(mut connection) => {
                (connection.sender)(&ClientMessage::Salvage { volume, repair });
                match connection.receiver.next().await {
                    Some(ServerMessage::Salvaged(outcome)) => return outcome.map_err(Error::damaged),
                    Some(ServerMessage::Denied(cause)) => return Err(Error::denied(cause)),
                    Some(_) => return Err(unexpected()),
                    None => {}
                }
            }
            Err(error) if error.kind == ErrorKind::Retry => tracing::debug!(%error, "cannot connect to the MDS"),
            Err(error) => return Err(error),
        }
        platform::pause(RETRY_PAUSE).await;
    }
    Ok(CheckReport::default())
}

impl VolumeAdmin {
    /// Opens a session with the MDS of a subvolume, or of the root volume. Waits until the volume has an active MDS.
    pub async fn open(cluster: &Cluster, file_system: &str, subvolume: Option<&str>) -> Result<Self> {
        let (backend, id) = locate(cluster, file_system, subvolume).await?;
        Self::open_on(backend, id).await
    }

    /// Opens a session named [`MIRROR_SESSION`], which may change a read-only volume and the snapshots of a mirror.
    pub async fn open_for_mirror(cluster: &Cluster, file_system: &str, subvolume: Option<&str>) -> Result<Self> {
        let (backend, id) = locate(cluster, file_system, subvolume).await?;
        Self::open_named_on(backend, id, MIRROR_SESSION).await
    }

    /// Verifies a volume even if it is too damaged to open a session. With `repair`, rebuilds a lost journal or index
    /// and then repairs the namespace. The report lists what could not be saved. [`Self::check_snapshots`] verifies the
    /// snapshots.
    pub async fn check_volume(
        cluster: &Cluster,
        file_system: &str,
        subvolume: Option<&str>,
        repair: bool,
    ) -> Result<CheckReport> {
        let (backend, id) = locate(cluster, file_system, subvolume).await?;
        let mut lost = salvage(&*backend.attach(id).await?, id, repair).await?;
        if lost.problem_count > 0 && !lost.is_repaired {
            return Ok(lost);
        }
        let admin = Self::open_on(backend, id).await?;
        let found = admin.check(repair).await;
        admin.close().await;
        let found = found?;
        let (problem_count, is_repaired) =
            (lost.problem_count + found.problem_count, lost.is_repaired || found.is_repaired);
        found.problems.into_iter().for_each(|problem| lost.add_problem(problem));
        Ok(CheckReport { problem_count, problems: lost.problems, is_repaired, ..found })
    }

    /// Opens a session on any backend.
    #[doc(hidden)]
    pub async fn open_on(backend: Arc<dyn Backend>, volume: u64) -> Result<Self> {
        Self::open_named_on(backend, volume, "").await
    }

    /// Opens a named session on any backend.
    #[doc(hidden)]
    pub async fn open_named_on(backend: Arc<dyn Backend>, volume: u64, name: &str) -> Result<Self> {
        let admin = Self { volume: Volume::start(backend, volume, TOP, Arc::new(FrontEnd::named(name))) };
        admin.volume.await_session().await.map(|()| admin)
    }

    async fn run(&self, operation: Operation) -> Result<Outcome> {
        let outcome = self.volume.ask(0, operation.clone()).await.map(|response| response.outcome);
        outcome.map_err(|errno| self.volume.failure().unwrap_or_else(|| explain(errno, &operation)))
    }

    async fn control(&self, control: Control) -> Result<Outcome> {
        let outcome = self.volume.ask(0, (&control).into()).await.map(|response| response.outcome);
        outcome.map_err(|errno| self.volume.failure().unwrap_or_else(|| explain_control(errno, control)))
    }

    /// Makes the changes of all clients but a mirror fail with `EROFS`, or allows them again. Every write that has
    /// returned is stored first. The state is durable. Needs a [mirror's session](Self::open_for_mirror).
    pub async fn set_read_only(&self, is_read_only: bool) -> Result<()> {
        self.control(Control::SetReadOnly(is_read_only)).await.map(drop)
    }

    /// Whether this session may change files. A mirror's secondary allows that only to the mirror.
    pub async fn is_writable(&self) -> Result<bool> {
        match self.volume.check_writable().await {
            Err(Errno::EROFS) => Ok(false),
            outcome => outcome.map(|()| true).map_err(|errno| self.volume.failure().unwrap_or_else(|| errno.into())),
        }
    }

    /// Makes all changes wait, so that snapshots of several volumes can show one instant. The pause ends by itself after
    /// 10 seconds, or when the connection to the MDS ends.
    pub async fn pause(&self) -> Result<PausedVolume<'_>> {
        self.control(Control::Pause).await.map(|_| PausedVolume(self))
    }

    /// Returns the volume's usage, and its sessions other than this one.
    pub async fn status(&self) -> Result<VolumeStatus> {
        let Outcome::Status(mut status) = self.run(Operation::Status).await? else { return Err(unexpected()) };
        let own = self.volume.attachment().await?.client();
        status.sessions.retain(|session| session.client != own);
        Ok(status)
    }

    /// Lists the snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<SnapshotInfo>> {
        let Outcome::Snapshots(snapshots) = self.run(Operation::ListSnapshots).await? else { return Err(unexpected()) };
        Ok(snapshots)
    }

    /// Takes a snapshot, which includes every write that has returned on any client. A snapshot of a mirror's secondary
    /// shows its last complete sync.
    pub async fn create_snapshot(&self, name: &str) -> Result<SnapshotInfo> {
        let outcome = self.run(Operation::CreateSnapshot(name.to_owned())).await?;
        self.describe_created(name, outcome).await
    }

    async fn describe_created(&self, name: &str, outcome: Outcome) -> Result<SnapshotInfo> {
        let Outcome::Done(number) = outcome else { return Err(unexpected()) };
        let snapshot = self.snapshots().await?.into_iter().find(|snapshot| snapshot.number == number);
        snapshot.ok_or_else(|| Error::not_found(format!("snapshot `{name}` was taken, but has already been removed")))
    }

    /// Removes a snapshot. Its space is reclaimed in the background.
    pub async fn remove_snapshot(&self, name: &str) -> Result<()> {
        self.run(Operation::RemoveSnapshot(name.to_owned())).await.map(drop)
    }

    /// Waits up to 5 s until the monitors know the number of this subvolume's snapshots, by which they accept or refuse a
    /// following `fs subvolume rm`. Returns whether they do.
    pub async fn await_report(&self, cluster: &Cluster, file_system: &str, subvolume: &str) -> bool {
        let reported = async {
            let id = FsMap::of(&cluster.map())?.subvolume(file_system, subvolume)?.id;
            let mut poll = tokio::time::interval(REPORT_POLL);
            loop {
                poll.tick().await;
                let arguments = CommandArguments::from([("fs".to_owned(), file_system.to_owned())]);
                let status: FsStatus = cluster.command_as("fs status", arguments).await?;
                let count = Some(self.status().await?.snapshots);
                if status.volumes.iter().any(|volume| volume.id == id.0 && volume.snapshots == count) {
                    return Ok::<_, Error>(());
                }
            }
        };
        matches!(tokio::time::timeout(REPORT_TIMEOUT, reported).await, Ok(Ok(())))
    }

    /// Verifies the volume's metadata, and repairs it if asked to. Changes by clients wait only for the repair.
    pub async fn check(&self, repair: bool) -> Result<CheckReport> {
        let Outcome::Report(report) = self.run(Operation::Check { repair }).await? else { return Err(unexpected()) };
        Ok(report)
    }

    /// Verifies that every snapshot has its metadata and is still a snapshot of the data pool, and describes each
    /// damaged one. A snapshot cannot be repaired. Returns `None` if the MDS is too old to verify snapshots.
    pub async fn check_snapshots(&self) -> Result<Option<Vec<String>>> {
        let (operation, mut damaged) = (Operation::Check { repair: false }, Vec::new());
        for SnapshotInfo { number, name, data_snapshot, .. } in self.snapshots().await? {
            // The MDS stops listing a snapshot before it removes the pools' snapshots.
            if self.volume.attachment().await?.is_snapshot_removed(data_snapshot).await? {
                if self.snapshots().await?.iter().any(|other| other.number == number) {
                    damaged.push(format!(
                        "snapshot `{name}` has lost its file data, because snapshot {data_snapshot} of the data pool \
                         was removed; remove it"
                    ));
                }
                continue;
            }
            let problem = match self.volume.ask(number, operation.clone()).await.map(|response| response.outcome) {
                Ok(Outcome::Report(report)) => report.problems.into_iter().next(),
                Ok(_) => return Err(unexpected()),
                Err(errno) => match (self.volume.failure(), errno) {
                    (Some(failure), _) => return Err(failure),
                    (None, Errno::EROFS) => return Ok(None),
                    (None, Errno::ESTALE) if self.snapshots().await?.iter().all(|other| other.number != number) => None,
                    (None, Errno::EIO | Errno::ESTALE) => Some("a part of its index cannot be read".to_owned()),
                    (None, _) => return Err(explain(errno, &operation)),
                },
            };
            damaged.extend(problem.map(|problem| {
                format!("snapshot `{name}` is damaged ({problem}); copy what you need from it, and remove it")
            }));
        }
        Ok(Some(damaged))
    }

    /// Ends the session of a client, which loses its locks and its buffered data. If the client does not respond, this
    /// waits for the session's timeout.
    pub async fn evict(&self, client: u64) -> Result<()> {
        self.run(Operation::Evict(client)).await.map(drop)
    }

    /// Ends the session.
    pub async fn close(self) {
        if let Err(errno) = self.volume.close().await {
            tracing::debug!(%errno, "cannot close the session");
        }
    }
}
