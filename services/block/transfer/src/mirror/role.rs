//! The role of a mirrored image: status, promotion and demotion.

use block::{Image, SnapshotInfo};
use client::{ClientId, Error, Result};
use mirror_state::{Action, FailedSyncs, Machine, Operation, key};
use platform::random_number;

use super::state;

/// The mirror state of one image.
#[derive(Debug, Clone)]
pub struct Status {
    /// The same for both images of a mirror.
    pub mirror_id: String,
    /// Whether clients can write to the image.
    pub is_primary: bool,
    /// The newest mirror snapshot. On the secondary, this is the content that a promotion keeps.
    pub snapshot: Option<SnapshotInfo>,
    /// The offset that an unfinished copy has reached.
    pub copied_bytes: Option<u64>,
}

/// Reads the mirror state.
///
/// # Errors
/// `NotFound` if the image has never been mirrored.
pub async fn status(image: &Image) -> Result<Status> {
    let replica = state::replica(image).await?;
    Ok(Status {
        mirror_id: replica.mirror_id()?.to_owned(),
        is_primary: replica.is_writable,
        snapshot: state::snapshots(image).await?.pop(),
        copied_bytes: replica.checkpoint()?.map(|checkpoint| checkpoint.offset),
    })
}

/// Returns the image's mirror id, and gives it one if it has none.
///
/// # Errors
/// When the cluster refuses.
pub async fn enable(image: &Image) -> Result<String> {
    if let Some(id) = image.metadata_get(key::ID).await? {
        return Ok(id);
    }
    let id = format!("{:016x}", random_number()?);
    image.metadata_set(key::ID, &id).await.map(|()| id)
}

async fn run(image: &Image, operation: Operation) -> Result<()> {
    let mut machine = Machine::new(operation, random_number()?);
    loop {
        let actions = machine.handle(&state::replica(image).await?, None, state::now_ms(image).await?)?;
        if actions.is_empty() {
            return Ok(());
        }
        for action in actions {
            let Action::Local(step) = action else { return Err(Error::internal("only a sync has a peer")) };
            state::perform(image, step).await?;
        }
    }
}

/// On a secondary, this fails while a sync is writing, and keeps the next one out.
async fn run_locked(image: &Image, operation: Operation) -> Result<()> {
    let replica = state::replica(image).await?;
    if !Machine::check(operation, &replica, None)? {
        return Ok(());
    }
    if replica.is_writable {
        return run(image, operation).await;
    }
    image.lock_acquire().await?;
    let outcome = async {
        let replica = state::replica(image).await?;
        for client in FailedSyncs::of(&replica).other_than(image.client_id().0) {
            image.cluster().blocklist(ClientId(client)).await?;
        }
        run(image, operation).await
    };
    let outcome = outcome.await;
    outcome.and(image.lock_release().await)
}

/// Lets the next sync discard the writes of this secondary that the primary never received.
///
/// # Errors
/// `NotFound` if the image has never been mirrored, and `Exists` for a primary.
pub async fn request_resync(image: &Image) -> Result<()> {
    run(image, Operation::RequestResync).await
}

/// Stops writes to the primary and takes its last mirror snapshot. Does nothing on a secondary.
///
/// # Errors
/// `NotFound` if the image has never been mirrored.
pub async fn demote(image: &Image) -> Result<()> {
    run(image, Operation::Demote).await
}

/// Makes the image writable. Does nothing on a primary.
///
/// With `force`, the image need not have the last content of a demoted primary: it returns to its newest mirror
/// snapshot, and the primary's later writes are missing.
///
/// # Errors
/// `Exists` if the image lacks that content and `force` is not set, or if it has no complete mirror snapshot.
pub async fn promote(image: &Image, force: bool) -> Result<()> {
    run_locked(image, Operation::Promote { force }).await
}

/// Makes the image an ordinary one, without mirror snapshots. The peer is not changed.
///
/// A secondary needs `force`, and keeps the content of its last complete sync; without one, it is emptied.
///
/// # Errors
/// `NotFound` if the image is not mirrored, and `Exists` for a secondary without `force`.
pub async fn disable(image: &Image, force: bool) -> Result<()> {
    run_locked(image, Operation::Disable { force }).await
}
