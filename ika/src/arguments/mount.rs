//! Arguments of `ika mount`, and the forms in which mount(8) passes them.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail, ensure};
use clap::Args;
use cli::Connection;

/// Sets [`Mount::detached`] without changing the command line, which mount(8) may have composed.
pub const DETACHED_VARIABLE: &str = "IKA_MOUNT_DETACHED";

/// `ika mount`
#[derive(Debug, Clone, Args)]
#[command(mut_arg("format", |option| option.short(None)), mut_arg("timeout", |option| option.default_value("60s")))]
pub struct Mount {
    /// The file system, optionally with a directory or subvolume in it, such as home:/volumes/alice
    #[arg(value_name = "NAME[:PATH]")]
    pub source: String,
    /// The directory to mount on
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
    /// Options of mount(8) such as ro, suid or allow_other; intr, nocache, nowsync, wsync, cache_size=, config=, name=, keyring=, log= and timeout=
    #[arg(long, short, value_name = "OPTIONS", value_delimiter = ',')]
    pub options: Vec<String>,
    #[command(flatten)]
    pub connection: Connection,
    /// Append log lines to this file [default: log/mount.log beside the configuration file if `log` exists]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Stay in the foreground and log to standard error; SIGTERM or SIGINT unmounts
    #[arg(long, short)]
    pub foreground: bool,
    /// This process is the one that `ika mount` leaves in the background
    #[arg(long, hide = true, env = DETACHED_VARIABLE)]
    pub detached: bool,
    /// Take the mount over when this parent process dies
    #[arg(long, hide = true, requires = "session")]
    pub standby_of: Option<u32>,
    /// The name of the parent's sessions
    #[arg(long, hide = true, requires = "standby_of")]
    pub session: Option<String>,
    /// The option `nowsync`
    #[arg(skip)]
    pub defers_metadata: bool,
    /// The option `cache_size=`
    #[arg(skip)]
    pub cache_bytes: Option<u64>,
}

impl Mount {
    /// Moves the options that stand for flags into those flags, and returns the options of the mount itself.
    pub fn apply_options(&mut self) -> Result<fuse::Options> {
        let mut mount = fuse::Options::default();
        // As with any file system that root mounts, every user has the access that the permissions give.
        mount.allow_other = nix::unistd::geteuid().is_root();
        for option in std::mem::take(&mut self.options) {
            match option.split_once('=') {
                Some(("config", path)) => self.connection.config = Some(path.into()),
                Some(("keyring", path)) => self.connection.entity_keyring = Some(path.into()),
                Some(("log", path)) => self.log = Some(path.into()),
                Some(("name", name)) if name.starts_with("client.") => self.connection.entity = Some(name.parse()?),
                Some(("name" | "id", id)) => self.connection.entity = Some(format!("client.{id}").parse()?),
                Some(("timeout", time)) => self.connection.timeout = Some(types::parse_duration(time)?),
                Some(("cache_size", size)) => self.cache_bytes = Some(types::parse_size(size)?),
                // Ceph: the kernel client has these names.
                None if option == "nowsync" => self.defers_metadata = true,
                None if option == "wsync" && mount.apply(&option) => self.defers_metadata = false,
                _ if mount.apply(&option) => {}
                _ => bail!("unknown mount option `{option}`; `ika mount --help` lists the options"),
            }
        }
        ensure!(!(self.defers_metadata && mount.is_synchronous()), "the mount options `sync` and `nowsync` conflict");
        Ok(mount)
    }
}

/// Turns a call by mount(8) into an `ika mount` command line. mount(8) runs this program under the name
/// `mount.fuse.ika`, or through `mount.fuse`, which runs `ika SOURCE DIR -o OPTIONS`.
pub fn from_mount_helper(arguments: &[OsString]) -> Option<Vec<OsString>> {
    let program = Path::new(arguments.first()?).file_name()?;
    let is_linked = program == "mount.fuse.ika" || program == "mount.ika";
    let is_relayed = matches!(arguments, [_, _, directory, flag, options] if Path::new(directory).is_absolute()
        && flag == "-o"
        && options.to_str().is_some_and(|options| matches!(options.split(',').next(), Some("rw" | "ro"))));
    if !is_linked && !is_relayed {
        return None;
    }
    let (mut line, mut rest) = (vec!["ika".into(), "mount".into()], arguments[1..].iter());
    while let Some(word) = rest.next() {
        match word.to_str() {
            // No mtab, sloppy and verbose.
            Some("-n" | "-s" | "-v") => {}
            Some("-t") => drop(rest.next()),
            // To mount(8), this means a dry run.
            Some("-f") => line.push("--fake-is-not-supported".into()),
            _ => line.push(word.clone()),
        }
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_by_mount_are_told_from_other_commands() {
        let turned = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            from_mount_helper(&words).map(|words| words.join(" ".as_ref()))
        };
        assert_eq!(turned("/sbin/mount.ika up /mnt -n -o ro -t fuse.ika").unwrap(), "ika mount up /mnt -o ro");
        assert_eq!(turned("ika home:/a /mnt -o rw,dev,suid").unwrap(), "ika mount home:/a /mnt -o rw,dev,suid");
        assert_eq!(turned("ika osd getmap -o rw"), None);
        assert_eq!(turned("ika mount home /mnt -o ro"), None);
    }
}
