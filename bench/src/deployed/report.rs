//! Samples, and the tables of rates, costs and goals.

use super::args::Group;
use super::systems::{Counters, Kind};
use crate::measure::median;
use crate::table::align;

/// A condition on a row of the measured build.
#[derive(Clone, Copy)]
pub(super) enum Goal {
    /// At least this multiple of the best peer.
    Peer(f64),
    /// At least this multiple of an older build. docs/reference/performance.md says which one a row expects.
    Older(f64),
    /// At least this multiple of the same step in the group `alone`.
    Alone(f64),
    /// Fewer OM calls for each file.
    OmCalls(f64),
    NoDatanodeReads,
    /// At least this multiple of the best of these steps, which are in the same group.
    Peak(f64, &'static [&'static str]),
    /// At most so many bytes on the clients' link for each useful one. The amount of the row is in MiB.
    LinkBytes(f64),
}

/// One measurement.
pub(super) struct Sample {
    pub(super) kind: Kind,
    /// Files, operations or MiB.
    pub(super) amount: f64,
    pub(super) seconds: f64,
    /// Before and after the measurement.
    pub(super) counters: Option<(Counters, Counters)>,
    pub(super) disk_flushes: Option<f64>,
}

impl Sample {
    fn growth(&self, counter: fn(Counters) -> f64) -> Option<f64> {
        self.counters
            .map(|(before, after)| counter(after) - counter(before))
    }
}

struct Row {
    group: Group,
    step: &'static str,
    goals: Vec<Goal>,
    /// In the order of the rounds.
    samples: Vec<Sample>,
}

impl Row {
    fn name(&self) -> String {
        format!("{}: {}", self.group, self.step)
    }

    fn values(&self, kind: Kind, value: impl Fn(&Sample) -> Option<f64>) -> Vec<f64> {
        self.samples
            .iter()
            .filter(|it| it.kind == kind)
            .filter_map(value)
            .collect()
    }

    fn rates(&self, kind: Kind) -> Vec<f64> {
        self.values(kind, |it| Some(it.amount / it.seconds))
    }

    /// Returns the growth of a counter for each unit of work.
    fn costs(&self, kind: Kind, counter: fn(Counters) -> f64) -> Vec<f64> {
        self.values(kind, |it| Some(it.growth(counter)? / it.amount))
    }

    fn best_peer(&self) -> Option<Kind> {
        let peers = self
            .samples
            .iter()
            .map(|it| it.kind)
            .filter(|kind| matches!(kind, Kind::Peer(_)));
        peers.max_by(|a, b| median(&self.rates(*a)).total_cmp(&median(&self.rates(*b))))
    }

    /// Divides the measured build's rate by the `base` of the same round.
    fn ratios(&self, base: &[f64]) -> Vec<f64> {
        self.rates(Kind::Ozone)
            .iter()
            .zip(base)
            .map(|(rate, base)| rate / base)
            .collect()
    }

    fn peer_ratios(&self) -> Vec<f64> {
        self.best_peer()
            .map(|peer| self.ratios(&self.rates(peer)))
            .unwrap_or_default()
    }
}

/// Formats the median.
fn cell(values: &[f64], decimals: usize) -> String {
    if values.is_empty() {
        return "-".to_owned();
    }
    format!("{:.decimals$}", median(values))
}

#[derive(Default)]
pub(super) struct Report {
    rows: Vec<Row>,
}

impl Report {
    pub(super) fn record(
        &mut self,
        group: Group,
        step: &'static str,
        goals: &[Goal],
        sample: Sample,
    ) {
        let at = self.position(group, step).unwrap_or_else(|| {
            self.rows.push(Row {
                group,
                step,
                goals: goals.to_vec(),
                samples: Vec::new(),
            });
            self.rows.len() - 1
        });
        let Sample {
            kind,
            amount,
            seconds,
            ..
        } = sample;
        let (row, system, rate) = (self.rows[at].name(), kind.name(), amount / seconds);
        eprintln!("  {row:<42} {system:<9} {rate:>9.1}/s  ({amount} in {seconds:.2} s)");
        self.rows[at].samples.push(sample);
    }

    fn position(&self, group: Group, step: &str) -> Option<usize> {
        self.rows
            .iter()
            .position(|row| row.group == group && row.step == step)
    }

    pub(super) fn rates(&self, kinds: &[Kind]) -> String {
        let mut header = vec!["files, operations or MiB a second"];
        header.extend(kinds.iter().map(|kind| kind.name()));
        header.extend(["of older", "of best peer"]);
        let cells = |row: &Row| {
            let mut cells = vec![row.name()];
            cells.extend(kinds.iter().map(|kind| cell(&row.rates(*kind), 1)));
            cells.push(cell(&row.ratios(&row.rates(Kind::Older)), 2));
            cells.push(cell(&row.peer_ratios(), 2));
            cells
        };
        align(header, self.rows.iter().map(cells))
    }

    pub(super) fn costs(&self, kind: Kind) -> String {
        let title = format!("{}: for each file, operation or MiB", kind.name());
        let header = [
            title.as_str(),
            "OM calls",
            "OM log fsyncs",
            "datanode calls",
            "log fsyncs",
            "KiB read",
            "disk flushes",
        ];
        let cells = |row: &Row| {
            vec![
                row.name(),
                cell(&row.costs(kind, |it| it.om_calls), 3),
                cell(&row.costs(kind, |it| it.om_fsyncs), 3),
                cell(&row.costs(kind, |it| it.datanode_calls), 3),
                cell(&row.costs(kind, |it| it.datanode_fsyncs), 3),
                cell(&row.costs(kind, |it| it.datanode_read_bytes / 1024.0), 1),
                cell(
                    &row.values(kind, |it| Some(it.disk_flushes? / it.amount)),
                    3,
                ),
            ]
        };
        align(header, self.rows.iter().map(cells))
    }

    /// Lists the goals whose baselines were measured.
    pub(super) fn goals(&self) -> String {
        let rows = self.rows.iter().flat_map(|row| {
            row.goals
                .iter()
                .filter_map(move |goal| self.verdict(row, *goal))
        });
        align(["goals", "", "measured", "least-most", "met"], rows)
    }

    fn verdict(&self, row: &Row, goal: Goal) -> Option<Vec<String>> {
        let (text, values) = match goal {
            Goal::Peer(times) => (
                format!("{times} of {}", row.best_peer()?.name()),
                row.peer_ratios(),
            ),
            Goal::Older(times) => (
                format!("{times} of older"),
                row.ratios(&row.rates(Kind::Older)),
            ),
            Goal::Alone(times) => {
                let alone = &self.rows[self.position(Group::Alone, row.step)?];
                (
                    format!("{times} of alone"),
                    row.ratios(&alone.rates(Kind::Ozone)),
                )
            }
            Goal::Peak(times, steps) => {
                let rows = steps.iter().filter_map(|it| self.position(row.group, it));
                let rates = rows.map(|at| self.rows[at].rates(Kind::Ozone));
                let peak = rates.max_by(|a, b| median(a).total_cmp(&median(b)))?;
                (format!("{times} of the peak"), row.ratios(&peak))
            }
            Goal::LinkBytes(limit) => (
                format!("{limit} bytes for each byte"),
                row.costs(Kind::Ozone, |it| it.client_link_bytes / f64::from(1 << 20)),
            ),
            Goal::OmCalls(limit) => (
                format!("under {limit} OM calls"),
                row.costs(Kind::Ozone, |it| it.om_calls),
            ),
            Goal::NoDatanodeReads => (
                "0 bytes from datanodes".to_owned(),
                row.values(Kind::Ozone, |sample| {
                    sample.growth(|it| it.datanode_read_bytes)
                }),
            ),
        };
        let least = values.iter().copied().reduce(f64::min)?;
        let most = values.iter().copied().reduce(f64::max)?;
        let met = match goal {
            Goal::Peer(times) | Goal::Older(times) | Goal::Alone(times) | Goal::Peak(times, _) => {
                median(&values) >= times
            }
            Goal::LinkBytes(limit) => median(&values) <= limit,
            Goal::OmCalls(limit) => median(&values) < limit,
            Goal::NoDatanodeReads => most == 0.0,
        };
        let met = if met { "yes" } else { "no" };
        Some(vec![
            row.name(),
            text,
            cell(&values, 3),
            format!("{least:.2}-{most:.2}"),
            met.to_owned(),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployed::args::Peer;

    #[test]
    fn each_goal_is_judged_by_its_own_baseline_in_the_same_round() {
        let goals = [
            Goal::Peer(10.0),
            Goal::Alone(0.8),
            Goal::Older(1.0),
            Goal::OmCalls(0.1),
        ];
        let mut report = Report::default();
        let calls = |om_calls| Counters {
            om_calls,
            ..Counters::default()
        };
        for seconds in [1.0, 2.0, 4.0] {
            for (group, goals, kind, amount) in [
                (Group::Alone, &[][..], Kind::Ozone, 1000.0),
                (Group::Neighbour, &goals, Kind::Ozone, 900.0),
                (Group::Neighbour, &goals, Kind::Peer(Peer::Moosefs), 100.0),
                (Group::Neighbour, &goals, Kind::Peer(Peer::Seaweedfs), 50.0),
            ] {
                let counters = Some((calls(1000.0), calls(1045.0)));
                report.record(
                    group,
                    "unpack",
                    goals,
                    Sample {
                        kind,
                        amount,
                        seconds,
                        counters,
                        disk_flushes: None,
                    },
                );
            }
        }
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(
            report
                .goals()
                .lines()
                .skip(1)
                .map(words)
                .collect::<Vec<_>>(),
            [
                "neighbour: unpack 10 of MooseFS 9.000 9.00-9.00 no",
                "neighbour: unpack 0.8 of alone 0.900 0.90-0.90 yes",
                "neighbour: unpack under 0.1 OM calls 0.050 0.05-0.05 yes",
            ]
        );
    }
}
