//! What to do if a worker's systemd unit or pod keeps it from a directory remote.

use client::{Error, ErrorKind};

/// The worker's unit sees nothing of the host below these.
const HIDDEN: [&str; 6] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp", "/var/lib/ika"];

/// Adds the remedy to the error with which this worker has failed to open or lock the repository at `location`.
pub(crate) fn with_remedy(mut error: Error, location: &str) -> Error {
    // The directory's errors have no code, unlike a wrong passphrase.
    let is_of_directory = matches!(error.kind, ErrorKind::NotFound | ErrorKind::Denied) && error.code().is_none();
    if location.starts_with('/') && is_of_directory {
        let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        if let Some(remedy) = remedy(location, error.kind, &cgroups, is_in_pod) {
            error.message = format!("{}; {remedy}", error.message);
        }
    }
    error
}

fn remedy(directory: &str, kind: ErrorKind, cgroups: &str, is_in_pod: bool) -> Option<String> {
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+@".contains(&byte));
    let is_worker = |name: &&str| name.starts_with("ika@job.") && name.ends_with(".service") && is_plain(name);
    let Some(unit) = cgroups.split(['/', '\n']).find(is_worker) else {
        return is_in_pod.then(|| "a worker in a pod has no directory of a node; use an S3 remote".to_owned());
    };
    if let Some(hidden) = HIDDEN.into_iter().find(|hidden| std::path::Path::new(directory).starts_with(hidden)) {
        return Some(format!("{unit} cannot see {hidden}; use a remote elsewhere, such as /srv/backups"));
    }
    if kind != ErrorKind::Denied {
        return None;
    }
    // The operator pastes the command into a shell.
    if !is_plain(directory) {
        return Some(format!("give the directory to the user ika, and add it to ReadWritePaths of {unit}"));
    }
    let settings = format!("/etc/systemd/system/{unit}.d");
    Some(format!(
        "as root on the worker's host, run: chown -R ika: {directory} && mkdir -p {settings} && \
         printf '[Service]\\nReadWritePaths=-{directory}\\n' >>{settings}/remotes.conf && systemctl daemon-reload && \
         systemctl restart {unit}"
    ))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt, process::Command};

    use super::*;

    const IN_UNIT: &str = "0::/system.slice/system-ika.slice/ika@job.a.service\n";

    #[test]
    fn the_command_for_a_unit_opens_the_directory_to_its_worker() {
        let advice = remedy("/srv/backups", ErrorKind::Denied, IN_UNIT, false).unwrap();
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path().display().to_string();
        for program in ["chown", "systemctl"] {
            let path = scratch.path().join(program);
            fs::write(&path, format!("#!/bin/sh\necho {program} \"$@\"\n")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let line = advice.split_once("run: ").unwrap().1.replace("/etc/systemd/system", &root);
        let output = Command::new("/bin/sh").args(["-c", &line]).env("PATH", format!("{root}:/bin")).output().unwrap();
        let calls = "chown -R ika: /srv/backups\nsystemctl daemon-reload\nsystemctl restart ika@job.a.service\n";
        assert_eq!(String::from_utf8_lossy(&output.stdout), calls);
        let written = fs::read_to_string(scratch.path().join("ika@job.a.service.d/remotes.conf")).unwrap();
        assert_eq!(written, "[Service]\nReadWritePaths=-/srv/backups\n");
    }

    #[test]
    fn other_cases_get_no_command() {
        let advice = |directory, kind| remedy(directory, kind, IN_UNIT, false).unwrap_or_default();
        assert!(advice("/srv/a; b", ErrorKind::Denied).starts_with("give the directory"));
        assert!(advice("/home/ada/backups", ErrorKind::Denied).contains("cannot see /home"));
        assert_eq!(advice("/mnt/unmounted", ErrorKind::NotFound), "");
        assert_eq!(remedy("/srv", ErrorKind::Denied, "0::/\n", false), None);
        assert!(remedy("/srv", ErrorKind::NotFound, "0::/\n", true).unwrap().contains("S3 remote"));
    }
}
