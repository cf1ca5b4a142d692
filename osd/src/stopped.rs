//! What an operator can do with the store of an OSD that does not run: see its placement groups, take them out, and put
//! them in.
//!
//! A placement group that is put in must mean here what it meant where it came from: the same cluster, the same pool
//! with as many placement groups, and an epoch that this OSD has reached. A replica that is older than the OSD's maps
//! peers as across any gap in the maps (decision 0620).

use std::{
    io::{Read, Seek, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use map::{MapHistory, PoolCompression, PublishedMap};
use osd_pg::GONE_KEY;
use osd_state::{StoredOsd, map_key_range, pg_key};
use serde::{Deserialize, Serialize};
use store::{
    ArchiveContents, ArchiveHeader, ArchiveSummary, DiskStore, Identity, ImportMode, ImportOutcome, ImportSettings,
    ObjectDescription, ObjectStore, StoreOptions,
};
use types::{ClusterId, Compression, Epoch, Error, LogVersion, PgId, PgRange, Result, ShardId, ShardedPgId};

use crate::{
    salvage::replicas,
    settings::{device_path, metadata_path},
    stored::{list_pgs, read_pg},
};

/// Where the two halves of a store are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorePaths {
    /// The device.
    pub device: PathBuf,
    /// The database's folder.
    pub db: PathBuf,
}

impl StorePaths {
    /// The halves in an OSD's folder; or a device, and the folder `db` beside it unless another one is named.
    pub fn of(place: &Path, db: Option<&Path>) -> Self {
        let device = if place.is_dir() { device_path(place) } else { place.to_owned() };
        let beside = || metadata_path(device.parent().unwrap_or(Path::new("")));
        let db = db.map_or_else(beside, Path::to_owned);
        Self { device, db }
    }
}

/// A placement group as it lies there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoppedPg {
    /// Which.
    pub pg: ShardedPgId,
    /// The newest map that it had seen; `None` when it is registered and has never committed anything.
    pub epoch: Option<Epoch>,
    /// Its newest log entry; `None` when the copy is being removed.
    pub last_update: Option<LogVersion>,
    /// Objects, as it counts them.
    pub objects: u64,
    /// Bytes of user data, as it counts them.
    pub bytes: u64,
}

/// What an archive of a placement group says of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveSubject {
    /// Which.
    #[serde(with = "as_text")]
    pub pgid: ShardedPgId,
    /// Its pool's name.
    pub pool: String,
    /// How many placement groups the pool had.
    pub pg_num: u32,
    /// The newest map that it had seen.
    pub epoch: Epoch,
}

/// A PG id in its text form. That of a replica is the same as in archives of earlier releases.
mod as_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use types::ShardedPgId;

    pub fn serialize<S: Serializer>(id: &ShardedPgId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ShardedPgId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(Error::custom)
    }
}

impl ArchiveSubject {
    /// As an archive has it.
    pub fn decode(header: &ArchiveHeader) -> Result<Self> {
        serde_json::from_slice(&header.subject)
            .map_err(|error| Error::invalid(format!("the archive does not describe a placement group: {error}")))
    }
}

/// Whether the pool of an archive must be known by the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolCheck {
    /// It must.
    SameName,
    /// Its number is enough.
    AnyName,
}

/// How an archive is put in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportRequest {
    /// The placement group that the archive must be of; `None` takes the archive's word.
    pub pg: Option<ShardedPgId>,
    /// Take an archive of this cluster instead of the store's own.
    pub cluster: Option<ClusterId>,
    /// What happens to a copy that is there.
    pub mode: ImportMode,
    /// Whether the pool must have its name.
    pub pool: PoolCheck,
}

/// An OSD's store, opened while the OSD does not run. Close it, so that the next opening has nothing to replay.
pub struct StoppedOsd {
    store: DiskStore,
    identity: Identity,
    map: Option<Arc<PublishedMap>>,
}

impl StoppedOsd {
    /// Opens the store; the device's lock refuses it while the OSD runs.
    pub fn open(paths: &StorePaths, options: &StoreOptions) -> Result<Self> {
        let (store, identity) = DiskStore::open(&paths.device, &paths.db, options)?;
        replicas::prepare_offline(&store)?;
        let map = StoredOsd::new(store.list_config(map_key_range())?, Vec::new())?.maps()?.map(|(_, newest)| newest);
        Ok(Self { store, identity, map })
    }

    /// Ends in order.
    pub fn close(self) -> Result<()> {
        self.store.close()
    }

    /// The epoch of the newest map.
    pub fn newest_epoch(&self) -> Option<Epoch> {
        self.map.as_ref().map(|newest| newest.epoch())
    }

    /// The newest map, and the steps that led to it as far back as the OSD keeps them.
    pub fn map_history(&self) -> Result<Option<MapHistory>> {
        let Some(newest) = &self.map else { return Ok(None) };
        let stored = StoredOsd::new(self.store.list_config(map_key_range())?, Vec::new())?;
        Ok(Some(MapHistory { newest: Arc::clone(newest), increments: stored.into_increments() }))
    }

    /// The store's use of its space.
    pub fn usage(&self) -> Result<types::StoreUsage> {
        self.store.usage()
    }

    /// Its placement groups.
    pub fn pgs(&self) -> Result<Vec<StoppedPg>> {
        let look = |pg| {
            let stored = read_pg(&self.store, pg)?;
            let info = stored.info();
            Ok(StoppedPg {
                pg,
                epoch: stored.epoch(),
                last_update: info.map(|info| info.last_update),
                objects: info.map_or(0, |info| info.objects),
                bytes: info.map_or(0, |info| info.bytes),
            })
        };
        list_pgs(&self.store)?.into_iter().map(look).collect()
    }

    fn newest_map(&self) -> Result<&Arc<PublishedMap>> {
        let none = || Error::invalid("the OSD has seen no map yet; let it join its cluster first");
        self.map.as_ref().ok_or_else(none)
    }

    /// The objects of a placement group, by the newest map that the OSD has seen.
    pub fn range(&self, id: ShardedPgId) -> Result<PgRange> {
        let ShardedPgId { pg, shard } = id;
        let map = self.newest_map()?;
        let pool = map.pools.get(&pg.pool);
        let pool =
            pool.ok_or_else(|| Error::not_found(format!("there is no pool {} in epoch {}", pg.pool, map.epoch())))?;
        if pg.seed >= pool.pg_num {
            return Err(Error::not_found(format!(
                "pool {} has {} placement groups in epoch {}; there is no {pg}",
                pool.name,
                pool.pg_num,
                map.epoch()
            )));
        }
        match (pool.erasure(), shard.position()) {
            (None, None) => {}
            (Some(_), Some(position)) if position < pool.size as usize => {}
            (None, Some(_)) => {
                return Err(Error::invalid(format!("pool {} is replicated: expected {pg}, not {id}", pool.name)));
            }
            (Some(_), _) => {
                let [first, last] = [0, pool.size - 1].map(|end| ShardedPgId { pg, shard: ShardId::at(end as usize) });
                return Err(Error::invalid(format!(
                    "pool {} is erasure-coded: expected one of the shards {first} to {last}, not {id}",
                    pool.name
                )));
            }
        }
        Ok(PgRange::of(id.stored(), pool.pg_num))
    }

    /// Describes the objects of a placement group one by one, its own account first.
    pub fn describe(&self, pg: ShardedPgId, visit: &mut dyn FnMut(ObjectDescription) -> Result<()>) -> Result<()> {
        store::describe(&self.store, self.range(pg)?, visit)
    }

    /// Declares an incomplete replica complete, and gives up what it lacks. Returns `false` if it was complete.
    pub fn mark_complete(&self, pg: ShardedPgId) -> Result<bool> {
        let range = self.range(pg)?;
        if read_pg(&self.store, pg)?.info().is_some_and(wire::PgInfo::is_whole) {
            return Ok(false);
        }
        replicas::mark_complete(&self.store, pg, range, true).map(|()| true)
    }

    /// Takes a placement group out.
    pub fn export(
        &self,
        pg: ShardedPgId,
        out: &mut dyn Write,
        hear: &mut dyn FnMut(&ArchiveSummary),
    ) -> Result<ArchiveSummary> {
        let range = self.range(pg)?;
        let map = self.newest_map()?;
        let stored = read_pg(&self.store, pg)?;
        let epoch = stored.epoch().filter(|_| stored.info().is_some());
        let epoch = epoch.ok_or_else(|| Error::not_found(format!("the store has no complete replica of {pg}")))?;
        let pool = &map.pools[&pg.pg.pool];
        let subject = ArchiveSubject { pgid: pg, pool: pool.name.clone(), pg_num: pool.pg_num, epoch };
        let subject = serde_json::to_vec(&subject)
            .map_err(|error| Error::internal(format!("describe the placement group: {error}")))?;
        let contents = ArchiveContents { range, config_keys: vec![pg_key(pg)], subject };
        store::export(&self.store, self.identity, &contents, out, hear)
    }

    /// Puts a placement group in.
    pub fn import<Input: Read + Seek>(
        &self,
        input: &mut Input,
        request: &ImportRequest,
        hear: &mut dyn FnMut(&ArchiveSummary),
    ) -> Result<(ArchiveSubject, ImportOutcome)> {
        input.rewind().map_err(|error| Error::invalid(format!("seek in the archive: {error}")))?;
        let header = store::read_header(input)?;
        let subject = ArchiveSubject::decode(&header)?;
        self.check_subject(&subject, &header, request)?;
        let settings = ImportSettings {
            mode: request.mode,
            cluster: request.cluster.unwrap_or(self.identity.cluster),
            unfinished_mark: GONE_KEY.to_vec(),
            compression: self.compression(subject.pgid.pg)?,
        };
        let outcome = store::import(&self.store, self.identity, input, &settings, hear)?;
        Ok((subject, outcome))
    }

    /// How the pool of a placement group compresses what nobody says anything of.
    fn compression(&self, pg: PgId) -> Result<Option<Compression>> {
        let map = self.newest_map()?;
        Ok(PoolCompression::of(&map.pools[&pg.pool].options).of_object(0))
    }

    fn check_subject(&self, subject: &ArchiveSubject, header: &ArchiveHeader, request: &ImportRequest) -> Result<()> {
        let pg = subject.pgid;
        if let Some(wanted) = request.pg.filter(|wanted| *wanted != pg) {
            return Err(Error::invalid(format!("the archive holds placement group {pg}, not {wanted}")));
        }
        let range = self.range(pg)?;
        let map = self.newest_map()?;
        let pool = &map.pools[&pg.pg.pool];
        if pool.name != subject.pool && request.pool == PoolCheck::SameName {
            return Err(Error::invalid(format!(
                "pool {} is `{}` here and `{}` in the archive; if the pool was renamed, tell the import to ignore \
                 its name",
                pool.id, pool.name, subject.pool
            )));
        }
        if range != header.range {
            return Err(Error::invalid(format!(
                "pool `{}` has {} placement groups here and {} in the archive: {pg} covers different objects",
                pool.name, pool.pg_num, subject.pg_num
            )));
        }
        if subject.epoch > map.epoch() {
            return Err(Error::invalid(format!(
                "the archived replica is at epoch {}, but the newest map of this OSD is {}; run the OSD until it is \
                 up, and repeat the import",
                subject.epoch,
                map.epoch()
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_an_osds_folder_or_a_device_with_its_database_beside_it() {
        let folder = std::env::temp_dir();
        let found = StorePaths::of(&folder, None);
        assert_eq!((found.device, found.db), (folder.join("block"), folder.join("db")));
        let found = StorePaths::of(Path::new("/no/such/device"), None);
        assert_eq!(found.db, Path::new("/no/such/db"));
        let found = StorePaths::of(Path::new("/no/such/device"), Some(Path::new("/elsewhere")));
        assert_eq!(found.db, Path::new("/elsewhere"));
    }

    #[test]
    fn a_subject_is_the_same_text_in_every_release() {
        let subject = ArchiveSubject {
            pgid: "3.1f".parse().expect("a placement group"),
            pool: "demo".to_owned(),
            pg_num: 32,
            epoch: Epoch(17),
        };
        let text = r#"{"pgid":"3.1f","pool":"demo","pg_num":32,"epoch":17}"#;
        assert_eq!(serde_json::to_string(&subject).expect("text"), text);
        assert_eq!(serde_json::from_str::<ArchiveSubject>(text).expect("a subject"), subject);
    }
}
