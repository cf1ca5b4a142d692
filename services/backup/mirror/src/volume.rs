//! The shell of `mirror_state` for file volumes.
//!
//! The MDS refuses the changes of clients only while the mirror's keys mark the volume as a secondary, so each operation
//! first makes such a volume read-only. A repair, or a client after an interrupted operation, can still change it. A
//! sync therefore compares the secondary with its newest snapshot before it copies, and with the source afterwards.
//!
//! A sync sends a changed file of up to 64 KiB whole, and begins an interrupted file again.
//!
//! The destination must be empty, and a missing subvolume is created. Inode numbers and ctimes differ between the
//! sides. If a repair changes a secondary, syncs stop until a resync, and a forced promotion may keep it as the
//! snapshot `before-promotion-*`.

mod content;
mod copies;
mod copy;
mod entries;
mod record;
mod session;
#[cfg(test)]
mod tests;
mod tree;

use client::{ClientId, Cluster, Error, ErrorCode, ErrorKind, Result};
pub(crate) use copies::find_lost;
use jobs::Meter;
use mirror_state::{Action, Checkpoint, FailedSyncs, Machine, Operation, Role, Step, key};
use platform::random_number;
pub(crate) use record::Record;
use session::Volume;

/// Syncs a volume to a file system and subvolume of the peer. Returns false if the source has nothing to send.
pub(crate) async fn sync(
    source: Record,
    (peer, file_system, subvolume): (&Cluster, &str, Option<&str>),
    data_pool: Option<&str>,
    meter: &Meter,
) -> Result<bool> {
    let role = source.replica().await?.role()?;
    if role == Role::Secondary {
        // The peer may have lost its job together with the primary.
        return Box::pin(copies::check_known(&source, (peer, file_system))).await.map(|()| false);
    }
    let target = Record::provide(peer, file_system, subvolume, data_pool).await.map_err(|it| it.context("remote"))?;
    let known = target.replica().await?;
    if role == Role::Demoted && known.is_writable && known.has(key::ID) {
        return Ok(false);
    }
    let operation = Operation::Sync { resync: false };
    Volume::with(source, async |source| {
        Volume::with(target, async |target| {
            if !known.has(key::ID) {
                pair(source, target).await?;
            }
            Box::pin(copies::record(&source.record, &target.record)).await?;
            rejoin_if_unwritten(source, target).await?;
            let checked = Machine::check(operation, &source.replica().await?, Some(&target.replica().await?));
            if checked.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::Diverged)) {
                // The status on the peer has no job to ask.
                target.record.set(key::DIVERGED, "").await?;
            }
            checked?;
            source.lock(false).await?;
            target.lock(false).await?;
            let synced = run(operation, source, Some(target), meter).await;
            let recorded = if synced.is_err() { record_failure(&target.record).await } else { Ok(()) };
            synced.and(recorded).map(|()| true)
        })
        .await
    })
    .await
}

/// Lets a promotion fence this client, if it leaves an unfinished copy.
async fn record_failure(target: &Record) -> Result<()> {
    let replica = target.replica().await?;
    if replica.is_writable || !replica.has(key::PROGRESS) {
        return Ok(());
    }
    target.set(key::FAILED_SYNCS, &FailedSyncs::of(&replica).with(target.cluster().client_id().0)).await
}

/// Requests the resync of a former primary that has no change which the new primary lacks.
async fn rejoin_if_unwritten(source: &Volume, target: &Volume) -> Result<()> {
    let replica = target.replica().await?;
    let Some((common, demotion)) = replica.divergence_from(&source.replica().await?)? else { return Ok(()) };
    let snapshots = target.snapshots().await?;
    let scan = async |name: &str| {
        let removed = || Error::retry(format!("the snapshot `{name}` of {} has just been removed", target.record));
        target.scan(snapshots.iter().find(|snapshot| snapshot.name == name).ok_or_else(removed)?).await
    };
    let before = scan(common).await?;
    // A repair may have changed the volume since the demotion.
    if before.is_same_version(&*scan(demotion).await?) && before.is_same_version(&target.scan_live().await?) {
        target.record.set(key::RESYNC, demotion).await
    } else {
        Ok(())
    }
}

/// Makes an empty volume the secondary.
async fn pair(source: &Volume, target: &Volume) -> Result<()> {
    if !target.is_empty().await? {
        return Err(Error::exists(format!(
            "the peer's {} is not empty, and is not a mirror of the source",
            target.record
        )));
    }
    let id = match source.record.get(key::ID).await? {
        Some(id) => id,
        None => {
            let id = format!("{:016x}", random_number()?);
            source.record.set(key::ID, &id).await.map(|()| id)?
        }
    };
    target.record.become_secondary(&id).await
}

/// Whether the operation changes the volume. Fails if the volume refuses it.
async fn is_due(volume: &Volume, operation: Operation) -> Result<bool> {
    let replica = volume.replica().await?;
    let is_due = Machine::check(operation, &replica, None)?;
    if is_due && operation == Operation::Demote && replica.is_writable {
        volume.check_unmounted().await?;
    }
    Ok(is_due)
}

/// Fails if the volume refuses the operation now. Changes nothing.
pub(crate) async fn check_role(record: Record, operation: Operation) -> Result<()> {
    Volume::with(record, async |volume| is_due(volume, operation).await.map(drop)).await
}

pub(crate) async fn change_role(record: Record, operation: Operation) -> Result<()> {
    Volume::with(record, async |volume| {
        if !is_due(volume, operation).await? {
            return Ok(());
        }
        volume.lock(true).await?;
        let (replica, cluster) = (volume.record.replica().await?, volume.record.cluster());
        for client in FailedSyncs::of(&replica).other_than(cluster.client_id().0) {
            cluster.blocklist(ClientId(client)).await?;
        }
        run(operation, volume, None, &Meter::new(None)).await
    })
    .await
}

async fn run(operation: Operation, local: &Volume, peer: Option<&Volume>, meter: &Meter) -> Result<()> {
    for volume in [local].into_iter().chain(peer) {
        if !volume.record.replica().await?.is_writable {
            volume.admin.set_read_only(true).await?;
        }
    }
    let mut machine = Machine::new(operation, random_number()?);
    loop {
        let other = match peer {
            Some(peer) => Some(peer.replica().await?),
            None => None,
        };
        let actions = machine.handle(&local.replica().await?, other.as_ref(), local.record.now_ms().await?)?;
        if actions.is_empty() {
            return Ok(());
        }
        for action in actions {
            match (action, peer) {
                (Action::Local(step), _) => Box::pin(perform(local, step, meter)).await?,
                (Action::Peer(step), Some(peer)) => Box::pin(perform(peer, step, meter)).await?,
                (Action::Resume { .. }, Some(peer)) => {
                    let Checkpoint { step, .. } = peer.replica().await?.checkpoint()?.unwrap_or_default();
                    if local.replica().await?.holds(&step) {
                        Box::pin(copy::copy(local, peer, &step, meter)).await?;
                    }
                }
                (Action::Copy(snapshot), Some(peer)) => {
                    peer.record.defer_quota(local.record.quota_bytes().await?).await?;
                    Box::pin(copy::copy(local, peer, &snapshot, meter)).await?;
                }
                (_, None) => return Err(Error::internal("only a sync has a peer")),
            }
        }
    }
}

async fn perform(volume: &Volume, step: Step, meter: &Meter) -> Result<()> {
    let Volume { record, admin, .. } = volume;
    match step {
        Step::Set(key, value) => record.set(key, &value).await,
        Step::Unset(key) => record.unset(&key).await,
        Step::SetWritable(true) => {
            record.restore_quota().await?;
            admin.set_read_only(false).await?;
            record.set_writable(true).await
        }
        Step::SetWritable(false) => {
            record.set_writable(false).await?;
            admin.set_read_only(true).await
        }
        Step::Inspect => volume.inspect(&volume.scan_live().await?).await.map(drop),
        Step::TakeSnapshot(name) => admin.create_snapshot(&name).await.map(drop),
        Step::RemoveSnapshot(name) => match admin.remove_snapshot(&name).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        },
        Step::RollBack => {
            let replica = volume.replica().await?;
            if replica.has(key::CHANGED) {
                admin.create_snapshot(&format!("before-promotion-{}", record.now_ms().await?)).await?;
                record.unset(key::CHANGED).await?;
            }
            match replica.newest() {
                Some(newest) => {
                    record.set(key::PROGRESS, &Checkpoint::default().encode()).await?;
                    copy::copy(volume, volume, newest, meter).await
                }
                // The files of an unfinished first sync may be all that is left of the primary.
                None => record.unset(key::PROGRESS).await,
            }
        }
    }
}
