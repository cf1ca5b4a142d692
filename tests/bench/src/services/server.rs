//! `ika server` on one directory, with its defaults, beside MinIO on one drive.

use std::{net::Ipv4Addr, process::Command};

use anyhow::{Context, Result};
use nix::sys::signal::Signal;

use super::{
    minio::{self, Layout, Minio},
    workloads::{BUCKET, Kind, S3_WORKLOADS},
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
    if !S3_WORKLOADS.iter().any(|(goal, _)| name(goal.name).contains(&options.only)) {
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
    let mut rows: Vec<Row> = S3_WORKLOADS.iter().map(|(goal, _)| Row::new(name(goal.name), &targets)).collect();
    let mut services: Vec<&Service> =
        [&service].into_iter().chain(minio.as_ref().map(|minio| &minio.service)).collect();
    for _ in 0..options.rounds {
        // Deferred work of one system can slow the next, so the order alternates.
        services.reverse();
        for ((goal, kind), row) in S3_WORKLOADS.iter().zip(&mut rows) {
            let Kind::S3(requests) = kind else { continue };
            for service in &services {
                let sample = requests.measure(service, options.seconds);
                row.add(&service.name, sample.with_context(|| format!("{} on {}", name(goal.name), service.name))?);
            }
        }
    }
    Ok(rows)
}
