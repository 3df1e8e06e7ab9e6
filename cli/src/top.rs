//! `ozone top`: the load of a cluster, refreshed in a terminal. It needs no Recon.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ozone_common::units::{parse_duration_with_unit, rounded_duration, rounded_size};
use ozone_config::Config;
use ozone_recon::cluster::{Freshness, Load, Meter, Observation, Rates, SourceRate, Task};
use ozone_recon::doctor::Diagnosis;
use serde_json::{Value, json};

use crate::doctor::{observe, probe};
use crate::output::{self, table};

/// Rows of each list.
const ROWS: usize = 8;
/// Rows of each of the four lists of the load, which share the screen.
const SOURCE_ROWS: usize = 5;

/// Arguments of `ozone top`.
#[derive(Args)]
pub(crate) struct TopArgs {
    /// Exits after this many screen updates. Default: runs until Ctrl-C.
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    iterations: Option<u64>,
    /// Time between screen updates, at least 1s.
    #[arg(short = 'd', long, value_name = "TIME", default_value = "2s", value_parser = parse_duration_with_unit)]
    delay: Duration,
    /// Prints each update as one line of JSON, with all rows.
    #[arg(long)]
    json: bool,
}

fn milliseconds(ms: f64) -> String {
    format!("{ms:.2} ms")
}

fn interfaces(rates: &Rates) -> String {
    let rows = rates.interfaces.iter().chain([&rates.total]).map(|rate| {
        [
            format!("{:.0}", rate.requests_per_second),
            format!("{:.0}", rate.failures_per_second),
            rate.mean_latency_ms.map_or("-".to_owned(), milliseconds),
            rate.name.clone(),
        ]
    });
    table(
        ["REQUESTS/S", "FAILURES/S", "LATENCY", "INTERFACE"],
        3,
        rows,
    )
}

fn sources(kind: &str, rates: &[SourceRate]) -> Option<String> {
    let rows = rates.iter().take(SOURCE_ROWS).map(|rate| {
        [
            format!("{:.1}", rate.requests_per_second),
            rounded_size(rate.read_bytes_per_second as u64),
            rounded_size(rate.written_bytes_per_second as u64),
            match &rate.session {
                Some(session) => format!("{}, session {session}", rate.name),
                None => rate.name.clone(),
            },
        ]
    });
    (!rates.is_empty()).then(|| table(["REQUESTS/S", "READ/S", "WRITTEN/S", kind], 3, rows))
}

/// Counts the clients that wait for `session`.
fn count_waiters(seen: &Observation, session: u64) -> usize {
    let waits = seen.om().into_iter().flat_map(|om| &om.waits);
    waits.filter(|wait| wait.holder == session).count()
}

/// The mounts that block others come first, then those with the most leases.
fn clients(seen: &Observation) -> Option<String> {
    let om = seen.om().filter(|om| !om.mounts.is_empty())?;
    let mut mounts: Vec<_> = om
        .mounts
        .iter()
        .map(|mount| (count_waiters(seen, mount.session), mount))
        .collect();
    mounts.sort_by_key(|(waiters, mount)| std::cmp::Reverse((*waiters, mount.leases)));
    let rows = mounts.iter().take(ROWS).map(|(waiters, mount)| {
        [
            mount.leases.to_string(),
            mount.locks.to_string(),
            waiters.to_string(),
            mount.description.clone(),
        ]
    });
    Some(table(
        [
            "LEASES",
            "LOCKS",
            "WAITERS",
            &format!("CLIENT ({})", mounts.len()),
        ],
        3,
        rows,
    ))
}

fn slowest(seen: &Observation) -> Option<String> {
    let om = seen.om().filter(|om| !om.slowest.is_empty())?;
    let rows = om.slowest.iter().take(ROWS).map(|slow| {
        [
            milliseconds(slow.micros as f64 / 1000.0),
            slow.op.clone(),
            slow.interface.clone(),
            slow.user.clone(),
            slow.path.clone(),
        ]
    });
    Some(table(
        ["SLOWEST", "REQUEST", "INTERFACE", "USER", "PATH"],
        1,
        rows,
    ))
}

fn task_row(task: &Task) -> [String; 5] {
    let amount = |count: u64| match task.unit {
        "bytes" => rounded_size(count),
        unit => format!("{count} {unit}"),
    };
    let none = || "-".to_owned();
    [
        amount(task.remaining),
        task.per_second
            .map_or_else(none, |rate| amount((rate * 60.0) as u64)),
        task.seconds_left
            .map_or_else(none, |left| rounded_duration(Duration::from_secs(left))),
        task.name.clone(),
        task.obstacle.clone().unwrap_or_else(none),
    ]
}

fn frame(seen: &Observation, rates: &Rates, load: &Load) -> String {
    let head = format!(
        "{}\nDatanodes read {}/s and write {}/s, copies included.",
        Diagnosis::of(seen).summary,
        rounded_size(rates.read_bytes_per_second as u64),
        rounded_size(rates.written_bytes_per_second as u64),
    );
    let header = ["REMAINING", "PER MINUTE", "ENDS IN", "TASK", "OBSTACLE"];
    let tasks = (!rates.tasks.is_empty())
        .then(|| table(header, 3, rates.tasks.iter().take(ROWS).map(task_row)));
    let parts = [
        Some(head),
        Some(interfaces(rates)),
        sources("CLIENT", &load.clients),
        sources("USER", &load.users),
        sources("BUCKET", &load.buckets),
        sources("DISK", &load.disks),
        (!load.missing.is_empty())
            .then(|| format!("No load is known of: {}.", load.missing.join(", "))),
        clients(seen),
        slowest(seen),
        tasks,
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

fn json_frame(seen: &Observation, rates: &Rates, load: &Load) -> Value {
    let mounts = seen.om().into_iter().flat_map(|om| &om.mounts);
    let clients = mounts.map(|mount| {
        json!({
            "session": mount.session,
            "description": mount.description,
            "leases": mount.leases,
            "locks": mount.locks,
            "waiters": count_waiters(seen, mount.session),
        })
    });
    let requests = seen.om().into_iter().flat_map(|om| &om.slowest);
    let slowest = requests.map(|slow| {
        json!({
            "ms": slow.micros as f64 / 1000.0,
            "op": slow.op,
            "interface": slow.interface,
            "user": slow.user,
            "path": slow.path,
        })
    });
    json!({
        "summary": Diagnosis::of(seen).summary,
        "rates": rates,
        "load": load,
        "clients": Vec::from_iter(clients),
        "slowest": Vec::from_iter(slowest),
    })
}

pub(crate) async fn run(args: &TopArgs, config: Config) -> Result<()> {
    let (probe, mut meter) = (probe(config).await?, Meter::default());
    meter.update(&observe(&probe, Freshness::Recent).await?);
    for _ in 0..args.iterations.unwrap_or(u64::MAX) {
        tokio::time::sleep(args.delay.max(Duration::from_secs(1))).await;
        let seen = observe(&probe, Freshness::Recent).await?;
        let rates = meter.update(&seen);
        let load = Load::measure(&probe, &seen).await;
        if args.json {
            output::line(json_frame(&seen, &rates, &load))?;
        } else {
            output::clear()?;
            output::line(format_args!("{}\n", frame(&seen, &rates, &load)))?;
        }
    }
    Ok(())
}
