//! Finds the copies of volumes that a cluster has lost by a return to an earlier state (decision 0710).
//!
//! A sync records the copy in the [`Pairs`] of the primary's file system, and then names that file system on the copy.
//! The copy of a removed subvolume has both, that of a lost one only the name, and one that release 6 has last synced
//! has neither.

use client::{Cluster, Error, ErrorCode, ErrorKind, Result};
use mirror_state::{Role, key};

use super::Record;
use crate::{file_system::volumes, pairs::Pairs, pool::PEER_KEY};

/// A cluster, and the name of one of its file systems.
type Site<'a> = (&'a Cluster, &'a str);

fn site_of(volume: &Record) -> Site<'_> {
    (volume.cluster(), &volume.entry.file_system)
}

/// The file system of the primaries.
struct Origin {
    pairs: Pairs,
    /// The value of [`PEER_KEY`] on a recorded copy.
    name: String,
}

impl Origin {
    async fn open((cluster, file_system): Site<'_>, copies: Site<'_>) -> Result<Self> {
        let root = Record::find(cluster, file_system, None).await?;
        let name = format!("{} {}", cluster.map().cluster, root.entry.id);
        Ok(Self { pairs: Pairs::of_volumes(&root, copies.0, copies.1), name })
    }

    /// Marks the copy and returns the error to report, if its primary is lost and the operator has not given it up.
    async fn examine(&self, copy: &Record) -> Result<Option<Error>> {
        let replica = copy.replica().await?;
        if replica.get(PEER_KEY) != Some(&self.name)
            || replica.has(key::RESYNC)
            || replica.role()? != Role::Secondary
            || self.pairs.get(&copy.entry.id.to_string()).await?.as_deref() == replica.get(key::ID)
        {
            return Ok(None);
        }
        if !replica.has(key::DIVERGED) {
            copy.set(key::DIVERGED, "").await?;
        }
        let message = format!(
            "the primary's cluster has no record of {copy}, as after a return to an earlier state; on the secondary, \
             keep it with `ika mirror promote RESOURCE --force`, or give it up with `ika mirror resync RESOURCE`"
        );
        Ok(Some(Error::coded(ErrorCode::Diverged, message)))
    }
}

/// Does nothing unless `copy` is the secondary of `source`.
pub(super) async fn record(source: &Record, copy: &Record) -> Result<()> {
    let (own, other) = futures::try_join!(source.replica(), copy.replica())?;
    if other.is_writable || own.get(key::ID) != other.get(key::ID) {
        return Ok(());
    }
    let origin = Origin::open(site_of(source), site_of(copy)).await?;
    origin.pairs.set(&copy.entry.id.to_string(), other.get(key::ID)).await?;
    if other.get(PEER_KEY) != Some(&origin.name) {
        copy.set(PEER_KEY, &origin.name).await?;
    }
    // The source was a copy before a failover.
    if own.has(PEER_KEY) { source.unset(PEER_KEY).await } else { Ok(()) }
}

/// Fails with the code `Diverged` if the peer has lost the primary of a local secondary.
pub(super) async fn check_known(copy: &Record, peer: Site<'_>) -> Result<()> {
    match Origin::open(peer, site_of(copy)).await {
        // The job in this direction needs the peer's file system only after a failover.
        Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
        origin => origin?.examine(copy).await?.map_or(Ok(()), Err),
    }
}

/// The subvolume's name and the error for each copy of a lost primary.
pub(crate) async fn find_lost(own: Site<'_>, peer: Site<'_>) -> Result<Vec<(Option<String>, Error)>> {
    let (origin, mut lost) = (Origin::open(own, peer).await?, Vec::new());
    // Before the copies, so that each record is of a copy that the listing has, or that is gone.
    let mut obsolete = origin.pairs.list().await?;
    for copy in volumes(peer.0, peer.1).await? {
        if obsolete.remove(&copy.entry.id.to_string()) != copy.get(key::ID).await? {
            lost.extend(origin.examine(&copy).await?.map(|error| (copy.entry.subvolume, error)));
        }
    }
    for id in obsolete.keys() {
        origin.pairs.set(id, None).await?;
    }
    Ok(lost)
}
