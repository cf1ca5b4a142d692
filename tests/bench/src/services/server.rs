//! `ika server` on one directory, with its defaults, beside MinIO on one drive.

use std::{net::Ipv4Addr, process::Command};

use anyhow::Result;
use nix::sys::signal::Signal;

use super::{
    minio::{self, Layout, Minio},
    workloads::{self, BUCKET, S3_WORKLOADS},
};
use crate::{
    ceph_cluster::{Daemon, free_port, new_uuid, wait_until},
    comparison::{IKA, Row},
    options::Options,
    own_cluster::{measured_program, program_directory},
    s3::{Service, load},
};

const TARGET: f64 = 1.0;

pub(super) fn measure(options: &Options) -> Result<Vec<Row>> {
    let name = |workload: &str| workload.replacen("S3", "One server", 1);
    let selected = workloads::select_by(S3_WORKLOADS, |workload| name(workload).contains(&options.only));
    if selected.is_empty() {
        return Ok(Vec::new());
    }
    let directory = tempfile::Builder::new().prefix("bench-").tempdir_in(program_directory()?)?;
    let (port, secret) = (free_port()?, new_uuid()?);
    let mut command = Command::new(measured_program()?);
    command.arg("server").arg(directory.path().join("ika")).arg(format!("--listen={}", Ipv4Addr::LOCALHOST));
    command.args([format!("--s3-port={port}"), format!("--dashboard-port={}", free_port()?)]);
    command.env("IKA_ROOT_USER", "bench").env("IKA_ROOT_PASSWORD", &secret);
    let _server = Daemon::spawn_stopped_by(Signal::SIGTERM, "ika server", &mut command)?;
    let service = Service::new(IKA, &format!("http://{}:{port}", Ipv4Addr::LOCALHOST), "us-east-1", "bench", &secret)?;
    wait_until("ika serves", || load::block_on(load::make_bucket(&service, BUCKET)))?;
    let minio = options.compare.then(|| Minio::start(&directory.path().join("minio"), Layout::OneDrive)).transpose()?;

    let targets = [(minio::NAME, Some(TARGET))];
    let mut rows: Vec<Row> = selected.iter().map(|(goal, _)| Row::new(name(goal.name), &targets)).collect();
    let mut services: Vec<&Service> =
        [&service].into_iter().chain(minio.as_ref().map(|minio| &minio.service)).collect();
    for _ in 0..options.rounds {
        workloads::measure_s3_round(&selected, &mut rows, &mut services, options.seconds)?;
    }
    Ok(rows)
}
