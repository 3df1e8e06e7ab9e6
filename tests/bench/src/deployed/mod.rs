//! A cluster as it is deployed, beside its peers: separate processes, a network, three copies and several clients.
//! docs/reference/performance.md describes the method.

mod args;
mod chart;
mod counts;
mod files;
mod report;
mod rows;
pub(crate) mod sandbox;
mod site;
mod systems;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use self::args::DeployedArgs;
use self::args::Group;
pub(crate) use self::chart::Chart;
use self::counts::Counts;
use self::report::Report;
use self::rows::{Subject, Turn};
pub(crate) use self::site::output;
use self::site::{Disks, GATEWAY, Site};
use self::systems::{Datanodes, Kind};
use crate::args::RunArgs;
use crate::error::{BenchError, Result, io_error};

/// Prints the tables, with all data in `dir`. Runs only in the [`sandbox`], which ends the servers.
pub(crate) fn run(dir: &Path, args: &RunArgs) -> Result<()> {
    sandbox::unblock_signals()?;
    files::prepare();
    let (selected, options) = (systems::select(args)?, &args.deployed);
    let (limited, plain): (Vec<_>, Vec<_>) = options
        .groups()
        .into_iter()
        .partition(|group| group.limits_disks());
    let clusters = options
        .disk_datanodes
        .iter()
        .filter(|_| !limited.is_empty());
    let clusters = Vec::from_iter(clusters.map(|count| usize::from(*count)));
    let hosts = clusters
        .iter()
        .copied()
        .fold(selected.len() * GATEWAY, usize::max);
    let site = Site::new(hosts, Duration::from_micros(options.delay_us))?;
    if options.counts.is_some() {
        let mut counts = Counts::default();
        for (kind, program) in selected
            .iter()
            .filter(|(kind, _)| !matches!(kind, Kind::Peer(_)))
        {
            site.as_client(|| counts.measure(*kind, program, &site, dir, options))?;
        }
        println!("{}", counts.table());
        return Ok(());
    }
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
    if !limited.is_empty() {
        println!(
            "disks        four of {} MiB/s on each datanode in the rows that name datanodes; their rates are multiples of one disk's",
            options.disk_rate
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
    let mut run = Run {
        site: &site,
        dir,
        args,
        report: Report::default(),
        failure: None,
    };
    site.as_client(|| -> Result<()> {
        run.side_by_side(&selected, &plain)?;
        for datanodes in clusters {
            for (kind, program) in selected.iter().filter(|(kind, _)| kind.runs_any(&limited)) {
                if let Err(error) = run.on_limited_disks(*kind, program, datanodes, &limited) {
                    run.fail(*kind, &format!("{datanodes} datanodes"), &error);
                }
            }
        }
        Ok(())
    })?;
    run.finish(&Vec::from_iter(selected.iter().map(|(kind, _)| *kind)))
}

/// The measurements so far.
struct Run<'a> {
    site: &'a Site,
    dir: &'a Path,
    args: &'a RunArgs,
    report: Report,
    /// The first one. Other rows still run.
    failure: Option<BenchError>,
}

impl Run<'_> {
    /// Starts all systems, and lets them take turns.
    fn side_by_side(&mut self, selected: &[(Kind, PathBuf)], groups: &[Group]) -> Result<()> {
        let Self {
            site, dir, args, ..
        } = *self;
        let selected = selected.iter().filter(|(kind, _)| kind.runs_any(groups));
        let mut subjects = files::in_parallel(selected.enumerate(), |(n, (kind, program))| {
            let hosts = site.hosts(n * GATEWAY, GATEWAY, &dir.join(kind.name()))?;
            let system = systems::start(*kind, program, hosts, Datanodes::Plain, args)?;
            eprintln!("{} has started", kind.name());
            Subject::prepare(*kind, system, groups, &args.deployed)
        })?;
        if !subjects.is_empty() {
            self.compare(&mut subjects, groups, args.sizes().rounds);
        }
        Ok(())
    }

    /// Runs one round on a new cluster. No other system runs meanwhile, so that the CPU does not limit the rates.
    fn on_limited_disks(
        &mut self,
        kind: Kind,
        program: &Path,
        count: usize,
        groups: &[Group],
    ) -> Result<()> {
        let dir = self.dir.join(format!("{}-{count}", kind.name()));
        let hosts = self.site.hosts(0, count.max(GATEWAY), &dir)?;
        let datanodes = Datanodes::Limited(count, Disks::default());
        let system = systems::start(kind, program, hosts, datanodes, self.args)?;
        eprintln!("{} has started with {count} datanodes", kind.name());
        let subject = Subject::prepare(kind, system, groups, &self.args.deployed)?;
        self.compare(&mut [subject], groups, 1);
        if sandbox::keeps_data() {
            return Ok(());
        }
        fs::remove_dir_all(&dir).map_err(io_error("remove", &dir))
    }

    /// Runs the rounds. After an error, a system leaves only the group that has failed.
    fn compare(&mut self, subjects: &mut [Subject<'_>], groups: &[Group], rounds: usize) {
        let mut failed = Vec::new();
        for round in 1..=rounds {
            eprintln!("deployed, round {round} of {rounds}");
            for &group in groups {
                for subject in &mut *subjects {
                    let kind = subject.kind();
                    if !kind.runs(group) || failed.contains(&(kind, group)) {
                        continue;
                    }
                    let turn = Turn {
                        subject,
                        group,
                        round,
                        disk: self.dir,
                        args: &self.args.deployed,
                        report: &mut self.report,
                    };
                    if let Err(error) = turn.run() {
                        self.fail(kind, &group.to_string(), &error);
                        failed.push((kind, group));
                    }
                }
            }
            // The background work of a system then affects a different successor.
            subjects.reverse();
        }
    }

    fn fail(&mut self, kind: Kind, rows: &str, error: &BenchError) {
        eprintln!("the rows of {rows} have failed on {}: {error}", kind.name());
        self.failure.get_or_insert_with(|| BenchError::Program {
            name: kind.name().to_owned(),
            problem: format!("did not complete the rows of {rows}"),
        });
    }

    /// Prints the tables, and writes the files that the options name.
    fn finish(self, kinds: &[Kind]) -> Result<()> {
        let (report, options) = (self.report, &self.args.deployed);
        println!("{}\n", report.rates(kinds));
        println!("{}\n", report.resources(kinds));
        for kind in kinds.iter().filter(|kind| !matches!(kind, Kind::Peer(_))) {
            println!("{}\n", report.costs(*kind));
        }
        println!("{}\n", report.goals());
        let chart = report.chart(kinds);
        if let Some(path) = &options.save {
            chart.save(path)?;
        }
        if let Some(path) = &options.chart {
            chart.draw(path)?;
        }
        self.failure.map_or(Ok(()), Err)
    }
}
