//! The filesystem result table.

use crate::args::Replication;
use crate::measure::{Results, Row};
use crate::targets::TargetKind;

/// Returns the `goal` and `met` columns. Goals apply only to replication ONE.
fn verdict(row: &Row, replication: Replication) -> (String, &'static str) {
    match row.workload.goal {
        Some(goal) if replication == Replication::One => {
            let met = row.ratio(TargetKind::Raw) >= goal;
            (goal.to_string(), if met { "yes" } else { "no" })
        }
        _ => ("-".to_owned(), "-"),
    }
}

fn line(row: &Row, replication: Replication) -> String {
    let (goal, met) = verdict(row, replication);
    let (min, max) = row.range(TargetKind::Raw);
    format!(
        "{:<28} {:>8} {:>10.1} {:>10.1} {:>10.1} {:>10.3} {:>13} {:>12.3} {goal:>5} {met:>4}",
        row.workload.name,
        row.workload.unit,
        row.rate(TargetKind::Raw),
        row.rate(TargetKind::Mount),
        row.rate(TargetKind::Floor),
        row.ratio(TargetKind::Raw),
        format!("{min:.2}-{max:.2}"),
        row.ratio(TargetKind::Floor),
    )
}

pub(crate) fn render(results: &Results, replication: Replication) -> String {
    let mut lines = vec![format!(
        "{:<28} {:>8} {:>10} {:>10} {:>10} {:>10} {:>13} {:>12} {:>5} {:>4}",
        "workload",
        "",
        "raw",
        "mount",
        "floor",
        "mount/raw",
        "least-most",
        "mount/floor",
        "goal",
        "met"
    )];
    lines.extend(results.rows.iter().map(|row| line(row, replication)));
    lines.join("\n")
}

/// Renders the mount's requests for each file or crate. Each batch is one write of the OM's log.
pub(crate) fn render_requests(results: &Results) -> String {
    let mut lines = vec![format!(
        "{:<30} {:>8} {:>8} {:>8} {:>17}",
        "requests for each item", "FUSE", "OM", "batches", "log fsyncs/batch"
    )];
    for (name, [fuse, om, batches, fsyncs]) in &results.requests {
        let each = match *batches > 0.0 {
            true => format!("{:.2}", fsyncs / batches),
            false => "-".to_owned(),
        };
        lines.push(format!(
            "  {name:<28} {fuse:>8.2} {om:>8.3} {batches:>8.3} {each:>17}"
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::measure::Workload;

    fn results(mount: f64) -> Results {
        let workload = Workload {
            name: "cold read",
            unit: "MiB/s",
            goal: Some(0.3),
        };
        let mut results = Results::default();
        for (kind, rate) in [
            (TargetKind::Raw, 1000.0),
            (TargetKind::Mount, mount),
            (TargetKind::Floor, 2000.0),
        ] {
            results.record(workload, kind, (rate, Duration::from_secs(1)));
        }
        results
    }

    fn words(results: &Results, replication: Replication) -> Vec<String> {
        let table = render(results, replication);
        let line = table.lines().nth(1).unwrap_or_default();
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn a_row_shows_whether_its_goal_was_met() {
        let met = words(&results(300.0), Replication::One);
        let expected = [
            "MiB/s",
            "1000.0",
            "300.0",
            "2000.0",
            "0.300",
            "0.30-0.30",
            "0.150",
            "0.3",
            "yes",
        ];
        assert_eq!(met[2..], expected);
        assert_eq!(
            words(&results(299.0), Replication::One)
                .last()
                .map(String::as_str),
            Some("no")
        );
    }

    #[test]
    fn replication_three_has_no_goals() {
        assert_eq!(words(&results(300.0), Replication::Three)[9..], ["-", "-"]);
    }
}
