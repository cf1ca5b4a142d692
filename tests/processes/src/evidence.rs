//! Leaves what explains a failure in the test's temporary directory.
//!
//! A destructor cannot see that its test returns an error. So the harness always leaves the evidence, and
//! `xtask/run-test`, which sees the exit status, copies it for a failed test and then removes the directory.

use std::{
    env,
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::Path,
    process::Command,
};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::program;

/// Set by `xtask/run-test`, which owns `TMPDIR`.
const RUNNER_VARIABLE: &str = "IKA_TEST_RUNNER";
/// Keeps all files of a test, also of one that passes.
const KEEP_VARIABLE: &str = "IKA_KEEP";
/// How long a cluster without a quorum delays the end of its test.
const REPORT_TIMEOUT_SECONDS: &str = "2";

fn has_runner() -> bool {
    env::var_os(RUNNER_VARIABLE).is_some()
}

/// A directory for one test. It is removed when the test ends, unless `IKA_KEEP` is set.
pub fn temporary_folder() -> Result<TempDir> {
    let mut folder = TempDir::with_prefix("test").context("create a temporary directory")?;
    if has_runner() {
        folder.disable_cleanup(true);
    } else if env::var_os(KEEP_VARIABLE).is_some() {
        folder.disable_cleanup(true);
        eprintln!("the test's files stay in {}", folder.path().display());
    }
    Ok(folder)
}

/// Saves the output of `ika report`, once for each cluster. Call it before the daemons of `directory` are stopped.
pub(crate) fn save_report(directory: &Path) {
    let save = || -> Result<()> {
        let config = directory.join("ika.toml");
        let path = env::temp_dir().join(format!("report-{}.json", client::Config::load(&config)?.cluster));
        if !path.exists() {
            let file = File::create(path)?;
            let mut command = Command::new(program()?);
            command.arg("--config").arg(config).args(["--timeout", REPORT_TIMEOUT_SECONDS, "--format=json", "report"]);
            // If the cluster does not reply, the file holds the error.
            command.stdout(file.try_clone()?).stderr(file).status()?;
        }
        Ok(())
    };
    if has_runner()
        && let Err(error) = save()
    {
        eprintln!("cannot save a report of {}: {error:#}", directory.display());
    }
}

/// Copies the logs of a cluster directory that is on a file system which the test has mounted.
pub(crate) fn save_mounted_logs(directory: &Path) {
    let logs = directory.join("log");
    let save = || -> Result<()> {
        if logs.metadata()?.dev() != env::temp_dir().metadata()?.dev() {
            let copies = tempfile::Builder::new().prefix("mounted-").suffix("-log").tempdir()?.keep();
            for entry in fs::read_dir(&logs)? {
                let entry = entry?;
                fs::copy(entry.path(), copies.join(entry.file_name()))?;
            }
        }
        Ok(())
    };
    if has_runner()
        && logs.exists()
        && let Err(error) = save()
    {
        eprintln!("cannot save {}: {error:#}", logs.display());
    }
}
