//! Filesystem workloads. A scenario runs several in sequence in one directory, because reads depend on earlier writes.

mod big;
mod builds;
mod durable;
mod plain;
mod tree;

use std::fs;
use std::path::{Path, PathBuf};

pub(crate) use big::BigFile;
pub(crate) use builds::Builds;
pub(crate) use durable::DurableFiles;
pub(crate) use plain::PlainFiles;
pub(crate) use tree::SourceTree;

use crate::error::{Result, io_error};
use crate::measure::{Results, Workload, timed};
use crate::targets::{TargetKind, Targets};

/// Size of a small file in bytes.
const SMALL_SIZE: usize = 4 << 10;

/// A sequence of workloads.
pub(crate) trait Scenario {
    fn name(&self) -> &'static str;

    /// Runs each workload once in `at.dir`.
    fn run(&self, at: WorkDir, targets: &mut Targets, results: &mut Results) -> Result<()>;
}

/// The target and directory of one run.
pub(crate) struct WorkDir {
    pub(crate) kind: TargetKind,
    /// Initially empty; removed after the run.
    pub(crate) dir: PathBuf,
}

impl WorkDir {
    fn steps<'a>(&self, targets: &'a Targets, results: &'a mut Results) -> Steps<'a> {
        Steps {
            kind: self.kind,
            targets,
            results,
        }
    }
}

/// Measures the workloads of one run.
struct Steps<'a> {
    kind: TargetKind,
    targets: &'a Targets,
    results: &'a mut Results,
}

impl Steps<'_> {
    /// Records the rate of `work`, which handles `count` items. The mount's requests include those that send its queue
    /// afterwards; the time does not, as it does not include the write-back of ext4.
    fn measure(
        &mut self,
        workload: Workload,
        count: usize,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.targets.sync_disk()?;
        let before = self.targets.requests();
        let ((), time) = timed(work)?;
        self.results.record(workload, self.kind, count as f64, time);
        if self.kind == TargetKind::Mount {
            self.targets.sync_disk()?;
            let after = self.targets.requests();
            let each = std::array::from_fn(|n| (after[n] - before[n]) / count as f64);
            self.results.requests.insert(workload.name, each);
        }
        Ok(())
    }

    /// Like [`measure`](Self::measure), for a program that runs in `dir`.
    fn run(
        &mut self,
        workload: Workload,
        count: usize,
        dir: &Path,
        program: &str,
        args: &[&str],
    ) -> Result<()> {
        self.measure(workload, count, || {
            ozone_tests::shell::run(dir, program, args);
            Ok(())
        })
    }
}

/// Runs a scenario on all targets in each round, so that background load affects all of them.
pub(crate) fn run_rounds(
    scenario: &dyn Scenario,
    rounds: usize,
    targets: &mut Targets,
    results: &mut Results,
) -> Result<()> {
    for round in 1..=rounds {
        eprintln!("{}, round {round} of {rounds}", scenario.name());
        for kind in TargetKind::ALL {
            targets.sync_disk()?;
            let dir = targets.create_work_dir(kind)?;
            let at = WorkDir {
                kind,
                dir: dir.clone(),
            };
            scenario.run(at, targets, results)?;
            remove(&dir)?;
        }
    }
    Ok(())
}

fn remove(dir: &Path) -> Result<()> {
    fs::remove_dir_all(dir).map_err(io_error("remove", dir))
}
