//! The names that ika gives to the entries of a server's directories, and which entries are therefore its own.
//!
//! Invariant: an entry counts as ika's only by its complete name and its type. Users keep files of their own in
//! directories such as `backups` and `log`, so only a directory that is named after a daemon counts as a whole.

use std::{
    fs::{self, FileType},
    os::unix::fs::FileTypeExt,
    path::Path,
};

use super::{
    ceph_conf::is_generated,
    folder::{ADMIN_KEYRING, AGENT_DIRECTORY, CLUSTER_FILE, Folder, MARKERS},
    labels::{BACKUP_FILE, BACKUPS_DIRECTORY, DirectoryLabel, LABEL_FILE, STANDBY_DIRECTORY, data_directory},
    plan::{Daemon, Role, daemons},
};
use crate::system::process::SPARE_PREFIX;

pub(crate) const AGENT_LOCK: &str = "agent.lock";
pub(crate) const CEPH_CONF: &str = "ceph.conf";
/// Precedes the name of a monitor whose directory was set aside.
pub(crate) const DAMAGED_PREFIX: &str = "damaged-";
pub(crate) const DASHBOARD_PASSWORD: &str = "dashboard-password";
pub(crate) const KEEPALIVED_DIRECTORY: &str = "keepalived";
/// The configuration, the process record, and keepalived's own two process ids.
pub(crate) const KEEPALIVED_FILES: [&str; 4] = ["keepalived.conf", "process", "parent.pid", "vrrp.pid"];
pub(crate) const LEAVING_MAINTENANCE: &str = "leaving-maintenance";
pub(crate) const LOCK: &str = "lock";
pub(crate) const LOG_DIRECTORY: &str = "log";
/// In [`BACKUPS_DIRECTORY`], until it becomes the newest daily backup.
pub(crate) const NEXT_DAILY_BACKUP: &str = "next-daily";
pub(crate) const REMOVED_DIRECTORY: &str = "removed";
pub(crate) const RUN_DIRECTORY: &str = "run";
pub(crate) const SETTINGS_DIRECTORY: &str = "etc";
/// In [`BACKUPS_DIRECTORY`].
pub(crate) const SMALL_FILES: &str = "small-files";
pub(crate) const STOPPED_DIRECTORY: &str = "stopped";
/// Where Linux's file system check puts what it finds.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// Whose an entry is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// ika's, with all that is in it.
    Server,
    /// A directory of ika, each of whose entries has an owner of its own.
    Shared,
    User,
}

/// The name of the file that `name` is or is about to replace.
fn final_name(name: &str) -> &str {
    name.strip_suffix(".new").unwrap_or(name)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn without_number(name: &str, separator: char) -> Option<&str> {
    name.rsplit_once(separator).filter(|(_, number)| is_number(number)).map(|(stem, _)| stem)
}

/// Whether the file system or an interrupted first start may have left this entry in a directory without `ika.toml`.
pub(crate) fn precedes_cluster_file(name: &str) -> bool {
    let is_unfinished = name.strip_suffix(".new").is_some_and(|name| [CLUSTER_FILE, LABEL_FILE].contains(&name));
    is_unfinished
        || [RUN_DIRECTORY, LOG_DIRECTORY, LOCK, AGENT_LOCK, LOST_AND_FOUND].contains(&name)
        || MARKERS.contains(&name)
        || final_name(name) == ADMIN_KEYRING
        // `rm -r DIR/*` leaves the hidden records of stopped daemons.
        || name.starts_with(SPARE_PREFIX)
}

/// Whether this host gives a daemon this name. It need not run the daemon any more.
fn is_daemon(folder: &Folder, name: &str) -> bool {
    let Some((prefix, id)) = name.split_once('.') else { return false };
    let roles = [Role::Mon, Role::Mgr, Role::S3, Role::Nbd, Role::Nfs, Role::Mds, Role::Job];
    let is_letter = matches!(id.as_bytes(), [b'a'..=b'z']);
    name == Daemon::agent().name
        || (prefix == Role::Osd.name() && is_number(id))
        || (roles.iter().any(|role| role.name() == prefix) && (is_letter || id == folder.host_name()))
}

/// Whether `ika.toml` or the label records a daemon with this directory, or the directory has a daemon's store.
fn is_data_directory(folder: &Folder, path: &Path, name: &str) -> bool {
    let parent = path.with_file_name("");
    let label = DirectoryLabel::read(&parent).ok().flatten().map(|label| label.osd_uuid);
    let mut osds = folder.added_osds().iter().map(|osd| osd.uuid).chain(label);
    let mut recorded = daemons(folder).into_iter().chain(folder.lost_osds().iter().copied().map(Daemon::osd));
    let has_store = || ["monitor.json", "block"].iter().any(|file| fs::symlink_metadata(path.join(file)).is_ok());
    let is_of_host = [Role::Mgr, Role::Nfs].iter().any(|role| Daemon::new(*role, folder.host_name()).name == name);
    let damaged = name.strip_prefix(DAMAGED_PREFIX).and_then(|name| without_number(name, '-'));
    is_of_host
        || recorded.any(|daemon| !daemon.role.is_service() && daemon.name == name)
        || osds.any(|osd| data_directory(&parent, osd) == path)
        || (is_daemon(folder, name) && has_store())
        || damaged.is_some_and(|name| is_daemon(folder, name))
}

fn is_top_file(folder: &Folder, path: &Path, name: &str) -> bool {
    let host_keyring = format!("client.host.{}.keyring", folder.host_name());
    let fixed = [CLUSTER_FILE, LABEL_FILE, LOCK, AGENT_LOCK, DASHBOARD_PASSWORD, LEAVING_MAINTENANCE, ADMIN_KEYRING];
    fixed.iter().chain(&MARKERS).chain(&[host_keyring.as_str()]).any(|known| *known == final_name(name))
        || name.strip_prefix(SPARE_PREFIX).is_some_and(|it| is_daemon(folder, it) || KEEPALIVED_FILES.contains(&it))
        || (name == CEPH_CONF && fs::read(path).is_ok_and(|text| is_generated(&text)))
}

fn is_backup_file(name: &str) -> bool {
    let name = final_name(name);
    let suffix = name.strip_prefix(BACKUP_FILE).and_then(|rest| rest.strip_prefix('.'));
    [BACKUP_FILE, CLUSTER_FILE, SMALL_FILES, NEXT_DAILY_BACKUP].iter().chain(&MARKERS).any(|known| *known == name)
        || suffix.is_some_and(|suffix| is_number(suffix) || suffix.starts_with("before-epoch-"))
}

fn is_log(folder: &Folder, name: &str) -> bool {
    let writer = without_number(name, '.').unwrap_or(name).strip_suffix(".log");
    writer.is_some_and(|writer| writer == "mount" || is_daemon(folder, writer))
}

/// The owner of the entry `path` of this server. `parent` names the [`Owner::Shared`] directory that holds it, if any.
pub(crate) fn owner_of(folder: &Folder, parent: Option<&str>, path: &Path, kind: FileType) -> Owner {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return Owner::User };
    let sockets = folder.config().sockets_directory();
    let shared = [
        AGENT_DIRECTORY,
        BACKUPS_DIRECTORY,
        KEEPALIVED_DIRECTORY,
        LOG_DIRECTORY,
        REMOVED_DIRECTORY,
        RUN_DIRECTORY,
        SETTINGS_DIRECTORY,
        STANDBY_DIRECTORY,
        STOPPED_DIRECTORY,
    ];
    let is_own = match parent {
        None | Some(STANDBY_DIRECTORY) if kind.is_dir() && (shared.contains(&name) || sockets.ends_with(name)) => {
            return Owner::Shared;
        }
        None | Some(STANDBY_DIRECTORY) if kind.is_file() => is_top_file(folder, path, name),
        None | Some(STANDBY_DIRECTORY) => is_data_directory(folder, path, name),
        Some(BACKUPS_DIRECTORY) if kind.is_file() => is_backup_file(name),
        Some(BACKUPS_DIRECTORY | SETTINGS_DIRECTORY) => kind.is_dir() && is_daemon(folder, name),
        Some(REMOVED_DIRECTORY) => !kind.is_file() && without_number(name, '-').is_some_and(|it| is_daemon(folder, it)),
        Some(AGENT_DIRECTORY | RUN_DIRECTORY | STOPPED_DIRECTORY) => {
            kind.is_file() && is_daemon(folder, final_name(name))
        }
        Some(KEEPALIVED_DIRECTORY) => kind.is_file() && KEEPALIVED_FILES.contains(&name),
        Some(LOG_DIRECTORY) => kind.is_file() && is_log(folder, name),
        Some(_) => kind.is_socket(),
    };
    if is_own { Owner::Server } else { Owner::User }
}
