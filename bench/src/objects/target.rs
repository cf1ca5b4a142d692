//! Who is measured: our cluster by `ika object bench`, Debian's Ceph by `rados bench`. Both write whole objects of one size
//! under new names, and read them at random.

use std::{env, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use telemetry::ProcessStatistics;

use super::{Copies, Load};
use crate::{
    device_writes::{SETTLING_MAX, settle, written_bytes},
    figures::{Figure, Figures},
    object_bench::{Blocks, Report, Way, object_bench},
    options::{peer_processes, peer_variable},
    own_cluster::OwnCluster,
    processor_time,
};

/// Placement groups of each pool.
const PG_NUM: &str = "32";

/// A cluster and its client.
pub(crate) struct Target<'a> {
    /// What tables call it.
    pub name: String,
    /// The OSDs' processes.
    osds: Vec<u32>,
    client: Client<'a>,
}

enum Client<'a> {
    Own(&'a OwnCluster),
    /// `rados` with this configuration.
    Rados {
        config: String,
    },
}

fn pool(copies: Copies) -> &'static str {
    match copies {
        Copies::One => "bench-1",
        Copies::Three => "bench-3",
    }
}

impl<'a> Target<'a> {
    /// Our cluster, with a pool for each number of copies.
    pub fn own(cluster: &'a OwnCluster) -> Result<Self> {
        for (copies, size) in [(Copies::One, "1"), (Copies::Three, "3")] {
            cluster.ika(&["osd", "pool", "create", pool(copies), PG_NUM, "--size", size])?;
        }
        Ok(Self { name: "ika".to_owned(), osds: cluster.processes("osd.")?, client: Client::Own(cluster) })
    }

    /// The cluster of `PEER_CEPH_CONF`, whose OSDs' processes are `PEER_PROCESSES`.
    pub fn peer() -> Result<Self> {
        let config = peer_variable("PEER_CEPH_CONF")?;
        let osds = peer_processes()?;
        ensure!(!osds.is_empty(), "PEER_PROCESSES must name the processes of the peer's OSDs");
        let name = env::var("PEER_NAME").unwrap_or_else(|_| "Ceph".to_owned());
        for (copies, size) in [(Copies::One, "1"), (Copies::Three, "3")] {
            let ceph = |words: &[&str]| run("ceph", &[&["-c", &config], words].concat()).map(drop);
            ceph(&["osd", "pool", "create", pool(copies), PG_NUM, PG_NUM])?;
            ceph(&["osd", "pool", "set", pool(copies), "size", size, "--yes-i-really-mean-it"])?;
            ceph(&["osd", "pool", "application", "enable", pool(copies), "bench"])?;
        }
        Ok(Self { name, osds, client: Client::Rados { config } })
    }

    /// Keeps the load up for so long and waits until what it leaves to be written is written.
    pub fn measure(&self, load: Load, seconds: u32) -> Result<Figures> {
        let written_before = written_bytes(&self.osds)?;
        let osds_before = processor_time::of_processes(&self.osds)?;
        let client_before = processor_time::of_children()?;
        let report = match &self.client {
            Client::Own(cluster) => {
                let blocks = Blocks { way: load.way, bytes: load.bytes, in_flight: load.in_flight };
                object_bench(cluster, pool(load.copies), blocks, seconds)?
            }
            Client::Rados { config } => rados_report(config, load, seconds)?,
        };
        let client = processor_time::of_children()?.saturating_sub(client_before);
        if load.way == Way::Write {
            settle(&self.osds, SETTLING_MAX)?;
        }
        let osds = processor_time::of_processes(&self.osds)?.saturating_sub(osds_before);
        let per_operation = |time: Duration| time.as_secs_f64() * 1e3 / report.operations;
        let mut figures = report
            .figures
            .with(Figure::OsdTime, per_operation(osds))
            .with(Figure::ClientTime, per_operation(client))
            .with(Figure::Memory, number(self.memory_bytes()? >> 20));
        if load.way == Way::Write {
            let written = number(written_bytes(&self.osds)?.saturating_sub(written_before));
            figures = figures.with(Figure::Written, written / (report.operations * number(load.bytes)));
        }
        Ok(figures)
    }

    /// What the OSD with most has in memory.
    pub fn memory_bytes(&self) -> Result<u64> {
        let mut most = 0;
        for id in &self.osds {
            most = most.max(ProcessStatistics::of_process(*id)?.resident_bytes);
        }
        Ok(most)
    }

    /// Removes what the last write has left in the pool.
    pub fn clean(&self, copies: Copies) -> Result<()> {
        match &self.client {
            Client::Own(cluster) => cluster.ika(&["object", "-p", pool(copies), "cleanup"]).map(drop),
            Client::Rados { config } => run("rados", &["-c", config, "-p", pool(copies), "cleanup"]).map(drop),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "figures for humans; 53 bits are more than they read")]
fn number(value: u64) -> f64 {
    value as f64
}

fn rados_report(config: &str, load: Load, seconds: u32) -> Result<Report> {
    let (seconds, in_flight, bytes) = (seconds.to_string(), load.in_flight.to_string(), load.bytes.to_string());
    let begin = ["-c", config, "-p", pool(load.copies), "bench", &seconds];
    let words: &[&str] = if load.way == Way::Write {
        &["write", "-b", &bytes, "-t", &in_flight, "--no-cleanup"]
    } else {
        &["rand", "-t", &in_flight]
    };
    rados_figures(&run("rados", &[&begin[..], words].concat())?)
}

/// `rados bench` ends with lines like `Average IOPS:   1407`; it knows no percentiles.
fn rados_figures(text: &str) -> Result<Report> {
    let find = |label: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(label)?.trim().parse::<f64>().ok());
        value.with_context(|| format!("`rados bench` does not say `{label}`"))
    };
    let operations = find("Total writes made:").or_else(|_| find("Total reads made:"))?;
    let rate = operations / find("Total time run:")?;
    let figures = Figures::default().with(Figure::Rate, rate).with(Figure::Mean, find("Average Latency(s):")? * 1e3);
    Ok(Report { operations, figures })
}

fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let shown = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).output().with_context(|| format!("start {shown}"))?;
    ensure!(output.status.success(), "`{shown}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_rados_bench_are_read() {
        let text = "Total time run:         10.0\nTotal writes made:      14070\nWrite size:             4096\n\
                    Average IOPS:           1407\nAverage Latency(s):     0.0227\n";
        let report = rados_figures(text).unwrap();
        assert_eq!((report.operations, report.figures.of(Figure::Rate)), (14_070.0, 1407.0));
        assert!((report.figures.of(Figure::Mean) - 22.7).abs() < 1e-9);
        assert!(report.figures.of(Figure::P99).is_nan());
        assert!(rados_figures("error connecting").is_err());
    }
}
