//! What was measured, as a table, as JSON and as a plot: the medians of all rounds, with minimum and maximum.

use serde_json::{Map, Value, json};

use super::{Along, COPIES, IN_FLIGHT, OSDS, Options, Point, many_objects::WITH_DATA_MAX};
use crate::{
    figures::{Figure, Spread},
    plot::{Line, LinePanel, Tick, draw_lines},
};

impl Along {
    /// What its numbers count.
    pub fn axis(self) -> &'static str {
        match self {
            Self::Depth => "operations in flight",
            Self::Osds => "OSDs in the pool",
            Self::Growth => "objects in the pool",
        }
    }

    /// The same in JSON.
    fn key(self) -> &'static str {
        match self {
            Self::Depth => "in_flight",
            Self::Osds => "osds",
            Self::Growth => "objects",
        }
    }

    /// What was measured, and where.
    fn remarks(self) -> [String; 2] {
        let new = "New objects of 4 KiB are written, then read at random";
        match self {
            Self::Depth => [format!("{new}."), format!("The pool has size {COPIES} and spans three OSDs.")],
            Self::Osds => [
                format!("{new}, {IN_FLIGHT} in flight."),
                format!(
                    "{} OSDs run; each pool spans the given number, with one replica per OSD, up to {COPIES}.",
                    OSDS.len()
                ),
            ],
            Self::Growth => [
                format!(
                    "{new}. To any: existing objects. Of any: the first {} objects, which hold data.",
                    words_of(WITH_DATA_MAX)
                ),
                format!("{IN_FLIGHT} in flight. Each pool has one replica, on its own OSD."),
            ],
        }
    }

    /// Where a number stands on its axis; only differences count.
    fn place(self, value: u32) -> f64 {
        match self {
            Self::Osds => value.into(),
            Self::Depth | Self::Growth => f64::from(value).log2(),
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

/// Everything that is said of a run.
pub(super) struct Report<'o> {
    options: &'o Options,
    rows: Vec<Row>,
}

struct Row {
    value: u32,
    loads: Vec<Found>,
}

/// Of all rounds.
struct Found {
    load: &'static str,
    /// Operations per second.
    rate: Spread,
    /// The same in hundredths of the first row's, each within its round.
    share: Spread,
    /// Milliseconds.
    p99: Spread,
}

impl Found {
    /// Of the load at this place of each round.
    fn of(point: &Point, first: &Point, at: usize) -> Self {
        let all =
            |point: &Point, figure| -> Vec<f64> { point.rounds.iter().map(|round| round[at].1.of(figure)).collect() };
        let spread = |values: Vec<f64>| Spread::of(values.into_iter()).expect("there is a round, and each has figures");
        let (rates, firsts) = (all(point, Figure::Rate), all(first, Figure::Rate));
        let shares = rates.iter().zip(firsts).map(|(rate, first)| rate / first * 100.0).collect();
        let (rate, share, p99) = (spread(rates), spread(shares), spread(all(point, Figure::P99)));
        Self { load: point.rounds[0][at].0, rate, share, p99 }
    }

    fn json(&self) -> Value {
        let json = |spread: Spread| json!({ "median": spread.median, "least": spread.least, "most": spread.most });
        json!({ "ops_per_second": json(self.rate), "percent_of_first": json(self.share), "p99_ms": json(self.p99) })
    }
}

impl<'o> Report<'o> {
    /// Of at least one number, measured in at least one round.
    pub fn of(options: &'o Options, points: &[Point]) -> Self {
        let row = |point: &Point| {
            let loads = (0..point.rounds[0].len()).map(|at| Found::of(point, &points[0], at)).collect();
            Row { value: point.value, loads }
        };
        Self { options, rows: points.iter().map(row).collect() }
    }

    pub fn table(&self) -> String {
        let mut text = format!(
            "{}\n\n| {} | load | per second | % of the first | p99 ms |\n| ---: | --- | ---: | ---: | ---: |\n",
            self.remarks().join("\n"),
            self.options.along.axis()
        );
        // Load by load, so that what changes stands below each other.
        for at in 0..self.rows[0].loads.len() {
            for Row { value, loads } in &self.rows {
                let Found { load, rate, share, p99 } = &loads[at];
                text += &format!("| {} | {load} | {rate} | {share} | {p99} |\n", words_of(*value));
            }
        }
        text
    }

    pub fn json(&self) -> Value {
        let Options { along, seconds, rounds, .. } = self.options;
        let row = |row: &Row| {
            let loads: Map<String, Value> =
                row.loads.iter().map(|found| (found.load.to_owned(), found.json())).collect();
            json!({ along.key(): row.value, "loads": loads })
        };
        let rows: Vec<Value> = self.rows.iter().map(row).collect();
        json!({ "measured": along.remarks().join(" "), "seconds": seconds, "rounds": rounds, "rows": rows })
    }

    pub fn plot(&self) -> String {
        let along = self.options.along;
        let places: Vec<f64> = self.rows.iter().map(|row| along.place(row.value)).collect();
        let (first, last) = (places[0], places[places.len() - 1]);
        let tick = |(row, place): (&Row, &f64)| Tick {
            place: if first < last { (place - first) / (last - first) } else { 0.5 },
            label: words_of(row.value),
        };
        let ticks: Vec<Tick> = self.rows.iter().zip(&places).map(tick).collect();
        let panel = |what: &str, figure: fn(&Found) -> Spread| {
            let line = |(at, found): (usize, &Found)| Line {
                name: found.load,
                spreads: self.rows.iter().map(|row| figure(&row.loads[at])).collect(),
            };
            let lines = self.rows[0].loads.iter().enumerate().map(line).collect();
            LinePanel { title: format!("{what}, by {}", along.axis()), lines }
        };
        let panels =
            [panel("operations per second", |found| found.rate), panel("p99 latency in ms", |found| found.p99)];
        draw_lines(&panels, &ticks, &self.remarks())
    }

    fn remarks(&self) -> [String; 2] {
        let Options { along, seconds, rounds, .. } = self.options;
        let [what, place] = along.remarks();
        let extent = match rounds {
            1 => format!("One round of {seconds} s for each."),
            _ => format!("Medians of {rounds} rounds of {seconds} s, with minimum and maximum."),
        };
        [what, format!("{place} {extent}")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Figures;

    fn points(values: &[(u32, [f64; 3])]) -> Vec<Point> {
        let figures = |rate: f64| Figures::default().with(Figure::Rate, rate).with(Figure::P99, 1e3 / rate);
        let round = |rate: &f64| vec![("writes", figures(*rate)), ("reads", figures(*rate * 4.0))];
        values.iter().map(|(value, rates)| Point { value: *value, rounds: rates.iter().map(round).collect() }).collect()
    }

    #[test]
    fn shares_are_made_within_a_round() {
        let options = Options::parse(&["growth"]).unwrap();
        // The machine was slow in the second round, and that is nobody's loss.
        let points = points(&[(10_000, [1000.0, 100.0, 1000.0]), (1_000_000, [900.0, 90.0, 800.0])]);
        let report = Report::of(&options, &points);
        let table = report.table();
        let writes = table.lines().find(|line| line.starts_with("| 1 million | writes |")).unwrap();
        assert!(writes.contains("| 800 (90–900) | 90.0 (80.0–90.0) | "), "{writes}");
        assert_eq!(report.json()["rows"][1]["loads"]["reads"]["ops_per_second"]["median"], 3200.0);
        assert_eq!(report.json()["rows"][1]["objects"], 1_000_000);
    }

    #[test]
    fn a_plot_has_every_number_and_says_what_was_measured() {
        let options = Options::parse(&["osds"]).unwrap();
        for values in [&[(1, [5.0; 3]), (2, [7.0; 3]), (8, [9.0; 3])][..], &[(4, [5.0; 3])]] {
            let plot = Report::of(&options, &points(values)).plot();
            assert!(plot.contains("8 OSDs run") && plot.contains("3 rounds of 5 s"), "{plot}");
            assert_eq!(plot.matches("<polyline").count(), 4, "{plot}");
            assert_eq!(plot.matches("<circle").count(), 4 * values.len(), "{plot}");
            assert!(!plot.contains("NaN") && !plot.contains("inf"), "{plot}");
        }
    }
}
