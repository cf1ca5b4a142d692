//! Runs the daemons of a managed host as systemd units, and installs the units where no package has.
//!
//! The agent runs as root. Each daemon runs as the user `ika`, without capabilities and on a read-only file system.

use std::{fs, path::Path, process::Stdio};

use anyhow::{Context, Result, bail, ensure};
use nix::unistd::{Uid, User};

use crate::{
    directory::{
        folder::Folder,
        plan::{Daemon, Role},
    },
    system::process::RunningProcess,
};

/// The cluster directory of a managed host, unless `--data` names another. The units work only with this one.
pub const SYSTEM_DIRECTORY: &str = "/var/lib/ika";
/// The program in the packaged units.
const PACKAGED_PROGRAM: &str = "/usr/bin/ika";
const USER: &str = "ika";
const UNITS: [(&str, &str); 3] = [
    ("ika.target", include_str!("../../../deploy/systemd/ika.target")),
    ("ika-host.service", include_str!("../../../deploy/systemd/ika-host.service")),
    ("ika@.service", include_str!("../../../deploy/systemd/ika@.service")),
];
const SYSUSERS: &str = include_str!("../../../deploy/systemd/ika.sysusers");

/// Whether systemd is this machine's service manager (sd_booted(3)).
pub(crate) fn is_booted() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub(crate) fn service_user() -> Result<User> {
    let user = User::from_name(USER).with_context(|| format!("look up the user {USER}"))?;
    user.with_context(|| format!("the user {USER} does not exist; `ika join` creates it"))
}

/// Refuses a setup that the units cannot run.
pub(crate) fn check(data: &Path, program: &Path) -> Result<()> {
    ensure!(is_booted(), "systemd is not running on this host; use --supervisor agent");
    ensure!(Uid::effective().is_root(), "systemd units need root; use sudo, or --supervisor agent");
    ensure!(
        data == Path::new(SYSTEM_DIRECTORY),
        "invalid --data {}: systemd units use {SYSTEM_DIRECTORY}",
        data.display()
    );
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+".contains(&byte));
    ensure!(
        (program.starts_with("/usr") || program.starts_with("/opt")) && program.to_str().is_some_and(is_plain),
        "systemd units cannot run {}: expected a program under /usr or /opt; install the package, or run \
         `./dev install --prefix /usr/local` in a source checkout",
        program.display()
    );
    Ok(())
}

/// Provides the user and the units, and enables the agent at boot.
pub(crate) async fn install(program: &Path) -> Result<()> {
    let is_packaged =
        program == Path::new(PACKAGED_PROGRAM) && Path::new("/usr/lib/systemd/system/ika@.service").exists();
    if !is_packaged {
        for (name, text) in UNITS {
            let path = Path::new("/etc/systemd/system").join(name);
            let text = text.replace(PACKAGED_PROGRAM, &program.to_string_lossy());
            fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
        }
    }
    if service_user().is_err() {
        let line = SYSUSERS.lines().find(|line| line.starts_with("u ")).expect("the file declares the user");
        run("systemd-sysusers", &["--inline", line]).await?;
    }
    // This also reloads the units.
    run("systemctl", &["enable", "ika.target", "ika-host.service"]).await?;
    run("systemctl", &["start", "--job-mode=ignore-requirements", "ika.target"]).await.map(drop)
}

/// Starts a daemon's unit unless it is active, and records its process.
pub(crate) async fn start_unit(folder: &Folder, daemon: &Daemon) -> Result<()> {
    let unit =
        if daemon.role == Role::Agent { "ika-host.service".to_owned() } else { format!("ika@{}.service", daemon.name) };
    run("systemctl", &["start", &unit]).await?;
    let pid = run("systemctl", &["show", "--property=MainPID", "--value", &unit]).await?;
    let pid = pid.trim().parse().with_context(|| format!("invalid MainPID `{pid}` of {unit}"))?;
    if pid == 0 || !RunningProcess::record(pid, &folder.run_path(&daemon.name))? {
        bail!("{unit} is not running; see `journalctl -u {unit}`");
    }
    Ok(())
}

/// Begins to stop the unit of a daemon other than the agent. systemd then does not restart it, even after SIGKILL.
pub(crate) async fn begin_stopping_unit(daemon: &Daemon) -> Result<()> {
    run("systemctl", &["stop", "--no-block", &format!("ika@{}.service", daemon.name)]).await.map(drop)
}

pub(crate) async fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let shown = format!("{program} {}", arguments.join(" "));
    let output = tokio::process::Command::new(program).args(arguments).stdin(Stdio::null()).output().await;
    let output = output.with_context(|| format!("run `{shown}`"))?;
    ensure!(output.status.success(), "`{shown}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
