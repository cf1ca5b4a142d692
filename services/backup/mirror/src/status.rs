//! The role and the lag of every mirrored image and volume. This needs neither the remote nor an MDS.

use client::{Cluster, Error, Result, mds::FsMap};
use futures::{StreamExt, TryStreamExt, stream};
use mirror_state::{Replica, Role, key, snapshot_time_ms};

use crate::{
    Mirror, Resource,
    pool::{PEER_KEY, all_members},
    subvolumes,
    volume::Record,
};

const READS_AT_ONCE: usize = 16;
/// The tags of pools that are not searched for images unless they are named. An image needs no tag.
const OTHER_APPLICATIONS: [&str; 3] = ["cephfs", "jobs", "rgw"];

/// The state of one mirrored image or volume.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Status {
    /// The image or volume; the pool, if a job has found no image.
    pub resource: Resource,
    /// `None` if the state cannot be read.
    pub role: Option<Role>,
    /// `first sync`, `synced`, `copying`, `stalled`, `split brain`, `diverged`, `last sync`, `promotable`,
    /// `changed`, `resync requested`, `not mirrored` or `unknown`.
    pub state: &'static str,
    /// Increases with each promotion.
    pub generation: Option<u64>,
    /// The remote to which a job of this cluster sends it.
    pub remote: Option<String>,
    /// The time on the primary up to which the secondary has all writes.
    pub synced_ms: Option<u64>,
    /// How long ago that was; zero after a demotion has arrived.
    pub lag_ms: Option<u64>,
    /// Why it is not being synced.
    pub error: Option<String>,
}

impl Status {
    fn unknown(resource: Resource, error: Option<String>) -> Self {
        let (role, generation, remote, synced_ms, lag_ms) = Default::default();
        Self { resource, role, state: "unknown", generation, remote, synced_ms, lag_ms, error }
    }

    /// `snapshot_ms` is the time of the newest snapshot, which is all that release 3 has stored.
    fn of(
        resource: &Resource,
        replica: &Replica,
        snapshot_ms: Option<u64>,
        mirror: Option<&Mirror>,
        now_ms: u64,
    ) -> Result<Self> {
        let role = replica.role()?;
        let synced_ms = match replica.get(key::SYNCED) {
            Some(synced) => snapshot_time_ms(synced).or(snapshot_ms),
            None => snapshot_ms.filter(|_| !replica.has(key::HISTORY)),
        };
        let state = match role {
            _ if mirror.is_some_and(|mirror| mirror.is_split(replica)) => "split brain",
            _ if replica.has(key::RESYNC) => "resync requested",
            _ if replica.has(key::DIVERGED) => "diverged",
            _ if replica.has(key::CHANGED) => "changed",
            Role::Demoted if !replica.has(key::PROGRESS) => "last sync",
            _ if synced_ms.is_none() => "first sync",
            _ if replica.has(key::PROGRESS) => "copying",
            _ if replica.has_received_demotion() => "promotable",
            _ => "synced",
        };
        let lag_ms =
            synced_ms.map(|synced| if replica.has_received_demotion() { 0 } else { now_ms.saturating_sub(synced) });
        let generation = replica.generation()?;
        // `ika image mirror run` sends an image without a job.
        let needs_job = role != Role::Secondary && (replica.has(PEER_KEY) || matches!(resource, Resource::Volume(..)));
        let error = (needs_job && mirror.is_none()).then(|| "no job sends it; see `ika mirror enable`".to_owned());
        Ok(Self { role: Some(role), state, generation, synced_ms, lag_ms, ..Self::unknown(resource.clone(), error) })
    }
}

/// Describes the mirrors within `wanted`, or all if it is empty.
pub async fn status(cluster: &Cluster, wanted: &[Resource]) -> Result<Vec<Status>> {
    for resource in wanted {
        resource.check_exists(cluster).await?;
    }
    let (mirrors, map) = (Mirror::list(cluster).await?, cluster.refresh_map().await?);
    let is_wanted = |found: &Resource| {
        wanted.is_empty() || wanted.iter().any(|wanted| wanted.contains(found) || found.contains(wanted))
    };
    let mirror_of = |resource: &Resource| mirrors.iter().find(|mirror| mirror.spec.source.contains(resource));
    let (mut found, mut rows) = (Vec::new(), Vec::new());
    for pool in map.pools.values() {
        let resource = Resource::Pool(pool.name.clone());
        let has_images = pool.applications.is_empty()
            || pool.applications.keys().any(|tag| !OTHER_APPLICATIONS.contains(&tag.as_str()));
        let is_named = !wanted.is_empty() || mirrors.iter().any(|mirror| mirror.spec.source == resource);
        if is_wanted(&resource) && (has_images || is_named) {
            for member in all_members(cluster, &pool.name).await? {
                match (member.resource(), member.exclusion) {
                    (image, None) => found.push((image, member.replica, member.snapshot_ms)),
                    (image, Some(exclusion)) if mirror_of(&image).is_some() && is_wanted(&image) => {
                        let unknown = Status::unknown(image, Some(exclusion.reason().to_owned()));
                        rows.push(Status { state: "not mirrored", ..unknown });
                    }
                    (_, Some(_)) => {}
                }
            }
        }
    }
    let volumes = FsMap::of(map.map())?.volumes.into_values().filter(|volume| !volume.is_removed);
    let volumes =
        volumes.map(|volume| (Resource::Volume(volume.file_system.clone(), volume.subvolume.clone()), volume));
    let read = async |(resource, volume)| Ok((resource, Record::of(cluster, volume).await?.replica().await, None));
    let volumes = stream::iter(volumes.filter(|(resource, _)| is_wanted(resource))).map(read).buffered(READS_AT_ONCE);
    let volumes: Result<Vec<_>> = volumes.try_collect().await;
    found.extend(volumes?);

    let now_ms = cluster.time().await?.now_ms();
    for (resource, replica, snapshot_ms) in found {
        let mirror = mirror_of(&resource);
        let is_mirrored = mirror.is_some() || replica.as_ref().map_or(true, |it| it.has(key::ID));
        if is_mirrored && is_wanted(&resource) {
            let status = replica.and_then(|replica| Status::of(&resource, &replica, snapshot_ms, mirror, now_ms));
            rows.push(status.unwrap_or_else(|error| Status::unknown(resource, Some(error.message))));
        }
    }
    for resource in mirrors.iter().flat_map(Mirror::diverged).filter(is_wanted) {
        match rows.iter_mut().find(|row| row.resource == resource) {
            Some(row) if row.role == Some(Role::Secondary) || row.state == "resync requested" => {}
            Some(row) => row.state = "diverged",
            None => rows.push(Status { state: "diverged", ..Status::unknown(resource, None) }),
        }
    }
    for Mirror { spec, .. } in &mirrors {
        let is_named = wanted.is_empty() || wanted.contains(&spec.source);
        if is_named && !rows.iter().any(|row| spec.source.contains(&row.resource)) {
            rows.push(Status::unknown(spec.source.clone(), None));
        }
        for subvolume in if is_named { subvolumes::omitted(cluster, &spec.source).await? } else { Vec::new() } {
            if rows.iter().all(|row| row.resource != subvolume) {
                let error = format!("{} does not include it; see `ika mirror enable`", spec.source);
                rows.push(Status { state: "not mirrored", ..Status::unknown(subvolume, Some(error)) });
            }
        }
    }
    if let Some(missing) = wanted.iter().find(|wanted| !rows.iter().any(|row| wanted.contains(&row.resource))) {
        return Err(Error::not_found(format!("{missing} does not exist or is not mirrored")));
    }
    for row in &mut rows {
        if let Some(mirror) = mirror_of(&row.resource) {
            row.remote = Some(mirror.spec.remote.clone());
            row.error = row.error.take().or_else(|| mirror.error_of(&row.resource));
            if row.role != Some(Role::Secondary) {
                row.error = row.error.take().or_else(|| mirror.delay(now_ms));
            }
        }
        if row.state == "synced" && row.role == Some(Role::Primary) && row.error.is_some() {
            row.state = "stalled";
        }
    }
    rows.sort_by(|one, other| one.resource.cmp(&other.resource));
    Ok(rows)
}
