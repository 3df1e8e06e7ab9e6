//! Samples, and the tables of rates, resources, costs and goals.

use clap::ValueEnum;

use super::args::{Group, Peer};
use super::chart::{Better, Chart};
use super::site::Usage;
use super::systems::{Counters, Kind};
use crate::measure::median;
use crate::table::align;

const MIB: f64 = (1 << 20) as f64;

/// The meaning of a row's amounts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    /// Files or operations.
    Operations,
    Mib,
    /// MiB, on disks of so many MiB/s. The rate is a multiple of that.
    Disks(u32),
    /// A resource that an idle system uses, so less is better.
    Overhead,
}

impl Unit {
    fn rate(self, sample: &Sample) -> f64 {
        let rate = sample.amount / sample.seconds;
        match self {
            Self::Disks(mib) => rate / f64::from(mib),
            _ => rate,
        }
    }

    /// Returns the CPU seconds for 1,000 operations, for a GiB, or for a second without work.
    fn cpu(self, sample: &Sample) -> f64 {
        let units = match self {
            Self::Operations => sample.amount / 1000.0,
            Self::Mib | Self::Disks(_) => sample.amount / 1024.0,
            Self::Overhead => sample.seconds,
        };
        sample.usage.cpu_seconds / units
    }
}

/// A condition on a row of the measured build.
#[derive(Clone, Copy)]
pub(super) enum Goal {
    /// At least this multiple of the best peer.
    Peer(f64),
    /// At least this multiple of one peer.
    Of(Peer, f64),
    /// At least this multiple of an older build. docs/reference/performance.md says which one a row expects.
    Older(f64),
    /// At most this multiple of an older build's CPU time.
    OlderCpu(f64),
    /// At least this rate.
    Rate(f64),
    /// At least this multiple of the same step in another group.
    Group(Group, f64),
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
    /// In the [`Unit`] of the row.
    pub(super) amount: f64,
    pub(super) seconds: f64,
    pub(super) usage: Usage,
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
    step: String,
    unit: Unit,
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
        self.values(kind, |it| Some(self.unit.rate(it)))
    }

    fn cpu(&self, kind: Kind) -> Vec<f64> {
        self.values(kind, |it| Some(self.unit.cpu(it)))
    }

    /// Returns the use of a resource for each unit of work.
    fn usage(&self, kind: Kind, resource: fn(Usage) -> f64) -> Vec<f64> {
        self.values(kind, |it| Some(resource(it.usage) / it.amount))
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
        let by_rate =
            |a: &Kind, b: &Kind| median(&self.rates(*a)).total_cmp(&median(&self.rates(*b)));
        match self.unit {
            Unit::Overhead => peers.min_by(by_rate),
            _ => peers.max_by(by_rate),
        }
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
        step: &str,
        unit: Unit,
        goals: &[Goal],
        sample: Sample,
    ) {
        let at = self.position(group, step).unwrap_or_else(|| {
            self.rows.push(Row {
                group,
                step: step.to_owned(),
                unit,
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
        let (row, system, rate) = (self.rows[at].name(), kind.name(), unit.rate(&sample));
        let cores = sample.usage.cpu_seconds / seconds;
        eprintln!(
            "  {row:<42} {system:<9} {rate:>9.1}  ({amount:.0} in {seconds:.2} s, {cores:.2} cores)"
        );
        self.rows[at].samples.push(sample);
    }

    fn position(&self, group: Group, step: &str) -> Option<usize> {
        self.rows
            .iter()
            .position(|row| row.group == group && row.step == step)
    }

    pub(super) fn rates(&self, kinds: &[Kind]) -> String {
        let mut header = vec!["files, operations or MiB a second; or disks"];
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

    fn rows_with_work(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|row| row.unit != Unit::Overhead)
    }

    /// Lists each rate of each system with the resources that it has taken.
    pub(super) fn resources(&self, kinds: &[Kind]) -> String {
        let header = [
            "for each file, operation or MiB",
            "",
            "rate",
            "busy cores",
            "CPU",
            "page faults",
            "KiB on clients' link",
            "on all links",
        ];
        let cells = |row: &Row, kind: Kind| {
            let unit = if row.unit == Unit::Operations {
                "ms"
            } else {
                "s/GiB"
            };
            vec![
                row.name(),
                kind.name().to_owned(),
                cell(&row.rates(kind), 1),
                cell(
                    &row.values(kind, |it| Some(it.usage.cpu_seconds / it.seconds)),
                    2,
                ),
                format!("{} {unit:<5}", cell(&row.cpu(kind), 2)),
                cell(&row.usage(kind, |it| it.page_faults), 1),
                cell(&row.usage(kind, |it| it.client_link_bytes / 1024.0), 1),
                cell(&row.usage(kind, |it| it.link_bytes / 1024.0), 1),
            ]
        };
        let lines = self.rows_with_work().flat_map(|row| {
            let measured = kinds.iter().filter(|kind| !row.rates(**kind).is_empty());
            measured.map(move |kind| cells(row, *kind))
        });
        align(header, lines)
    }

    /// Returns the medians of all rows that peers can run, and of those on limited disks.
    pub(super) fn chart(&self, kinds: &[Kind]) -> Chart {
        let has_peers = |row: &&Row| {
            Peer::value_variants()
                .iter()
                .any(|peer| Kind::Peer(*peer).runs(row.group))
        };
        let mut limited = Vec::from_iter(self.rows.iter().filter(|row| row.group.limits_disks()));
        // Puts the clusters of one workload side by side.
        limited.sort_by_key(|&row| (row.group as usize, row.step.split(',').next()));
        let mut chart = Chart::default();
        for row in self.rows.iter().filter(has_peers).chain(limited) {
            let name = row.name();
            let name = name.trim_end_matches(", MiB");
            let (title, better) = match row.unit {
                Unit::Operations => (format!("{name} (a second)"), Better::More),
                Unit::Mib => (format!("{name} (MiB/s)"), Better::More),
                Unit::Disks(_) => (format!("{name} (disks)"), Better::More),
                Unit::Overhead => (name.to_owned(), Better::Less),
            };
            for &kind in kinds.iter().filter(|kind| !row.rates(**kind).is_empty()) {
                chart.add(&title, better, kind.name(), median(&row.rates(kind)));
                if (row.group, row.unit) == (Group::Stream, Unit::Mib) {
                    chart.add(
                        &format!("{name} (CPU s/GiB)"),
                        Better::Less,
                        kind.name(),
                        median(&row.cpu(kind)),
                    );
                }
            }
        }
        chart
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
        align(header, self.rows_with_work().map(cells))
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
            Goal::Of(peer, times) => (
                format!("{times} of {}", Kind::Peer(peer).name()),
                row.ratios(&row.rates(Kind::Peer(peer))),
            ),
            Goal::Older(times) => (
                format!("{times} of older"),
                row.ratios(&row.rates(Kind::Older)),
            ),
            Goal::OlderCpu(times) => {
                let pairs = row.cpu(Kind::Ozone).into_iter().zip(row.cpu(Kind::Older));
                (
                    format!("{times} of older's CPU"),
                    pairs.map(|(own, older)| own / older).collect(),
                )
            }
            Goal::Rate(rate) => (format!("a rate of {rate}"), row.rates(Kind::Ozone)),
            Goal::Group(group, times) => {
                let other = &self.rows[self.position(group, &row.step)?];
                (
                    format!("{times} of {group}"),
                    row.ratios(&other.rates(Kind::Ozone)),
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
                row.usage(Kind::Ozone, |it| it.client_link_bytes / MIB),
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
            Goal::Peer(times)
            | Goal::Of(_, times)
            | Goal::Older(times)
            | Goal::Group(_, times)
            | Goal::Peak(times, _) => median(&values) >= times,
            Goal::Rate(rate) => median(&values) >= rate,
            Goal::OlderCpu(limit) | Goal::LinkBytes(limit) => median(&values) <= limit,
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

    fn words(line: &str) -> String {
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_rate_is_in_disks_and_its_cpu_time_is_for_a_gib() {
        let mut report = Report::default();
        for (kind, amount) in [(Kind::Ozone, 512.0), (Kind::Older, 128.0)] {
            let usage = Usage {
                cpu_seconds: 8.0,
                page_faults: 1024.0,
                client_link_bytes: amount * MIB,
                link_bytes: 3.0 * amount * MIB,
            };
            let sample = Sample {
                kind,
                amount,
                seconds: 32.0,
                usage,
                counters: None,
                disk_flushes: None,
            };
            let goals = [Goal::Rate(6.0), Goal::OlderCpu(0.65)];
            report.record(Group::OneStream, "write", Unit::Disks(4), &goals, sample);
        }
        let lines = |table: String| Vec::from_iter(table.lines().skip(1).map(words));
        assert_eq!(
            lines(report.resources(&[Kind::Ozone])),
            ["one-stream: write ozone 4.0 0.25 16.00 s/GiB 2.0 1024.0 3072.0"]
        );
        assert_eq!(
            lines(report.goals()),
            [
                "one-stream: write a rate of 6 4.000 4.00-4.00 no",
                "one-stream: write 0.65 of older's CPU 0.250 0.25-0.25 yes"
            ]
        );
    }

    #[test]
    fn each_goal_is_judged_by_its_own_baseline_in_the_same_round() {
        let goals = [
            Goal::Peer(10.0),
            Goal::Group(Group::Alone, 0.8),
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
                    Unit::Operations,
                    goals,
                    Sample {
                        kind,
                        amount,
                        seconds,
                        counters,
                        disk_flushes: None,
                        usage: Usage::default(),
                    },
                );
            }
        }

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
