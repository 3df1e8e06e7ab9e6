//! Three OMs against one, on one disk: the cost of replication, and the gain of follower reads.

use std::path::Path;

use ozone_tests::{Cluster, ClusterOptions};

use crate::args::Sizes;
use crate::error::{BenchError, Result};

const CLIENTS: &str = "64";
/// The rows of the table, and their `ozone freon` arguments. The reads use the keys of the first row.
const WORKLOADS: [(&str, &str); 6] = [
    ("durable keys of 1 KiB", "ockg -s 1KB"),
    ("CreateKey + CommitKey", "omkg -b empty"),
    ("lookups at the leader", "ommg -o LOOKUP_KEY"),
    (
        "lookups at all OMs",
        "ommg -o LOOKUP_KEY -D ozone.client.follower.read.enabled=true",
    ),
    (
        "listings at the leader",
        "ommg -o LIST_KEYS --batch-size 100",
    ),
    (
        "listings at all OMs",
        "ommg -o LIST_KEYS --batch-size 100 -D ozone.client.follower.read.enabled=true",
    ),
];

/// Runs the benchmark on two new clusters in `dir`, which take turns.
pub(crate) fn run(dir: &Path, sizes: &Sizes) -> Result<()> {
    let [one, three] = ["1", "3"].map(|oms| {
        let mut cluster = Cluster::new(ClusterOptions {
            dir: Some(dir.join(oms)),
            ..ClusterOptions::single_replica()
        });
        cluster.set_args(&["--oms", oms]);
        cluster.restart();
        cluster
    });
    println!(
        "OMs, {CLIENTS} clients, operations/s\n\n  {:<24}{:>9}{:>11}{:>8}",
        "", "one OM", "three OMs", "ratio"
    );
    for (name, args) in WORKLOADS {
        let mut rounds = Vec::new();
        for round in 0..sizes.rounds {
            let rate = |cluster| rate(cluster, args, round, sizes.objects * 4);
            rounds.push((rate(&one)?, rate(&three)?));
        }
        rounds.sort_by(|a, b| (a.1 / a.0).total_cmp(&(b.1 / b.0)));
        let (one, three) = rounds[rounds.len() / 2];
        println!("  {name:<24}{one:>9.0}{three:>11.0}{:>8.2}", three / one);
    }
    println!();
    Ok(())
}

fn rate(cluster: &Cluster, args: &str, round: usize, keys: usize) -> Result<f64> {
    let (keys, prefix) = (keys.to_string(), format!("round{round}"));
    let output = cluster.ozone(
        &[
            &["freon"],
            &args.split(' ').collect::<Vec<_>>()[..],
            &["-t", CLIENTS, "-n", &keys, "-p", &prefix],
        ]
        .concat(),
    );
    let report = String::from_utf8_lossy(&output.stderr);
    let rate = report
        .split_once("mean rate = ")
        .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    let rate = rate.filter(|_| output.status.success());
    rate.ok_or_else(|| BenchError::Command(String::from_utf8_lossy(&output.stderr).into_owned()))
}
