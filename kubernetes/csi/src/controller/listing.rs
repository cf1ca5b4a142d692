//! Lists volumes and snapshots in the order of their ids. A page's token is its last id.

use tonic::Code;

use super::{Controller, snapshots, volumes};
use crate::{
    catalog::{Entry, State, Table},
    fault::{Fault, Result},
    ids::{SnapshotId, VolumeId},
    messages::{ListSnapshotsRequest, ListSnapshotsResponse, ListVolumesRequest, ListVolumesResponse},
};

/// Keeps a reply below gRPC's default limit of 4 MiB.
const PAGE_ENTRIES_MAX: usize = 10_000;

fn paginate(mut entries: Vec<Entry>, token: &str, entries_max: i32) -> Result<(Vec<Entry>, String)> {
    if !token.is_empty() && VolumeId::parse_provisioned(token).is_err() && SnapshotId::parse(token).is_err() {
        return Err(Fault::new(Code::Aborted, format!("invalid starting token `{token:.128}`: expected a next_token")));
    }
    let length = match usize::try_from(entries_max) {
        Ok(0) => PAGE_ENTRIES_MAX,
        Ok(length) => length.min(PAGE_ENTRIES_MAX),
        Err(_) => return Err(Fault::invalid(format!("invalid max_entries {entries_max}: expected 0 or more"))),
    };
    entries.retain(|entry| entry.record.state == State::Ready && entry.id.as_str() > token);
    entries.sort_by(|one, other| one.id.cmp(&other.id));
    let next_token = if entries.len() > length { entries[length - 1].id.clone() } else { String::new() };
    entries.truncate(length);
    Ok((entries, next_token))
}

impl Controller {
    /// The records with an id prefix, in the location of `volume` or else wherever the driver's key has access.
    async fn entries(&self, table: Table, volume: Option<&VolumeId>, prefix: &str) -> Result<Vec<Entry>> {
        let (session, mut entries) = (self.session().await?, Vec::new());
        let locations = match volume {
            Some(volume) => vec![volume.location.clone()],
            None => session.backend.locations()?,
        };
        for location in locations {
            match async { session.catalog(&location).await?.list(table, prefix).await }.await {
                Ok(found) => entries.extend(found),
                Err(fault) if fault.code == Code::NotFound => {}
                // A pool of another user, or an erasure-coded one, which has no omap.
                Err(fault)
                    if volume.is_none() && matches!(fault.code, Code::PermissionDenied | Code::InvalidArgument) => {}
                Err(fault) => return Err(fault),
            }
        }
        Ok(entries)
    }

    pub(super) async fn list_volumes(&self, request: ListVolumesRequest) -> Result<ListVolumesResponse> {
        let entries = self.entries(Table::Volumes, None, "").await?;
        let (page, next_token) = paginate(entries, &request.starting_token, request.max_entries)?;
        Ok(ListVolumesResponse { entries: page.iter().map(volumes::describe).collect(), next_token })
    }

    pub(super) async fn list_snapshots(&self, request: ListSnapshotsRequest) -> Result<ListSnapshotsResponse> {
        let (id, source) = (request.snapshot_id, request.source_volume_id);
        let mut entries = match (SnapshotId::parse(&id), VolumeId::parse_provisioned(&source)) {
            (Ok(snapshot), _) => self.entries(Table::Snapshots, Some(&snapshot.volume), &id).await?,
            (_, Ok(volume)) if id.is_empty() => self.entries(Table::Snapshots, Some(&volume), &source).await?,
            _ if id.is_empty() && source.is_empty() => self.entries(Table::Snapshots, None, "").await?,
            _ => Vec::new(),
        };
        entries.retain(|entry| source.is_empty() || entry.record.source.as_ref() == Some(&source));
        let (page, next_token) = paginate(entries, &request.starting_token, request.max_entries)?;
        Ok(ListSnapshotsResponse { entries: page.iter().map(snapshots::describe).collect(), next_token })
    }
}
