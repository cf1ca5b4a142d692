//! Copies the primary's snapshots to the secondary, oldest first. Each step copies the changes since the newest
//! snapshot that both images have.

use block::{DiffOptions, Image, SnapshotKind, SnapshotRecord};
use client::{Error, ErrorKind, Result};
use futures::StreamExt;
use mirror_state::{Checkpoint, key};

use super::{Throttle, state, user_snapshots};
use crate::{
    change::{Change, Progress, changes_since},
    writer::ImageWriter,
};

/// Bytes written between checkpoints: what an interrupted sync copies again at most.
const CHECKPOINT_BYTES: u64 = 128 << 20;

pub(super) struct Copier<'a> {
    primary: &'a Image,
    secondary: &'a Image,
    progress: Progress<'a>,
    throttle: Throttle<'a>,
    /// The secondary's [`key::SYNCED`] when the sync last accepted it.
    pub accepted: Option<String>,
    /// Bytes of data that were written.
    pub bytes: u64,
}

impl<'a> Copier<'a> {
    pub fn new(primary: &'a Image, secondary: &'a Image, progress: Progress<'a>, throttle: Throttle<'a>) -> Self {
        Self { primary, secondary, progress, throttle, accepted: None, bytes: 0 }
    }

    /// A process that returns with a snapshot of its machine's memory still counts itself as the lock's owner. The
    /// secondary may have been synced or promoted since.
    async fn check_undisturbed(&self) -> Result<()> {
        let replica = state::replica(self.secondary).await?;
        if !replica.is_writable && replica.get(key::SYNCED) == self.accepted.as_deref() {
            return Ok(());
        }
        if !replica.is_writable {
            // The next sync or promotion then undoes the writes of this one.
            state::store_checkpoint(self.secondary, &Checkpoint::default()).await?;
        }
        Err(Error::retry(format!("another sync or a promotion has changed the peer's {replica} meanwhile")))
    }

    /// Copies the missing user snapshots and an interrupted mirror snapshot, and ends with the mirror snapshot `last`.
    pub async fn copy_through(&mut self, last: Option<&str>) -> Result<()> {
        let mut source = self.primary.all_snapshots().await?;
        if let Some(last) = last {
            let position = source.iter().position(|snapshot| snapshot.info.name == last);
            source
                .truncate(position.ok_or_else(|| Error::not_found(format!("snapshot `{last}` has been removed")))? + 1);
        }
        loop {
            let (held, stored) = (self.secondary.all_snapshots().await?, state::load_checkpoint(self.secondary).await?);
            self.check_undisturbed().await?;
            let (missing, base, own_base) = compare(&source, &held);
            let is_at_base = own_base == held.iter().rfind(|snapshot| snapshot.kind == SnapshotKind::Mirror);
            let step_to = |target: &SnapshotRecord| match target.kind {
                // The only step that earlier releases know.
                SnapshotKind::Mirror if is_at_base => target.info.name.clone(),
                _ => format!("{:016x}-{:016x}", base.map_or(0, |base| base.token), target.token),
            };
            let resumed_at = |target: &SnapshotRecord| {
                stored.as_ref().filter(|stored| stored.step == step_to(target)).map(|stored| stored.offset)
            };
            let is_wanted = |target: &&SnapshotRecord| {
                target.kind == SnapshotKind::User
                    || Some(target.info.name.as_str()) == last
                    || resumed_at(target).is_some()
            };
            let target = missing.iter().find(is_wanted);
            let offset = target.and_then(resumed_at);
            if target.is_none() && (last.is_none() || stored.is_none()) {
                return Ok(());
            }
            // A rollback to a snapshot that was just created finds nothing to do.
            if offset.is_none() && (stored.is_some() || !is_at_base) {
                state::reset(self.secondary, own_base.map(|base| &base.info)).await?;
            }
            let Some(target) = target else { return state::clear_checkpoint(self.secondary).await };
            let checkpoint = Checkpoint::new(step_to(target), offset.unwrap_or(0));
            let Err(error) = self.copy(base.map(|base| base.info.id), target, checkpoint).await else { continue };
            // The user may remove a snapshot while it is being copied or serves as the base.
            let (count, remaining) = (source.len(), self.primary.all_snapshots().await?);
            source.retain(|listed| {
                listed.kind != SnapshotKind::User || remaining.iter().any(|found| found.token == listed.token)
            });
            if error.kind != ErrorKind::NotFound || source.len() == count {
                return Err(error);
            }
        }
    }

    async fn copy(&mut self, base: Option<u64>, target: &SnapshotRecord, mut checkpoint: Checkpoint) -> Result<()> {
        let (source, options) = (self.primary.at_snapshot_id(target.info.id).await?, DiffOptions::default());
        state::store_checkpoint(self.secondary, &checkpoint).await?;
        self.secondary.resize(source.size(), true, &|_, _| {}).await?;
        let mut changes = std::pin::pin!(changes_since(&source, checkpoint.offset, base, &options));
        let (mut writer, mut checkpointed_bytes) = (ImageWriter::new(self.secondary), self.bytes);
        while let Some(change) = changes.next().await {
            let change = match change {
                Ok(change) => change,
                // No write of this step may follow the reset before the next one.
                Err(error) => return writer.flush().await.and(Err(error)),
            };
            checkpoint.offset = change.range().end;
            if let Change::Write { data, .. } = &change {
                self.bytes += data.len() as u64;
                (self.throttle)(data.len() as u64).await;
            }
            writer.apply(change).await?;
            if self.bytes - checkpointed_bytes >= CHECKPOINT_BYTES {
                writer.flush().await?;
                self.check_undisturbed().await?;
                state::store_checkpoint(self.secondary, &checkpoint).await?;
                checkpointed_bytes = self.bytes;
            }
            (self.progress)(checkpoint.offset, source.size());
        }
        writer.flush().await?;
        self.check_undisturbed().await?;
        if target.kind == SnapshotKind::User {
            // The checkpoint stays, because the image differs from its newest mirror snapshot.
            return user_snapshots::create(self.primary, self.secondary, target).await;
        }
        self.secondary.snapshot_create_any(&target.info.name, None).await?;
        state::clear_checkpoint(self.secondary).await
    }
}

/// The snapshots of `source` after the newest common one, and that one as `source` and as `held` have it.
fn compare<'a>(
    source: &'a [SnapshotRecord],
    held: &'a [SnapshotRecord],
) -> (&'a [SnapshotRecord], Option<&'a SnapshotRecord>, Option<&'a SnapshotRecord>) {
    for (index, base) in source.iter().enumerate().rev() {
        let is_same = |own: &&SnapshotRecord| match base.kind {
            SnapshotKind::Mirror => own.info.name == base.info.name,
            _ => own.token == base.token,
        };
        if let Some(own) = held.iter().find(is_same) {
            return (&source[index + 1..], Some(base), Some(own));
        }
    }
    (source, None, None)
}
