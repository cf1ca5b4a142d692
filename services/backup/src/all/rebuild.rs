//! Creates the saved setup in another cluster. Each step can be repeated. An item that the cluster refuses becomes a
//! problem, and does not hold up the others.

use std::{collections::BTreeMap, time::Duration};

use block::Images;
use client::{
    Cluster, Error, ErrorKind, Result,
    mds::FsMap,
    records::{OTHER, REMOTE},
};
use jobs::{Jobs, Kind};
use s3::Administration;

use super::{
    Held,
    restore::Log,
    setup::{self, BUCKET_DEFAULTS, ClientSetup, ExportSetup, FileSystemSetup, JobSetup, PoolSetup, S3Setup, Setup},
};
use crate::{BackupJob, Remote, SnapshotJob, Source, source::images_of};

/// A new pool gets at most this many PGs for each OSD, so that many pools fit. The autoscaler adds more.
const PGS_PER_OSD: usize = 8;
/// File systems and storage classes tag their pools themselves.
const SELF_TAGGING: [&str; 2] = ["cephfs", "rgw"];
/// The kind of job of the crate `ika-mirror`.
const MIRROR_KIND: &str = "mirror";

pub(super) struct Rebuild<'a> {
    pub cluster: &'a Cluster,
    pub setup: &'a Setup,
    pub log: &'a Log<'a>,
}

fn unless_exists(outcome: Result<()>) -> Result<()> {
    match outcome {
        Err(error) if error.kind == ErrorKind::Exists => Ok(()),
        outcome => outcome,
    }
}

impl Rebuild<'_> {
    pub(super) async fn command(&self, prefix: &str, arguments: &[(&str, &str)]) -> Result<()> {
        self.cluster.run_command(prefix, arguments).await.map(drop)
    }

    /// What the data needs. `source` is the remote that is being restored from.
    pub async fn before_data(&self, source: &Remote) -> Result<()> {
        let existing = setup::settings(self.cluster).await?;
        for [who, name, value] in &self.setup.settings {
            if !existing.iter().any(|[section, option, _]| (section, option) == (who, name)) {
                let outcome = self.command("config set", &[("who", who), ("name", name), ("value", value)]).await;
                self.log.check(&format!("the option {name}"), outcome)?;
            }
        }
        for (key, value) in &self.setup.keys {
            self.log.check(&format!("the config-key {key}"), self.set_key(key, value, source).await)?;
        }
        Box::pin(self.restore_goal()).await?;
        for (name, pool) in &self.setup.pools {
            self.log.check(&format!("the pool `{name}`"), Box::pin(self.create_pool(name, pool)).await)?;
        }
        for (name, saved) in &self.setup.file_systems {
            self.log.check(&format!("the file system `{name}`"), self.create_file_system(name, saved).await)?;
        }
        match &self.setup.s3 {
            Some(saved) => Box::pin(self.prepare_s3(saved)).await,
            None => Ok(()),
        }
    }

    /// What would hinder the restore, or must not see a part of the data.
    pub async fn after_data(&self, held: &Held) -> Result<()> {
        for (name, pool) in &self.setup.pools {
            self.log.check(&format!("the pool `{name}`"), Box::pin(self.finish_pool(name, pool)).await)?;
        }
        let volume_ids = self.finish_volumes().await?;
        let existing = setup::clients(self.cluster).await?;
        for (name, client) in &self.setup.clients {
            let outcome = match existing.get(name) {
                Some(own) if own.key == client.key => Ok(()),
                Some(_) => Err(Error::exists("the cluster has another key with this name")),
                None => self.add_client(name, client, &volume_ids).await,
            };
            self.log.check(&format!("the key of {name}"), outcome)?;
        }
        for name in self.setup.s3.iter().flat_map(|saved| &saved.disabled_keys) {
            let s3 = Administration::open(self.cluster.clone()).await?;
            self.log.check(&format!("the encryption key `{name}`"), s3.enable_encryption_key(name, false).await)?;
        }
        for (remote, user) in self.setup.s3.iter().flat_map(|saved| &saved.replication_users) {
            held.add_permission(remote, user).await?;
        }
        for export in &self.setup.nfs_exports {
            self.log.check(&format!("the NFS export {}", export.pseudo_path), self.add_export(export).await)?;
        }
        if !self.setup.nfs_exports.is_empty() {
            self.log.note("the NFS exports need a host with the role `nfs`, and their clients must mount them again");
        }
        for (name, job) in &self.setup.jobs {
            self.log.check(&format!("the job {name}"), Box::pin(self.add_job(name, job, held)).await)?;
        }
        Ok(())
    }

    /// The dashboard's sign-ins replace those of the new cluster. Other keys that exist stay.
    async fn set_key(&self, key: &str, value: &str, source: &Remote) -> Result<()> {
        let record = self.cluster.record(OTHER.of(key));
        if !key.starts_with("mgr/dashboard/") && record.exists().await? {
            return Ok(());
        }
        let moved = REMOTE.name_in(key).and_then(|name| Some((name, source.in_place_of(value)?)));
        if let Some((name, _)) = &moved {
            self.log.note(&format!("the remote {name} now has the location {}", source.location()));
        }
        record.set_text(moved.map_or_else(|| value.as_bytes().to_vec(), |(_, moved)| moved)).await
    }

    /// A pool that exists keeps its kind and its redundancy.
    async fn create_pool(&self, name: &str, saved: &PoolSetup) -> Result<()> {
        let pool = ("pool", name);
        let limit = u32::try_from((self.cluster.map().osds.len() * PGS_PER_OSD).next_power_of_two());
        let pg_num = saved.pg_num.min(limit.unwrap_or(u32::MAX)).to_string();
        if let Some(code) = saved.erasure {
            self.create_erasure_pool(&|_| name.to_owned(), code, &pg_num).await?;
        }
        let is_new = self.cluster.refresh_map().await?.pools.values().all(|existing| existing.name != name);
        self.command("osd pool create", &[pool, ("pg_num", &pg_num)]).await?;
        if is_new {
            Box::pin(self.restore_replicas(name)).await?;
        }
        self.cluster.refresh_map().await?;
        for (option, value) in &saved.options {
            self.command("osd pool set", &[pool, ("var", option), ("val", value)]).await?;
        }
        for (application, values) in saved.applications.iter().filter(|(it, _)| !SELF_TAGGING.contains(&it.as_str())) {
            let application = ("app", application.as_str());
            self.command("osd pool application enable", &[pool, application, ("yes_i_really_mean_it", "true")]).await?;
            // The options of images may limit the rate of writes, so `finish_pool` sets them.
            for (key, value) in values.iter().filter(|(key, _)| !saved.image_metadata.contains_key(*key)) {
                self.command("osd pool application set", &[pool, application, ("key", key), ("value", value)]).await?;
            }
        }
        for namespace in saved.namespaces.keys().filter(|namespace| !namespace.is_empty()) {
            unless_exists(Images::new(self.cluster, name, "").await?.namespace_create(namespace).await)?;
        }
        Ok(())
    }

    async fn finish_pool(&self, name: &str, saved: &PoolSetup) -> Result<()> {
        for (key, value) in &saved.image_metadata {
            Images::new(self.cluster, name, "").await?.pool_metadata_set(key, value).await?;
        }
        for (namespace, groups) in &saved.namespaces {
            for (group, members) in groups {
                let outcome = Box::pin(self.create_group([name, namespace, group], members)).await;
                self.log.check(&format!("the group `{group}` of the pool `{name}`"), outcome)?;
            }
        }
        for (field, quota) in [("max_bytes", saved.quota_bytes), ("max_objects", saved.quota_objects)] {
            if quota > 0 {
                let quota = quota.to_string();
                self.command("osd pool set-quota", &[("pool", name), ("field", field), ("val", &quota)]).await?;
            }
        }
        Ok(())
    }

    async fn create_group(&self, [pool, namespace, name]: [&str; 3], members: &[Source]) -> Result<()> {
        let group = Images::new(self.cluster, pool, namespace).await?.group(name)?;
        unless_exists(group.create().await)?;
        for member in members {
            let Source::Image(spec) = member else { continue };
            let images = images_of(self.cluster, spec).await?;
            unless_exists(group.add_image(&images, &images.id_of(&spec.image).await?).await)?;
        }
        Ok(())
    }

    async fn create_file_system(&self, name: &str, saved: &FileSystemSetup) -> Result<()> {
        let fs = ("fs_name", name);
        let force = ("force", "true");
        let (first, others) = saved.data_pools.split_first().ok_or_else(|| Error::damaged("it has no data pool"))?;
        self.command("fs new", &[fs, ("metadata", &saved.metadata_pool), ("data", first), force]).await?;
        for pool in others {
            self.command("fs add_data_pool", &[fs, ("pool", pool), force]).await?;
        }
        for volume in &saved.volumes {
            let Some(subvolume) = &volume.subvolume else { continue };
            let arguments = [("vol_name", name), ("sub_name", subvolume), ("pool_layout", &volume.data_pool)];
            self.command("fs subvolume create", &arguments).await?;
        }
        Ok(())
    }

    /// Sets the quotas, and returns the new id of each volume by its old one.
    async fn finish_volumes(&self) -> Result<BTreeMap<u64, u64>> {
        let map = FsMap::of(self.cluster.refresh_map().await?.map())?;
        let mut ids = BTreeMap::new();
        for (name, saved) in &self.setup.file_systems {
            for volume in &saved.volumes {
                let found = map.volumes_of(name).find(|it| !it.is_removed && it.subvolume == volume.subvolume);
                let Some(found) = found else { continue };
                ids.insert(volume.id, found.id.0);
                let quota = volume.quota_bytes.to_string();
                let outcome = match &volume.subvolume {
                    _ if volume.quota_bytes == 0 => Ok(()),
                    None => self.command("fs set", &[("fs_name", name), ("var", "max_bytes"), ("val", &quota)]).await,
                    Some(subvolume) => {
                        let arguments = [("vol_name", name.as_str()), ("sub_name", subvolume), ("new_size", &quota)];
                        self.command("fs subvolume resize", &arguments).await
                    }
                };
                let source = Source::Volume(name.clone(), volume.subvolume.clone());
                self.log.check(&format!("the quota of {source}"), outcome)?;
            }
        }
        Ok(ids)
    }

    async fn add_client(&self, name: &str, client: &ClientSetup, volume_ids: &BTreeMap<u64, u64>) -> Result<()> {
        let mut keyring = format!("[{name}]\n\tkey = {}\n", client.key);
        for (service, caps) in &client.caps {
            let caps = if service == "osd" { renumber_volumes(caps, volume_ids)? } else { caps.clone() };
            keyring += &format!("\tcaps {service} = \"{}\"\n", caps.replace('"', "\\\""));
        }
        self.cluster.command_line(&["auth", "import"], keyring).await.map(drop)
    }

    async fn prepare_s3(&self, saved: &S3Setup) -> Result<()> {
        let s3 = Administration::open(self.cluster.clone()).await?;
        s3.prepare_unused_tables().await?;
        for pool in self.cluster.refresh_map().await?.pools.values().filter(|pool| pool.name.starts_with(".s3.")) {
            Box::pin(self.restore_replicas(&pool.name)).await?;
        }
        if let Some((_, pool)) = saved.storage_classes.first() {
            self.log.check("the erasure code of S3", Box::pin(self.restore_s3_erasure(&s3, pool)).await)?;
        }
        for (class, pool) in &saved.storage_classes {
            let existing = s3.storage_classes().await?;
            let current = existing.iter().find(|(name, _)| name == class).map(|(_, pool)| pool);
            // The erasure-coded pools of `ika protection set` depend on the hardware, so their data goes to the pool of
            // STANDARD, which is the first class.
            let pool = if pool.starts_with(".s3.data.") { current.unwrap_or(&existing[0].1) } else { pool };
            // A class that follows STANDARD gets no pool of its own.
            if current != Some(pool) {
                self.log.check(&format!("the storage class {class}"), s3.set_storage_class(class, pool).await)?;
            }
        }
        for it in &saved.destinations {
            let outcome = s3.destinations().allow(it.purpose, &it.prefix, it.authorities.clone()).await;
            self.log.check(&format!("the destination {}", it.prefix), outcome)?;
        }
        let mut options = s3.options().await?;
        options.index_leaf_keys = saved.index_leaf_keys;
        options.lifecycle_day = Duration::from_millis(saved.lifecycle_day_ms);
        options.inline_object_bytes = saved.inline_object_bytes;
        options.inline_pool_bytes = saved.inline_pool_bytes;
        self.log.check("the options of S3", s3.set_options(&options).await)?;
        let Some(defaults) = &saved.bucket_defaults else { return Ok(()) };
        let record =
            hex::decode(defaults).map_err(|error| Error::damaged(format!("invalid bucket defaults: {error}")))?;
        setup::s3_config(self.cluster).await?.omap_set(BTreeMap::from([(BUCKET_DEFAULTS.into(), record.into())])).await
    }

    async fn add_export(&self, saved: &ExportSetup) -> Result<()> {
        let clients = saved.clients.join(",");
        let mut arguments = vec![
            ("cluster_id", saved.cluster_id.as_str()),
            ("pseudo_path", &saved.pseudo_path),
            ("fsname", &saved.file_system),
            ("path", &saved.path),
            ("squash", &saved.squash),
            ("client_addr", &clients),
        ];
        arguments.extend(saved.is_read_only.then_some(("readonly", "true")));
        self.command("nfs export create cephfs", &arguments).await
    }

    /// A mirror or a migration would continue from a state that the new cluster does not have. So a mirror stays paused,
    /// and a migration is left out.
    async fn add_job(&self, name: &str, saved: &JobSetup, held: &Held) -> Result<()> {
        let kind = saved.definition.kind.as_str();
        if ![BackupJob.name(), SnapshotJob.name(), MIRROR_KIND].contains(&kind) {
            self.log.note(&format!("the job {name} of the kind `{kind}` is not restored; create it again"));
            return Ok(());
        }
        let jobs = Jobs::new(self.cluster);
        unless_exists(jobs.create_paused(name, saved.definition.clone()).await)?;
        if *jobs.get(name).await?.definition() != saved.definition {
            return Err(Error::exists("the cluster has another job with this name"));
        }
        if kind == MIRROR_KIND {
            self.log
                .note(&format!("the mirror {name} is paused, because its peer's copies belong to the lost cluster"));
            return held.add_mirror(name).await;
        }
        if saved.is_paused { Ok(()) } else { held.add_job(name).await }
    }
}

/// An OSD capability names a volume by the namespace `fs.ID`. With its old id, the client would reach another volume.
fn renumber_volumes(caps: &str, ids: &BTreeMap<u64, u64>) -> Result<String> {
    let renumber = |part: &str| {
        let rest = part.trim_start_matches(['=', ' ', '"', '\'']).strip_prefix("fs.").unwrap_or_default();
        let tail = rest.trim_start_matches(|character: char| character.is_ascii_digit());
        let Ok(old) = rest[..rest.len() - tail.len()].parse::<u64>() else { return Ok(part.to_owned()) };
        match ids.get(&old).filter(|_| !tail.starts_with('*')) {
            Some(new) => Ok(format!("{}{new}{tail}", &part[..part.len() - rest.len()])),
            None => Err(Error::invalid(format!("its namespace fs.{old} is not that of one restored volume"))),
        }
    };
    Ok(caps.split("namespace").map(renumber).collect::<Result<Vec<_>>>()?.join("namespace"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_follow_their_volumes_to_the_new_ids() {
        let ids = BTreeMap::from([(2, 3), (3, 12)]);
        let caps = |one, other| {
            format!("allow rw namespace=fs.{one} tag cephfs data=fs.2, allow r namespace \"fs.{other}\" pool=fs.3")
        };
        assert_eq!(renumber_volumes(&caps(2, 3), &ids), Ok(caps(3, 12)));
        for unchanged in ["allow *", "allow r namespace=ada", "allow r namespace=fs.*"] {
            assert_eq!(renumber_volumes(unchanged, &ids).unwrap(), unchanged);
        }
        for unknown in ["allow r namespace=fs.4", "allow r namespace=fs.2*"] {
            assert_eq!(renumber_volumes(unknown, &ids).unwrap_err().kind, ErrorKind::Invalid);
        }
    }
}
