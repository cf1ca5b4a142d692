//! Making an OSD: a device file, and both halves of its store with a new identity.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use nix::fcntl::{FallocateFlags, fallocate};
use platform::{
    durable::{Replacement, sync_directory},
    random_bytes,
};
use store::{DiskStore, Identity, StoreKind};
use types::{OsdUuid, StoreUuid, Uuid};

use crate::{
    file_system::GROWING_MARK,
    settings::{CreateSettings, device_path, metadata_path},
};

/// The folder's mark that making it has ended; without it whatever is there is made anew.
const CREATED_MARK: &str = "created";

/// Whether an OSD has been made in this folder, to its end.
pub fn is_created(data: &Path) -> bool {
    data.join(CREATED_MARK).exists()
}

/// How a new OSD keeps its store.
#[derive(Debug, Clone, Default)]
pub struct StoreLayout {
    kind: StoreKind,
    db_directory: Option<PathBuf>,
}

impl StoreLayout {
    /// The database is in the OSD's data directory. A growing store takes no size.
    pub fn new(kind: StoreKind) -> Self {
        Self { kind, db_directory: None }
    }

    /// Puts the database and an external journal into `directory/db-UUID`. The data directory gets a link to them.
    #[must_use]
    pub fn db_directory(self, directory: Option<PathBuf>) -> Self {
        Self { db_directory: directory, ..self }
    }
}

/// Calls [`create_as`] with the default layout.
pub fn create(settings: &CreateSettings) -> Result<()> {
    create_as(settings, &StoreLayout::default())
}

/// Makes an OSD whose journal is in its data directory, for a directory on a faster device than the OSD's own.
pub fn create_with_external_journal(settings: &CreateSettings) -> Result<()> {
    create_as(settings, &StoreLayout::new(StoreKind::default().external_journal(true)))
}

/// Makes an OSD whose backing file grows and shrinks with the data. `settings.size` must be `None`.
pub fn create_growing(settings: &CreateSettings) -> Result<()> {
    create_as(settings, &StoreLayout::new(StoreKind::default().growing(true)))
}

/// Creates the empty directory `db`, and a link to it. `linked` is the earlier target of that link.
fn link_db(link: &Path, db: &Path, linked: Option<&Path>) -> io::Result<()> {
    match db.canonicalize().ok().as_deref() {
        None => {}
        // An interrupted creation has left it, because the link precedes any content.
        found if found == linked => fs::remove_dir_all(db)?,
        // This refuses the database of an OSD whose data directory is not mounted.
        Some(_) => fs::remove_dir(db)?,
    }
    fs::create_dir_all(db)?;
    let db = db.canonicalize()?;
    db.ancestors().skip(1).take(2).try_for_each(sync_directory)?;
    Replacement::of(link).link(&db)
}

/// Makes an OSD in its data directory. It repeats an interrupted creation, which never held any data.
pub fn create_as(settings: &CreateSettings, layout: &StoreLayout) -> Result<()> {
    /// The first size of a growing file: enough to detect the file system's block size.
    const FIRST_BYTES: u64 = 1 << 20;
    let (device, is_growing) = (device_path(&settings.data), layout.kind.is_growing());
    if is_growing && (settings.size.is_some() || device.is_symlink()) {
        bail!("{} cannot grow: expected neither a size nor a link to a device", device.display());
    }
    if is_created(&settings.data) {
        bail!("{} already holds an OSD", settings.data.display());
    }
    let data = &settings.data;
    fs::create_dir_all(data).with_context(|| format!("create the directory {}", data.display()))?;
    // A start that was killed leaves its `create` at work here: it is waited for, and what it made stands.
    let folder = File::open(data).with_context(|| format!("open {}", data.display()))?;
    folder.lock().with_context(|| format!("lock {}", data.display()))?;
    if is_created(data) {
        return Ok(());
    }
    if let Some(size) = settings.size.or(is_growing.then_some(FIRST_BYTES)) {
        allocate(&device, size)?;
    }
    let metadata = metadata_path(data);
    let linked = metadata.canonicalize().ok();
    if metadata.exists() {
        fs::remove_dir_all(&metadata).with_context(|| format!("remove the unfinished {}", metadata.display()))?;
    }
    let identity = Identity {
        cluster: settings.cluster,
        osd: settings.id,
        osd_uuid: settings.uuid.map_or_else(|| random_uuid().map(OsdUuid), Ok)?,
        store_uuid: StoreUuid(random_uuid()?),
    };
    let db = layout.db_directory.as_ref().map(|directory| directory.join(format!("db-{}", identity.osd_uuid.0)));
    if let Some(db) = &db {
        link_db(&metadata, db, linked.as_deref()).with_context(|| format!("create {}", db.display()))?;
    }
    DiskStore::format_as(&device, &db.unwrap_or(metadata), identity, &settings.store, layout.kind)
        .with_context(|| format!("format {}", device.display()))?;
    if is_growing {
        let mark = data.join(GROWING_MARK);
        fs::write(&mark, "").with_context(|| format!("write {}", mark.display()))?;
    }
    let mark =
        File::create(data.join(CREATED_MARK)).with_context(|| format!("mark {} as initialized", data.display()))?;
    mark.sync_all().context("flush the mark")?;
    File::open(data).and_then(|folder| folder.sync_all()).with_context(|| format!("flush {}", data.display()))
}

/// Reserves the file's space, so that "disk full" is said now and not when data is written.
fn allocate(device: &Path, size: u64) -> Result<()> {
    let open = OpenOptions::new().create(true).truncate(true).read(true).write(true).open(device);
    let file = open.with_context(|| format!("create the device file {}", device.display()))?;
    let length = i64::try_from(size).context("the size of a device file must fit 63 bits")?;
    if let Err(error) = fallocate(&file, FallocateFlags::empty(), 0, length) {
        if error == nix::errno::Errno::EOPNOTSUPP {
            file.set_len(size).with_context(|| format!("size {}", device.display()))?;
        } else {
            drop(fs::remove_file(device));
            bail!("cannot reserve {size} bytes for {}: {error}; a smaller --osd-size may fit", device.display());
        }
    }
    tracing::debug!(descriptor = file.as_raw_fd(), size, "reserved the device file");
    file.sync_all().with_context(|| format!("flush {}", device.display()))
}

/// A uuid from the kernel's random source.
pub(crate) fn random_uuid() -> Result<Uuid> {
    Ok(Uuid::from_random(random_bytes()?))
}

#[cfg(test)]
mod tests {
    use types::{ClusterId, OsdId};

    use super::*;

    #[test]
    fn only_the_db_of_an_interrupted_creation_is_replaced() {
        let parent = tempfile::tempdir().unwrap();
        let create = |data: &str| {
            let settings = CreateSettings {
                cluster: ClusterId(Uuid([1; 16])),
                id: OsdId(0),
                uuid: Some(OsdUuid(Uuid([2; 16]))),
                data: parent.path().join(data),
                size: None,
                store: store::StoreOptions::default(),
            };
            let layout = StoreLayout::new(StoreKind::default().growing(true).external_journal(true));
            create_as(&settings, &layout.db_directory(Some(parent.path().join("ssd"))))
        };
        create("disk").unwrap();
        assert!(create("unmounted").is_err());
        assert!(create("unmounted").is_err(), "a refusal leaves no link");
        assert!(parent.path().join("disk/db/journal").exists());
        fs::remove_file(parent.path().join("disk").join(CREATED_MARK)).unwrap();
        create("disk").unwrap();
    }
}
