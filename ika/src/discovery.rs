//! Finds the cluster directory of a command, and for a command without a configuration the user's one running server.
//!
//! A server keeps the path of its `ika.toml` in a record, and locks the record while it runs. A crash leaves an unlocked
//! record, which commands ignore. Only a directory and records that no other user can write are trusted.
//!
//! The records are in `$XDG_STATE_HOME/ika/servers` or `~/.local/state/ika/servers`, or in the directory that
//! `IKA_DISCOVERY` names. If several servers run, no command chooses one.

use std::{
    env,
    ffi::OsString,
    fs::{self, DirBuilder, File, Metadata, TryLockError},
    hash::{DefaultHasher, Hash, Hasher},
    io::{self, Read, Write},
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf, absolute},
};

use cli::Connection;
use client::{Config, Error, Result};
use nix::unistd::geteuid;

use crate::{arguments::host::Directory, host_setup::data_directory, local_cluster::say};

/// Names the directory of the records, or is `off`.
const VARIABLE: &str = "IKA_DISCOVERY";
const EXTENSION: &str = "server";
/// Linux's `PATH_MAX`.
const RECORD_BYTES_MAX: u64 = 4096;

fn directory() -> Result<Option<PathBuf>> {
    let path_in = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    match env::var_os(VARIABLE).filter(|value| !value.is_empty()) {
        Some(value) if value.eq_ignore_ascii_case("off") => Ok(None),
        Some(value) => path_in(VARIABLE).map(Some).ok_or_else(|| {
            Error::invalid(format!("invalid {VARIABLE} `{}`: expected off or an absolute path", value.display()))
        }),
        None => {
            let state = path_in("XDG_STATE_HOME").or_else(|| Some(path_in("HOME")?.join(".local/state")));
            Ok(state.map(|state| state.join("ika/servers")))
        }
    }
}

fn is_private(metadata: &Metadata) -> bool {
    metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o022 == 0
}

/// The record of this process's server.
pub(crate) struct Record {
    path: PathBuf,
    _lock: File,
}

impl Record {
    /// Returns `None` if the user has no writable home, as in a container. The server does not depend on its record.
    pub fn publish(cluster_directory: &Path) -> Option<Self> {
        let records = directory().inspect_err(|error| say(&format!("warning: {error}"))).ok()??;
        let written = Self::write(&records, cluster_directory);
        written.inspect_err(|error| tracing::debug!(%error, "cannot record this server for commands")).ok()
    }

    fn write(records: &Path, cluster_directory: &Path) -> io::Result<Self> {
        // sudo may keep the caller's home, where root must create nothing.
        let existing = records.ancestors().find_map(|ancestor| ancestor.metadata().ok());
        if existing.is_none_or(|metadata| metadata.uid() != geteuid().as_raw()) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        DirBuilder::new().recursive(true).mode(0o700).create(records)?;
        if !is_private(&records.metadata()?) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let (config, mut hasher) = (cluster_directory.canonicalize()?.join("ika.toml"), DefaultHasher::new());
        config.hash(&mut hasher);
        let path = records.join(format!("{:016x}.{EXTENSION}", hasher.finish()));
        let new = path.with_extension("new");
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.try_lock()?;
        file.write_all(config.as_os_str().as_bytes())?;
        fs::rename(new, &path)?;
        Ok(Self { path, _lock: file })
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::debug!(%error, "cannot remove the record of this server");
        }
    }
}

/// The configuration files of the running servers, in order.
fn running(records: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if !records.metadata().is_ok_and(|metadata| is_private(&metadata)) {
        return Ok(found);
    }
    for entry in fs::read_dir(records)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != EXTENSION) {
            continue;
        }
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        match file.try_lock_shared() {
            Err(TryLockError::WouldBlock) if is_private(&file.metadata()?) => {
                let mut config = Vec::new();
                file.take(RECORD_BYTES_MAX).read_to_end(&mut config)?;
                found.push(PathBuf::from(OsString::from_vec(config)));
            }
            Err(TryLockError::Error(error)) => return Err(error),
            _ => {}
        }
    }
    found.sort();
    Ok(found)
}

/// The configuration for this process's command, after the usual places have failed with `missing`.
pub(crate) fn find(missing: Error, may_change: bool) -> Result<PathBuf> {
    let Some(records) = directory()? else { return Err(missing) };
    let unreadable = |error| Error::not_found(format!("{missing}; cannot read {}: {error}", records.display()));
    let servers = running(&records).map_err(unreadable)?;
    let reason = match &servers[..] {
        [] => return Err(missing),
        [only] if !may_change => {
            say(&format!("using the server in {}", only.parent().unwrap_or(only).display()));
            return Ok(only.clone());
        }
        [_] => "a command that may change or delete data needs the name of its server",
        _ => "several servers are running",
    };
    let option = |path: &PathBuf| format!("--config {}", cli::shell_word(&path.to_string_lossy()));
    let options: Vec<String> = servers.iter().map(option).collect();
    Err(Error::not_found(format!("{reason}: set IKA_CONFIG, or pass {}", options.join(" or "))))
}

impl Directory {
    pub(crate) fn find(&self) -> anyhow::Result<PathBuf> {
        let usual =
            self.connection.config.is_none().then(|| data_directory(Path::new(crate::host_setup::LOCAL_DIRECTORY)));
        cluster_directory(self.data.as_deref().map(data_directory).as_deref(), usual.as_deref(), &self.connection)
    }
}

/// The first of `data`, a cluster in the command's `usual` directory, and the directory of the configuration file.
pub(crate) fn cluster_directory(
    data: Option<&Path>,
    usual: Option<&Path>,
    connection: &Connection,
) -> anyhow::Result<PathBuf> {
    let named = connection.config.as_deref();
    let differ = |a: &Path, b: &Path| matches!([a, b].map(Config::load), [Ok(a), Ok(b)] if a.cluster != b.cluster);
    match (data, usual.filter(|usual| usual.join("ika.toml").exists())) {
        (Some(data), _) => Ok(data.to_owned()),
        (None, Some(usual)) => {
            if let Ok(file) = Config::find(named)
                && differ(&file, &usual.join("ika.toml"))
            {
                let (usual, file) = (usual.display(), file.display());
                say(&format!("warning: using {usual}, although {file} names another cluster; --data chooses one"));
            }
            Ok(usual.to_owned())
        }
        (None, None) => {
            // Without its kind, the error keeps the exit code 1 that these commands have for a missing cluster.
            cli::load_config(named).map_err(|error| anyhow::anyhow!(error.message))?;
            let file = absolute(cli::find_config(named)?)?;
            anyhow::ensure!(
                !differ(&file, &file.with_file_name("ika.toml")),
                Error::invalid(format!("{} lies in the directory of another cluster; pass --data", file.display()))
            );
            Ok(file.parent().unwrap_or(Path::new("/")).to_owned())
        }
    }
}

/// Names the server that a command would wait for in vain.
pub(crate) fn stopped_server(config: &Config) -> Option<String> {
    let directory = absolute(config.folder.join(".")).ok()?;
    let advice = || format!("the server in {} is stopped; start it with `ika server`", directory.display());
    local::hosts::Server::is_stopped(&directory, &config.monitors).then(advice)
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn only_locked_and_private_records_count() {
        let [home, first, second] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let records = home.path().join("state/servers");
        let count = || running(&records).unwrap().len();
        assert_eq!(count(), 0);
        let [kept, stopped] = [&first, &second].map(|server| Record::write(&records, server.path()).unwrap());
        assert_eq!(count(), 2);
        fs::copy(&stopped.path, records.join("crashed.server")).unwrap();
        drop(stopped);
        assert_eq!(running(&records).unwrap(), [first.path().join("ika.toml")]);
        for path in [&records, &kept.path] {
            for (mode, expected) in [(0o720, 0), (0o702, 0), (0o700, 1)] {
                fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
                assert_eq!(count(), expected);
            }
        }
    }
}
