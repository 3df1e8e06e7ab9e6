//! `ozone profile`: records the calls that the kernel sends to a running mount.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use ozone_common::report;
use ozone_common::units::{format_duration, parse_duration_with_unit, rounded_size};
use ozone_fs::profile::{ProfileLine, profile};
use serde_json::json;

use crate::output::{self, table};
use crate::signals::StopSignals;

/// The most rows of a table.
const ROWS: usize = 20;

/// Arguments of `ozone profile`.
#[derive(Args)]
pub(crate) struct ProfileArgs {
    /// The mount point, or a path below it.
    mount: PathBuf,
    /// How long to record. Ctrl-C ends it earlier.
    #[arg(short = 'd', long, value_name = "TIME", default_value = "10s", value_parser = parse_duration_with_unit)]
    duration: Duration,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

fn lines(name: &str, lines: &[ProfileLine]) -> String {
    let ms = |nanos: u64| format!("{:.3}", nanos as f64 / 1e6);
    let row = |line: &ProfileLine| {
        [
            line.calls.to_string(),
            line.cache_hits.to_string(),
            rounded_size(line.read_bytes),
            rounded_size(line.written_bytes),
            ms(line.total_nanos),
            ms(line.om_nanos),
            ms(line.datanode_nanos),
            ms(line.max_nanos),
            // Other users choose these names, and must not control the terminal.
            line.name.replace(char::is_control, "?"),
        ]
    };
    table(
        [
            "CALLS",
            "HITS",
            "READ",
            "WRITTEN",
            "TOTAL MS",
            "OM MS",
            "DATANODE MS",
            "MAX MS",
            name,
        ],
        8,
        lines.iter().take(ROWS).map(row),
    )
}

pub(crate) async fn run(args: &ProfileArgs) -> Result<()> {
    let path =
        std::path::absolute(&args.mount).with_context(|| args.mount.display().to_string())?;
    let (mut signals, started) = (StopSignals::watch()?, Instant::now());
    let period = async {
        report!(
            "Recording for {}; Ctrl-C ends it earlier.",
            format_duration(args.duration)
        );
        let _ = tokio::time::timeout(args.duration, signals.recv()).await;
    };
    let found = profile(&path, period).await?;
    let (calls, seconds) = (
        found.calls.iter().map(|line| line.calls).sum::<u64>(),
        started.elapsed().as_secs_f64(),
    );
    let whose = found
        .uid
        .map_or("all users".to_owned(), |uid| format!("uid {uid}"));
    let report = format!(
        "{calls} calls of {whose} in {seconds:.1} s. Calls that the kernel's caches answer do not reach the mount.\n\n{}\n\n{}\n\n{}",
        lines("CALL", &found.calls),
        lines("PROCESS", &found.processes),
        lines("FILE", &found.files),
    );
    output::either(
        args.json,
        json!({ "seconds": seconds, "uid": found.uid, "calls": found.calls, "processes": found.processes, "files": found.files }),
        report,
    )
}
