//! The results as a Markdown table, as CSV and as an SVG plot.

use std::path::Path;

use crate::error::{Result, io_error};

/// The measurements at one size. [`SERIES`] describes them.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) keys: u64,
    pub(super) creates: f64,
    pub(super) create_cpu_us: f64,
    pub(super) scattered_creates: f64,
    pub(super) lookup_ms: f64,
    pub(super) lookup_p99_ms: f64,
    pub(super) listed: f64,
    pub(super) memory_mib: f64,
    pub(super) restart_s: f64,
    pub(super) snapshot_ms: f64,
    pub(super) database_mib: f64,
    pub(super) log_mib: f64,
}

type Series = (&'static str, fn(&Sample) -> f64);

const SERIES: [Series; 12] = [
    ("creates/s", |it| it.creates),
    ("CPU of a create (µs)", |it| it.create_cpu_us),
    ("scattered creates/s", |it| it.scattered_creates),
    ("cold lookup: median (ms)", |it| it.lookup_ms),
    ("cold lookup: 99th percentile (ms)", |it| it.lookup_p99_ms),
    ("cold listing (entries/s)", |it| it.listed),
    ("peak resident memory (MiB)", |it| it.memory_mib),
    ("restart after kill -9 (s)", |it| it.restart_s),
    ("snapshot (ms)", |it| it.snapshot_ms),
    ("database (MiB)", |it| it.database_mib),
    ("database (bytes/key)", |it| {
        it.database_mib * super::MIB / it.keys as f64
    }),
    ("Raft log (MiB)", |it| it.log_mib),
];

/// Panels in a row of the plot, and the size of each in pixels.
const COLUMNS: usize = 3;
const WIDTH: usize = 300;
const HEIGHT: usize = 180;
/// The area of the points within a panel.
const LEFT: f64 = 45.0;
const RIGHT: f64 = 255.0;
const TOP: f64 = 55.0;
const BOTTOM: f64 = 150.0;

fn figure(value: f64) -> String {
    let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.decimals$}")
}

fn size(sample: &Sample) -> String {
    format!("{} M keys", sample.keys as f64 / 1e6)
}

pub(super) fn table(samples: &[Sample]) -> String {
    let row = |title: &str, cell: &dyn Fn(&Sample) -> String| {
        let cells: Vec<_> = samples
            .iter()
            .map(|it| format!("{:>12}", cell(it)))
            .collect();
        format!("| {title:<34} | {} |\n", cells.join(" | "))
    };
    let rows = SERIES.map(|(title, value)| row(title, &|it| figure(value(it))));
    row("", &size) + &row("---", &|_| "---:".to_owned()) + &rows.concat()
}

fn csv(samples: &[Sample]) -> String {
    let mut text = format!("keys,{}\n", SERIES.map(|(title, _)| title).join(","));
    for sample in samples {
        let figures = SERIES.map(|(_, value)| figure(value(sample)));
        text += &format!("{},{}\n", sample.keys, figures.join(","));
    }
    text
}

/// The axis of the keys is logarithmic. That of the values is linear, and begins at 0.
fn panel((title, value): Series, samples: &[Sample]) -> String {
    let log = |sample: &Sample| (sample.keys as f64).ln();
    let first = samples.first().map_or(0.0, log);
    let span = (samples.last().map_or(0.0, log) - first).max(f64::EPSILON);
    let highest = samples.iter().map(value).fold(f64::EPSILON, f64::max);
    let (mut points, mut marks) = (String::new(), String::new());
    for sample in samples {
        let x = LEFT + (RIGHT - LEFT) * (log(sample) - first) / span;
        let y = BOTTOM - (BOTTOM - TOP) * value(sample) / highest;
        points += &format!("{x:.0},{y:.0} ");
        marks += &format!(
            "<circle cx='{x:.0}' cy='{y:.0}' r='3' fill='steelblue'/>\
             <text x='{x:.0}' y='{y:.0}' dy='-8'>{}</text>\
             <text x='{x:.0}' y='{BOTTOM}' dy='16' fill='dimgray'>{}</text>",
            figure(value(sample)),
            size(sample)
        );
    }
    format!(
        "<text x='{}' y='24' font-weight='bold'>{title}</text>\
         <path d='M{LEFT} {TOP}V{BOTTOM}H{RIGHT}' fill='none' stroke='silver'/>\
         <text x='{LEFT}' y='{BOTTOM}' dx='-10' dy='3' fill='dimgray'>0</text>\
         <polyline points='{points}' fill='none' stroke='steelblue' stroke-width='2'/>{marks}",
        WIDTH / 2
    )
}

fn svg(samples: &[Sample]) -> String {
    let (width, height) = (COLUMNS * WIDTH, SERIES.len().div_ceil(COLUMNS) * HEIGHT);
    let mut text = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' font-family='sans-serif' \
         font-size='12' text-anchor='middle'>\n<rect width='100%' height='100%' fill='white'/>\n"
    );
    for (n, series) in SERIES.into_iter().enumerate() {
        let (x, y) = (n % COLUMNS * WIDTH, n / COLUMNS * HEIGHT);
        text += &format!(
            "<g transform='translate({x} {y})'>{}</g>\n",
            panel(series, samples)
        );
    }
    text + "</svg>\n"
}

pub(super) fn save(dir: &Path, samples: &[Sample]) -> Result<()> {
    for (name, text) in [("scale.csv", csv(samples)), ("scale.svg", svg(samples))] {
        let path = dir.join(name);
        std::fs::write(&path, text).map_err(io_error("write", &path))?;
    }
    Ok(())
}
