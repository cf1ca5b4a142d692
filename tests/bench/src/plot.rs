//! Plots as SVG, two panels each: placement quality, and lines of what was measured. No library: two axes and a few shapes.

use std::fmt::Write as _;

use crate::figures::Spread;

/// Shares of the mean, ascending: one curve over all OSDs.
pub(crate) struct Curve {
    pub(crate) name: String,
    pub(crate) values: Vec<f64>,
}

/// Ratios by name: a group of bars.
pub(crate) struct Bars {
    pub(crate) name: String,
    pub(crate) values: Vec<(&'static str, f64)>,
}

/// Measured values, one for each tick.
pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) spreads: Vec<Spread>,
}

/// Lines with an axis of their own for values.
pub(crate) struct LinePanel {
    pub(crate) title: String,
    pub(crate) lines: Vec<Line>,
}

/// A number on the lower axis: where, from zero to one, and what is written there.
pub(crate) struct Tick {
    pub(crate) place: f64,
    pub(crate) label: String,
}

/// A measured ratio.
pub(crate) struct Ratio {
    pub(crate) name: String,
    pub(crate) spread: Spread,
}

/// Pixels of each of the two panels, without its labels.
const PANEL_WIDTH: f64 = 360.0;
const PANEL_HEIGHT: f64 = 260.0;
/// Where the panels begin.
const LEFT: [f64; 2] = [60.0, 510.0];
const TOP: f64 = 50.0;
/// The largest value that the axes show.
const SHARE_MAX: f64 = 1.5;
const RATIO_MAX: f64 = 2.5;
/// Between a panel's sides and its first and last tick.
const TICK_MARGIN: f64 = 25.0;

const COLOURS: [&str; 4] = ["#1b6ca8", "#d9822b", "#3a7d44", "#a23b72"];

/// The axis of values, from zero.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Scale {
    most: f64,
    /// Between two grid lines.
    step: f64,
    digits: usize,
    /// The line that others are compared with.
    stressed: Option<f64>,
}

impl Scale {
    fn of_ratios(most: f64) -> Self {
        Self { most, step: 0.25, digits: 2, stressed: Some(1.0) }
    }

    /// Up to this value, with about five lines at round numbers.
    fn up_to(value: f64) -> Self {
        let rough = value.max(1e-3) / 5.0;
        let power = 10_f64.powf(rough.log10().floor());
        let step = [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|step| *step >= rough);
        let step = step.unwrap_or(10.0 * power);
        let digits = [1.0, 0.1, 0.01].iter().take_while(|least| step < **least * 0.999).count();
        Self { most: (value.max(1e-3) / step).ceil() * step, step, digits, stressed: None }
    }
}

/// A text that is being drawn on.
struct Canvas {
    svg: String,
}

impl Canvas {
    fn begin() -> Self {
        Self::of_height(400.0)
    }

    fn of_height(height: f64) -> Self {
        let mut canvas = Self { svg: String::new() };
        canvas.add(format_args!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 900 {height}" font-family="sans-serif" font-size="12">"#
        ));
        canvas.add(format_args!(r#"<rect width="900" height="{height}" fill="white"/>"#));
        canvas
    }

    fn end(mut self) -> String {
        self.add(format_args!("</svg>"));
        self.svg
    }

    fn add(&mut self, element: std::fmt::Arguments<'_>) {
        writeln!(self.svg, "{element}").expect("a string takes everything");
    }

    fn text(&mut self, x: f64, y: f64, anchor: &str, text: &str) {
        self.add(format_args!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{text}</text>"#));
    }

    /// The frame of a panel with a grid line at every step.
    fn panel(&mut self, left: f64, title: &str, scale: Scale) {
        let Scale { most, step, digits, stressed } = scale;
        self.text(left + PANEL_WIDTH / 2.0, TOP - 20.0, "middle", title);
        let mut at = 0.0;
        while at <= most + step / 2.0 {
            let y = height_of(at, most);
            let colour =
                if stressed.is_some_and(|stressed| (at - stressed).abs() < step / 2.0) { "#444" } else { "#ddd" };
            let right = left + PANEL_WIDTH;
            self.add(format_args!(r#"<line x1="{left}" y1="{y:.1}" x2="{right}" y2="{y:.1}" stroke="{colour}"/>"#));
            self.text(left - 8.0, y + 4.0, "end", &format!("{at:.digits$}"));
            at += step;
        }
    }
}

fn height_of(value: f64, most: f64) -> f64 {
    TOP + PANEL_HEIGHT * (1.0 - value.min(most) / most)
}

#[expect(clippy::cast_precision_loss, reason = "a few thousand OSDs and a few bars")]
fn as_number(count: usize) -> f64 {
    count as f64
}

/// One bar per ratio on a logarithmic axis, with a line for the range.
pub(crate) fn draw_ratios(ratios: &[Ratio]) -> String {
    const ROW: f64 = 22.0;
    let x_of = |ratio: f64| 570.0 + 62.0 * ratio.clamp(0.25, 32.0).log2();
    let (one, bottom) = (x_of(1.0), TOP + ROW * as_number(ratios.len()));
    let mut canvas = Canvas::of_height(bottom + 30.0);
    let title = "ika's rate over the peer's: median (bar) and range of the rounds (line)";
    canvas.text(450.0, TOP - 22.0, "middle", title);
    for ratio in [0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0] {
        let x = x_of(ratio);
        canvas.add(format_args!(r##"<path d="M{x} {TOP}V{bottom}" stroke="#ddd"/>"##));
        canvas.text(x, bottom + 16.0, "middle", &ratio.to_string());
    }
    for (row, Ratio { name, spread }) in ratios.iter().enumerate() {
        let y = TOP + ROW * (as_number(row) + 0.5);
        let [median, least, most] = [spread.median, spread.least, spread.most].map(x_of);
        canvas.text(436.0, y + 4.0, "end", name);
        canvas.add(format_args!(r#"<path d="M{one} {y}H{median:.1}" stroke="{}" stroke-width="14"/>"#, COLOURS[0]));
        canvas.add(format_args!(r#"<path d="M{least:.1} {y}H{most:.1}" stroke="black" stroke-width="2"/>"#));
    }
    canvas.end()
}

/// The plot of placement quality: how full OSDs are, and what changes move.
pub(crate) fn draw_quality(curves: &[Curve], bars: &[Bars]) -> String {
    let mut canvas = Canvas::begin();
    let title = "replicas per OSD relative to the mean; OSDs from emptiest to fullest";
    canvas.panel(LEFT[0], title, Scale::of_ratios(SHARE_MAX));
    for (number, curve) in curves.iter().enumerate() {
        let last = as_number(curve.values.len().saturating_sub(1)).max(1.0);
        let points: Vec<String> = curve
            .values
            .iter()
            .enumerate()
            .map(|(index, value)| {
                let x = LEFT[0] + PANEL_WIDTH * as_number(index) / last;
                format!("{x:.1},{:.1}", height_of(*value, SHARE_MAX))
            })
            .collect();
        let colour = COLOURS[number % COLOURS.len()];
        let points = points.join(" ");
        canvas.add(format_args!(r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>"#));
        let x = LEFT[0] + 10.0 + 110.0 * as_number(number);
        legend(&mut canvas, x, colour, &curve.name);
    }
    canvas.panel(LEFT[1], "replicas moved, as a multiple of the minimum", Scale::of_ratios(RATIO_MAX));
    let group_width = PANEL_WIDTH / as_number(bars.len()).max(1.0);
    for (number, group) in bars.iter().enumerate() {
        let begin = LEFT[1] + group_width * as_number(number) + 12.0;
        let width = (group_width - 24.0) / as_number(group.values.len()).max(1.0);
        for (index, (name, value)) in group.values.iter().enumerate() {
            let (x, y) = (begin + width * as_number(index), height_of(*value, RATIO_MAX));
            let (height, colour) = (TOP + PANEL_HEIGHT - y, COLOURS[index % COLOURS.len()]);
            let bar = width - 4.0;
            canvas.add(format_args!(
                r#"<rect x="{x:.1}" y="{y:.1}" width="{bar:.1}" height="{height:.1}" fill="{colour}"/>"#
            ));
            canvas.text(x + bar / 2.0, y - 4.0, "middle", &format!("{value:.2}"));
            if number == 0 {
                legend(&mut canvas, LEFT[1] + 10.0 + 110.0 * as_number(index), colour, name);
            }
        }
        canvas.text(begin + group_width / 2.0 - 12.0, TOP + PANEL_HEIGHT + 18.0, "middle", &group.name);
    }
    canvas.end()
}

/// A plot of measured values: medians, with a stroke from the least to the most. What was measured is written below.
pub(crate) fn draw_lines(panels: &[LinePanel; 2], ticks: &[Tick], remarks: &[String; 2]) -> String {
    let mut canvas = Canvas::begin();
    for (panel, left) in panels.iter().zip(LEFT) {
        let most = panel.lines.iter().flat_map(|line| &line.spreads).map(|spread| spread.most).fold(0.0, f64::max);
        let scale = Scale::up_to(most);
        canvas.panel(left, &panel.title, scale);
        let x_of = |tick: &Tick| left + TICK_MARGIN + (PANEL_WIDTH - 2.0 * TICK_MARGIN) * tick.place;
        for tick in ticks {
            canvas.text(x_of(tick), TOP + PANEL_HEIGHT + 18.0, "middle", &tick.label);
        }
        let mut legend_x = left;
        for (number, line) in panel.lines.iter().enumerate() {
            let colour = COLOURS[number % COLOURS.len()];
            let mut points = String::new();
            for (tick, spread) in ticks.iter().zip(&line.spreads) {
                let x = x_of(tick);
                let [least, median, most] =
                    [spread.least, spread.median, spread.most].map(|at| height_of(at, scale.most));
                canvas.add(format_args!(
                    r#"<line x1="{x:.1}" y1="{least:.1}" x2="{x:.1}" y2="{most:.1}" stroke="{colour}"/>"#
                ));
                canvas.add(format_args!(r#"<circle cx="{x:.1}" cy="{median:.1}" r="3" fill="{colour}"/>"#));
                write!(points, "{x:.1},{median:.1} ").expect("a string takes everything");
            }
            let points = points.trim_end();
            canvas.add(format_args!(r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>"#));
            legend(&mut canvas, legend_x, colour, &line.name);
            // A letter is some 6 pixels wide.
            legend_x += 34.0 + 6.2 * as_number(line.name.len());
        }
    }
    for (remark, y) in remarks.iter().zip([379.0, 394.0]) {
        canvas.add(format_args!(r##"<text x="{}" y="{y}" font-size="10" fill="#444">{remark}</text>"##, LEFT[0]));
    }
    canvas.end()
}

fn legend(canvas: &mut Canvas, x: f64, colour: &str, name: &str) {
    let y = TOP + PANEL_HEIGHT + 40.0;
    canvas.add(format_args!(r#"<rect x="{x}" y="{y}" width="12" height="12" fill="{colour}"/>"#));
    canvas.text(x + 18.0, y + 11.0, "start", name);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axes_have_round_numbers_and_hold_the_largest_value() {
        let scale = |value| {
            let Scale { most, step, digits, .. } = Scale::up_to(value);
            (format!("{most:.digits$}"), format!("{step:.digits$}"))
        };
        assert_eq!(scale(37_071.0), ("40000".to_owned(), "10000".to_owned()));
        assert_eq!(scale(7.3), ("8".to_owned(), "2".to_owned()));
        assert_eq!(scale(1.2), ("1.5".to_owned(), "0.5".to_owned()));
        assert_eq!(scale(0.31), ("0.4".to_owned(), "0.1".to_owned()));
        assert_eq!(scale(0.08), ("0.08".to_owned(), "0.02".to_owned()));
        assert!(Scale::up_to(0.0).most > 0.0);
    }
}
