//! Result tables.

use comfy_table::{CellAlignment, Table, presets};

use crate::args::Replication;
use crate::measure::{Results, Row};
use crate::targets::TargetKind;

/// Aligns `rows` under `header`: the first column to the left, the others to the right.
pub(crate) fn align(
    header: impl Into<comfy_table::Row>,
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_header(header)
        .add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
        if column.index > 0 {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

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

fn cells(row: &Row, replication: Replication) -> Vec<String> {
    let (goal, met) = verdict(row, replication);
    let (min, max) = row.range(TargetKind::Raw);
    let rate = |kind| format!("{:.1}", row.rate(kind));
    let ratio = |kind| format!("{:.3}", row.ratio(kind));
    vec![
        row.workload.name.to_owned(),
        row.workload.unit.to_owned(),
        rate(TargetKind::Raw),
        rate(TargetKind::Mount),
        rate(TargetKind::Floor),
        ratio(TargetKind::Raw),
        format!("{min:.2}-{max:.2}"),
        ratio(TargetKind::Floor),
        goal,
        met.to_owned(),
    ]
}

pub(crate) fn render(results: &Results, replication: Replication) -> String {
    let header = [
        "workload",
        "",
        "raw",
        "mount",
        "floor",
        "mount/raw",
        "least-most",
        "mount/floor",
        "goal",
        "met",
    ];
    align(
        header,
        results.rows.iter().map(|row| cells(row, replication)),
    )
}

/// Renders the mount's requests for each file or crate. Each batch is one write of the OM's log.
pub(crate) fn render_requests(results: &Results) -> String {
    let header = [
        "requests for each item",
        "FUSE",
        "OM",
        "batches",
        "log fsyncs/batch",
    ];
    let mut rows = Vec::new();
    for (name, [fuse, om, batches, fsyncs]) in &results.requests {
        let each = match *batches > 0.0 {
            true => format!("{:.2}", fsyncs / batches),
            false => "-".to_owned(),
        };
        rows.push(vec![
            format!("  {name}"),
            format!("{fuse:.2}"),
            format!("{om:.3}"),
            format!("{batches:.3}"),
            each,
        ]);
    }
    align(header, rows)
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
            results.record(workload, kind, rate, Duration::from_secs(1));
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
