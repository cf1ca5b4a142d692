//! Lists the disks of a host. It needs no monitor.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Serialize;
use tokio::task::spawn_blocking;
use types::{ErrorKind, OsdId};

use crate::{
    daemons::{
        osds::{Location, is_created, locate_all},
        ready::is_osd_active,
    },
    directory::{
        folder::{Folder, when_unlocked},
        plan::Daemon,
    },
    system::devices::Survey,
};

/// One OSD of a host.
#[derive(Debug, Clone, Serialize)]
pub struct DiskRow {
    /// The OSD.
    pub osd: OsdId,
    /// The device or backing file. For a missing device, this is its last known path.
    pub device: PathBuf,
    /// Whether the OSD runs, or could run.
    pub state: DiskState,
    /// Why the OSD cannot start, or why it does not serve although its process runs.
    pub cause: Option<String>,
    /// The OSD that an unfinished `ika disk replace` is replacing with this one.
    pub replaces: Option<OsdId>,
}

/// The state of an OSD's process and device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// The process is running.
    Running,
    /// The process is not running, and its device was found.
    Stopped,
    /// The device or the data directory is missing.
    Missing,
}

/// The OSDs of a cluster directory, by id.
pub async fn list_disks(path: &Path, program: &Path) -> Result<Vec<DiskRow>> {
    let folder = when_unlocked(path, || Folder::open_for_any_owner(path)).await?;
    let mut locations = locate_all(&folder, &mut Survey::new(program), &[]).await?;
    let row = |osd: OsdId| {
        let recorded = folder.medium(osd).device().map_or_else(|| folder.shown_block_path(osd), Path::to_owned);
        let (device, state, cause) = match locations.remove(&osd) {
            Some(Location::InPlace) => (recorded, DiskState::Stopped, None),
            Some(Location::Moved(device)) => (device, DiskState::Stopped, None),
            Some(Location::Missing(cause)) => (recorded, DiskState::Missing, Some(cause)),
            None if is_created(&folder, osd) => (recorded, DiskState::Running, None),
            None => (recorded, DiskState::Missing, Some(format!("{} has no store", folder.osd_path(osd).display()))),
        };
        DiskRow { osd, device, state, cause, replaces: folder.added_osd(osd).and_then(|record| record.replaces) }
    };
    let mut rows: Vec<DiskRow> = folder.osds().into_iter().map(row).collect();
    rows.sort_by_key(|row| row.osd);
    let begin = |row: &DiskRow| {
        let (osd, socket) = (row.osd, folder.socket_path(&Daemon::osd(row.osd).name));
        spawn_blocking(move || why_down(osd, &socket))
    };
    let running = rows.iter_mut().filter(|row| row.state == DiskState::Running);
    for (cause, row) in running.map(|row| (begin(row), row)).collect::<Vec<_>>() {
        row.cause = cause.await?;
    }
    Ok(rows)
}

/// Why an OSD whose process runs does not serve. An OSD that this user may not ask counts as serving.
fn why_down(osd: OsdId, socket: &Path) -> Option<String> {
    match is_osd_active(socket) {
        Ok(true) => None,
        Ok(false) => Some(format!("its process runs, but it is not up; see `ika why osd {osd}`")),
        Err(error) if error.kind == ErrorKind::Denied => None,
        Err(error) => Some(format!("its process runs, but does not respond: {}", error.message)),
    }
}
