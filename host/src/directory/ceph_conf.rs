//! `ceph.conf` beside `ika.toml`, for programs that use the C libraries.

use std::{
    fs,
    io::ErrorKind,
    path::{self, PathBuf},
};

use anyhow::{Context, Result};
use client::Config;
use platform::durable::Replacement;

use super::contents::CEPH_CONF;

/// A file that begins with any other line belongs to the operator.
const FIRST_LINE: &str = "# Generated from ika.toml. Delete this line to keep your own changes.";

/// The file is not synced, so a crash can leave it empty.
pub(super) fn is_generated(text: &[u8]) -> bool {
    text.is_empty() || text.starts_with(FIRST_LINE.as_bytes())
}

/// Brings the `ceph.conf` in the directory of `config` up to date, unless the operator maintains it. Returns its
/// absolute path. The file holds no secret.
pub fn write_ceph_conf(config: &Config) -> Result<PathBuf> {
    let path = path::absolute(config.folder.join(CEPH_CONF)).context("find the current directory")?;
    let setting = |key: &str, name: PathBuf| {
        let escaped = path.with_file_name("").join(name).to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"");
        format!("{key} = \"{escaped}\"\n")
    };
    let keyring = |name: PathBuf| setting("keyring", name);
    let monitors: Vec<String> = config.monitors.iter().map(ToString::to_string).collect();
    let mut global = format!("[global]\nfsid = {}\nmon_host = {}\n", config.cluster, monitors.join(", "));
    global += &keyring("$name.keyring".into());
    if let Some(named) = &config.keyring {
        global += &format!("[{}]\n{}", config.name, keyring(named.clone()));
    }
    let socket = path::absolute(config.sockets_directory().join("$name.asok")).context("find the current directory")?;
    // The daemons come first, so that a line which is appended to a copy of the file applies to clients.
    let mut text = format!("{FIRST_LINE}\n");
    for daemon in ["mon", "mgr", "osd", "mds"] {
        text += &format!("[{daemon}]\n{}", setting("admin_socket", socket.clone()));
    }
    text += &global;
    match fs::read(&path) {
        Ok(stored) if stored == text.as_bytes() => return Ok(path),
        Ok(stored) if !is_generated(&stored) => return Ok(path),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("read {}", path.display()));
        }
        _ => {}
    }
    let new = path.with_extension(format!("conf.{}", std::process::id()));
    Replacement::of(&path)
        .through(new)
        .without_sync()
        .write(text)
        .with_context(|| format!("write {}", path.display()))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_follows_the_monitors_until_the_operator_takes_it_over() {
        let directory = tempfile::tempdir().unwrap();
        let text = "cluster = '8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4'\nmonitors = ['127.0.0.1:1']";
        let mut config = Config { folder: directory.path().to_owned(), ..Config::parse(text).unwrap() };
        let path = write_ceph_conf(&config).unwrap();
        config.monitors.push("[::1]:2".parse().unwrap());
        write_ceph_conf(&config).unwrap();
        let written = fs::read_to_string(&path).unwrap();
        assert!(written.contains("\nmon_host = 127.0.0.1:1, [::1]:2\n"), "{written}");
        assert!(written.ends_with(&format!("keyring = \"{}/$name.keyring\"\n", directory.path().display())));

        let own = written.strip_prefix(FIRST_LINE).unwrap();
        fs::write(&path, own).unwrap();
        config.monitors.pop();
        write_ceph_conf(&config).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), own);
    }
}
