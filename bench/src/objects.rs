//! Whole objects written to and read from a cluster of three OSDs, alone or beside Debian's Ceph on the same machine:
//! `./dev bench`.
//!
//! Owns: the loads, their order, the tables. Both clusters are measured with every load in turn, A B A B, so that a
//! machine that is busy for a while slows both; ratios are made within a round. Each cluster is measured with its own
//! program (`ika object bench`, `rados bench`), whose processor time is the client's cost.

mod contract;
mod target;

use std::{collections::BTreeMap, fmt::Write as _, thread, time::Duration};

use anyhow::{Context, Result};

use crate::{
    figures::{Figure, Figures, Spread},
    object_bench::Way,
    options::Options,
    own_cluster::OwnCluster,
};
use contract::Contract;
use target::Target;

/// What is kept in flight, of which size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Load {
    bytes: u64,
    in_flight: u32,
    copies: Copies,
    way: Way,
}

/// How many copies the pool keeps. One copy shows what replication costs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Copies {
    One,
    Three,
}

/// Bytes, operations in flight and copies of each pair of measurements.
const PAIRS: [(u64, u32, Copies); 5] = [
    (4 << 10, 1, Copies::One),
    (4 << 10, 1, Copies::Three),
    (4 << 10, 32, Copies::One),
    (4 << 10, 32, Copies::Three),
    (4 << 20, 16, Copies::Three),
];

/// After the last load: by then nothing is kept for operations in flight, nor waits to be written.
const REST: Duration = Duration::from_secs(15);

impl Load {
    fn name(&self) -> String {
        let size = if self.bytes >= 1 << 20 {
            format!("{} MiB", self.bytes >> 20)
        } else {
            format!("{} KiB", self.bytes >> 10)
        };
        let way = if self.way == Way::Write { "write" } else { "read" };
        let copies = if self.copies == Copies::One { ", one copy" } else { "" };
        format!("{way} {size}, {} in flight{copies}", self.in_flight)
    }
}

/// Figures of all rounds, by load and target.
type Found = BTreeMap<(Load, usize), Vec<Figures>>;

pub(crate) fn run(options: &Options) -> Result<()> {
    let contract = options.contract.then(Contract::read).transpose()?;
    let peer = if options.compare { Some(Target::peer()?) } else { None };
    let cluster = OwnCluster::start()?;
    // As the device files of the peer are.
    let started = if options.compare { Some(cluster.write_devices_once()?) } else { None };
    let measured = Target::own(&cluster).and_then(|own| {
        let targets: Vec<Target<'_>> = std::iter::once(own).chain(peer).collect();
        let found = measure(&targets, options)?;
        let at_rest = memory_at_rest(&targets)?;
        Ok((found, targets.into_iter().map(|target| target.name).collect::<Vec<_>>(), at_rest))
    });
    cluster.end()?;
    let (found, names, at_rest) = measured?;
    if let Some(started) = started {
        println!("From the start of the daemons until the cluster was healthy: {:.1} s.", started.as_secs_f64());
    }
    for (name, bytes) in names.iter().zip(at_rest) {
        println!("Memory of {name}'s largest OSD {} s after the last load: {} MiB.", REST.as_secs(), bytes >> 20);
    }
    print!("{}", tables(&names, &found));
    match contract {
        Some(contract) => contract.check(&ratios(&found)),
        None => Ok(()),
    }
}

fn measure(targets: &[Target<'_>], options: &Options) -> Result<Found> {
    let mut found = Found::new();
    for round in 0..options.rounds {
        for (bytes, in_flight, copies) in PAIRS {
            let write = Load { bytes, in_flight, copies, way: Way::Write };
            if !write.name().contains(&options.only) {
                continue;
            }
            for load in [write, Load { way: Way::Read, ..write }] {
                for (at, target) in targets.iter().enumerate() {
                    let figures = target.measure(load, options.seconds);
                    let figures = figures.with_context(|| format!("{} at {}", load.name(), target.name))?;
                    let rate = figures.of(Figure::Rate);
                    eprintln!("bench: round {round}: {}: {}: {rate:.0}/s", load.name(), target.name);
                    found.entry((load, at)).or_default().push(figures);
                }
            }
            for target in targets {
                target.clean(copies)?;
            }
        }
    }
    Ok(found)
}

/// Bytes that the largest OSD of each has in memory when it has had nothing to do for a while.
#[expect(clippy::disallowed_methods, reason = "it is the time without work that is measured")]
fn memory_at_rest(targets: &[Target<'_>]) -> Result<Vec<u64>> {
    thread::sleep(REST);
    targets.iter().map(Target::memory_bytes).collect()
}

/// Ours divided by the peer's, of each round, for every load that both did.
fn ratios(found: &Found) -> BTreeMap<(String, Figure), Spread> {
    let mut ratios = BTreeMap::new();
    for ((load, at), ours) in found {
        let Some(theirs) = found.get(&(*load, at + 1)) else { continue };
        for figure in Figure::ALL {
            let quotients = ours.iter().zip(theirs).map(|(ours, theirs)| ours.of(figure) / theirs.of(figure));
            if let Some(spread) = Spread::of(quotients.filter(|quotient| quotient.is_finite())) {
                ratios.insert((load.name(), figure), spread);
            }
        }
    }
    ratios
}

fn tables(names: &[String], found: &Found) -> String {
    let mut text = String::new();
    let mut row = |cells: Vec<String>| writeln!(text, "| {} |", cells.join(" | ")).expect("text grows");
    for (at, name) in names.iter().enumerate() {
        let heads = Figure::ALL.map(|figure| figure.title().to_owned());
        row([vec![format!("{name}: median (least–most)")], heads.to_vec()].concat());
        row(vec!["---".to_owned(); Figure::ALL.len() + 1]);
        for ((load, _), figures) in found.iter().filter(|((_, target), _)| *target == at) {
            let cells = Figure::ALL.map(|figure| {
                let spread = Spread::of(figures.iter().map(|figures| figures.of(figure)));
                spread.map_or_else(|| "–".to_owned(), |spread| spread.to_string())
            });
            row([vec![load.name()], cells.to_vec()].concat());
        }
        row(Vec::new());
    }
    let ratios = ratios(found);
    if !ratios.is_empty() {
        row([vec!["ours / theirs".to_owned()], Figure::ALL.map(|figure| figure.title().to_owned()).to_vec()].concat());
        row(vec!["---".to_owned(); Figure::ALL.len() + 1]);
        for load in found.keys().filter(|(_, at)| *at == 0).map(|(load, _)| load.name()) {
            let cells = Figure::ALL
                .map(|figure| ratios.get(&(load.clone(), figure)).map_or_else(|| "–".to_owned(), Spread::to_string));
            row([vec![load], cells.to_vec()].concat());
        }
    }
    text.replace("|  |\n", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_made_within_a_round() {
        let load = Load { bytes: 4096, in_flight: 32, copies: Copies::Three, way: Way::Write };
        let figures = |rate: f64, cpu: f64| Figures::default().with(Figure::Rate, rate).with(Figure::OsdTime, cpu);
        let mut found = Found::new();
        found.insert((load, 0), vec![figures(600.0, 0.1), figures(60.0, 0.1), figures(400.0, 0.2)]);
        found.insert((load, 1), vec![figures(100.0, 0.4), figures(10.0, 0.8), figures(100.0, 0.8)]);
        let text = tables(&["ika".to_owned(), "ceph".to_owned()], &found);
        let last = text.lines().last().unwrap();
        assert!(last.starts_with("| write 4 KiB, 32 in flight | 6.00 (4.00–6.00) |"), "{last}");
        assert!(last.contains("| 0.250 (0.125–0.250) |"), "{last}");
        assert_eq!(text.lines().filter(|line| line.is_empty()).count(), 2, "{text}");
    }
}
