//! `ika server --install` and `--uninstall`: the systemd unit that starts a server at boot.
//!
//! Root gets a system unit, which runs as the owner of the server. Any other user gets a unit of its own service manager.
//!
//! Invariants
//! 1. The unit has only the directories. The server keeps its other settings, so the unit has no secret.
//! 2. The unit never creates a server, because a missing mount looks like an empty directory.
//! 3. Only a unit that this module has written for the same server is replaced or removed. No data is.

use std::{
    env, fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use nix::unistd::Uid;
use platform::durable::Replacement;

use super::{
    Server, ServerOptions, check_existing, db_directories,
    directories::{Directories, MainState, check_responding, resolve},
};
use crate::{
    daemons::systemd::{is_booted, run},
    directory::folder::Folder,
};

const UNIT: &str = "ika-server.service";
/// Begins the unit's first line, which ends in the cluster directory.
const MARK: &str = "# Written by `ika server --install` for ";

/// The service manager of the system, or of this user.
struct Manager {
    is_system: bool,
    unit_file: PathBuf,
}

impl Manager {
    fn of_process() -> Result<Self> {
        ensure!(is_booted(), "systemd is not running on this host; in a container, use its restart policy");
        let is_system = Uid::effective().is_root();
        let path_in = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let units = if is_system {
            PathBuf::from("/etc/systemd/system")
        } else {
            let config = path_in("XDG_CONFIG_HOME").or_else(|| Some(path_in("HOME")?.join(".config")));
            config.context("invalid HOME: expected an absolute path")?.join("systemd/user")
        };
        Ok(Self { is_system, unit_file: units.join(UNIT) })
    }

    fn scope(&self) -> &'static str {
        if self.is_system { "" } else { " --user" }
    }

    async fn systemctl(&self, arguments: &[&str]) -> Result<String> {
        run("systemctl", &[&[if self.is_system { "--system" } else { "--user" }], arguments].concat()).await
    }

    /// Returns the line of a report.
    async fn remove_unit(&self) -> Result<String> {
        let file = self.unit_file.display();
        self.systemctl(&["disable", "--now", UNIT]).await?;
        fs::remove_file(&self.unit_file).with_context(|| format!("remove {file}"))?;
        self.systemctl(&["daemon-reload"]).await?;
        Ok(format!("Stopped and removed {file}."))
    }

    /// The cluster directory of the installed unit.
    fn installed_for(&self) -> Result<Option<PathBuf>> {
        let shown = self.unit_file.display();
        let text = match fs::read_to_string(&self.unit_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.with_context(|| format!("read {shown}"))?,
        };
        let directory = text.lines().next().and_then(|line| line.strip_prefix(MARK));
        Ok(Some(directory.with_context(|| format!("{shown} was not written by ika; remove it yourself"))?.into()))
    }
}

/// A path in a line of a unit. systemd would unquote or expand the refused characters.
fn plain(path: &Path) -> Result<&str> {
    let is_special = |letter: char| letter.is_control() || "\"'\\%$".contains(letter);
    path.to_str().filter(|text| !text.contains(is_special)).with_context(|| {
        format!("invalid path {} for a unit: expected UTF-8 without quotes, backslashes, % and $", path.display())
    })
}

/// `owner` is the user and the group of a system unit. The paths are absolute.
fn unit_text(main: &Path, options: &ServerOptions, owner: Option<(u32, u32)>) -> Result<String> {
    let mut command = format!("\"{}\" server --no-create", plain(&options.program)?);
    for (option, paths) in [("", &options.directories), ("--db-dir ", &options.db_directories)] {
        for path in paths {
            command += &format!(" {option}\"{}\"", plain(path)?);
        }
    }
    // A dependency on the mounts would stop the whole server when one of its disks fails. The restart awaits late mounts.
    let (order, user, target) = match owner {
        Some((user, group)) => (
            "Wants=network-online.target\nAfter=network-online.target remote-fs.target\n",
            format!("User={user}\nGroup={group}\n"),
            "multi-user.target",
        ),
        None => ("", String::new(), "default.target"),
    };
    Ok(format!(
        "{MARK}{}\n[Unit]\nDescription=ika server\nDocumentation=man:ika-server(1)\n{order}StartLimitIntervalSec=0\n\n\
         [Service]\nType=exec\nExecStart={command}\n{user}Restart=on-failure\nRestartSec=10\n\
         # The server stops its daemons in order, and restarts one that the kernel has killed.\n\
         KillMode=mixed\nTimeoutStopSec=5min\nOOMPolicy=continue\n\n[Install]\nWantedBy={target}\n",
        plain(main)?
    ))
}

/// Makes an existing server start at boot, and starts it if it is stopped. Returns the lines of a report.
#[doc(hidden)]
pub async fn install_server(options: &ServerOptions) -> Result<Vec<String>> {
    let manager = Manager::of_process()?;
    check_responding(options)?;
    let directories = Directories::inspect(options)?;
    let main = &directories.main;
    ensure!(
        directories.state == MainState::Present,
        "{} holds no server; start it once without --install, which sets it up and shows its keys",
        main.display()
    );
    let folder = Folder::snapshot(main)?;
    check_existing(&folder, options)?;
    directories.check_against(&folder, options)?;
    db_directories::check(&directories, options)?;
    // At boot, an empty directory could be a missing mount.
    if let Some(path) = directories.empty().next() {
        bail!("{} is not part of the server yet; start the server with it once, without --install", path.display());
    }
    if let Some(other) = manager.installed_for()?.filter(|other| other != main) {
        let other = other.display();
        bail!("{UNIT} starts the server in {other}; remove it with `ika server {other} --uninstall`");
    }
    let run_directory = main.join("run");
    let owner = fs::metadata(&run_directory).with_context(|| format!("inspect {}", run_directory.display()))?;
    let absolute = ServerOptions {
        directories: directories.all().map(Path::to_owned).collect(),
        db_directories: options.db_directories.iter().map(|path| resolve(path)).collect::<Result<_>>()?,
        ..options.clone()
    };
    let text = unit_text(main, &absolute, manager.is_system.then(|| (owner.uid(), owner.gid())))?;
    // This fails before anything is written if the user has no service manager.
    let state = manager.systemctl(&["show", "--property=ActiveState", "--value", UNIT]).await?;
    let (file, scope) = (&manager.unit_file, manager.scope());
    (fs::create_dir_all(file.with_file_name("")).and_then(|()| Replacement::of(file).write(text)))
        .with_context(|| format!("write {}", file.display()))?;
    // This also reloads the units.
    manager.systemctl(&["enable", UNIT]).await?;
    let mut lines = vec![format!("Wrote and enabled {}.", file.display())];
    if !manager.is_system {
        let user = Uid::effective().to_string();
        let lingers = run("loginctl", &["--no-ask-password", "enable-linger", &user]).await;
        lines.extend(lingers.err().map(|error| {
            format!("warning: the server runs only while you are logged in, until root runs `loginctl enable-linger {user}`: {error:#}")
        }));
    }
    lines.push(if Server::is_stopped(main, &[]) {
        manager.systemctl(&["restart", UNIT]).await?;
        format!("The server is starting; `journalctl{scope} -u ika-server` shows its output.")
    } else if state.trim() == "active" {
        format!("The server is running; `systemctl{scope} restart ika-server` applies changed directories.")
    } else {
        format!("The server is running outside the unit; stop it, and run `systemctl{scope} start ika-server`.")
    });
    Ok(lines)
}

/// Stops the unit of a server and removes it. The directories need not exist any more. Returns the lines of a report.
#[doc(hidden)]
pub async fn uninstall_server(options: &ServerOptions) -> Result<Vec<String>> {
    let manager = Manager::of_process()?;
    let file = manager.unit_file.display();
    let Some(main) = manager.installed_for()? else {
        return Ok(vec![format!("Nothing was changed: {file} does not exist.")]);
    };
    let given: Vec<PathBuf> = options.directories.iter().map(|path| resolve(path)).collect::<Result<_>>()?;
    ensure!(given.contains(&main), "{UNIT} starts another server: expected the directory {}", main.display());
    Ok(vec![manager.remove_unit().await?, "The server's directories keep their data.".to_owned()])
}

/// Stops and removes the unit if it starts the server in `main`. Returns the line of a report.
pub(super) async fn remove_own_unit(main: &Path) -> Result<Option<String>> {
    let Some(manager) = is_booted().then(Manager::of_process).transpose()? else { return Ok(None) };
    if manager.installed_for()?.as_deref() == Some(main) { manager.remove_unit().await.map(Some) } else { Ok(None) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_names_every_directory_and_creates_no_server() {
        let mut options = ServerOptions::new(vec!["/disk 1".into(), "/disk2".into()], "/opt/ika".into());
        options.db_directories = vec!["/ssd".into()];
        let text = |owner| unit_text(Path::new("/disk 1"), &options, owner).unwrap();
        let command = r#"ExecStart="/opt/ika" server --no-create "/disk 1" "/disk2" --db-dir "/ssd""#;
        assert!(text(Some((7, 8))).contains(&format!("\n{command}\nUser=7\nGroup=8\n")));
        assert!(text(None).contains(&format!("\n{command}\nRestart=")) && text(None).ends_with("=default.target\n"));
        for path in ["/a\nExecStartPre=/b", "/a\"", "/a\\", "/%h", "/$HOME"] {
            assert!(plain(Path::new(path)).is_err(), "{path}");
        }
    }

    #[test]
    fn only_a_unit_of_ika_is_recognized() {
        let directory = tempfile::tempdir().unwrap();
        let manager = Manager { is_system: true, unit_file: directory.path().join(UNIT) };
        assert_eq!(manager.installed_for().unwrap(), None);
        let options = ServerOptions::new(vec!["/srv/ika".into()], "/opt/ika".into());
        fs::write(&manager.unit_file, unit_text(Path::new("/srv/ika"), &options, None).unwrap()).unwrap();
        assert_eq!(manager.installed_for().unwrap(), Some("/srv/ika".into()));
        fs::write(&manager.unit_file, "[Unit]\n").unwrap();
        assert!(manager.installed_for().unwrap_err().to_string().contains("was not written by ika"));
    }
}
