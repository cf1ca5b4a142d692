//! The mirror keys of a volume: the omap of the object `mirror`, in the volume's namespace of its metadata pool.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use client::{
    ClientId, Cluster, Comparison, Error, ErrorKind, Object, Pool, Result,
    mds::{FsMap, Volume},
};
use mirror_state::{Replica, key};
use types::PoolId;

/// Present unless the volume is a primary.
const SECONDARY_KEY: &str = "ika_mirror_secondary";
/// The quota that a promotion sets. A secondary has none, because a copy or a rollback may exceed it.
const QUOTA_KEY: &str = "ika_mirror_quota";
/// The client id of the lock's holder.
const HOLDER_KEY: &str = "holder";
/// More than this release uses.
const KEYS_MAX: u32 = 64;

/// A volume as the file system map describes it, and its mirror keys.
#[derive(Clone)]
pub(crate) struct Record {
    pub entry: Volume,
    object: Object,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.entry.subvolume {
            Some(name) => write!(f, "volume `{}/{name}`", self.entry.file_system),
            None => write!(f, "volume `{}`", self.entry.file_system),
        }
    }
}

async fn pool_of(cluster: &Cluster, volume: &Volume, id: PoolId) -> Result<Pool> {
    let name = cluster.map().pools.get(&id).map(|pool| pool.name.clone());
    let name = name.ok_or_else(|| Error::not_found(format!("pool {id} of volume {} does not exist", volume.id)))?;
    Ok(cluster.pool(&name).await?.namespace(volume.namespace()))
}

impl Record {
    pub async fn of(cluster: &Cluster, entry: Volume) -> Result<Self> {
        // A promotion must work in a full cluster.
        let object = pool_of(cluster, &entry, entry.metadata_pool).await?.using_reserve().object("mirror");
        Ok(Self { entry, object })
    }

    pub async fn find(cluster: &Cluster, file_system: &str, subvolume: Option<&str>) -> Result<Self> {
        let map = FsMap::of(cluster.refresh_map().await?.map())?;
        let entry = match subvolume {
            Some(name) => map.subvolume(file_system, name)?,
            None => map.resolve(file_system, "/")?.0,
        };
        Self::of(cluster, entry.clone()).await
    }

    /// Creates a missing subvolume.
    pub(super) async fn provide(
        cluster: &Cluster,
        file_system: &str,
        subvolume: Option<&str>,
        data_pool: Option<&str>,
    ) -> Result<Self> {
        match (Self::find(cluster, file_system, subvolume).await, subvolume) {
            (Err(error), Some(name)) if error.kind == ErrorKind::NotFound => {
                let mut words = vec!["fs", "subvolume", "create"];
                words.extend(data_pool.into_iter().flat_map(|pool| ["--pool_layout", pool]));
                words.extend(["--", file_system, name]);
                cluster.command_line(&words, "").await?;
                Self::find(cluster, file_system, subvolume).await
            }
            (found, _) => found,
        }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        self.object.pool().cluster()
    }

    /// The volume's namespace in its metadata pool.
    pub fn metadata_pool(&self) -> &Pool {
        self.object.pool()
    }

    pub(super) async fn now_ms(&self) -> Result<u64> {
        Ok(self.cluster().time().await?.now_ms())
    }

    /// The volume's namespace in its data pool.
    pub(super) async fn data_pool(&self) -> Result<Pool> {
        pool_of(self.cluster(), &self.entry, self.entry.data_pool).await
    }

    async fn keys(&self) -> Result<BTreeMap<String, String>> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match self.object.omap_page("", "", KEYS_MAX).await {
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Ok(BTreeMap::new()),
            page => Ok(page?.entries.iter().map(|(key, value)| (text(key), text(value))).collect()),
        }
    }

    /// The state without the snapshots, which only the MDS knows.
    pub async fn replica(&self) -> Result<Replica> {
        let (keys, id) = (self.keys().await?, format!("{}.{}", self.cluster().map().cluster, self.entry.id));
        let is_writable = !keys.contains_key(SECONDARY_KEY);
        Ok(Replica::new(self.to_string(), id, keys, is_writable))
    }

    pub(super) async fn get(&self, key: &str) -> Result<Option<String>> {
        Ok(self.keys().await?.remove(key))
    }

    async fn get_number(&self, key: &str) -> Result<Option<u64>> {
        let invalid = |_| Error::damaged(format!("invalid key {key} of {self}: expected a number"));
        self.get(key).await?.map(|text| text.parse().map_err(invalid)).transpose()
    }

    /// Sets keys if `guard` has the given value, which is empty for a missing key.
    async fn set_if(&self, guard: Option<(&str, String)>, keys: &[(&str, &str)]) -> Result<()> {
        let update = self.object.update().full_try().create();
        let update = guard.into_iter().fold(update, |it, (key, old)| it.compare_omap(key, Comparison::Equal, old));
        let entry = |(key, value): &(&str, &str)| (key.as_bytes().to_vec(), Bytes::copy_from_slice(value.as_bytes()));
        update.omap_set(keys.iter().map(entry).collect()).run().await.map(drop).map_err(|failure| failure.error)
    }

    pub(super) async fn set(&self, key: &str, value: &str) -> Result<()> {
        self.set_if(None, &[(key, value)]).await
    }

    pub(super) async fn unset(&self, key: &str) -> Result<()> {
        self.object.update().full_try().omap_remove([key]).run().await.map(drop).map_err(|failure| failure.error)
    }

    /// Fails with `Exists` if the volume is already mirrored.
    pub(super) async fn become_secondary(&self, id: &str) -> Result<()> {
        self.set_if(Some((key::ID, String::new())), &[(key::ID, id), (SECONDARY_KEY, "")]).await
    }

    pub(super) async fn holder(&self) -> Result<Option<ClientId>> {
        Ok(self.get_number(HOLDER_KEY).await?.map(ClientId))
    }

    /// Takes the lock. Fails with `Exists` unless `old` holds it.
    pub(super) async fn replace_holder(&self, old: Option<ClientId>) -> Result<()> {
        let old = old.map(|client| client.0.to_string()).unwrap_or_default();
        self.set_if(Some((HOLDER_KEY, old)), &[(HOLDER_KEY, &self.cluster().client_id().0.to_string())]).await
    }

    pub(super) async fn release(&self) -> Result<()> {
        self.unset(HOLDER_KEY).await
    }

    pub(super) async fn set_writable(&self, is_writable: bool) -> Result<()> {
        if is_writable { self.unset(SECONDARY_KEY).await } else { self.set(SECONDARY_KEY, "").await }
    }

    /// Ends [`Self::defer_quota`].
    pub(super) async fn restore_quota(&self) -> Result<()> {
        if let Some(bytes) = self.get_number(QUOTA_KEY).await? {
            self.set_quota(bytes).await?;
            self.unset(QUOTA_KEY).await?;
        }
        Ok(())
    }

    /// The quota that the volume has as a primary; zero for none.
    pub async fn quota_bytes(&self) -> Result<u64> {
        Ok(self.get_number(QUOTA_KEY).await?.unwrap_or(self.entry.quota_bytes))
    }

    /// Lifts the quota until the promotion, which sets it to `bytes`.
    pub(super) async fn defer_quota(&self, bytes: u64) -> Result<()> {
        self.set(QUOTA_KEY, &bytes.to_string()).await?;
        self.set_quota(0).await
    }

    async fn set_quota(&self, bytes: u64) -> Result<()> {
        let (Volume { file_system, subvolume, .. }, text) = (&self.entry, bytes.to_string());
        let present = Self::find(self.cluster(), file_system, subvolume.as_deref()).await?.entry.quota_bytes;
        let words = match subvolume {
            _ if bytes == present => return Ok(()),
            Some(name) => vec!["fs", "subvolume", "resize", "--", file_system, name, &text],
            None => vec!["fs", "set", "--", file_system, "max_bytes", &text],
        };
        self.cluster().command_line(&words, "").await.map(drop)
    }
}
