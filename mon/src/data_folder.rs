//! A monitor's folder: whose it is, which number it has, and that only one process uses it.
//!
//! ```text
//! monitor.json   cluster, name, address, the folder's own uuid, and, once it has joined, its number in the quorum
//! lock           locked while a process runs
//! store/         log, vote and snapshot (RocksDB)
//! synced         how far the store was synced; see `consensus::sync_mark`
//! ```
//!
//! Owns: making and checking that. A folder is made once, on purpose: were a missing one made anew at a start, a monitor
//! whose disk was replaced would forget its votes and break its promises (decision 0110). For the same reason the
//! store is created before the monitor gets its number, and never afterwards.
//!
//! What a crash leaves behind: `monitor.json` is replaced whole. Without it the folder was never in use.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use nix::fcntl::{Flock, FlockArg};
use platform::{
    durable::{Replacement, sync_directory},
    random_bytes,
};
use serde::{Deserialize, Serialize};
use types::{ClusterId, Error, MonGroup, MonId, MonUuid, Result, Uuid};

use crate::{
    Beginning, CreateSettings, Member, MonSettings,
    consensus::{SYNC_MARK_FILE, create_store},
};

const IDENTITY_FILE: &str = "monitor.json";
const IDENTITY_FILE_NEW: &str = "monitor.json.new";
const LOCK_FILE: &str = "lock";
const STORE_FOLDER: &str = "store";
const STORE_FOLDER_NEW: &str = "store.new";
/// The layout that programs of the first release accept.
const VERSION_FIRST: u32 = 1;
/// The same files, in a directory that programs of the first release must not run.
const VERSION: u32 = 2;

/// A monitor's place in the quorum; given once, never again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seat {
    /// Its number.
    pub id: MonId,
    /// With whom it agrees.
    pub group: MonGroup,
}

/// What a folder says of its monitor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    version: u32,
    pub cluster: ClusterId,
    pub name: String,
    pub address: SocketAddr,
    pub uuid: MonUuid,
    /// The monitors of the cluster that this one founds; empty when it joins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub founds: Vec<Member>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seat: Option<Seat>,
    /// Why this member must never run again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retired: Option<String>,
}

impl Owner {
    pub fn new(cluster: ClusterId, own: &Member, uuid: MonUuid, seat: Option<Seat>) -> Self {
        let Member { name, address } = own.clone();
        Self { version: VERSION_FIRST, cluster, name, address, uuid, founds: Vec::new(), seat, retired: None }
    }
}

/// A folder that this process owns until the value is dropped.
#[derive(Debug)]
pub(crate) struct DataFolder {
    path: PathBuf,
    owner: Owner,
    _lock: Flock<File>,
}

/// Whether a monitor's folder was made there.
pub fn is_created(data: &Path) -> bool {
    data.join(IDENTITY_FILE).exists()
}

/// Makes the folder of a new monitor.
///
/// # Errors
/// `Exists` when there is one, `Invalid` when the folder holds something else or the settings make no sense.
pub fn create(settings: &CreateSettings) -> Result<()> {
    settings.check()?;
    let founds = match &settings.beginning {
        Beginning::Founds(members) => members.clone(),
        Beginning::Joins => Vec::new(),
    };
    let number = founds.iter().zip(1..).find(|(member, _)| member.name == settings.name).map(|(_, number)| number);
    let seat = match number {
        Some(number) => Some(Seat { id: MonId(number), group: MonGroup(random_uuid()?) }),
        None => None,
    };
    let own = Member { name: settings.name.clone(), address: settings.address };
    let owner = Owner { founds, ..Owner::new(settings.cluster, &own, MonUuid(random_uuid()?), seat) };
    DataFolder::create(&settings.data, owner, |store| if seat.is_some() { create_store(store) } else { Ok(()) })
        .map(drop)
}

fn failed(path: &Path, doing: &str, error: &std::io::Error) -> Error {
    Error::invalid(format!("cannot {doing} {}: {error}", path.display()))
}

fn lock(path: &Path) -> Result<Flock<File>> {
    let options = File::options().create(true).truncate(false).write(true).open(path.join(LOCK_FILE));
    let file = options.map_err(|error| failed(path, "open the lock in", &error))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_| Error::invalid(format!("{} is in use by a running monitor", path.display())))
}

fn remove_unfinished(store: &Path) -> Result<()> {
    if store.exists() {
        fs::remove_dir_all(store).map_err(|error| failed(store, "remove the incomplete store", &error))?;
    }
    Ok(())
}

impl DataFolder {
    /// Makes a folder; `fill` may make a store at the path that it is given.
    pub fn create(path: &Path, owner: Owner, fill: impl FnOnce(&Path) -> Result<()>) -> Result<Self> {
        fs::create_dir_all(path).map_err(|error| failed(path, "create the directory", &error))?;
        let lock = lock(path)?;
        if is_created(path) {
            return Err(Error::exists(format!("{} already contains a monitor", path.display())));
        }
        refuse_foreign(path)?;
        let store = path.join(STORE_FOLDER_NEW);
        remove_unfinished(&store)?;
        fill(&store)?;
        let folder = Self { path: path.to_owned(), owner, _lock: lock };
        folder.write()?;
        Ok(folder)
    }

    /// Locks an existing directory in order to run its monitor.
    pub fn open(settings: &MonSettings) -> Result<Self> {
        let folder = Self::open_stopped(&settings.data, settings.cluster)?;
        let Owner { name, cluster, retired, .. } = &folder.owner;
        if *name != settings.name {
            let path = folder.path.display();
            return Err(Error::invalid(format!(
                "{path} belongs to mon.{name} of cluster {cluster}, not to mon.{}",
                settings.name
            )));
        }
        match retired {
            Some(reason) => Err(folder.must_be_replaced(reason)),
            None => Ok(folder),
        }
    }

    /// Locks an existing directory of this cluster, even a retired one.
    pub fn open_stopped(path: &Path, cluster: ClusterId) -> Result<Self> {
        if !is_created(path) {
            return Err(Error::not_found(format!(
                "{} contains no monitor; create one with `ika mon create`, adding --join if the cluster exists",
                path.display()
            )));
        }
        let lock = lock(path)?;
        let owner = read_owner(path)?;
        if owner.cluster != cluster {
            return Err(Error::invalid(format!(
                "{} belongs to mon.{} of cluster {}, not to cluster {cluster}",
                path.display(),
                owner.name,
                owner.cluster
            )));
        }
        let (new, store) = (path.join(STORE_FOLDER_NEW), path.join(STORE_FOLDER));
        if owner.seat.is_none() && !store.exists() {
            // A monitor without a number has never voted, so it may start with an empty store.
            remove_unfinished(&new)?;
            create_store(&new)?;
        }
        if new.exists() {
            fs::rename(&new, store)
                .and_then(|()| sync_directory(path))
                .map_err(|error| failed(&new, "rename", &error))?;
        }
        Ok(Self { path: path.to_owned(), owner, _lock: lock })
    }

    /// The error for a member that must not run again, with the way forward.
    pub fn must_be_replaced(&self, reason: &str) -> Error {
        Error::damaged(format!(
            "mon.{} cannot run as the same member: {reason}. Move {} aside and recreate the monitor with \
             `ika mon create --join`; if the other monitors have no quorum, use `ika mon rebuild`",
            self.owner.name,
            self.path.display()
        ))
    }

    /// Durably records that this member must never run again.
    pub fn retire(&mut self, reason: String) -> Result<()> {
        (self.owner.version, self.owner.retired) = (VERSION, Some(reason));
        self.write()
    }

    /// Makes programs of the first release refuse this directory. As a leader, such a program would ignore the gate.
    pub fn exclude_first_release(&mut self) -> Result<()> {
        if self.owner.version == VERSION {
            return Ok(());
        }
        self.owner.version = VERSION;
        self.write()
    }

    /// Whose it is.
    pub fn owner(&self) -> &Owner {
        &self.owner
    }

    /// Writes the monitor's number down, before it promises anything under it.
    pub fn take_seat(&mut self, seat: Seat) -> Result<()> {
        self.owner.seat = Some(seat);
        self.write()
    }

    /// Durably records the address to listen on.
    pub fn set_address(&mut self, address: SocketAddr) -> Result<()> {
        self.owner.address = address;
        self.write()
    }

    /// Where the key/value store lives.
    pub fn store(&self) -> PathBuf {
        self.path.join(STORE_FOLDER)
    }

    /// Writes the identity so that it is there whole or not at all, also after a crash.
    fn write(&self) -> Result<()> {
        let (file, new) = (self.path.join(IDENTITY_FILE), self.path.join(IDENTITY_FILE_NEW));
        let replace = || Replacement::of(&file).through(new).write(serde_json::to_string_pretty(&self.owner)?);
        replace().map_err(|error| failed(&self.path, "write monitor.json in", &error))
    }
}

pub(crate) fn random_uuid() -> Result<Uuid> {
    random_bytes().map(Uuid::from_random)
}

fn read_owner(path: &Path) -> Result<Owner> {
    let file = path.join(IDENTITY_FILE);
    let bytes = fs::read(&file).map_err(|error| failed(&file, "read", &error))?;
    let damaged = |error: serde_json::Error| Error::damaged(format!("cannot parse {}: {error}", file.display()));
    let value: serde_json::Value = serde_json::from_slice(&bytes).map_err(damaged)?;
    let version = value["version"].as_u64().unwrap_or(0);
    if version > u64::from(VERSION) {
        return Err(Error::invalid(format!(
            "{} has layout version {version}, but this program supports up to {VERSION}; upgrade the program",
            path.display()
        )));
    }
    serde_json::from_value(value).map_err(damaged)
}

/// A new monitor's folder may hold only what an interrupted making leaves.
fn refuse_foreign(path: &Path) -> Result<()> {
    let entries = fs::read_dir(path).map_err(|error| failed(path, "read", &error))?;
    for entry in entries {
        let name = entry.map_err(|error| failed(path, "read", &error))?.file_name();
        if ![LOCK_FILE, IDENTITY_FILE_NEW, STORE_FOLDER_NEW, SYNC_MARK_FILE].iter().any(|known| name == *known) {
            return Err(Error::invalid(format!(
                "{} contains `{}` but no {IDENTITY_FILE}; use a new or empty directory",
                path.display(),
                name.to_string_lossy()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use net::ClusterKey;

    use super::*;
    use crate::members_in_order;

    fn cluster() -> ClusterId {
        ClusterId(Uuid::from_random([1; 16]))
    }

    fn creation(data: &Path, name: &str, beginning: Beginning) -> CreateSettings {
        let address = SocketAddr::from(([127, 0, 0, 1], 3301));
        CreateSettings { cluster: cluster(), name: name.to_owned(), data: data.to_owned(), address, beginning }
    }

    fn settings(data: &Path, name: &str) -> MonSettings {
        MonSettings::new(cluster(), ClusterKey::new([2; 32]), name.to_owned(), data.to_owned(), Vec::new())
    }

    #[test]
    fn a_folder_is_made_once_and_belongs_to_one_monitor_and_one_process() {
        let place = tempfile::tempdir().unwrap();
        let data = place.path().join("deep/mon.a");
        let missing = DataFolder::open(&settings(&data, "a")).unwrap_err();
        assert!(missing.message.contains("`ika mon create`"), "{missing}");
        let founds = Beginning::Founds(members_in_order(&[SocketAddr::from(([127, 0, 0, 1], 3301))]));
        create(&creation(&data, "a", founds)).unwrap();
        let first = DataFolder::open(&settings(&data, "a")).unwrap();
        assert_eq!(first.owner().seat.unwrap().id, MonId(1));
        let busy = DataFolder::open(&settings(&data, "a")).unwrap_err();
        assert!(busy.message.ends_with("is in use by a running monitor"), "{busy}");
        drop(first);
        assert_eq!(create(&creation(&data, "a", Beginning::Joins)).unwrap_err().kind, types::ErrorKind::Exists);
        drop(DataFolder::open(&settings(&data, "a")).unwrap());
        let other = DataFolder::open(&settings(&data, "b")).unwrap_err();
        assert!(other.message.contains("belongs to mon.a of cluster"), "{other}");
    }

    #[test]
    fn who_joins_keeps_the_number_that_it_was_given() {
        let place = tempfile::tempdir().unwrap();
        create(&creation(place.path(), "d", Beginning::Joins)).unwrap();
        let mut folder = DataFolder::open(&settings(place.path(), "d")).unwrap();
        assert_eq!(folder.owner().seat, None);
        let seat = Seat { id: MonId(7), group: MonGroup(Uuid::from_random([3; 16])) };
        folder.take_seat(seat).unwrap();
        drop(folder);
        assert_eq!(DataFolder::open(&settings(place.path(), "d")).unwrap().owner().seat, Some(seat));
    }

    #[test]
    fn an_interrupted_making_is_finished_and_a_foreign_folder_is_refused() {
        let place = tempfile::tempdir().unwrap();
        fs::write(place.path().join(IDENTITY_FILE_NEW), "{\"ver").unwrap();
        create(&creation(place.path(), "a", Beginning::Joins)).unwrap();
        let foreign = tempfile::tempdir().unwrap();
        fs::write(foreign.path().join("thesis.tex"), "…").unwrap();
        let refused = create(&creation(foreign.path(), "a", Beginning::Joins)).unwrap_err();
        assert!(refused.message.contains("contains `thesis.tex` but no monitor.json"), "{refused}");
    }
}
