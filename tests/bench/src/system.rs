//! One side of a comparison: a cluster of ika or Ceph, an S3 server, or a directory.

use std::{
    cell::{Cell, OnceCell, RefCell},
    path::PathBuf,
    process::Child,
    rc::Rc,
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;
use telemetry::{ProcessStatistics, clock::boot_clock_now};
use tempfile::TempDir;

use crate::{
    ceph_cluster::{CephCluster, Daemon, wait_until},
    device::{SETTLING_MAX, settle, written_bytes},
    disk::Disk,
    figures::{Figure, Figures, number, number_at},
    files::Mount,
    fio::Fio,
    idle::busiest_thread,
    link::Link,
    own_cluster::{OwnCluster, processes_in},
    processor_time,
    s3::Service,
    workloads::CEPH,
};

pub(crate) enum Kind {
    Cluster(Rc<OwnCluster>),
    Ceph(RefCell<CephCluster>),
    /// `ika server`, whose directory lists its daemons.
    Server,
    /// These processes, if any are known, do its work.
    Other(Vec<u32>),
}

/// The fields are dropped in this order, so that nothing outlives what it runs on.
pub(crate) struct System {
    pub name: String,
    /// The value of the parameter in which the systems of a suite differ, such as the queue depth.
    pub point: u32,
    /// Where it stores its data; empty for a foreign service.
    pub directory: PathBuf,
    /// How many objects the last write has left for the next read.
    pub stored: Cell<u32>,
    pub service: OnceCell<Service>,
    pub mount: Option<Mount>,
    #[expect(dead_code, reason = "it runs until it is dropped")]
    pub daemon: Option<Daemon>,
    pub kind: Kind,
    /// The cluster or the temporary directory that contains `directory`.
    pub host: Option<Rc<OwnCluster>>,
    #[expect(dead_code, reason = "it exists until it is dropped")]
    pub scratch: Option<Rc<TempDir>>,
    #[expect(dead_code, reason = "it exists until it is dropped")]
    pub link: Option<Rc<Link>>,
    /// The model that holds `directory`.
    pub disk: Option<Disk>,
}

impl System {
    pub fn new(name: &str, kind: Kind, directory: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            point: 1,
            directory,
            stored: Cell::new(0),
            service: OnceCell::new(),
            mount: None,
            daemon: None,
            kind,
            host: None,
            scratch: None,
            link: None,
            disk: None,
        }
    }

    pub fn of(name: &str, cluster: &Rc<OwnCluster>, point: u32) -> Self {
        Self { point, ..Self::new(name, Kind::Cluster(Rc::clone(cluster)), cluster.folder().to_owned()) }
    }

    /// A Ceph cluster in the directory of `host`, which also removes it.
    pub fn ceph(host: &Rc<OwnCluster>, cluster: CephCluster) -> Self {
        let directory = cluster.directory().to_owned();
        Self { host: Some(Rc::clone(host)), ..Self::new(CEPH, Kind::Ceph(RefCell::new(cluster)), directory) }
    }

    pub fn is_cluster(&self) -> bool {
        matches!(self.kind, Kind::Cluster(_) | Kind::Ceph(_))
    }

    pub fn is_ceph(&self) -> bool {
        matches!(self.kind, Kind::Ceph(_))
    }

    /// Records that the objects up to this number are being written, and returns the number.
    pub fn note_stored(&self, number: u32) -> u32 {
        self.stored.set(number + 1);
        number
    }

    pub fn mount_process(&self) -> Option<u32> {
        self.mount.as_ref()?.process.as_ref().map(Child::id)
    }

    pub fn cluster(&self) -> Result<&OwnCluster> {
        let Kind::Cluster(cluster) = &self.kind else { bail!("{} is not a cluster of ika", self.name) };
        Ok(cluster)
    }

    /// Runs a command of `ceph`, `rados` or `rbd`, given with single spaces. ika has the same grammar.
    pub fn run(&self, line: &str) -> Result<String> {
        if let Kind::Ceph(cluster) = &self.kind {
            return cluster.borrow().run(line);
        }
        let line = line.trim_start_matches("ceph ").replacen("rados ", "object ", 1);
        self.cluster()?.ika(&line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a command that only Ceph needs.
    pub fn adapt_ceph(&self, line: &str) -> Result<()> {
        if self.is_ceph() { self.run(line).map(drop) } else { Ok(()) }
    }

    /// Creates a pool of 32 PGs. `kind` is empty or such as ` erasure PROFILE`.
    pub fn create_pool(&self, pool: &str, kind: &str, application: &str) -> Result<()> {
        self.run(&format!("ceph osd pool create {pool} 32 32{kind}"))?;
        self.run(&format!("ceph osd pool application enable {pool} {application}"))?;
        if self.is_ceph() && kind.contains("erasure") {
            // Otherwise the pool is append-only.
            self.run(&format!("ceph osd pool set {pool} allow_ec_overwrites true"))?;
            if let Err(error) = self.run(&format!("ceph osd pool set {pool} allow_ec_optimizations true")) {
                eprintln!("bench: {pool} lacks the faster erasure coding of Ceph 20: {error:#}");
            }
        }
        Ok(())
    }

    /// Waits until all PGs are clean, or with `false` until some are not. A remapped PG still has to move, so it does
    /// not count as clean.
    pub fn wait_for_pgs(&self, are_clean: bool) -> Result<()> {
        wait_until(if are_clean { "all PGs are clean" } else { "PGs are degraded" }, || {
            let status: Value = serde_json::from_str(&self.run("ceph status --format json")?)?;
            let states = status["pgmap"]["pgs_by_state"].as_array().context("the status has no PG states")?;
            let is_clean = |state: &Value| {
                state["state_name"]
                    .as_str()
                    .is_some_and(|name| name.starts_with("active+clean") && !name.contains("remapped"))
            };
            ensure!(states.iter().all(is_clean) == are_clean, "the PGs are {states:?}");
            Ok(())
        })
    }

    /// Stops an OSD and marks it out. Returns the time until all PGs are clean again, which includes peering and the
    /// delay of PG statistics.
    pub fn rebuild(&self, osd: u32) -> Result<Duration> {
        self.wait_for_pgs(true)?;
        let name = format!("osd.{osd}");
        match &self.kind {
            Kind::Ceph(cluster) => cluster.borrow_mut().kill(&name),
            _ => drop(self.cluster()?.ika(&["down", "--only", &name, "--data", &self.directory.to_string_lossy()])?),
        }
        self.wait_for_pgs(false)?;
        let begun = boot_clock_now();
        self.run(&format!("ceph osd out {osd}"))?;
        self.wait_for_pgs(true).map(|()| boot_clock_now().since(begun))
    }

    /// Undoes [`Self::rebuild`], and waits until the OSDs are idle again.
    pub fn bring_back(&self, osd: u32) -> Result<()> {
        // While the OSD is in but down, its PGs stay remapped, so the second wait cannot end on old statistics.
        self.run(&format!("ceph osd in {osd}"))?;
        self.wait_for_pgs(false)?;
        match &self.kind {
            Kind::Ceph(cluster) => cluster.borrow_mut().start_osd(osd)?,
            _ => self.cluster()?.resume()?,
        }
        self.wait_for_pgs(true)?;
        self.settle()
    }

    /// The S3 service with its bucket. Ceph's gateway starts on first use, so that it disturbs no earlier workload.
    pub fn s3(&self) -> Result<&Service> {
        if let Some(service) = self.service.get() {
            return Ok(service);
        }
        let service = match &self.kind {
            Kind::Ceph(cluster) => cluster.borrow_mut().start_gateway()?,
            _ => Service::of(self.cluster()?)?,
        };
        service.make_bucket()?;
        Ok(self.service.get_or_init(|| service))
    }

    /// Runs fio with options that have spaces between them. A job that contains `write` counts its writes.
    pub fn fio(&self, job: &str) -> Result<Figures> {
        let fio = if self.is_ceph() { Fio::ceph(&self.directory) } else { Fio::own(self.cluster()?)? };
        let is_write = job.contains("write");
        self.with_costs(is_write, 0, || {
            let report = fio.run(job)?;
            let direction = if is_write { "write" } else { "read" };
            let number = |path: &str| number_at(&report, &format!("/jobs/0/{direction}/{path}"));
            let figures = Figures::counted(number("total_ios")?, number("iops")?);
            let has_windows = job.contains("--iopsavgtime") && number("iops_samples")? > 0.0;
            let figures = figures.with(Figure::SLOWEST, if has_windows { number("iops_min")? } else { f64::NAN });
            Ok(figures.with(Figure::P99, number("clat_ns/percentile/99.000000")? / 1e6))
        })
    }

    /// The running daemons whose names start with `prefix`.
    pub fn processes(&self, prefix: &str) -> Result<Vec<u32>> {
        match &self.kind {
            Kind::Cluster(_) | Kind::Server => processes_in(&self.directory, prefix),
            Kind::Ceph(cluster) => Ok(cluster.borrow().processes(prefix)),
            Kind::Other(processes) => Ok(if prefix.is_empty() { processes.clone() } else { Vec::new() }),
        }
    }

    /// Waits until the OSDs have written what they had deferred.
    pub fn settle(&self) -> Result<()> {
        match &self.kind {
            Kind::Cluster(cluster) => cluster.settle(),
            Kind::Other(_) => Ok(()),
            _ => settle(&self.processes("osd.")?, SETTLING_MAX),
        }
    }

    /// Adds what the work costs the client, which is this process with its children, and the daemons. The cost of a
    /// write includes its deferred work. `bytes` is the size of an operation, or 0 if that varies.
    pub fn with_costs(&self, is_write: bool, bytes: u64, work: impl FnOnce() -> Result<Figures>) -> Result<Figures> {
        let (osds, daemons) = (self.processes("osd.")?, self.processes("")?);
        let client = || anyhow::Ok(processor_time::of_children()? + ProcessStatistics::own()?.cpu_time());
        let (osds_before, daemons_before) =
            (processor_time::of_processes(&osds)?, processor_time::of_processes(&daemons)?);
        let (written_before, client_before) = (written_bytes(&osds)?, client()?);
        let counters = || self.disk.as_ref().map(Disk::counters).transpose();
        let (busiest, counters_before) = (busiest_thread(&daemons)?, counters()?);
        let busiest_of_osds = osds.chunks(1).map(busiest_thread).collect::<Result<Vec<_>>>()?;
        let mut figures = work()?;
        let operations = figures.operations;
        let each = |after: Duration, before| after.saturating_sub(before).as_secs_f64() * 1e6 / operations;
        figures = figures.with(Figure::CLIENT_TIME, each(client()?, client_before));
        if is_write {
            self.settle()?;
            let written = number(written_bytes(&osds)?.saturating_sub(written_before));
            let share = if osds.is_empty() { f64::NAN } else { written / operations / number(bytes) };
            figures = figures.with(Figure::WRITTEN, share);
        }
        if let Some((first, last)) = counters_before.zip(counters()?) {
            figures = figures
                .with(Figure::FLUSHES, number(last.flushes - first.flushes) / operations)
                .with(Figure::SEEKS, number(last.seeks - first.seeks) / operations)
                .with(Figure::DISK_TIME, (last.busy_seconds - first.busy_seconds) * 1e3 / operations);
        }
        if !daemons.is_empty() {
            figures = figures.with(Figure::BUSIEST_THREAD, each(busiest()?, Duration::ZERO));
        }
        let server =
            if daemons.is_empty() { f64::NAN } else { each(processor_time::of_processes(&daemons)?, daemons_before) };
        let osd = if osds.is_empty() { f64::NAN } else { each(processor_time::of_processes(&osds)?, osds_before) };
        let osd_threads = busiest_of_osds.into_iter().map(|used| used()).sum::<Result<Duration>>()?;
        Ok(if bytes == 0 { figures } else { figures.with_throughput(bytes) }
            .with(Figure::SERVER_TIME, server)
            .with(Figure::OSD_TIME, osd)
            .with(Figure::OSD_THREAD_SHARE, each(osd_threads, Duration::ZERO) / osd * 100.0)
            .with(Figure::OTHERS_TIME, (server - osd).abs())
            .with(Figure::MEMORY, largest_mib(&osds, |process| process.resident_bytes)?))
    }
}

/// Adds [`Figure::SERVER_MEMORY`] of these processes during the work, from ten samples a second.
pub(crate) fn with_peak_memory(processes: &[u32], work: impl FnOnce() -> Result<Figures>) -> Result<Figures> {
    let kibibytes =
        |id: &u32| anyhow::Ok(tests_daemons::anonymous_bytes((*id).into()).context("a daemon has ended")? >> 10);
    thread::scope(|scope| {
        let (running, ended) = mpsc::sync_channel::<()>(0);
        let sampler = scope.spawn(move || {
            let mut peak = 0;
            loop {
                peak = processes.iter().map(kibibytes).sum::<Result<u64>>()?.max(peak);
                if ended.recv_timeout(Duration::from_millis(100)) != Err(mpsc::RecvTimeoutError::Timeout) {
                    return anyhow::Ok(peak);
                }
            }
        });
        let figures = work()?;
        drop(running);
        let peak = sampler.join().map_err(|_| anyhow!("the sampling of memory panicked"))??;
        Ok(figures.with(Figure::SERVER_MEMORY, number(peak >> 10)))
    })
}

/// The most memory that one of the processes has; not a number if there are none.
pub(crate) fn largest_mib(processes: &[u32], bytes: fn(ProcessStatistics) -> u64) -> Result<f64> {
    let mib = |id: &u32| anyhow::Ok(number(bytes(ProcessStatistics::of_process(*id)?) >> 20));
    processes.iter().try_fold(f64::NAN, |most, id| Ok(mib(id)?.max(most)))
}
