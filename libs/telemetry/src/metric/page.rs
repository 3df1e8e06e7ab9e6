//! Series that are computed for one scrape. Unlike those of the recorder, they end with the object that they name.

use std::collections::BTreeMap;
use std::fmt;

use super::{ALL, LATENCY_BOUNDS};

/// A longer label is cut. In characters.
const MAX_LABEL: usize = 300;

/// Metrics of [`ALL`], which `Display` writes in Prometheus' text format.
#[derive(Debug, Default)]
pub struct Page(BTreeMap<&'static str, BTreeMap<Vec<String>, Series>>);

#[derive(Debug, Default)]
struct Series {
    /// Of a histogram: its sum.
    value: f64,
    /// Only of a histogram: the count in each interval.
    counts: Vec<u64>,
}

impl Page {
    /// Adds `value` to a counter or a gauge. `labels` are in the order of the table, and empty ones are left out.
    pub fn add(&mut self, name: &'static str, labels: &[&str], value: f64) {
        self.series(name, labels).value += value;
    }

    /// Sets a histogram. `counts` are those of each interval of [`LATENCY_BOUNDS`], and of all longer times.
    pub fn set_latencies(
        &mut self,
        name: &'static str,
        labels: &[&str],
        counts: &[u64],
        seconds: f64,
    ) {
        let series = self.series(name, labels);
        (series.value, series.counts) = (seconds, counts.to_vec());
        series.counts.resize(LATENCY_BOUNDS.len() + 1, 0);
    }

    fn series(&mut self, name: &'static str, labels: &[&str]) -> &mut Series {
        let labels = labels.iter().map(|it| escaped(it)).collect();
        self.0.entry(name).or_default().entry(labels).or_default()
    }
}

fn escaped(label: &str) -> String {
    String::from_iter(label.chars().take(MAX_LABEL))
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

impl Series {
    /// `labels` have the form `name="value"`.
    fn write(&self, f: &mut fmt::Formatter<'_>, name: &str, labels: &[String]) -> fmt::Result {
        let (list, value) = (labels.join(","), self.value);
        let (braced, comma) = match labels {
            [] => (String::new(), ""),
            _ => (format!("{{{list}}}"), ","),
        };
        if self.counts.is_empty() {
            return writeln!(f, "{name}{braced} {value}");
        }
        let bounds = LATENCY_BOUNDS.iter().map(f64::to_string);
        let mut total = 0_u64;
        for (bound, count) in bounds.chain(["+Inf".to_owned()]).zip(&self.counts) {
            total = total.saturating_add(*count);
            writeln!(f, "{name}_bucket{{{list}{comma}le=\"{bound}\"}} {total}")?;
        }
        writeln!(
            f,
            "{name}_sum{braced} {value}\n{name}_count{braced} {total}"
        )
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (metric, all) in ALL.iter().filter_map(|it| Some((it, self.0.get(it.name)?))) {
            let (name, kind) = (metric.name, format!("{:?}", metric.kind).to_lowercase());
            writeln!(
                f,
                "# HELP {name} {}\n# TYPE {name} {kind}",
                metric.description()
            )?;
            for (values, series) in all {
                debug_assert_eq!(values.len(), metric.labels.len(), "{name}");
                let given = metric
                    .labels
                    .iter()
                    .zip(values)
                    .filter(|it| !it.1.is_empty());
                let labels = given.map(|(label, value)| format!("{label}=\"{value}\""));
                series.write(f, name, &Vec::from_iter(labels))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metric::{RECON_BUCKET_USED_BYTES, S3_REQUEST_SECONDS};

    fn samples(page: &Page) -> Vec<String> {
        let text = page.to_string();
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn a_name_can_neither_forge_nor_repeat_a_series() {
        let mut page = Page::default();
        let long = "x".repeat(MAX_LABEL);
        for name in ["a\\\"} 1\nb", &format!("{long}1"), &format!("{long}2")] {
            page.add(RECON_BUCKET_USED_BYTES, &[name], 2.0);
        }
        let cut = format!("recon_bucket_used_bytes{{bucket=\"{long}\"}} 4");
        assert_eq!(
            samples(&page),
            [r#"recon_bucket_used_bytes{bucket="a\\\"} 1\nb"} 2"#, &cut]
        );
    }

    #[test]
    fn a_histogram_is_cumulative_and_has_all_bounds() {
        let mut page = Page::default();
        page.set_latencies(S3_REQUEST_SECONDS, &["a"], &[1, 2], 0.5);
        let lines = samples(&page);
        assert_eq!(
            lines[1],
            r#"s3_request_seconds_bucket{op="a",le="0.0001"} 3"#
        );
        let last = [
            r#"s3_request_seconds_bucket{op="a",le="+Inf"} 3"#,
            r#"s3_request_seconds_sum{op="a"} 0.5"#,
            r#"s3_request_seconds_count{op="a"} 3"#,
        ];
        assert_eq!(lines[LATENCY_BOUNDS.len()..], last);
    }
}
