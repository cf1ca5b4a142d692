//! Runs fio on ika's C libraries or on Ceph's.

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{
    own_cluster::OwnCluster,
    program::{Packaged, output_of},
};

pub(crate) const FIO: Packaged = Packaged { program: "fio", package: "fio" };

pub(crate) struct Fio {
    /// Selects the cluster and the libraries.
    variables: BTreeMap<String, String>,
    report: PathBuf,
}

impl Fio {
    pub fn own(cluster: &OwnCluster) -> Result<Self> {
        let libraries = env::var("IKA_LIB_DIR").context("IKA_LIB_DIR is not set; run this through ./dev bench")?;
        let variables = cluster.ika(&["compat", "env", "--format", "json", "--lib-dir", &libraries])?;
        let mut variables: BTreeMap<String, String> = serde_json::from_str(&variables)?;
        variables.insert("IKA_NO_LOCAL_SOCKET".to_owned(), "true".to_owned());
        Ok(Self { variables, report: cluster.folder().join("fio.json") })
    }

    /// For the Ceph cluster in this directory.
    pub fn ceph(directory: &Path) -> Self {
        let variables = [("CEPH_CONF".to_owned(), directory.join("ceph.conf").display().to_string())].into();
        Self { variables, report: directory.join("fio.json") }
    }

    /// Takes fio's options with spaces between them, and returns its JSON report.
    pub fn run(&self, job: &str) -> Result<Value> {
        let mut command = Command::new(FIO.program);
        command.args(["--name=bench", "--output-format=json"]).args(job.split(' ')).arg("--output").arg(&self.report);
        if job.contains("--ioengine=rados") {
            let path = self.variables.get("CEPH_CONF").context("`ika compat env` did not print CEPH_CONF")?;
            command.arg(format!("--conf={path}"));
        }
        for name in ["LD_LIBRARY_PATH", "CEPH_KEYRING"] {
            command.env_remove(name);
        }
        // This is Ceph's default. The images turn it off, except in the rows with a cache.
        command.env("CEPH_ARGS", "--rbd_cache=true");
        output_of(command.envs(&self.variables))?;
        let report: Value = serde_json::from_slice(&fs::read(&self.report)?).context("read fio's report")?;
        ensure!(report["jobs"][0]["error"] == 0, "fio failed: {report}");
        Ok(report)
    }
}
