//! The S3 result table.

use std::fmt;

use crate::measure::median;
use crate::table::align;

/// The target that is compared with all others.
const OURS: &str = "ozone";

struct Row {
    name: &'static str,
    /// Indexed by target and round.
    rates: Vec<Vec<f64>>,
}

pub(crate) struct Table {
    targets: Vec<&'static str>,
    rows: Vec<Row>,
}

impl Table {
    pub(crate) fn new(targets: Vec<&'static str>) -> Self {
        Self {
            targets,
            rows: Vec::new(),
        }
    }

    /// Records a rate for the target with the given index.
    pub(crate) fn record(&mut self, name: &'static str, target: usize, rate: f64) {
        eprintln!("  {name}  {:>5}  {rate:>10.1}", self.targets[target]);
        let known = self.rows.iter().position(|row| row.name == name);
        let at = known.unwrap_or_else(|| {
            self.rows.push(Row {
                name,
                rates: vec![Vec::new(); self.targets.len()],
            });
            self.rows.len() - 1
        });
        self.rows[at].rates[target].push(rate);
    }

    fn ours(&self) -> Option<usize> {
        self.targets.iter().position(|name| *name == OURS)
    }
}

impl Row {
    /// Returns the median, minimum and maximum of the per-round ratios of `ours` to `other`.
    fn ratio(&self, ours: usize, other: usize) -> (f64, f64, f64) {
        let pairs = self.rates[ours].iter().zip(&self.rates[other]);
        let ratios: Vec<f64> = pairs.map(|(ours, other)| ours / other).collect();
        let min = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        let max = ratios.iter().copied().fold(0.0, f64::max);
        (median(&ratios), min, max)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(ours) = self.ours() else {
            return Ok(());
        };
        let others: Vec<usize> = (0..self.targets.len()).filter(|at| *at != ours).collect();
        let mut header = vec!["S3".to_owned()];
        header.extend(self.targets.iter().map(|name| (*name).to_owned()));
        for other in &others {
            header.extend([
                format!("{OURS}/{}", self.targets[*other]),
                "least-most".to_owned(),
            ]);
        }
        let rows = self.rows.iter().map(|row| {
            let mut cells = vec![row.name.to_owned()];
            cells.extend(
                row.rates
                    .iter()
                    .map(|rates| format!("{:.1}", median(rates))),
            );
            for other in &others {
                let (middle, min, max) = row.ratio(ours, *other);
                cells.extend([format!("{middle:.3}"), format!("{min:.2}-{max:.2}")]);
            }
            cells
        });
        f.write_str(&align(header, rows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_compared_round_by_round() {
        let mut table = Table::new(vec!["raw", "ozone", "minio"]);
        for (raw, ours, minio) in [(100.0, 50.0, 25.0), (200.0, 80.0, 80.0)] {
            for (target, rate) in [raw, ours, minio].into_iter().enumerate() {
                table.record("PUT", target, rate);
            }
        }
        let text = table.to_string();
        let line = text.lines().nth(1).unwrap_or_default();
        let words: Vec<&str> = line.split_whitespace().collect();
        let wanted = [
            "PUT",
            "150.0",
            "65.0",
            "52.5",
            "0.450",
            "0.40-0.50",
            "1.500",
            "1.00-2.00",
        ];
        assert_eq!(words, wanted);
    }
}
