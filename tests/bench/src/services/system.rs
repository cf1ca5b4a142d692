//! An ika or Ceph cluster with the same pools, images, file system and bucket.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use telemetry::clock::boot_clock_now;

use super::{
    DEVICES, files,
    workloads::{BUCKET, CEPH, Kind, LARGE_WRITES},
};
use crate::{
    ceph_cluster::{CephCluster, Daemon, wait_until},
    comparison::{IKA, Sample},
    device_writes::settle,
    figures::number_at,
    fio::Fio,
    own_cluster::OwnCluster,
    processor_time,
    program::output_of,
    s3::{Service, load},
};

const ERASURE_IMAGE_MIB: u32 = 1024;
const LOST_OSD: u32 = DEVICES.count - 1;
/// How long the OSDs get after a workload for the writes that they deferred.
const SETTLING_MAX: Duration = Duration::from_secs(4);

enum Cluster<'a> {
    Own(&'a OwnCluster),
    Ceph(CephCluster),
}

pub(super) struct System<'a> {
    /// Ceph's gateway and MDS, which stop before the cluster.
    daemons: Vec<Daemon>,
    cluster: Cluster<'a>,
    fio: Fio,
    mount_point: PathBuf,
    s3: Option<Service>,
}

impl<'a> System<'a> {
    pub fn own(cluster: &'a OwnCluster) -> Result<Self> {
        Self::new(Cluster::Own(cluster), Fio::own(cluster)?, cluster.folder())
    }

    pub fn ceph(mut cluster: CephCluster) -> Result<Self> {
        cluster.start()?;
        let directory = cluster.directory().to_owned();
        Self::new(Cluster::Ceph(cluster), Fio::ceph(&directory), &directory)
    }

    fn new(cluster: Cluster<'a>, fio: Fio, directory: &Path) -> Result<Self> {
        let system = Self { daemons: Vec::new(), cluster, fio, mount_point: directory.join("mnt"), s3: None };
        for pool in ["rbd", "objects"] {
            system.run(&format!("ceph osd pool create {pool} 32 32"))?;
            system.run(&format!("rbd pool init {pool}"))?;
        }
        Ok(system)
    }

    pub fn create_erasure_image(&self) -> Result<()> {
        self.run(
            "ceph osd erasure-code-profile set bench k=4 m=2 plugin=isa crush-failure-domain=osd stripe_unit=16K",
        )?;
        self.create_erasure_pool("erasure", "rbd")?;
        self.create_image("erasure", &format!("--size {ERASURE_IMAGE_MIB}M --data-pool erasure"))
    }

    pub fn create_replicated_image(&self) -> Result<()> {
        self.create_image("replicated", "--size 512M")
    }

    pub fn name(&self) -> &'static str {
        match self.cluster {
            Cluster::Own(_) => IKA,
            Cluster::Ceph(_) => CEPH,
        }
    }

    /// Runs a `ceph` or `rbd` command. ika has the same grammar.
    fn run(&self, line: &str) -> Result<String> {
        match &self.cluster {
            Cluster::Own(cluster) => cluster.ika(&line.trim_start_matches("ceph ").split(' ').collect::<Vec<_>>()),
            Cluster::Ceph(cluster) => cluster.run(line),
        }
    }

    fn create_erasure_pool(&self, pool: &str, application: &str) -> Result<()> {
        self.run(&format!("ceph osd pool create {pool} 32 32 erasure bench"))?;
        self.run(&format!("ceph osd pool application enable {pool} {application}"))?;
        if let Cluster::Ceph(_) = self.cluster {
            self.run(&format!("ceph osd pool set {pool} allow_ec_overwrites true"))?;
            self.run(&format!("ceph osd pool set {pool} allow_ec_optimizations true"))?;
        }
        Ok(())
    }

    fn create_image(&self, name: &str, options: &str) -> Result<()> {
        self.run(&format!("rbd create rbd/{name} {options}"))?;
        if let Cluster::Ceph(_) = self.cluster {
            // With its cache, Ceph acknowledges writes that are not durable.
            self.run(&format!("rbd config image set rbd/{name} rbd_cache false"))?;
        }
        self.fio.run(&format!("--ioengine=rbd --pool=rbd --rbdname={name} {LARGE_WRITES}")).map(drop)
    }

    fn wait_for_pgs(&self, what: &str, is_reached: impl Fn(bool) -> bool) -> Result<()> {
        wait_until(what, || {
            let status: Value = serde_json::from_str(&self.run("ceph status --format json")?)?;
            let states = status["pgmap"]["pgs_by_state"].as_array().context("the status has no PG states")?;
            let is_clean =
                |state: &Value| state["state_name"].as_str().is_some_and(|name| name.starts_with("active+clean"));
            ensure!(is_reached(states.iter().all(is_clean)), "the PGs are {states:?}");
            Ok(())
        })
    }

    /// Stops an OSD and marks it out. Returns its share of the erasure-coded image, in MiB, per second until all PGs are
    /// clean again. The time includes peering and the delay of PG statistics.
    pub fn rebuild(&mut self) -> Result<f64> {
        self.wait_for_pgs("all PGs are clean", |is_clean| is_clean)?;
        let name = format!("osd.{LOST_OSD}");
        match &mut self.cluster {
            Cluster::Own(cluster) => {
                cluster.ika(&["down", "--only", &name, "--data", &cluster.folder().to_string_lossy()])?;
            }
            Cluster::Ceph(cluster) => cluster.kill(&name),
        }
        self.wait_for_pgs("PGs are degraded", |is_clean| !is_clean)?;
        let begun = boot_clock_now();
        self.run(&format!("ceph osd out {LOST_OSD}"))?;
        self.wait_for_pgs("the OSD is rebuilt", |is_clean| is_clean)?;
        let mib = f64::from(ERASURE_IMAGE_MIB) * 1.5 / f64::from(DEVICES.count);
        Ok(mib / boot_clock_now().since(begun).as_secs_f64())
    }

    /// Creates the replicated image, the file system and the bucket.
    pub fn start_services(&mut self) -> Result<()> {
        self.create_replicated_image()?;
        files::prepare(&self.mount_point)?;
        let mut service = match &self.cluster {
            Cluster::Own(cluster) => {
                cluster.ika(&["fs", "volume", "create", "bench"])?;
                Service::of(cluster)?
            }
            Cluster::Ceph(cluster) => {
                self.create_erasure_pool("default.rgw.buckets.data", "rgw")?;
                let (gateway, service) = cluster.start_gateway()?;
                self.daemons = vec![gateway, cluster.start_file_system()?];
                service
            }
        };
        service.processes.clear();
        load::block_on(load::make_bucket(&service, BUCKET))?;
        self.s3 = Some(service);
        self.wait_for_pgs("all PGs are clean", |is_clean| is_clean)
    }

    pub fn measure(&self, kind: &Kind, seconds: u32) -> Result<Sample> {
        let timed = format!("--time_based --runtime={seconds} --randrepeat=0");
        let sample = match kind {
            Kind::Image { image, job } => {
                self.fio(&format!("--ioengine=rbd --pool=rbd --rbdname={image} {timed} {job}"))
            }
            Kind::Objects { job } => {
                let objects = "--pool=objects --nrfiles=32 --size=128m --file_service_type=random";
                self.fio(&format!("--ioengine=rados --conf={} {objects} {timed} {job}", self.fio.ceph_conf()?))
            }
            Kind::Files(work) => self.mounted(|| self.files(*work)),
            Kind::LargeFile { job } => {
                let file = self.mount_point.join("large");
                self.mounted(|| {
                    self.fio(&format!("--filename={} --size=256m --bs=1m --fallocate=none {job}", file.display()))
                })
            }
            Kind::S3(requests) => requests.measure(self.s3.as_ref().context("no gateway is running")?, seconds),
        }?;
        settle(&self.processes("osd.")?, SETTLING_MAX)?;
        Ok(sample)
    }

    /// The running daemons whose names start with `prefix`.
    fn processes(&self, prefix: &str) -> Result<Vec<u32>> {
        match &self.cluster {
            Cluster::Own(cluster) => cluster.processes(prefix),
            Cluster::Ceph(cluster) => Ok(cluster.processes(prefix)),
        }
    }

    fn fio(&self, job: &str) -> Result<Sample> {
        let daemons = self.processes("")?;
        let (before, report) = (processor_time::of_processes(&daemons)?, self.fio.run(job)?);
        let spent = processor_time::of_processes(&daemons)?.saturating_sub(before);
        let direction = if job.contains("write") { "write" } else { "read" };
        let number = |path: &str| number_at(&report, &format!("/jobs/0/{direction}/{path}"));
        let cpu_us = spent.as_secs_f64() * 1e6 / number("total_ios")?;
        Ok(Sample { rate: number("iops")?, p99_ms: number("clat_ns/percentile/99.000000")? / 1e6, cpu_us })
    }

    /// The time includes an fsync of the root directory, which waits for its buffered metadata.
    fn files(&self, work: files::Work) -> Result<Sample> {
        let begun = boot_clock_now();
        let files::Done { operations, latencies } = work(&self.mount_point)?;
        fs::File::open(&self.mount_point)?.sync_all()?;
        Ok(Sample::of(operations, boot_clock_now().since(begun), latencies))
    }

    /// Each workload gets a new mount, so that none is served from a client's cache.
    fn mounted(&self, work: impl FnOnce() -> Result<Sample>) -> Result<Sample> {
        match &self.cluster {
            Cluster::Own(cluster) => cluster.ika(&["mount", "bench", &self.mount_point.to_string_lossy()]).map(drop),
            Cluster::Ceph(cluster) => cluster.mount(&self.mount_point),
        }?;
        let sample = work();
        output_of(Command::new("umount").arg(&self.mount_point))?;
        sample
    }
}
