//! A cluster as it is deployed, beside its peers: separate processes, a network, three copies and several clients.
//! docs/reference/performance.md describes the method.

mod args;
mod files;
mod report;
mod rows;
pub(crate) mod sandbox;
mod site;
mod systems;

use std::path::Path;
use std::time::Duration;

pub(crate) use self::args::DeployedArgs;
use self::report::Report;
use self::rows::{Subject, Turn};
use self::site::Site;
pub(crate) use self::site::output;
use self::systems::Kind;
use crate::args::RunArgs;
use crate::error::{BenchError, Result};

/// Prints the tables, with all data in `dir`. Runs only in the [`sandbox`], which ends the servers.
pub(crate) fn run(dir: &Path, args: &RunArgs) -> Result<()> {
    sandbox::unblock_signals()?;
    files::prepare();
    let (selected, options) = (systems::select(args)?, &args.deployed);
    let site = Site::new(selected.len(), Duration::from_micros(options.delay_us))?;
    println!(
        "network      a round trip of {:.2} ms between clients and servers",
        site.round_trip_ms()?
    );
    for (kind, program) in &selected {
        println!(
            "{:<12} {}: {}",
            kind.name(),
            program.display(),
            kind.durability()
        );
    }
    println!(
        "amounts      trees of {} files or {} s, data sets of {} files, {} MiB, {} commits; medians of rounds: {}\n",
        options.unpack_files,
        options.row_seconds,
        options.set_files,
        options.stream_mib,
        options.commits,
        args.sizes().rounds
    );
    site.as_client(|| {
        let mut subjects =
            files::in_parallel(selected.iter().enumerate(), |(n, (kind, program))| {
                let hosts = site.hosts(n, dir.join(kind.name()))?;
                let system = systems::start(*kind, program, hosts, args)?;
                eprintln!("{} has started", kind.name());
                Subject::prepare(*kind, system, options)
            })?;
        compare(&mut subjects, dir, args)
    })
}

/// Runs the rounds. After an error, a system leaves only the group that has failed.
fn compare(subjects: &mut [Subject<'_>], disk: &Path, args: &RunArgs) -> Result<()> {
    let kinds: Vec<_> = subjects.iter().map(Subject::kind).collect();
    let (mut report, mut failed) = (Report::default(), Vec::new());
    let (rounds, args) = (args.sizes().rounds, &args.deployed);
    for round in 1..=rounds {
        eprintln!("deployed, round {round} of {rounds}");
        for group in args.groups() {
            for subject in &mut *subjects {
                let kind = subject.kind();
                if !kind.runs(group) || failed.contains(&(kind, group)) {
                    continue;
                }
                let turn = Turn {
                    subject,
                    group,
                    round,
                    disk,
                    args,
                    report: &mut report,
                };
                if let Err(error) = turn.run() {
                    eprintln!("{group} has failed on {}: {error}", kind.name());
                    failed.push((kind, group));
                }
            }
        }
        // The background work of a system then affects a different successor.
        subjects.reverse();
    }
    println!("{}\n", report.rates(&kinds));
    for kind in kinds.iter().filter(|kind| !matches!(kind, Kind::Peer(_))) {
        println!("{}\n", report.costs(*kind));
    }
    println!("{}\n", report.goals());
    failed.first().map_or(Ok(()), |(kind, group)| {
        Err(BenchError::Program {
            name: kind.name().to_owned(),
            problem: format!("did not complete the rows of {group}"),
        })
    })
}
