//! The stored directories of an `ika server` open whole. A script in `python/` checks the content of each sample.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use anyhow::{Result, ensure};
use tests_compat::{Tool, Tools, run};
use tests_daemons::{Processes, program, temporary_folder, test_in_own_network, wait_until};

use crate::{
    fs::fixture::{Process, can_mount},
    libraries::source,
    stored_cluster::expect_passes,
};

struct Sample {
    archive: &'static str,
    /// Those of `ika server`, beginning with the cluster directory.
    arguments: &'static [&'static str],
    /// Each with the number of its checks.
    scripts: &'static [(&'static str, usize)],
}

#[test]
fn a_server_of_release_4_opens_whole() -> Result<()> {
    let sample = Sample {
        archive: "stored/server-60413d40.tar.xz",
        arguments: &["disk1", "disk2"],
        scripts: &[("python/stored_server.py", 19)],
    };
    opens_whole("stored_server::a_server_of_release_4_opens_whole", &sample)
}

#[test]
fn a_server_of_release_5_opens_whole() -> Result<()> {
    let sample = Sample {
        archive: "stored/server-release-5.tar.xz",
        arguments: &["disk1", "disk2", "disk3"],
        scripts: &[("python/stored_protected_server.py", 11)],
    };
    opens_whole("stored_server::a_server_of_release_5_opens_whole", &sample)
}

const RESTORE: &[&str] = &["restored", "--restore", "/srv/sample/repository", "--passphrase-file", "passphrase"];

const RELEASE_5: Sample = Sample {
    archive: "stored/server-2c9d0cad.tar.xz",
    arguments: &["disk1", "disk2", "disk3"],
    scripts: &[("python/stored_release_5.py", 22)],
};

#[test]
fn a_server_of_release_5_keeps_its_keys_and_continues_its_backups() -> Result<()> {
    opens_whole("stored_server::a_server_of_release_5_keeps_its_keys_and_continues_its_backups", &RELEASE_5)
}

#[test]
fn a_backup_of_release_5_restores_a_server() -> Result<()> {
    opens_whole(
        "stored_server::a_backup_of_release_5_restores_a_server",
        &Sample { arguments: RESTORE, scripts: &[("python/stored_release_5.py", 12)], ..RELEASE_5 },
    )
}

const RELEASE_6: Sample =
    Sample { archive: "stored/server-release-6.tar.xz", scripts: &[("python/stored_release_6.py", 22)], ..RELEASE_5 };

#[test]
fn a_server_of_release_6_opens_whole() -> Result<()> {
    opens_whole("stored_server::a_server_of_release_6_opens_whole", &RELEASE_6)
}

#[test]
#[ignore = "restores a whole server: ./dev test --long"]
fn a_backup_of_release_6_restores_a_server() -> Result<()> {
    let sample = Sample { arguments: RESTORE, scripts: &[("python/stored_release_6.py", 8)], ..RELEASE_6 };
    opens_whole("stored_server::a_backup_of_release_6_restores_a_server", &sample)
}

/// The released program wrote this sample, with the content of [`RELEASE_5`] and the formats of release 6.
const AGED_RELEASE_6: Sample = Sample {
    archive: "stored/server-9a9e7493.tar.xz",
    scripts: &[("python/stored_release_5.py", 22), ("python/stored_aged_server.py", 7)],
    ..RELEASE_5
};

#[test]
fn an_aged_server_of_release_6_opens_whole() -> Result<()> {
    opens_whole("stored_server::an_aged_server_of_release_6_opens_whole", &AGED_RELEASE_6)
}

#[test]
fn a_backup_of_an_aged_server_of_release_6_restores_it() -> Result<()> {
    let sample = Sample { arguments: RESTORE, scripts: &[("python/stored_release_5.py", 12)], ..AGED_RELEASE_6 };
    opens_whole("stored_server::a_backup_of_an_aged_server_of_release_6_restores_it", &sample)
}

/// The content of [`RELEASE_6`], written above gate 7.
const EARLY_RELEASE_7: Sample = Sample { archive: "stored/server-early-release-7.tar.xz", ..RELEASE_6 };

#[test]
fn a_server_of_early_release_7_opens_whole() -> Result<()> {
    opens_whole("stored_server::a_server_of_early_release_7_opens_whole", &EARLY_RELEASE_7)
}

#[test]
#[ignore = "restores a whole server: ./dev test --long"]
fn a_backup_of_early_release_7_restores_a_server() -> Result<()> {
    let sample = Sample { arguments: RESTORE, scripts: &[("python/stored_release_6.py", 8)], ..EARLY_RELEASE_7 };
    opens_whole("stored_server::a_backup_of_early_release_7_restores_a_server", &sample)
}

#[test]
fn a_server_of_release_7_opens_whole() -> Result<()> {
    let sample = Sample { archive: "stored/server-release-7.tar.xz", ..RELEASE_6 };
    opens_whole("stored_server::a_server_of_release_7_opens_whole", &sample)
}

/// The server has fixed ports and paths, so it gets network and mount namespaces of its own.
fn opens_whole(test: &str, stored: &Sample) -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3).filter(|_| can_mount()) else { return Ok(()) };
    test_in_own_network(test, 2, async {
        let scratch = temporary_folder()?;
        run(Command::new("tar").arg("-xf").arg(source(stored.archive)).current_dir(scratch.path()))?;
        let sample = scratch.path().join("sample");
        // The samples were filled in /srv/sample, and name their remotes by that path.
        run(Command::new("mount").arg("--bind").arg(scratch.path()).arg("/srv"))?;
        let _processes = Processes { folder: sample.join(stored.arguments[0]) };
        let log = scratch.path().join("server.log");
        let mut server = start_server(&sample, stored.arguments, &log).await?;

        let config = sample.join(stored.arguments[0]).join("ika.toml");
        for (script, count) in stored.scripts {
            let mut checks = Command::new(&python);
            checks.arg("-B").arg(source(script)).env("HOME", scratch.path());
            expect_passes(checks.env("IKA", program()?).env("IKA_CONFIG", &config), *count)?;
        }
        server.stop()
    })
}

async fn start_server(sample: &Path, arguments: &[&str], log: &Path) -> Result<Process> {
    let output = File::create(log)?;
    let mut command = Command::new(program()?);
    command.arg("server").args(arguments).current_dir(sample).stdout(output.try_clone()?).stderr(output);
    let mut server = Process(command.spawn()?);
    wait_until("the server is ready", || {
        let has_exited = server.0.try_wait()?.is_some();
        let printed = fs::read_to_string(log)?;
        ensure!(!has_exited, "the server has exited: {printed}");
        Ok(printed.contains("is ready"))
    })
    .await?;
    Ok(server)
}
