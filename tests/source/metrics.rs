//! The code records exactly the metrics of the table in `libs/telemetry`.

use std::collections::BTreeSet;
use std::fs;

use super::{product_sources, root};

#[test]
fn the_code_records_exactly_the_metrics_of_the_table() {
    let table = fs::read_to_string(root().join("libs/telemetry/src/metric/mod.rs")).unwrap();
    // The unit tests of that crate and of the HTTP server record metrics of their own.
    let sources = product_sources(&|path| {
        !(path.starts_with("libs/telemetry/") || path == "libs/http/src/lib.rs")
            || path == "libs/telemetry/src/audit.rs"
            || path == "libs/telemetry/src/metric/process.rs"
    });
    // A `Page` takes the kind from the table.
    let named: BTreeSet<_> = sources
        .split("metric::")
        .filter_map(|rest| rest.split([',', ')']).next())
        .collect();
    for (kind, call) in [
        ("Counter", "counter!("),
        ("Gauge", "gauge!("),
        ("Histogram", "histogram!("),
    ] {
        let rows = table
            .lines()
            .filter_map(|line| line.split_once(&format!(" = {kind}(")));
        let declared: BTreeSet<_> = rows.map(|(constant, _)| constant.trim()).collect();
        let names = sources
            .split(call)
            .skip(1)
            .filter_map(|rest| rest.split([',', ')']).next());
        let recorded: BTreeSet<_> = names
            .map(|name| name.trim().trim_start_matches("metric::"))
            .collect();
        assert!(!declared.is_empty());
        assert_eq!(&recorded - &declared, BTreeSet::new(), "not a {kind}");
        assert_eq!(&declared - &named, BTreeSet::new(), "never recorded");
    }
}
