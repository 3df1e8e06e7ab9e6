//! Replays `tests/conformance/commands.txt`, and compares the output with a recording of Apache Ozone.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use ozone_tests::cluster::binary;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

/// Returns the rows in the first column of the page's tables.
fn listed_rows(page: &str) -> BTreeSet<&str> {
    let cells = page
        .lines()
        .filter_map(|line| line.strip_prefix('|')?.split('|').next());
    let words = cells.flat_map(|cell| cell.split(',')).map(str::trim);
    words
        .filter(|word| word.contains('.') && word.parse::<f32>().is_ok())
        .collect()
}

#[test]
fn only_the_documented_commands_differ_from_apache_ozone() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.om.snapshot.diff.job.default.wait.time=1m".to_owned()],
        ..ClusterOptions::single_replica()
    });
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance");
    let (om, ozone) = (cluster.om_address(), binary());
    let conf = cluster.site_file();
    let default_fs = format!("fs.defaultFS=ofs://{om}");
    let mut replay = vec![
        "replay.py",
        om,
        ozone.to_str().unwrap(),
        "--conf",
        conf.to_str().unwrap(),
    ];
    for set in [
        &default_fs,
        "ozone.replication=ONE",
        "ozone.scm.container.size=1GB",
    ] {
        replay.extend(["--set", set]);
    }
    let recording = cluster.scratch().join("recording.jsonl");
    fs::write(&recording, run(&dir, "python3", &replay)).unwrap();

    let compare = [
        "compare.py",
        "-v",
        "ozone-2.2.0.jsonl",
        recording.to_str().unwrap(),
    ];
    let differences = run(&dir, "python3", &compare);
    let different: BTreeSet<_> = differences
        .lines()
        .filter(|line| !line.starts_with(' '))
        .collect();
    let page = fs::read_to_string(dir.join("../../docs/reference/apache-ozone.md")).unwrap();
    let listed = listed_rows(&page);
    let wrong: Vec<_> = different.symmetric_difference(&listed).collect();
    assert!(
        wrong.is_empty(),
        "{differences}\ndocs/reference/apache-ozone.md is wrong about {wrong:?}"
    );
}
