//! Creates, expands and deletes volumes.
//!
//! An interrupted copy of a file volume is resumed. Any other interrupted creation is discarded and begins again under
//! a new id. A deleted volume stays in the cluster until its snapshots and clones are gone.

use block::is_backup_snapshot;
use futures::future::BoxFuture;
use tonic::Code;

use super::{Controller, Session, check_name};
use crate::{
    Kind,
    backend::{Blueprint, images, labels, own_parameters, parameter_names},
    capability::{Access, Capacities, signed},
    catalog::{Catalog, Entry, Record, State, Table},
    fault::{Fault, Result, if_found, missing, require},
    fencing::admission,
    ids::{SnapshotId, VolumeId, is_own_snapshot},
    messages::{
        Confirmed, ControllerExpandVolumeRequest, ControllerExpandVolumeResponse, CreateVolumeRequest,
        DeleteVolumeRequest, SourceId, Strings, ValidateVolumeCapabilitiesRequest, ValidateVolumeCapabilitiesResponse,
        Volume, VolumeContentSource, VolumeResponse,
    },
};

/// A clone with more ancestors is flattened, because each ancestor can cost a read.
const ANCESTORS_MAX: u32 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    Resumed,
}

/// Where a volume's content comes from.
enum Source {
    Snapshot(SnapshotId),
    Volume(VolumeId),
}

impl Source {
    fn of_request(source: &VolumeContentSource) -> Result<Self> {
        match (&source.snapshot, &source.volume) {
            (Some(snapshot), None) => SnapshotId::parse(require("snapshot_id", &snapshot.id)?).map(Self::Snapshot),
            (None, Some(volume)) => VolumeId::parse_provisioned(require("volume_id", &volume.id)?).map(Self::Volume),
            _ => Err(Fault::invalid("invalid content source: expected either a snapshot or a volume")),
        }
    }

    fn of_record(record: &Record) -> Option<Self> {
        let id = record.source.as_ref()?;
        SnapshotId::parse(id).map(Self::Snapshot).or_else(|_| VolumeId::parse_provisioned(id).map(Self::Volume)).ok()
    }

    fn id(&self) -> String {
        match self {
            Self::Snapshot(snapshot) => snapshot.to_string(),
            Self::Volume(volume) => volume.to_string(),
        }
    }

    fn volume(&self) -> &VolumeId {
        match self {
            Self::Snapshot(SnapshotId { volume, .. }) | Self::Volume(volume) => volume,
        }
    }

    /// The snapshot that `target` is made from. A source volume gets a temporary one, named after the target.
    fn snapshot_for(&self, target: &VolumeId) -> SnapshotId {
        match self {
            Self::Snapshot(snapshot) => snapshot.clone(),
            Self::Volume(volume) => SnapshotId { volume: volume.clone(), name: target.name.clone() },
        }
    }
}

pub(super) fn describe(entry: &Entry) -> VolumeResponse {
    let content_source = Source::of_record(&entry.record).map(|source| {
        let id = Some(SourceId { id: source.id() });
        match source {
            Source::Snapshot(_) => VolumeContentSource { snapshot: id, volume: None },
            Source::Volume(_) => VolumeContentSource { snapshot: None, volume: id },
        }
    });
    let volume = Volume { capacity_bytes: signed(entry.record.bytes), volume_id: entry.id.clone(), content_source };
    VolumeResponse { volume: Some(volume) }
}

impl Controller {
    pub(super) async fn create_volume(&self, request: CreateVolumeRequest) -> Result<VolumeResponse> {
        let (kind, name) = (self.driver.kind, request.name);
        check_name(&name)?;
        request.volume_capabilities.first().ok_or_else(|| missing("volume_capabilities"))?;
        let accesses = request.volume_capabilities.iter().map(|wanted| Access::parse(kind, Some(wanted)));
        let (accesses, labels) = (accesses.collect::<Result<Vec<_>>>()?, labels(&request.parameters));
        own_parameters(&request.mutable_parameters, &[])?;
        let (known, capacities) = (parameter_names(kind), Capacities::parse(request.capacity_range.as_ref())?);
        let parameters = own_parameters(&request.parameters, known)?;
        let volume = VolumeId::generate(parameters.get(known[0]).ok_or_else(|| missing(known[0]))?)?;
        let source = request.volume_content_source.as_ref().map(Source::of_request).transpose()?;
        let mut record = Record { name, parameters, source: source.as_ref().map(Source::id), ..Record::default() };
        record.shared_disk = kind == Kind::Block && accesses.iter().any(|access| access.is_shared);
        let is_wanted = |found: &Record| {
            capacities.contains(found.bytes)
                && (&found.parameters, &found.source, found.shared_disk)
                    == (&record.parameters, &record.source, record.shared_disk)
        };

        let _lock = self.locks.acquire(&format!("new volume {}", record.name)).await?;
        let session = self.session().await?;
        if kind == Kind::Block {
            for pool in ["pool", "dataPool"].into_iter().filter_map(|name| record.parameters.get(name)) {
                images::check_access(&session.cluster, pool).await?;
            }
        }
        let catalog = session.catalog(&volume.location).await.map_err(|fault| match fault.code {
            Code::NotFound => Fault::invalid(format!("invalid parameter `{}`: {fault}", known[0])),
            _ => fault,
        })?;
        match catalog.named(Table::Volumes, &record.name).await? {
            Some(entry) if entry.record.state == State::Ready => {
                let name = &record.name;
                if is_wanted(&entry.record) {
                    return Ok(describe(&entry));
                }
                return Err(Fault::exists(format!("volume `{name}` exists with another size, source or parameters")));
            }
            Some(entry) if is_wanted(&entry.record) && session.can_resume(&entry).await? => {
                // The changed record ends the copy of the earlier controller.
                let record = Record { created_ms: entry.record.created_ms + 1, ..entry.record.clone() };
                return session
                    .finish(&catalog, &catalog.update(&entry, record).await?, &labels, Attempt::Resumed)
                    .await;
            }
            Some(interrupted) => session.delete(&catalog, &interrupted).await?,
            None => {}
        }
        let mut minimum = 0;
        if let Some(source) = &source {
            let table = if matches!(source, Source::Snapshot(_)) { Table::Snapshots } else { Table::Volumes };
            let origin = session.catalog(&source.volume().location).await?.ready(table, &source.id()).await?.record;
            minimum = origin.bytes;
            if kind == Kind::Block && origin.ancestors < ANCESTORS_MAX {
                record.ancestors = origin.ancestors + 1;
            }
        }
        record.bytes =
            capacities.choose(accesses.iter().map(Access::bytes_min).fold(capacities.choose(minimum)?, u64::max))?;
        record.created_ms = telemetry::clock::wall_clock_milliseconds();
        let entry = catalog.insert(Table::Volumes, volume.to_string(), record, None).await?;
        session.finish(&catalog, &entry, &labels, Attempt::First).await
    }

    pub(super) async fn delete_volume(&self, request: DeleteVolumeRequest) -> Result<()> {
        let id = require("volume_id", &request.volume_id)?;
        let Ok(volume) = VolumeId::parse_provisioned(id) else { return Ok(()) };
        let _lock = self.locks.acquire(id).await?;
        let session = self.session().await?;
        let Some(catalog) = if_found(session.catalog(&volume.location).await)? else { return Ok(()) };
        let Some(entry) = catalog.get(Table::Volumes, id).await? else { return Ok(()) };
        if let Some(node) = entry.record.attachments.keys().next() {
            return Err(Fault::precondition(format!("volume `{id}` is attached to node `{node}`")));
        }
        if entry.record.state == State::Ready {
            let usage = if_found(session.backend.usage(&volume).await)?.unwrap_or_default();
            if let Some(client) = usage.client {
                return Err(Fault::precondition(format!("volume `{id}` is in use by client.{client}")));
            }
            if let Some(name) = usage.snapshots.iter().find(|name| !is_own_snapshot(name) && !is_backup_snapshot(name))
            {
                return Err(Fault::precondition(format!(
                    "volume `{id}` has the snapshot `{name}`, which was not taken through CSI; remove it first"
                )));
            }
            for name in usage.snapshots.into_iter().filter(|name| is_backup_snapshot(name)) {
                session.backend.remove_snapshot(&SnapshotId { volume: volume.clone(), name }).await?;
            }
        }
        session.delete(&catalog, &entry).await
    }

    pub(super) async fn expand_volume(
        &self,
        request: ControllerExpandVolumeRequest,
    ) -> Result<ControllerExpandVolumeResponse> {
        let id = require("volume_id", &request.volume_id)?;
        let range = request.capacity_range.as_ref().ok_or_else(|| missing("capacity_range"))?;
        let (capacities, volume) = (Capacities::parse(Some(range))?, VolumeId::parse_provisioned(id)?);
        let _lock = self.locks.acquire(id).await?;
        let session = self.session().await?;
        let catalog = session.catalog(&volume.location).await?;
        let entry = catalog.ready(Table::Volumes, id).await?;
        let bytes = capacities.choose(entry.record.bytes)?;
        if bytes > entry.record.bytes {
            session.backend.grow(&volume, bytes).await?;
            catalog.update(&entry, Record { bytes, ..entry.record.clone() }).await?;
            tracing::info!(%volume, bytes, "expanded a volume");
        }
        let node_expansion_required = self.driver.kind == Kind::Block;
        Ok(ControllerExpandVolumeResponse { capacity_bytes: signed(bytes), node_expansion_required })
    }

    pub(super) async fn validate_capabilities(
        &self,
        request: ValidateVolumeCapabilitiesRequest,
    ) -> Result<ValidateVolumeCapabilitiesResponse> {
        let (id, volume_capabilities) = (require("volume_id", &request.volume_id)?, request.volume_capabilities);
        volume_capabilities.first().ok_or_else(|| missing("volume_capabilities"))?;
        let (volume, session) = (VolumeId::parse(id)?, self.session().await?);
        if volume.is_static() {
            session.backend.usage(&volume).await?;
        } else {
            session.catalog(&volume.location).await?.ready(Table::Volumes, id).await?;
        }
        let refusal = volume_capabilities.iter().find_map(|wanted| Access::parse(self.driver.kind, Some(wanted)).err());
        let confirmed = refusal.is_none().then_some(Confirmed { volume_capabilities });
        Ok(ValidateVolumeCapabilitiesResponse { confirmed, message: refusal.map(|it| it.message).unwrap_or_default() })
    }
}

impl Session {
    /// Whether an incomplete volume is a copy whose source snapshot still exists.
    async fn can_resume(&self, entry: &Entry) -> Result<bool> {
        let Some(source) = Source::of_record(&entry.record).filter(|_| self.kind == Kind::File) else {
            return Ok(false);
        };
        let snapshot = source.snapshot_for(&VolumeId::parse(&entry.id)?);
        let usage = if_found(self.backend.usage(&snapshot.volume).await)?;
        Ok(usage.is_some_and(|usage| usage.snapshots.contains(&snapshot.name)))
    }

    /// Creates the content of a recorded volume.
    async fn finish(
        &self,
        catalog: &Catalog,
        entry: &Entry,
        labels: &Strings,
        attempt: Attempt,
    ) -> Result<VolumeResponse> {
        if let Err(fault) = self.build(catalog, entry, labels, attempt).await {
            // After most errors, the orchestrator assumes that no volume exists.
            if let Err(error) = self.delete(catalog, entry).await {
                tracing::warn!(volume = entry.id, %error, "cannot remove an incomplete volume");
            }
            return Err(fault);
        }
        let entry = catalog.update(entry, Record { state: State::Ready, ..entry.record.clone() }).await?;
        tracing::info!(volume = entry.id, name = entry.record.name, bytes = entry.record.bytes, "created a volume");
        Ok(describe(&entry))
    }

    async fn build(&self, catalog: &Catalog, entry: &Entry, labels: &Strings, attempt: Attempt) -> Result<()> {
        let (volume, record, source) = (&VolumeId::parse(&entry.id)?, &entry.record, Source::of_record(&entry.record));
        let (source, own) = (source.as_ref(), (catalog.clone(), entry.clone()));
        let admission = &admission(move |_| {
            let (catalog, own) = own.clone();
            async move {
                let found = catalog.get(Table::Volumes, &own.id).await?.filter(|found| found.record == own.record);
                found.map(drop).ok_or_else(|| Fault::not_found("another controller has taken over the copy"))
            }
        });
        let snapshot = source.map(|source| source.snapshot_for(volume));
        let temporary = snapshot.as_ref().filter(|_| matches!(source, Some(Source::Volume(_))));
        if let Some(temporary) = temporary.filter(|_| attempt == Attempt::First) {
            self.backend.create_snapshot(temporary).await?;
        }
        let (bytes, parameters, may_share) = (record.bytes, &record.parameters, record.ancestors > 0);
        let shared_disk = record.shared_disk;
        let blueprint =
            Blueprint { bytes, parameters, source: snapshot.as_ref(), may_share, shared_disk, labels, admission };
        self.backend.create(volume, blueprint).await?;
        if let Some(temporary) = temporary {
            self.backend.remove_snapshot(temporary).await?;
        }
        // The source may have been deleted meanwhile.
        match source {
            Some(source) => self.collect(source.volume()).await,
            None => Ok(()),
        }
    }

    async fn delete(&self, catalog: &Catalog, entry: &Entry) -> Result<()> {
        catalog.mark_deleted(entry).await?;
        tracing::info!(volume = entry.id, name = entry.record.name, "deleted a volume");
        self.collect(&VolumeId::parse_provisioned(&entry.id)?).await
    }

    /// Removes a volume's data if it is deleted and nothing depends on it, and then does the same for its source.
    pub(super) fn collect<'a>(&'a self, volume: &'a VolumeId) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(catalog) = if_found(self.catalog(&volume.location).await)? else { return Ok(()) };
            let entry = catalog.get(Table::Volumes, &volume.to_string()).await?;
            let Some(entry) = entry.filter(|entry| entry.record.state == State::Deleted) else { return Ok(()) };
            let mut has_snapshots = false;
            for snapshot in catalog.list(Table::Snapshots, &format!("{volume}@")).await? {
                match snapshot.record.state {
                    State::Deleted => self.discard_snapshot(&catalog, &snapshot).await?,
                    State::Creating | State::Ready => has_snapshots = true,
                }
            }
            if has_snapshots || !self.backend.remove(volume).await? {
                return Ok(());
            }
            if let Some(source) = Source::of_record(&entry.record) {
                if let Source::Volume(_) = source {
                    self.backend.remove_snapshot(&source.snapshot_for(volume)).await?;
                }
                self.collect(source.volume()).await?;
            }
            catalog.forget(&entry).await
        })
    }
}
