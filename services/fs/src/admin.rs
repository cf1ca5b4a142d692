//! Administration of one volume through a session with its MDS.

use std::{fmt, sync::Arc, time::Duration};

use client::Cluster;
use futures::StreamExt;
use mds_state::{
    Errno,
    protocol::{CheckReport, ClientMessage, Operation, Outcome, ServerMessage, SnapshotInfo, VolumeStatus},
};
use tokio::time::{Instant, sleep_until};
use types::{Error, ErrorKind, Result};

use crate::{
    backend::{Attachment, Backend},
    cluster::ClusterBackend,
    mount::TOP,
    volume::Volume,
};

/// The pause before a salvage request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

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
        (Operation::RemoveSnapshot(name), Errno::ENOENT) => {
            Error::not_found(format!("snapshot `{name}` does not exist"))
        }
        (Operation::CreateSnapshot(_) | Operation::RemoveSnapshot(_), Errno::EPERM | Errno::EROFS) => needs("`rws`"),
        (Operation::Evict(client), Errno::ENOENT) => Error::not_found(format!("client {client} has no session")),
        (Operation::Check { .. } | Operation::Evict(_), Errno::EACCES) => needs("`rw` on the path `/`"),
        _ => errno.into(),
    }
}

async fn locate(cluster: &Cluster, file_system: &str, subvolume: Option<&str>) -> Result<(Arc<ClusterBackend>, u64)> {
    let (backend, map) = ClusterBackend::open(cluster, file_system).await?;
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
        sleep_until(Instant::now() + RETRY_PAUSE).await;
    }
    Ok(CheckReport::default())
}

impl VolumeAdmin {
    /// Opens a session with the MDS of a subvolume, or of the root volume. Waits until the volume has an active MDS.
    pub async fn open(cluster: &Cluster, file_system: &str, subvolume: Option<&str>) -> Result<Self> {
        let (backend, id) = locate(cluster, file_system, subvolume).await?;
        Self::open_on(backend, id).await
    }

    /// Verifies a volume even if it is too damaged to open a session. With `repair`, rebuilds a lost journal or index
    /// and then repairs the namespace. The report lists what could not be saved.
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
        let admin = Self { volume: Volume::start(backend, volume, TOP, Arc::default()) };
        admin.volume.await_session().await.map(|()| admin)
    }

    async fn run(&self, operation: Operation) -> Result<Outcome> {
        let outcome = self.volume.ask(0, operation.clone()).await.map(|response| response.outcome);
        outcome.map_err(|errno| self.volume.failure().unwrap_or_else(|| explain(errno, &operation)))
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

    /// Takes a snapshot, which includes every write that has returned on any client.
    pub async fn create_snapshot(&self, name: &str) -> Result<SnapshotInfo> {
        let Outcome::Done(number) = self.run(Operation::CreateSnapshot(name.to_owned())).await? else {
            return Err(unexpected());
        };
        let snapshot = self.snapshots().await?.into_iter().find(|snapshot| snapshot.number == number);
        snapshot.ok_or_else(|| Error::not_found(format!("snapshot `{name}` was taken, but has already been removed")))
    }

    /// Removes a snapshot. Its space is reclaimed in the background.
    pub async fn remove_snapshot(&self, name: &str) -> Result<()> {
        self.run(Operation::RemoveSnapshot(name.to_owned())).await.map(drop)
    }

    /// Verifies the volume's metadata, and repairs it if asked to. Changes by all clients wait meanwhile.
    pub async fn check(&self, repair: bool) -> Result<CheckReport> {
        let Outcome::Report(report) = self.run(Operation::Check { repair }).await? else { return Err(unexpected()) };
        Ok(report)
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
