//! Draws the samples of a run as an SVG picture: disk use and live data above, latency of reads
//! below.

use std::fmt::Write;
use std::time::Duration;

use super::record::Sample;

const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 240.0;
const LEFT: f64 = 70.0;
const TOP: f64 = 30.0;
/// The vertical space between the two charts.
const GAP: f64 = 60.0;

/// The position, title and scales of one chart.
struct Chart<'a> {
    top: f64,
    title: &'a str,
    /// The value at the top.
    most: f64,
    seconds: f64,
}

/// A line of a chart: name, colour and a value for each sample that has one.
type Line<'a> = (&'a str, &'a str, &'a dyn Fn(&Sample) -> Option<f64>);

/// The whole picture.
pub fn draw(samples: &[Sample]) -> String {
    let (width, height) = (LEFT + WIDTH + 20.0, TOP + 2.0 * HEIGHT + GAP + 40.0);
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    let mib = |bytes: u64| Some(bytes as f64 / f64::from(1 << 20));
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let space: [Line<'_>; 2] =
        [("disk use", "#c0392b", &|it| mib(it.disk)), ("live data", "#2471a3", &|it| mib(it.live))];
    let latency: [Line<'_>; 2] = [
        ("p99", "#b9770e", &|it| it.latency.map(|[_, p99]| ms(p99))),
        ("p50", "#1e8449", &|it| it.latency.map(|[p50, _]| ms(p50))),
    ];
    chart(
        &mut out,
        samples,
        TOP,
        "MiB; grey while the node compacts, dashed where it was killed",
        &space,
    );
    chart(&mut out, samples, TOP + HEIGHT + GAP, "latency of reads in ms", &latency);
    out.push_str("</svg>\n");
    out
}

fn chart(out: &mut String, samples: &[Sample], top: f64, title: &str, lines: &[Line<'_>]) {
    let values = lines.iter().flat_map(|(_, _, value)| samples.iter().filter_map(value));
    let most = round_up(values.fold(0.0, f64::max));
    let seconds = samples.last().map_or(1.0, |last| last.at.as_secs_f64());
    let chart = Chart { top, title, most, seconds };
    chart.background(out, samples);
    for (at, (name, colour, value)) in lines.iter().enumerate() {
        let points = samples.iter().filter_map(|it| Some((it.at, value(it)?)));
        let points = points.map(|(at, value)| format!("{:.1},{:.1}", chart.x(at), chart.y(value)));
        let points = Vec::from_iter(points).join(" ");
        element(
            out,
            format_args!("<polyline fill=\"none\" stroke=\"{colour}\" points=\"{points}\"/>"),
        );
        let x = LEFT + WIDTH - 130.0 * (lines.len() - at) as f64;
        element(
            out,
            format_args!("<text x=\"{x}\" y=\"{}\" fill=\"{colour}\">{name}</text>", top - 8.0),
        );
    }
}

impl Chart<'_> {
    fn x(&self, at: Duration) -> f64 {
        LEFT + WIDTH * at.as_secs_f64() / self.seconds
    }

    fn y(&self, value: f64) -> f64 {
        self.top + HEIGHT * (1.0 - value / self.most)
    }

    /// Draws the axes, the seconds in which the node compacted, and the kills.
    fn background(&self, out: &mut String, samples: &[Sample]) {
        let (top, bottom, title) = (self.top, self.top + HEIGHT, self.title);
        for pair in samples.windows(2).filter(|pair| pair[1].compacting) {
            let (x, end) = (self.x(pair[0].at), self.x(pair[1].at));
            let width = end - x;
            element(
                out,
                format_args!(
                    "<rect x=\"{x:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"{HEIGHT}\" fill=\"#eeeeee\"/>"
                ),
            );
        }
        for killed in samples.iter().filter(|it| it.killed) {
            let x = self.x(killed.at);
            element(
                out,
                format_args!(
                    "<path d=\"M{x:.1} {top}V{bottom}\" stroke=\"#888888\" stroke-dasharray=\"3 3\"/>"
                ),
            );
        }
        for step in 0..=4 {
            let value = self.most * f64::from(step) / 4.0;
            let (y, end) = (self.y(value), LEFT + WIDTH);
            element(out, format_args!("<path d=\"M{LEFT} {y:.1}H{end}\" stroke=\"#cccccc\"/>"));
            let (x, y) = (LEFT - 6.0, y + 4.0);
            element(
                out,
                format_args!("<text x=\"{x}\" y=\"{y:.1}\" text-anchor=\"end\">{value}</text>"),
            );
            let seconds = self.seconds * f64::from(step) / 4.0;
            let x = LEFT + WIDTH * f64::from(step) / 4.0;
            let y = bottom + 16.0;
            element(
                out,
                format_args!(
                    "<text x=\"{x}\" y=\"{y}\" text-anchor=\"middle\">{seconds:.0} s</text>"
                ),
            );
        }
        element(out, format_args!("<text x=\"{LEFT}\" y=\"{}\">{title}</text>", top - 8.0));
    }
}

/// Rounds up to a number whose quarters make readable axis labels.
fn round_up(most: f64) -> f64 {
    let mut unit = 0.001;
    loop {
        for steps in [4.0, 5.0, 6.0, 8.0, 10.0, 12.0, 16.0, 20.0, 24.0, 32.0] {
            if unit * steps >= most {
                return unit * steps;
            }
        }
        unit *= 10.0;
    }
}

fn element(out: &mut String, element: std::fmt::Arguments<'_>) {
    writeln!(out, "{element}").expect("a string takes all text");
}
