//! Small files that are fsynced one by one, as by mail servers and databases.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::thread;

use ozone_tests::content;

use super::{SMALL_SIZE, Scenario, WorkDir};
use crate::error::{BenchError, Result, io_error};
use crate::measure::{Results, Workload};
use crate::targets::Targets;

const THREADS: usize = 8;

const MANY: Workload = Workload {
    name: "durable creates, 8 threads",
    unit: "files/s",
    goal: Some(0.6),
};
const ONE: Workload = Workload {
    name: "durable creates, 1 thread",
    unit: "files/s",
    goal: None,
};

pub(crate) struct DurableFiles {
    per_thread: usize,
    content: Vec<u8>,
}

impl DurableFiles {
    pub(crate) fn new(files: usize) -> Self {
        Self {
            per_thread: files / THREADS,
            content: content::bytes(files as u64, SMALL_SIZE),
        }
    }

    /// Creates one thread's files. Each is written, fsynced and closed before the next.
    fn create(&self, dir: &Path, thread: &str) -> Result<()> {
        for n in 0..self.per_thread {
            let path = dir.join(format!("{thread}-{n}"));
            let mut file = File::create_new(&path).map_err(io_error("create", &path))?;
            file.write_all(&self.content)
                .map_err(io_error("write", &path))?;
            file.sync_all().map_err(io_error("fsync", &path))?;
        }
        Ok(())
    }

    fn create_in_parallel(&self, dir: &Path) -> Result<()> {
        thread::scope(|scope| {
            let workers: Vec<_> = (0..THREADS)
                .map(|n| scope.spawn(move || self.create(dir, &format!("many{n}"))))
                .collect();
            workers
                .into_iter()
                .try_for_each(|worker| worker.join().map_err(|_| BenchError::Panicked)?)
        })
    }
}

impl Scenario for DurableFiles {
    fn name(&self) -> &'static str {
        "durable small files"
    }

    fn run(&self, at: WorkDir, targets: &mut Targets, results: &mut Results) -> Result<()> {
        let mut steps = at.steps(targets, results);
        steps.measure(MANY, self.per_thread * THREADS, || {
            self.create_in_parallel(&at.dir)
        })?;
        steps.measure(ONE, self.per_thread, || self.create(&at.dir, "one"))
    }
}
