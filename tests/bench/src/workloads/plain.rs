//! Small files without fsync: create, stat, read, readdir, rename and unlink.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::content;

use super::{SMALL_SIZE, Scenario, WorkDir};
use crate::error::{BenchError, Result, io_error};
use crate::measure::{Results, Workload};
use crate::targets::Targets;

const CREATE: Workload = Workload::files("plain creates");
const STAT: Workload = Workload::files("stat");
const READ: Workload = Workload::files("read small files, cached");
const READDIR: Workload = Workload::files("readdir");
const RENAME: Workload = Workload::files("rename");
const UNLINK: Workload = Workload::files("unlink");

pub(crate) struct PlainFiles {
    count: usize,
    content: Vec<u8>,
}

impl PlainFiles {
    pub(crate) fn new(count: usize) -> Self {
        Self {
            count,
            content: content::bytes(count as u64, SMALL_SIZE),
        }
    }

    fn list(&self, dir: &Path) -> Result<()> {
        let mut found = 0;
        for entry in fs::read_dir(dir).map_err(io_error("list", dir))? {
            entry.map_err(io_error("list", dir))?;
            found += 1;
        }
        if found == self.count {
            return Ok(());
        }
        Err(BenchError::EntryCount {
            path: dir.to_owned(),
            found,
            expected: self.count,
        })
    }
}

fn stat(path: &PathBuf) -> Result<()> {
    let info = fs::symlink_metadata(path).map_err(io_error("stat", path))?;
    match info.len() == SMALL_SIZE as u64 {
        true => Ok(()),
        false => Err(BenchError::DataMismatch {
            path: path.clone(),
            block: 0,
        }),
    }
}

impl Scenario for PlainFiles {
    fn name(&self) -> &'static str {
        "plain small files"
    }

    fn run(&self, at: WorkDir, targets: &mut Targets, results: &mut Results) -> Result<()> {
        let path = |n| at.dir.join(format!("file-{n}"));
        let paths: Vec<PathBuf> = (0..self.count).map(path).collect();
        let write =
            |path: &PathBuf| fs::write(path, &self.content).map_err(io_error("write", path));
        let unlink = |path: &PathBuf| fs::remove_file(path).map_err(io_error("unlink", path));
        let read = |path: &PathBuf| fs::read(path).map(drop).map_err(io_error("read", path));
        let renamed: Vec<PathBuf> = paths.iter().map(|old| old.with_extension("new")).collect();
        let rename =
            |(old, new): (&PathBuf, _)| fs::rename(old, new).map_err(io_error("rename", old));
        let mut steps = at.steps(targets, results);
        let mut step =
            |workload, work: &dyn Fn() -> Result<()>| steps.measure(workload, self.count, work);
        step(CREATE, &|| paths.iter().try_for_each(write))?;
        step(STAT, &|| paths.iter().try_for_each(stat))?;
        step(READ, &|| paths.iter().try_for_each(read))?;
        step(READDIR, &|| self.list(&at.dir))?;
        step(RENAME, &|| paths.iter().zip(&renamed).try_for_each(rename))?;
        step(UNLINK, &|| renamed.iter().try_for_each(unlink))
    }
}
