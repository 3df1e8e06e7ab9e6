//! The cost of aged data, for this build and optionally for an older one. Each server has its own process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use ozone_tests::ageing::{EAGER, PAGE, overwrite};
use ozone_tests::content::{bytes, seeded, write_unsplit};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, memory, metrics, shell};
use procfs::process::Process;

use crate::args::{RunArgs, Sizes};
use crate::error::{BenchError, Result, io_error};
use crate::measure::median;
use crate::targets::evict_pages;

const MIB: usize = 1 << 20;
const PASSES: usize = 4;
const SNAPSHOTS: usize = 4;
const FILES_PER_DIRECTORY: usize = 1000;
/// Compaction has settled when it has done nothing for this long.
const QUIET: Duration = Duration::from_secs(5);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The names and figures of rows.
type Column = Vec<(&'static str, f64)>;

/// One build under test.
struct Build<'a> {
    dir: &'a Path,
    args: &'a RunArgs,
    sizes: &'a Sizes,
    /// `None` for this build.
    older: Option<PathBuf>,
}

/// Prints the table. The datanodes store their data in `dir`.
pub(crate) fn run(dir: &Path, args: &RunArgs, sizes: &Sizes) -> Result<()> {
    let measure = |older| {
        Build {
            dir,
            args,
            sizes,
            older,
        }
        .measure()
    };
    let ours = measure(None)?;
    let older = args.older.clone().map(|it| measure(Some(it))).transpose()?;
    println!(
        "aged data: {} MiB after {PASSES} passes of random 4 KiB overwrites; {SNAPSHOTS} snapshots of {} files\n",
        sizes.aged_mib, sizes.names
    );
    println!(
        "{:<44}{:>12}{:>12}{:>12}",
        "", "this build", "older", "older/this"
    );
    for (row, (name, ours)) in ours.iter().enumerate() {
        match older.as_ref().and_then(|older| older.get(row)) {
            Some((_, older)) => {
                println!("{name:<44}{ours:>12.2}{older:>12.2}{:>12.1}", older / ours)
            }
            None => println!("{name:<44}{ours:>12.2}"),
        }
    }
    println!();
    Ok(())
}

impl Build<'_> {
    fn measure(&self) -> Result<Column> {
        let mut column = self.on_cluster(EAGER.to_vec(), Self::reads)?;
        column.extend(self.on_cluster(Vec::new(), Self::snapshot_walk)?);
        if self.older.is_none() {
            let on_request = vec![("ozone.om.compaction.enabled", "false")];
            column.extend(self.on_cluster(on_request, Self::foreground)?);
        }
        Ok(column)
    }

    fn on_cluster(
        &self,
        properties: Vec<(&'static str, &'static str)>,
        work: fn(&Self, &mut Daemons, &Path) -> Result<Column>,
    ) -> Result<Column> {
        let data =
            tempfile::tempdir_in(self.dir).map_err(io_error("create a directory in", self.dir))?;
        let mut cluster = Daemons::start(DaemonOptions {
            datanodes: self.args.datanodes().into(),
            replication: self.args.replication.name(),
            properties,
            datanodes_in: Some(data.path().to_owned()),
            old_binary: self.older.clone(),
            ..DaemonOptions::default()
        });
        let bucket = cluster.bucket("vol", "aged");
        let column = work(self, &mut cluster, &bucket)?;
        cluster.stop_all();
        Ok(column)
    }

    fn reads(&self, cluster: &mut Daemons, bucket: &Path) -> Result<Column> {
        let (path, size) = (bucket.join("image"), self.sizes.aged_mib * MIB);
        let mut model = bytes(1, size);
        write_unsplit(&path, &model).map_err(io_error("write", &path))?;
        let [fresh_cpu, fresh_requests] = self.cold_read(cluster, &path, &model)?;
        let file = File::options().write(true).open(&path);
        overwrite(
            &file.map_err(io_error("open", &path))?,
            &mut model,
            PASSES * size,
            &mut seeded(1),
        );
        remount(cluster);
        settle(cluster);
        let [cpu, requests] = self.cold_read(cluster, &path, &model)?;
        Ok(vec![
            ("cold read, fresh: CPU seconds", fresh_cpu),
            ("cold read, aged: CPU seconds", cpu),
            ("cold read, fresh: datanode requests", fresh_requests),
            ("cold read, aged: datanode requests", requests),
            (
                "stored on a datanode: MiB",
                cluster.stored_bytes() as f64 / MIB as f64,
            ),
        ])
    }

    /// Returns the medians of the CPU time of all processes, and of the requests to datanodes.
    fn cold_read(&self, cluster: &mut Daemons, path: &Path, model: &[u8]) -> Result<[f64; 2]> {
        let count =
            |cluster: &Daemons| cluster.datanode_metric("datanode_request_seconds_count") as f64;
        let (mut cpu, mut requests) = (Vec::new(), Vec::new());
        for _ in 0..self.sizes.rounds {
            remount(cluster);
            evict_pages(self.dir)?;
            let before = (count(cluster), cpu_seconds(cluster)?);
            let found = fs::read(path).map_err(io_error("read", path))?;
            cpu.push(cpu_seconds(cluster)? - before.1);
            requests.push(count(cluster) - before.0);
            if found != model {
                let pages = found.chunks(PAGE).zip(model.chunks(PAGE));
                let block = pages.take_while(|(found, model)| found == model).count() as u64;
                return Err(BenchError::DataMismatch {
                    path: path.to_owned(),
                    block,
                });
            }
        }
        Ok([median(&cpu), median(&requests)])
    }

    fn snapshot_walk(&self, cluster: &mut Daemons, bucket: &Path) -> Result<Column> {
        let names = self.sizes.names;
        metrics::await_delegation(cluster.http_port(Daemon::Om), bucket);
        for first in (0..names).step_by(FILES_PER_DIRECTORY) {
            crate::snapshots::fill_dir(bucket, first..names.min(first + FILES_PER_DIRECTORY))?;
        }
        for n in 0..SNAPSHOTS {
            cluster.succeed(&["sh", "snapshot", "create", "vol/aged", &format!("snap{n}")]);
        }
        remount(cluster);
        let found = shell::run(
            bucket,
            "find",
            &[".snapshot", "-type", "f", "-size", "0", "-printf", "."],
        )
        .len();
        if found != SNAPSHOTS * names {
            return Err(BenchError::EntryCount {
                path: bucket.join(".snapshot"),
                found,
                expected: SNAPSHOTS * names,
            });
        }
        let peak = memory::peak_kib(cluster.pid(Daemon::Mount)) as f64 / 1024.0;
        Ok(vec![("find in snapshots: peak MiB of the mount", peak)])
    }

    /// Overwrites one file while another is compacted, and then equally often without a compaction.
    fn foreground(&self, cluster: &mut Daemons, bucket: &Path) -> Result<Column> {
        let (size, mut rng) = (self.sizes.aged_mib * MIB, seeded(1));
        let mut model = bytes(1, size);
        let create = |name: &str, content: &[u8]| {
            write_unsplit(&bucket.join(name), content).map_err(io_error("write in", bucket))
        };
        let (mut alone, mut during, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..self.sizes.rounds {
            overwrite(&create("image", &model)?, &mut model, size, &mut rng);
            remount(cluster);
            let (first, second) = (create("first", &model)?, create("second", &model)?);
            let mut command = cluster.command(&["admin", "compact", "/vol/aged/image"]);
            let mut compaction = command
                .stdout(Stdio::null())
                .spawn()
                .map_err(io_error("compact", bucket))?;
            let (start, mut mib) = (Instant::now(), 0);
            let status = loop {
                overwrite(&first, &mut model, MIB, &mut rng);
                mib += 1;
                if let Some(status) = compaction.try_wait().map_err(io_error("compact", bucket))? {
                    break status;
                }
            };
            let (busy, start) = (start.elapsed().as_secs_f64(), Instant::now());
            if !status.success() {
                return Err(BenchError::Command(format!("admin compact: {status}")));
            }
            (0..mib).for_each(|_| overwrite(&second, &mut model, MIB, &mut rng));
            let (idle, writes) = (start.elapsed().as_secs_f64(), (mib * MIB / PAGE) as f64);
            alone.push(writes / idle);
            during.push(writes / busy);
            ratios.push(idle / busy);
        }
        Ok(vec![
            ("overwrites per second, alone", median(&alone)),
            ("overwrites per second, during compaction", median(&during)),
            ("share of the rate during compaction", median(&ratios)),
        ])
    }
}

/// Empties the caches of the mount, and releases its blocks.
fn remount(cluster: &mut Daemons) {
    cluster.stop(Daemon::Mount);
    cluster.start_one(Daemon::Mount);
}

fn settle(cluster: &Daemons) {
    let mut last = (0, Instant::now());
    wait_for(SETTLE_TIMEOUT, || {
        let stored = cluster.stored_bytes();
        if stored != last.0 {
            last = (stored, Instant::now());
        }
        (last.1.elapsed() >= QUIET)
            .then_some(())
            .ok_or_else(|| "compaction does not end".to_owned())
    });
}

fn cpu_seconds(cluster: &Daemons) -> Result<f64> {
    let mut ticks = 0;
    let datanodes = cluster.datanode_numbers().map(Daemon::Datanode);
    for daemon in datanodes.chain([Daemon::Mount, Daemon::Om, Daemon::Scm]) {
        let stat = Process::new(cluster.pid(daemon).cast_signed())?.stat()?;
        ticks += stat.utime + stat.stime;
    }
    Ok(ticks as f64 / procfs::ticks_per_second() as f64)
}
