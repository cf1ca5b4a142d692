//! What surrounds the data of a cluster, as far as it does not depend on the hosts or the disks.

use std::collections::BTreeMap;

use client::{
    Cluster, CommandArguments, Error, ErrorKind, Object, Result,
    mds::FsMap,
    records::{OTHER, kind_of},
};
use jobs::{Definition, Jobs, State};
use replies::{auth::Entities, config::Setting, fs::NfsExport};
use s3::{Administration, Destination};
use serde::{Deserialize, Serialize};
use types::Release;

use super::{
    erasure::Code,
    redundancy::Redundancy,
    survey::{impatient, is_internal, may_hold_images, namespaces},
};
use crate::Source;

/// The beginnings of the entities that belong to hosts, their daemons and NFS exports.
const HOST_ENTITIES: [&str; 7] =
    ["client.host.", "client.s3.", "client.job.", "client.nbd.", "client.nfs.", "client.nfs-export.", "client.join-"];
/// The options that follow from the hardware.
const HARDWARE_OPTIONS: [&str; 4] =
    [map::CLUSTER_NETWORK, map::IDLE_DISK_SLEEP, protection::SIZE_OPTION, "osd_pool_default_pg_num"];
/// Ceph's bit of a pool that must not be removed.
const NO_DELETE: u64 = 1 << 4;
pub(super) const BUCKET_DEFAULTS: &str = "bucket-defaults";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Setup {
    /// The section, the name and the value of each option.
    pub settings: Vec<[String; 3]>,
    pub keys: BTreeMap<String, String>,
    pub pools: BTreeMap<String, PoolSetup>,
    pub file_systems: BTreeMap<String, FileSystemSetup>,
    pub clients: BTreeMap<String, ClientSetup>,
    pub s3: Option<S3Setup>,
    /// The jobs that repeat.
    pub jobs: BTreeMap<String, JobSetup>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nfs_exports: Vec<ExportSetup>,
    /// Since release 6.
    #[serde(default, skip_serializing_if = "Redundancy::is_automatic")]
    pub redundancy: Redundancy,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ExportSetup {
    pub cluster_id: String,
    pub pseudo_path: String,
    pub file_system: String,
    pub path: String,
    pub is_read_only: bool,
    pub squash: String,
    pub clients: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct PoolSetup {
    pub pg_num: u32,
    /// Since release 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<Code>,
    pub applications: BTreeMap<String, BTreeMap<String, String>>,
    /// As `osd pool set` takes them.
    pub options: BTreeMap<String, String>,
    pub quota_bytes: u64,
    pub quota_objects: u64,
    pub image_metadata: BTreeMap<String, String>,
    /// The groups of each image namespace, with their members.
    pub namespaces: BTreeMap<String, BTreeMap<String, Vec<Source>>>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct FileSystemSetup {
    pub metadata_pool: String,
    /// The first is the default.
    pub data_pools: Vec<String>,
    pub volumes: Vec<VolumeSetup>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct VolumeSetup {
    /// The OSD capabilities of clients name the volume by it.
    pub id: u64,
    pub subvolume: Option<String>,
    pub data_pool: String,
    pub quota_bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClientSetup {
    pub key: String,
    pub caps: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct S3Setup {
    /// Each with its pool. STANDARD is the first.
    pub storage_classes: Vec<(String, String)>,
    pub destinations: Vec<Destination>,
    pub disabled_keys: Vec<String>,
    /// The stored record, in hexadecimal. It has a version of its own.
    pub bucket_defaults: Option<String>,
    pub index_leaf_keys: u64,
    pub lifecycle_day_ms: u64,
    pub inline_object_bytes: u64,
    pub inline_pool_bytes: Option<u64>,
    /// Each remote with each user whose buckets may replicate to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replication_users: Vec<(String, String)>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct JobSetup {
    pub definition: Definition,
    pub is_paused: bool,
}

impl Setup {
    /// Passes each part that cannot be read to `omit`, unless the monitors hold that part.
    pub async fn read(cluster: &Cluster, omit: &dyn Fn(Error)) -> Result<Self> {
        let cluster = &impatient(cluster);
        let mut setup = Self {
            settings: settings(cluster).await?,
            keys: keys(cluster).await?,
            clients: clients(cluster).await?,
            nfs_exports: nfs_exports(cluster).await?,
            redundancy: Redundancy::read(cluster).await?,
            ..Self::default()
        };
        let map = cluster.refresh_map().await?;
        for pool in map.pools.values().filter(|pool| !is_internal(&pool.name)) {
            let mut options = pool.options.clone();
            options.retain(|name, _| name.starts_with("compression_"));
            options.extend((pool.flags.0 & NO_DELETE != 0).then(|| ("nodelete".to_owned(), "true".to_owned())));
            let erasure = pool.erasure().filter(|_| map.daemons_support(Release::SIXTH));
            let mut saved = PoolSetup {
                pg_num: pool.pg_num_target(),
                erasure: erasure.map(|it| Code { k: it.data_shards, m: it.parity_shards, stripe_unit: it.stripe_unit }),
                applications: pool.applications.clone(),
                options,
                quota_bytes: pool.quota_bytes,
                quota_objects: pool.quota_objects,
                ..PoolSetup::default()
            };
            if may_hold_images(&pool.name, pool.data_shards())
                && let Err(error) = Box::pin(saved.read_images(cluster, &pool.name)).await
            {
                omit(error.context(format!("the namespaces and groups of the pool `{}`", pool.name)));
            }
            setup.pools.insert(pool.name.clone(), saved);
        }
        let name_of = |id| map.pools.get(&id).map(|pool| pool.name.clone()).unwrap_or_default();
        let fs_map = FsMap::of(map.map())?;
        for (name, entry) in &fs_map.file_systems {
            let volumes = fs_map.volumes_of(name).filter(|volume| !volume.is_removed).map(|volume| VolumeSetup {
                id: volume.id.0,
                subvolume: volume.subvolume.clone(),
                data_pool: name_of(volume.data_pool),
                quota_bytes: volume.quota_bytes,
            });
            let saved = FileSystemSetup {
                metadata_pool: name_of(entry.metadata_pool),
                data_pools: entry.data_pools.iter().copied().map(name_of).collect(),
                volumes: volumes.collect(),
            };
            setup.file_systems.insert(name.clone(), saved);
        }
        match Box::pin(S3Setup::read(cluster)).await {
            Ok(s3) => setup.s3 = s3,
            Err(error) => omit(error.context("the settings of S3")),
        }
        for (name, job) in Jobs::new(cluster).list().await? {
            match job {
                Ok(job) if job.definition().interval_ms.is_some() => {
                    let is_paused = job.state(0) == State::Paused;
                    setup.jobs.insert(name, JobSetup { definition: job.definition().clone(), is_paused });
                }
                Ok(_) => {}
                Err(error) => omit(error.context(format!("the job `{name}`"))),
            }
        }
        Ok(setup)
    }
}

impl PoolSetup {
    async fn read_images(&mut self, cluster: &Cluster, pool: &str) -> Result<()> {
        for images in namespaces(cluster, pool).await? {
            if images.namespace().is_empty() {
                self.image_metadata = images.pool_metadata().await?;
            }
            let groups = self.namespaces.entry(images.namespace().to_owned()).or_default();
            for name in images.groups().await? {
                let members = images.group(&name)?.images().await?;
                groups.insert(name, members.into_iter().map(Source::Image).collect());
            }
        }
        Ok(())
    }
}

/// The object with the records that all gateways share.
pub(super) async fn s3_config(cluster: &Cluster) -> Result<Object> {
    Ok(cluster.pool(".s3.meta").await?.object("config"))
}

impl S3Setup {
    async fn read(cluster: &Cluster) -> Result<Option<Self>> {
        let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(None) };
        let bucket_defaults = match s3_config(cluster).await?.omap_values([BUCKET_DEFAULTS]).await {
            Err(error) if error.kind == ErrorKind::NotFound => None,
            found => found?.into_values().next().map(hex::encode),
        };
        let disabled = s3.encryption_keys().await?.into_iter().filter(|key| !key.is_enabled);
        let options = s3.options().await?;
        Ok(Some(Self {
            storage_classes: s3.storage_classes().await?,
            destinations: s3.destinations().list().await?,
            disabled_keys: disabled.map(|key| key.name).collect(),
            bucket_defaults,
            index_leaf_keys: options.index_leaf_keys,
            lifecycle_day_ms: u64::try_from(options.lifecycle_day.as_millis()).unwrap_or(u64::MAX),
            inline_object_bytes: options.inline_object_bytes,
            inline_pool_bytes: options.inline_pool_bytes,
            replication_users: s3.replication_permissions().await?,
        }))
    }
}

/// The options for all daemons or for a type of daemon.
pub(super) async fn settings(cluster: &Cluster) -> Result<Vec<[String; 3]>> {
    let mut all: Vec<Setting> = cluster.command_as("config dump", CommandArguments::new()).await?;
    all.retain(|it| it.mask.is_empty() && !it.section.contains('.') && !HARDWARE_OPTIONS.contains(&it.name.as_str()));
    Ok(all.into_iter().map(|it| [it.section, it.name, it.value]).collect())
}

async fn nfs_exports(cluster: &Cluster) -> Result<Vec<ExportSetup>> {
    let mut exports = Vec::new();
    for cluster_id in cluster.command_as::<Vec<String>>("nfs cluster ls", CommandArguments::new()).await? {
        let arguments = [("cluster_id".to_owned(), cluster_id), ("detailed".to_owned(), "true".to_owned())];
        let listed: Vec<NfsExport> = cluster.command_as("nfs export ls", arguments.into()).await?;
        exports.extend(listed.into_iter().map(|export| ExportSetup {
            cluster_id: export.cluster_id,
            pseudo_path: export.pseudo,
            file_system: export.fsal.fs_name,
            path: export.path,
            is_read_only: export.clients.iter().all(|clients| clients.access_type == "RO"),
            squash: export.squash,
            clients: export.clients.into_iter().flat_map(|clients| clients.addresses).collect(),
        }));
    }
    Ok(exports)
}

async fn keys(cluster: &Cluster) -> Result<BTreeMap<String, String>> {
    let mut keys = BTreeMap::new();
    // A list would omit the secrets that this client may not read, and the backup must fail instead.
    for name in cluster.record_names(OTHER).await?.into_iter().filter(|name| kind_of(name).is_backed_up) {
        keys.extend(cluster.record(OTHER.of(&name)).text().await?.map(|value| (name, value)));
    }
    Ok(keys)
}

/// The entities of applications and operators, except `client.admin`.
pub(super) async fn clients(cluster: &Cluster) -> Result<BTreeMap<String, ClientSetup>> {
    let Entities { mut auth_dump } = cluster.command_as("auth ls", CommandArguments::new()).await?;
    auth_dump.retain(|it| it.entity.starts_with("client.") && it.entity != "client.admin");
    auth_dump.retain(|it| !HOST_ENTITIES.iter().any(|prefix| it.entity.starts_with(prefix)));
    Ok(auth_dump.into_iter().map(|it| (it.entity, ClientSetup { key: it.key, caps: it.caps })).collect())
}
