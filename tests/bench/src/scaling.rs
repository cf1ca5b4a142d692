//! `ika-bench scaling`: one system for each value of a parameter, and the JSON and the plot of their results.
//!
//! All pools are in one cluster, and each is measured once per round.

use std::{ops::Range, rc::Rc, time::Duration};

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use serde_json::{Map, Value, json};

use crate::{
    device::settle,
    figures::{Figure, Spread},
    objects::{WITH_DATA_MAX, fill, in_pool},
    options::Options,
    own_cluster::{Devices, OwnCluster, Transport},
    plot::{Line, LinePanel, Tick, draw_lines},
    report::{Report, Row, write_outputs},
    suite,
    system::System,
    workloads::SCALING,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Along {
    Depth,
    Osds,
    Growth,
}

#[derive(Parser)]
struct Arguments {
    parameter: Along,
}

/// Where the depth is not what is varied.
const IN_FLIGHT: u32 = 32;
/// The size of a pool that has as many OSDs.
const COPIES: usize = 3;
const OSDS_MAX: u32 = 8;
/// How long the database of an OSD may go on compacting millions of new objects.
const FILLED_SETTLING_MAX: Duration = Duration::from_secs(120);

impl Along {
    pub fn of(options: &Options) -> Result<Self> {
        let along = options.parse_arguments::<Arguments>()?.parameter;
        let has_growth_options = !options.objects.is_empty() || options.data.is_some();
        ensure!(along == Self::Growth || !has_growth_options, "--objects and --data apply only to `growth`");
        ensure!(options.objects.is_sorted_by(|few, more| few < more), "invalid --objects: expected ascending counts");
        ensure!(options.objects.len() <= OSDS_MAX as usize, "invalid --objects: expected at most {OSDS_MAX} counts");
        Ok(along)
    }

    fn points(self, options: &Options) -> Vec<u32> {
        match self {
            Self::Depth => (0..8).map(|power| 1 << power).collect(),
            Self::Osds => (1..=OSDS_MAX).collect(),
            Self::Growth if options.objects.is_empty() => vec![10_000, 100_000, 1_000_000],
            Self::Growth => options.objects.clone(),
        }
    }

    /// The pool and the queue depth of a point.
    pub fn load(self, point: u32) -> (String, u32) {
        match self {
            Self::Depth => ("depth".to_owned(), point),
            Self::Osds => (format!("osds-{point}"), IN_FLIGHT),
            Self::Growth => (format!("objects-{point}"), IN_FLIGHT),
        }
    }

    /// What its numbers count, the same as a JSON key, and where the objects are.
    fn describe(self) -> (&'static str, &'static str, String) {
        match self {
            Self::Depth => ("operations in flight", "in_flight", format!("The pool has size {COPIES} on three OSDs.")),
            Self::Osds => {
                ("OSDs in the pool", "osds", format!("{IN_FLIGHT} in flight; one replica per OSD, up to {COPIES}."))
            }
            Self::Growth => {
                let any = format!("To any: existing objects. Of any: the first {}", words_of(WITH_DATA_MAX));
                ("objects in the pool", "objects", format!("{any}. {IN_FLIGHT} in flight, on one OSD."))
            }
        }
    }
}

/// `10 thousand`, `1 million`, or the digits.
fn words_of(value: u32) -> String {
    match value {
        1_000_000.. if value.is_multiple_of(1_000_000) => format!("{} million", value / 1_000_000),
        10_000.. if value.is_multiple_of(1000) => format!("{} thousand", value / 1000),
        _ => value.to_string(),
    }
}

pub(crate) fn setup(options: &Options) -> Result<Vec<System>> {
    let along = Along::of(options)?;
    let points = along.points(options);
    let devices = match along {
        // From 4 GiB on journals have their full size.
        Along::Depth => Devices::of_gib(3, 4),
        Along::Osds => Devices::of_gib(OSDS_MAX, 3),
        // A million objects with data take 4 GiB.
        Along::Growth => Devices::of_gib(u32::try_from(points.len())?.max(3), 7),
    };
    let cluster = Rc::new(OwnCluster::start_with(devices, options.data.as_deref(), Transport::Tcp, &[])?);
    for (index, point) in (0..).zip(points.iter().copied()) {
        let pool = along.load(point).0;
        // An OSD of its own holds as many objects as each of three does in a pool of size 3.
        let osds = match along {
            Along::Depth => 0..3,
            Along::Osds => 0..point,
            Along::Growth => index..index + 1,
        };
        if !cluster.has_pool(&pool)? {
            make_pool(&cluster, &pool, osds)?;
        }
        if along == Along::Growth {
            in_pool(&cluster, &pool, async |pool| fill(pool, point).await)?;
        }
    }
    settle(&cluster.processes("osd.")?, FILLED_SETTLING_MAX)?;
    Ok(points.into_iter().map(|point| System::of(&words_of(point), &cluster, point)).collect())
}

/// A pool on these OSDs alone, which for that have a root of their own in the CRUSH hierarchy.
fn make_pool(cluster: &OwnCluster, name: &str, osds: Range<u32>) -> Result<()> {
    let copies = osds.len().min(COPIES).to_string();
    cluster.ika(&["osd", "crush", "add-bucket", name, "root"])?;
    for osd in osds {
        // On one machine `ika up` gives each OSD a host.
        cluster.ika(&["osd", "crush", "link", &format!("host{osd}"), &format!("root={name}")])?;
    }
    cluster.ika(&["osd", "crush", "rule", "create-replicated", name, name, "host"])?;
    cluster.ika(&["osd", "pool", "create", name, "32", "--size", &copies, "--rule", name])?;
    Ok(())
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let along = Along::of(options)?;
    let Some(report) = suite::run(&[SCALING], options)? else { return Ok(()) };
    let (axis, _, place) = along.describe();
    suite::print(options, &format!("A system is a number of {axis}. {place}"));
    write_outputs(options, &to_json(along, options, &report), &plot(along, options, &report))
}

const WORK: &str = "New objects of 4 KiB are written, then read at random.";

fn spread(row: &Row, point: usize, figure: Figure) -> Spread {
    figure.spread(&row.systems[point].1).expect("there is a round, and each has these figures")
}

fn to_json(along: Along, options: &Options, report: &Report) -> Value {
    let (_, key, place) = along.describe();
    let scaled = |spread: Spread, factor: f64| json!({ "median": spread.median * factor, "least": spread.least * factor, "most": spread.most * factor });
    let point = |(at, value): (usize, u32)| {
        let load = |row: &Row| {
            let share = row.ratio(&row.systems[at].0).and_then(|ratios| Figure::RATE.spread(&ratios));
            let figures = json!({
                "ops_per_second": scaled(spread(row, at, Figure::RATE), 1.0),
                "percent_of_first": share.map(|share| scaled(share, 100.0)),
                "p99_ms": scaled(spread(row, at, Figure::P99), 1.0),
            });
            (row.name.clone(), figures)
        };
        json!({ key: value, "loads": report.rows.iter().map(load).collect::<Map<_, _>>() })
    };
    let rows: Vec<Value> = along.points(options).into_iter().enumerate().map(point).collect();
    json!({ "measured": format!("{WORK} {place}"), "seconds": options.seconds(), "rounds": options.rounds(), "rows": rows })
}

fn plot(along: Along, options: &Options, report: &Report) -> String {
    let (axis, _, place) = along.describe();
    let points = along.points(options);
    let position = |value: u32| if along == Along::Osds { value.into() } else { f64::from(value).log2() };
    let (first, last) = (position(points[0]), position(points[points.len() - 1]));
    let tick = |value: &u32| Tick {
        place: if first < last { (position(*value) - first) / (last - first) } else { 0.5 },
        label: words_of(*value),
    };
    let panel = |what: &str, figure| {
        let line = |row: &Row| Line {
            name: row.name.clone(),
            spreads: (0..points.len()).map(|at| spread(row, at, figure)).collect(),
        };
        LinePanel { title: format!("{what}, by {axis}"), lines: report.rows.iter().map(line).collect() }
    };
    let panels = [panel("operations per second", Figure::RATE), panel("p99 latency in ms", Figure::P99)];
    let extent =
        format!("Medians of {} rounds of {} s, with minimum and maximum.", options.rounds(), options.seconds());
    draw_lines(&panels, &points.iter().map(tick).collect::<Vec<_>>(), &[format!("{WORK} {extent}"), place])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{figures::Figures, options::parse};

    #[test]
    fn invalid_parameters_and_counts_are_refused() {
        let along = |line| parse(&format!("scaling {line}")).and_then(|options| Along::of(&options));
        for line in ["", "height", "depth --objects 10", "growth --objects 20,10", "growth --objects 1,2,3,4,5,6,7,8,9"]
        {
            assert!(along(line).is_err(), "{line}");
        }
        assert_eq!(along("growth --objects 1,2,3,4,5,6,7,8").unwrap(), Along::Growth);
    }

    #[test]
    fn shares_are_made_within_a_round_and_the_plot_has_every_point() {
        let options = parse("scaling growth --objects 10000,1000000").unwrap();
        let mut report = Report::default();
        // The machine was slow in the second round.
        for (point, rates) in [("few", [1000.0, 100.0, 1000.0]), ("many", [900.0, 90.0, 750.0])] {
            for rate in rates {
                report.add("writes", &[], point, Figures::counted(1.0, rate).with(Figure::P99, 1.0));
            }
        }
        let last = &to_json(Along::Growth, &options, &report)["rows"][1];
        assert_eq!(last["objects"], 1_000_000);
        assert_eq!(last["loads"]["writes"]["ops_per_second"]["median"], 750.0);
        assert_eq!(last["loads"]["writes"]["percent_of_first"], json!({ "median": 90.0, "least": 75.0, "most": 90.0 }));
        let plot = plot(Along::Growth, &options, &report);
        assert!(plot.contains("3 rounds of 5 s") && plot.contains("1 million") && !plot.contains("NaN"), "{plot}");
        assert_eq!((plot.matches("<polyline").count(), plot.matches("<circle").count()), (2, 4), "{plot}");
    }
}
