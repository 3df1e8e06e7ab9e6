//! A light user beside the floods of another, the rate of a sole user, and the cost of many sessions.
//!
//! This build and the older one take turns in each row, so background load affects both.

mod heavy;
mod light;
mod sessions;
mod simulated_mount;
mod site;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Instant;

use nix::unistd::Uid;
use ozone_common::descriptors;
use ozone_tests::memory;

use self::heavy::{Flood, Sent, Verb};
use self::light::{Latency, Probe};
pub(crate) use self::simulated_mount::SimulatedMount;
use self::site::{Scale, Site};
use crate::args::RunArgs;
use crate::error::{Result, system_error};
use crate::measure::median;
use crate::table::align;

const BUILDS: [&str; 2] = ["this build", "older"];
const FLOODS: [(usize, &str, Flood, Probe); 13] = [
    (
        64,
        "paused uploads",
        Flood::Silent(Sent::Upload),
        Probe::Put,
    ),
    (
        4100,
        "idle connections",
        Flood::Silent(Sent::Nothing),
        Probe::Get,
    ),
    (
        200,
        "unread downloads",
        Flood::Silent(Sent::Download),
        Probe::Get,
    ),
    (
        1000,
        "unread downloads",
        Flood::Silent(Sent::Download),
        Probe::Get,
    ),
    (32, "clients list", Flood::Clients(Verb::List), Probe::Get),
    (500, "clients list", Flood::Clients(Verb::List), Probe::Get),
    (
        300,
        "listings at once",
        Flood::Silent(Sent::Listing),
        Probe::Get,
    ),
    (1000, "clients put", Flood::Clients(Verb::Put), Probe::Put),
    (
        3000,
        "listings of a paused freon",
        Flood::PausedFreon,
        Probe::Get,
    ),
    (
        64,
        "clients begin uploads",
        Flood::Clients(Verb::BeginUpload),
        Probe::Put,
    ),
    (50_000, "locks", Flood::Locks, Probe::Lock),
    (5000, "files removed", Flood::Removals, Probe::Fsync),
    (47, "snapshots", Flood::Snapshots, Probe::Fsync),
];

/// Prints its tables, with all data in `dir`.
pub(crate) fn run(dir: &Path, args: &RunArgs) -> Result<()> {
    descriptors::raise_limit().map_err(system_error("raise the limit of open files"))?;
    let scale = Scale { quick: args.quick };
    let mut binaries = vec![None];
    binaries.extend(args.older.clone().map(Some));
    let words = &args.floods;
    let is_chosen = |name: &str| words.is_empty() || words.iter().any(|it| name.contains(it));
    let needs_sites = is_chosen("a sole user") || FLOODS.iter().any(|it| is_chosen(it.1));
    let mut sites = Vec::new();
    for (n, binary) in binaries.iter().enumerate().filter(|_| needs_sites) {
        sites.push(Site::start(
            &dir.join(format!("site-{n}")),
            binary.clone(),
            scale,
        )?);
    }
    if is_chosen("a sole user") {
        sole_user(&sites, args.sizes().rounds)?;
    }
    let floods = match needs_sites {
        true => light_user(&sites, scale, is_chosen),
        false => Ok(()),
    };
    drop(sites);
    if is_chosen("idle sessions") {
        sessions::idle(&dir.join("idle"), &binaries, scale)?;
    }
    if is_chosen("former readers") {
        sessions::former_readers(&dir.join("readers"), &binaries, scale)?;
    }
    if is_chosen("a failover") {
        sessions::failover(scale)?;
    }
    floods
}

fn sole_user(sites: &[Site], rounds: usize) -> Result<()> {
    let mut rows = Vec::new();
    for (name, verb) in [
        ("GET of 4 KiB", Verb::Get),
        ("listing", Verb::List),
        ("PUT of 4 KiB", Verb::Put),
    ] {
        eprintln!("a sole user: {name}");
        let mut rates = vec![Vec::new(); sites.len()];
        for _ in 0..rounds {
            for (site, rates) in sites.iter().zip(&mut rates) {
                rates.push(Flood::Clients(verb).beside(site, 16, |progress| {
                    let (began, before) = (Instant::now(), progress.done.load(Relaxed));
                    thread::sleep(site.scale.millis(2000));
                    (progress.done.load(Relaxed) - before) as f64 / began.elapsed().as_secs_f64()
                })?);
            }
        }
        let mut row = vec![name.to_owned()];
        row.extend(rates.iter().map(|it| format!("{:.0}", median(it))));
        row.extend(
            rates
                .get(1)
                .map(|older| format!("{:.2}", median(&rates[0]) / median(older))),
        );
        rows.push(row);
    }
    let header = [
        "a sole user, 16 clients, requests/s",
        BUILDS[0],
        BUILDS[1],
        "of older (goal 0.9)",
    ];
    println!("{}\n", align(header, rows));
    Ok(())
}

/// A flood that fails costs only its rows. Its error is returned after the table.
fn light_user(sites: &[Site], scale: Scale, is_chosen: impl Fn(&str) -> bool) -> Result<()> {
    let mut outcome = Ok(());
    let (mut idle, mut rows) = (BTreeMap::new(), Vec::new());
    let mut floods = FLOODS.to_vec();
    floods.retain(|(_, name, ..)| is_chosen(name));
    if !Uid::effective().is_root() {
        eprintln!("skipped: the floods of a mount need root");
        floods.retain(|(.., probe)| !probe.needs_mount());
    }
    // All idle values come first, because the remains of a flood would raise them. A disturbed idle value would
    // loosen the goal, so the lower of two counts.
    for &(.., probe) in &floods {
        let once = |site: &Site| thread::scope(|scope| probe.measure(site, scope)).p99;
        let measure = |site: &Site| once(site).min(once(site));
        idle.entry(probe)
            .or_insert_with(|| Vec::from_iter(sites.iter().map(measure)));
    }
    for (size, name, flood, probe) in floods {
        let (size, idle) = (scale.count(size), &idle[&probe]);
        let label = format!("{size} {name}: {}", probe.name());
        let (first, mut latencies) = (rows.len(), Vec::new());
        for (n, site) in sites.iter().enumerate() {
            let (latency, cells) = match flooded(site, flood, size, probe) {
                Ok(measured) => measured,
                Err(error) => {
                    eprintln!("{label}, {}: {error}", BUILDS[n]);
                    outcome = outcome.and(Err(error));
                    break;
                }
            };
            let failure = latency
                .failures
                .first()
                .map_or("no failure", String::as_str);
            eprintln!("{label}, {}: {:.1} ms, {failure}", BUILDS[n], latency.p99);
            let mut row = vec![
                label.clone(),
                BUILDS[n].to_owned(),
                latency.failures.len().to_string(),
            ];
            row.extend([idle[n], latency.median, latency.p99].map(|ms| format!("{ms:.1}")));
            row.extend(cells);
            rows.push(row);
            latencies.push(latency);
        }
        if let Some(own) = latencies.first() {
            rows[first].push(verdict(own, idle[0], latencies.get(1)).to_owned());
        }
    }
    let header = [
        "flood: light request",
        "",
        "failures",
        "idle p99 ms",
        "median ms",
        "p99 ms",
        "flood done",
        "flood failed",
        "gateway MiB",
        "OM MiB",
        "met",
    ];
    println!("{}", align(header, rows));
    println!(
        "goal: none of {} requests fails, and p99 is within 5 times the idle one or 20 times below the older one\n",
        scale.count(light::REQUESTS)
    );
    outcome
}

/// Also returns the cells with the counts of the flood and the peak memory of the servers.
fn flooded(site: &Site, flood: Flood, size: usize, probe: Probe) -> Result<(Latency, Vec<String>)> {
    site.pids().into_iter().for_each(memory::reset_peak);
    thread::scope(|scope| {
        flood.beside(site, size, |progress| {
            let latency = probe.measure(site, scope);
            let counts = [&progress.done, &progress.failed].map(|it| it.load(Relaxed).to_string());
            let peaks = site
                .pids()
                .map(|pid| (memory::peak_kib(pid) >> 10).to_string());
            (latency, [counts, peaks].concat())
        })
    })
}

/// The verdict stays open if the older percentile is missing, or may be only a lower bound.
fn verdict(own: &Latency, idle: f64, older: Option<&Latency>) -> &'static str {
    if !own.failures.is_empty() {
        return "no";
    }
    if own.p99 <= 5.0 * idle || older.is_some_and(|it| it.p99 >= 20.0 * own.p99) {
        "yes"
    } else if older.is_some_and(|it| it.failures.is_empty()) {
        "no"
    } else {
        "open"
    }
}
