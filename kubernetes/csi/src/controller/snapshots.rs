//! Creates and deletes snapshots. A snapshot stays usable after its volume is deleted.

use super::{Controller, Session, check_name};
use crate::{
    backend::own_parameters,
    capability::signed,
    catalog::{Catalog, Entry, Record, State, Table},
    fault::{Fault, Result, if_found, require},
    ids::{SnapshotId, VolumeId},
    messages::{CreateSnapshotRequest, DeleteSnapshotRequest, Snapshot, SnapshotResponse, Timestamp},
};

pub(super) fn describe(Entry { id, record, .. }: &Entry) -> SnapshotResponse {
    let nanos = i32::try_from(record.created_ms % 1000 * 1_000_000).expect("less than a second");
    let snapshot = Snapshot {
        size_bytes: signed(record.bytes),
        snapshot_id: id.clone(),
        source_volume_id: record.source.clone().unwrap_or_default(),
        creation_time: Some(Timestamp { seconds: signed(record.created_ms / 1000), nanos }),
        ready_to_use: true,
    };
    SnapshotResponse { snapshot: Some(snapshot) }
}

impl Controller {
    pub(super) async fn create_snapshot(&self, request: CreateSnapshotRequest) -> Result<SnapshotResponse> {
        let (name, source) = (request.name, require("source_volume_id", &request.source_volume_id)?);
        check_name(&name)?;
        own_parameters(&request.parameters, &[])?;
        let snapshot = SnapshotId::generate(VolumeId::parse_provisioned(source)?)?;
        let _lock = self.locks.acquire(source).await?;
        let session = self.session().await?;
        let catalog = session.catalog(&snapshot.volume.location).await?;
        match catalog.named(Table::Snapshots, &name).await? {
            Some(entry) if entry.record.source.as_deref() != Some(source) => {
                return Err(Fault::exists(format!("snapshot `{name}` exists for another volume")));
            }
            Some(entry) if entry.record.state == State::Ready => return Ok(describe(&entry)),
            Some(interrupted) => session.delete_snapshot(&catalog, &interrupted).await?,
            None => {}
        }
        let volume = catalog.ready(Table::Volumes, source).await?;
        let (source, ancestors) = (Some(source.to_owned()), volume.record.ancestors);
        let record = Record { name, source, ancestors, ..Record::default() };
        let entry = catalog.insert(Table::Snapshots, snapshot.to_string(), record, Some(&volume)).await?;
        let created_ms = telemetry::clock::wall_clock_milliseconds();
        let bytes = match session.backend.create_snapshot(&snapshot).await {
            Ok(bytes) => bytes,
            Err(fault) => {
                if let Err(error) = session.delete_snapshot(&catalog, &entry).await {
                    tracing::warn!(%snapshot, %error, "cannot remove an incomplete snapshot");
                }
                return Err(fault);
            }
        };
        let record = Record { state: State::Ready, bytes, created_ms, ..entry.record.clone() };
        let entry = catalog.update(&entry, record).await?;
        tracing::info!(%snapshot, name = entry.record.name, "created a snapshot");
        Ok(describe(&entry))
    }

    pub(super) async fn delete_snapshot(&self, request: DeleteSnapshotRequest) -> Result<()> {
        let id = require("snapshot_id", &request.snapshot_id)?;
        let Ok(snapshot) = SnapshotId::parse(id) else { return Ok(()) };
        let _lock = self.locks.acquire(&snapshot.volume.to_string()).await?;
        let session = self.session().await?;
        let Some(catalog) = if_found(session.catalog(&snapshot.volume.location).await)? else { return Ok(()) };
        match catalog.get(Table::Snapshots, id).await? {
            Some(entry) => session.delete_snapshot(&catalog, &entry).await,
            // An earlier call may have ended before this step.
            None => session.collect(&snapshot.volume).await,
        }
    }
}

impl Session {
    async fn delete_snapshot(&self, catalog: &Catalog, entry: &Entry) -> Result<()> {
        self.discard_snapshot(catalog, &catalog.mark_deleted(entry).await?).await?;
        tracing::info!(snapshot = entry.id, name = entry.record.name, "deleted a snapshot");
        self.collect(&SnapshotId::parse(&entry.id)?.volume).await
    }

    /// Removes the data and the record of a deleted snapshot.
    pub(super) async fn discard_snapshot(&self, catalog: &Catalog, entry: &Entry) -> Result<()> {
        self.backend.remove_snapshot(&SnapshotId::parse(&entry.id)?).await?;
        catalog.forget(entry).await
    }
}
