//! Changes of an image's metadata whose outcome is unknown, because a PG has forgotten their result during an outage.
//!
//! The first attempt can no longer take effect then. An idempotent change is sent again, and any other only if a read
//! shows that it has not taken effect. The client itself repeats the writes of data objects, which keeps their order.

use client::{
    Error, Object, OpBuilder, OpFailure, OpSuccess, Result,
    classes::rbd::{Change, Header, Pending},
    is_outcome_unknown,
};

/// Runs an idempotent operation until its outcome is known.
pub(crate) async fn repeat(object: &Object, operation: OpBuilder) -> Result<OpSuccess, OpFailure> {
    loop {
        match object.operate(operation.clone()).await {
            Err(failure) if is_outcome_unknown(&failure.error) => {}
            outcome => return outcome,
        }
    }
}

/// Sends a change until its outcome is known. If `has_taken_effect` fails, the outcome stays unknown.
pub(crate) async fn resolve<Sent, Read>(send: impl Fn() -> Sent, has_taken_effect: impl Fn() -> Read) -> Result<()>
where
    Sent: Future<Output = Result<()>>,
    Read: Future<Output = Result<bool>>,
{
    loop {
        let unknown = match send().await {
            Err(error) if is_outcome_unknown(&error) => error,
            outcome => return outcome,
        };
        if Box::pin(has_taken_effect()).await.map_err(|error| unknown.context(error))? {
            return Ok(());
        }
    }
}

/// Whether the header `now` shows a change that must not run twice. `before` tells which snapshot had a name.
pub(crate) fn shows(now: &Header, change: &Change, before: Option<&Header>) -> Result<bool> {
    let has_lost_its_name = |name: &str| {
        let before = before.ok_or_else(|| Error::internal("the change does not identify its snapshot"))?;
        let id = before.snapshot_named(name)?.id;
        Ok(now.snapshot_named(name).ok().is_none_or(|named| named.id != id))
    };
    match change {
        Change::BreakLock { owner, barrier } => Ok(now.owner() != Some(*owner) && now.barrier >= *barrier),
        // Only the owner of the lock makes these three changes.
        Change::Resize(size) => Ok(now.size == *size),
        Change::BeginRollback(_) => Ok(matches!(now.pending, Some(Pending::Rollback(_)))),
        Change::AddSnapshot { id, .. } => Ok(now.sequence == id.0),
        Change::RenameSnapshot { from, to } => Ok(has_lost_its_name(from)? && now.snapshot_named(to).is_ok()),
        Change::RemoveSnapshot(name) => has_lost_its_name(name),
        Change::Ready
        | Change::BeginRemoval
        | Change::Lock
        | Change::Unlock
        | Change::FinishPending
        | Change::Flattened
        | Change::WriteProtect(_)
        | Change::ForgetParent
        | Change::Protect(_)
        | Change::Unprotect(_)
        | Change::ForgetSnapshot(_) => Ok(false),
    }
}
