//! A MinIO server on local directories.

use std::{
    net::{Ipv4Addr, TcpStream},
    path::Path,
    process::Command,
};

use anyhow::Result;

use super::workloads::BUCKET;
use crate::{
    ceph_cluster::{Daemon, free_port, new_uuid, wait_until},
    program::Packaged,
    s3::{Service, load},
};

pub(super) const NAME: &str = "MinIO";
pub(super) const PROGRAM: Packaged = Packaged { program: "minio", package: "minio-server (from conda-forge)" };

#[derive(Debug, Clone, Copy)]
pub(super) enum Layout {
    OneDrive,
    /// A 4+2 erasure set on six directories.
    Erasure,
}

/// The server stops when this is dropped.
pub(super) struct Minio {
    pub service: Service,
    _server: Daemon,
}

impl Minio {
    pub fn start(directory: &Path, layout: Layout) -> Result<Self> {
        let (host, secret) = (format!("{}:{}", Ipv4Addr::LOCALHOST, free_port()?), new_uuid()?);
        let mut command = Command::new(PROGRAM.program);
        command.args(["server", "--address", &host]);
        match layout {
            Layout::OneDrive => command.arg(directory),
            Layout::Erasure => command.arg(directory.join("{1...6}")).env("MINIO_STORAGE_CLASS_STANDARD", "EC:2"),
        };
        command.env("MINIO_ROOT_USER", "bench").env("MINIO_ROOT_PASSWORD", &secret);
        // MINIO_CI_CD allows drives on the root file system.
        command.env("MINIO_CI_CD", "1");
        command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
        let server = Daemon::spawn("minio", &mut command)?;
        let service = Service::new(NAME, &format!("http://{host}"), "us-east-1", "bench", &secret)?;
        wait_until("MinIO serves", || {
            TcpStream::connect(&host)?;
            load::block_on(load::make_bucket(&service, BUCKET))
        })?;
        Ok(Self { service, _server: server })
    }
}
