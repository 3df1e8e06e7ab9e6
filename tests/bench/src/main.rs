//! `make bench`: measures the cluster's overhead relative to the raw disk and to FUSE itself.
//!
//! Starts a private `ozone up` and runs the same workloads on the raw disk, the mount and an in-memory FUSE filesystem.
//! Runs are interleaved, so background load affects all three. Only the ratios are comparable across machines. A missed
//! goal is not a failure: the exit code only reports whether all measurements completed.

mod aged;
mod args;
mod commits;
mod daemons;
mod deployed;
mod erasure;
mod error;
mod floods;
mod growth;
mod hadoop;
mod hangs;
mod machine;
mod measure;
mod memfs;
mod oms;
mod protection;
mod s3;
mod scale;
mod snapshots;
mod table;
mod targets;
mod workloads;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use nix::unistd::Uid;
use ozone_tests::sources;

use crate::args::{Args, Helper, Part, RunArgs, Sizes};
use crate::error::{BenchError, Result, io_error};
use crate::measure::Results;
use crate::targets::Targets;
use crate::workloads::{
    BigFile, Builds, DurableFiles, PlainFiles, Scenario, SourceTree, run_rounds,
};

fn main() -> ExitCode {
    let args = Args::parse();
    let outcome = match &args.helper {
        Some(Helper::Chart { output, saved }) => {
            deployed::Chart::load(saved).and_then(|chart| chart.draw(output))
        }
        Some(Helper::Memfs { mountpoint }) => {
            memfs::serve(mountpoint).map_err(io_error("serve", mountpoint))
        }
        None => match deployed::sandbox::directory() {
            Some(dir) => deployed::run(&dir, &args.run),
            None => bench(&args.run),
        },
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ozone-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the default data directory, next to the executable.
fn default_dir() -> Result<PathBuf> {
    let program = std::env::current_exe().map_err(io_error("find", Path::new("ozone-bench")))?;
    Ok(program.with_file_name("bench"))
}

fn bench(args: &RunArgs) -> Result<()> {
    let base = match &args.dir {
        Some(dir) => std::path::absolute(dir).map_err(io_error("find", dir))?,
        None => default_dir()?,
    };
    fs::create_dir_all(&base).map_err(io_error("create", &base))?;
    let dir = tempfile::Builder::new()
        .prefix("run-")
        .tempdir_in(&base)
        .map_err(io_error("create a directory in", &base))?;
    let sizes = args.sizes();
    println!("{}", machine::hardware(dir.path())?);
    if args.only.is_empty() && !Uid::effective().is_root() {
        eprintln!("skipped: {}", BenchError::NotRoot);
    } else if args.wants(Part::Deployed) {
        deployed::sandbox::run(&base)?;
    }
    if !matches!(
        args.only[..],
        [Part::Deployed
            | Part::Hadoop
            | Part::Erasure
            | Part::Protection
            | Part::Floods
            | Part::Hangs
            | Part::Growth]
    ) {
        println!("{}\n", machine::conditions(args, &sizes));
    }
    if [
        Part::Big,
        Part::Durable,
        Part::Plain,
        Part::Tree,
        Part::Builds,
    ]
    .iter()
    .any(|part| args.wants(*part))
    {
        let results = files(dir.path(), args, &sizes)?;
        println!("{}\n", table::render(&results, args.replication));
        if !results.requests.is_empty() {
            println!("{}\n", table::render_requests(&results));
        }
    }
    if args.wants(Part::Raft) {
        commits::run(&dir.path().join("raft"), sizes.raft_seconds)?;
    }
    if args.wants(Part::Oms) {
        oms::run(&dir.path().join("oms"), &sizes)?;
    }
    if args.wants(Part::Snapshots) {
        let dir = dir.path().join("snapshots");
        fs::create_dir(&dir).map_err(io_error("create", &dir))?;
        snapshots::run(&dir, args, sizes.names)?;
    }
    if args.wants(Part::Aged) {
        let dir = dir.path().join("aged");
        fs::create_dir(&dir).map_err(io_error("create", &dir))?;
        aged::run(&dir, args, &sizes)?;
    }
    if args.wants(Part::S3) {
        let dir = dir.path().join("s3");
        fs::create_dir(&dir).map_err(io_error("create", &dir))?;
        s3::run(&dir, args, &sizes)?;
    }
    if args.only.contains(&Part::Erasure) {
        erasure::run(&dir.path().join("erasure"), args, &sizes)?;
    }
    if args.only.contains(&Part::Protection) {
        protection::run(&dir.path().join("protection"), &sizes)?;
    }
    if args.only.contains(&Part::Floods) {
        floods::run(&dir.path().join("floods"), args)?;
    }
    if args.only.contains(&Part::Hangs) {
        hangs::run()?;
    }
    if args.only.contains(&Part::Hadoop) {
        hadoop::run(&dir.path().join("hadoop"), &args.hadoop, &sizes)?;
    }
    if args.only.contains(&Part::Growth) {
        growth::run(&dir.path().join("growth"), args, sizes.rounds)?;
    }
    if args.only.contains(&Part::Scale) {
        scale::run(&dir.path().join("scale"), &args.scale)?;
    }
    Ok(())
}

/// Runs the filesystem workloads.
fn files(dir: &Path, args: &RunArgs, sizes: &Sizes) -> Result<Results> {
    let scenarios = scenarios(dir, args, sizes)?;
    let mut targets = Targets::start(dir, args)?;
    let mut results = Results::default();
    for scenario in &scenarios {
        run_rounds(scenario.as_ref(), sizes.rounds, &mut targets, &mut results)?;
    }
    Ok(results)
}

fn scenarios(dir: &Path, args: &RunArgs, sizes: &Sizes) -> Result<Vec<Box<dyn Scenario>>> {
    let mut scenarios: Vec<Box<dyn Scenario>> = Vec::new();
    if args.wants(Part::Big) {
        scenarios.push(Box::new(BigFile::new(sizes.file_mib)));
    }
    if args.wants(Part::Durable) {
        scenarios.push(Box::new(DurableFiles::new(sizes.durable_files)));
    }
    if args.wants(Part::Plain) {
        scenarios.push(Box::new(PlainFiles::new(sizes.plain_files)));
    }
    if args.wants(Part::Tree) || args.wants(Part::Builds) {
        let sources = args.sources.clone().or_else(sources::registry);
        let sources = sources.ok_or(BenchError::NoSources)?;
        let tree = SourceTree::create(dir, &sources, sizes.tree_files)?;
        if args.wants(Part::Builds) {
            scenarios.push(Box::new(Builds::create(dir, &tree)?));
        }
        if args.wants(Part::Tree) {
            scenarios.push(Box::new(tree));
        }
    }
    Ok(scenarios)
}
