//! One large file: sequential write with fsync, cold read, and cached re-read.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use ozone_tests::content;

use super::{Scenario, WorkDir};
use crate::error::{BenchError, Result, io_error};
use crate::measure::{Results, Workload, timed};
use crate::targets::Targets;

/// Bytes per read or write.
const BLOCK_SIZE: usize = 1 << 20;
/// Number of cached reads. A single read takes about 0.1 s, which is too noisy.
const CACHED_READS: u32 = 5;

const WRITE: Workload = Workload {
    name: "sequential write, fsync",
    unit: "MiB/s",
    goal: Some(0.85),
};
const COLD: Workload = Workload {
    name: "cold read",
    unit: "MiB/s",
    goal: Some(0.85),
};
const CACHED: Workload = Workload {
    name: "cached re-read",
    unit: "MiB/s",
    goal: Some(0.9),
};

pub(crate) struct BigFile {
    blocks: u64,
    block: Vec<u8>,
}

impl BigFile {
    pub(crate) fn new(mib: u64) -> Self {
        Self {
            blocks: mib,
            block: content::bytes(mib, BLOCK_SIZE),
        }
    }

    /// Writes and fsyncs the file. Each block starts with its index.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let mut block = self.block.clone();
        let mut file = File::create(path).map_err(io_error("create", path))?;
        for n in 0..self.blocks {
            block[..8].copy_from_slice(&n.to_le_bytes());
            file.write_all(&block).map_err(io_error("write", path))?;
        }
        file.sync_all().map_err(io_error("fsync", path))
    }

    /// Reads the file and verifies both ends of each block.
    pub(crate) fn read(&self, path: &Path) -> Result<()> {
        let mut block = vec![0; BLOCK_SIZE];
        let mut file = File::open(path).map_err(io_error("open", path))?;
        for n in 0..self.blocks {
            file.read_exact(&mut block)
                .map_err(io_error("read", path))?;
            let tail = BLOCK_SIZE - 8;
            if block[..8] != n.to_le_bytes() || block[tail..] != self.block[tail..] {
                let path = path.to_owned();
                return Err(BenchError::DataMismatch { path, block: n });
            }
        }
        Ok(())
    }
}

impl Scenario for BigFile {
    fn name(&self) -> &'static str {
        "large file"
    }

    fn run(&self, at: WorkDir, targets: &mut Targets, results: &mut Results) -> Result<()> {
        let path = at.dir.join("large");
        let mib = self.blocks as f64;
        let ((), time) = timed(|| self.write(&path))?;
        results.record(WRITE, at.kind, mib, time);
        targets.evict_caches(at.kind, &path)?;
        let ((), time) = timed(|| self.read(&path))?;
        results.record(COLD, at.kind, mib, time);
        let ((), time) = timed(|| (0..CACHED_READS).try_for_each(|_| self.read(&path)))?;
        results.record(CACHED, at.kind, mib * f64::from(CACHED_READS), time);
        Ok(())
    }
}
