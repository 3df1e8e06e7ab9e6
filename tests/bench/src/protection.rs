//! A mirror round and a restore beside `rsync`, and a clone beside `cp -a`, on two clusters with three copies.
//!
//! Each time is that of a whole command. The baselines keep the caches of the mounts.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};
use serde_json::Value;

use crate::args::Sizes;
use crate::daemons::{NO_REPAIRS, daemons_in};
use crate::deployed::output;
use crate::error::{BenchError, Result, io_error};
use crate::measure::timed;
use crate::targets::sync_disk;
use crate::workloads::BigFile;

const FILE_BYTES: usize = 1024;
const FILES_PER_DIRECTORY: usize = 1000;
const CHANGED_FILES: usize = 100;
const COPIES: u64 = 3;
const MIB: u64 = 1 << 20;
/// `cp` begins no further directory after this multiple of the time of the clone.
const CP_LIMIT: f64 = 15.0;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1800);

/// The content of a small file.
#[derive(Clone, Copy)]
enum Version {
    Original,
    Changed,
}

impl Version {
    fn content(self, file: usize) -> Vec<u8> {
        bytes((2 * file + self as usize) as u64, FILE_BYTES)
    }
}

struct Bench {
    source: Daemons,
    target: Daemons,
    files: usize,
}

/// Prints each figure as soon as it is known, with all data in `dir`.
pub(crate) fn run(dir: &Path, sizes: &Sizes) -> Result<()> {
    let bench = Bench {
        source: start(&dir.join("source")),
        target: start(&dir.join("target")),
        files: sizes.protected_files,
    };
    println!(
        "protection: {} files of {FILE_BYTES} bytes, {CHANGED_FILES} changed, three copies\n",
        bench.files
    );
    bench.large_file(sizes.file_mib)?;
    measure("create the files", || bench.fill())?;
    ozone(&bench.source, "sh snapshot create /vol/data base")?;

    let before = written(&bench.source);
    let (_, clone) = measure("clone", || {
        ozone(&bench.source, "sh bucket clone /vol/data base /vol/clone")
    })?;
    bench.seed_target()?;
    // Counted this late to include blocks that are written in the background.
    let stored = written(&bench.source) - before;
    print_goal("clone: bytes stored", stored as f64, "0");

    bench.mirror_round()?;
    bench.restore()?;
    bench.compare_clone(clone)
}

fn start(dir: &Path) -> Daemons {
    let mut cluster = daemons_in(
        dir,
        DaemonOptions {
            properties: NO_REPAIRS.to_vec(),
            ..DaemonOptions::default()
        },
    );
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    cluster
}

impl Bench {
    fn large_file(&self, mib: u64) -> Result<()> {
        let path = self.source.bucket("vol", "large").join("image");
        BigFile::new(mib).write(&path)?;
        measure(&format!("first round of {mib} MiB"), || {
            self.mirror("large")
        })?;
        await_written(&self.target, mib * MIB);
        // The offset is not aligned to a page, a chunk or a block.
        let (change, at) = (bytes(0, MIB as usize), (mib - 1) * MIB / 2 + 1);
        let file = File::options().write(true).open(&path);
        file.and_then(|file| file.write_all_at(&change, at).and(file.sync_all()))
            .map_err(io_error("write", &path))?;

        let before = written(&self.target);
        let reported = self.mirror("large")?["bytes"].as_u64().unwrap_or_default();
        let copy = bucket(&self.target, "large").join("image");
        output(Command::new("cmp").arg(path).arg(copy))?;
        let sent = reported.max((written(&self.target) - before) / COPIES);
        print_goal("1 MiB changed: MiB sent", sent as f64 / MIB as f64, "<= 5");
        Ok(())
    }

    fn fill(&self) -> Result<()> {
        let root = self.source.bucket("vol", "data");
        metrics::await_delegation(self.source.http_port(Daemon::Om), &root);
        self.until_packed(&self.source, || {
            for n in 0..self.files {
                if n.is_multiple_of(FILES_PER_DIRECTORY) {
                    let dir = root.join((n / FILES_PER_DIRECTORY).to_string());
                    fs::create_dir(&dir).map_err(io_error("create", &dir))?;
                }
                write(&root, n, Version::Original)?;
            }
            sync_disk(&root)
        })
    }

    /// Runs `work`, which stores all small files, and waits until the OM has packed them into blocks.
    fn until_packed<T>(&self, cluster: &Daemons, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let before = written(cluster) / COPIES;
        let done = work()?;
        await_written(cluster, before + (self.files * FILE_BYTES) as u64);
        Ok(done)
    }

    /// Gives the target a mirror, and a clone of it for rsync. The first rsync thereby checks the first round.
    fn seed_target(&self) -> Result<()> {
        self.until_packed(&self.target, || {
            measure("first round", || self.mirror("data"))
        })?;
        let (idle, _) = measure("round without changes", || self.mirror("data"))?;
        let snapshot = idle["snapshot"].as_str().unwrap_or_default();
        let clone = format!("sh bucket clone /vol/data {snapshot} /vol/rsync");
        ozone(&self.target, &clone).map(drop)
    }

    fn mirror_round(&self) -> Result<()> {
        let root = bucket(&self.source, "data");
        self.changed()
            .try_for_each(|n| write(&root, n, Version::Changed))?;
        sync_disk(&root)?;
        let (_, round) = measure("mirror round", || self.mirror("data"))?;
        self.verify(&bucket(&self.target, "data"), Version::Changed)?;
        print_goal(
            "mirror round: times as fast",
            self.rsync()? / round,
            ">= 20",
        );
        Ok(())
    }

    fn restore(&self) -> Result<()> {
        let (_, restore) = measure("restore", || {
            ozone(&self.source, "sh snapshot restore /vol/data base")
        })?;
        self.verify(&bucket(&self.source, "data"), Version::Original)?;
        print_goal("restore: times as fast", self.rsync()? / restore, ">= 20");
        Ok(())
    }

    fn compare_clone(&self, seconds: f64) -> Result<()> {
        let [data, clone] = ["data", "clone"].map(|name| bucket(&self.source, name));
        let copy = self.source.bucket("vol", "copy");
        metrics::await_delegation(self.source.http_port(Daemon::Om), &copy);
        let (started, mut copied) = (Instant::now(), 0);
        let ((), cp) = measure("cp -a", || {
            while copied < self.files && started.elapsed().as_secs_f64() < CP_LIMIT * seconds {
                let dir = data.join((copied / FILES_PER_DIRECTORY).to_string());
                output(Command::new("cp").arg("-a").arg(dir).arg(&copy))?;
                copied += FILES_PER_DIRECTORY;
            }
            sync_disk(&copy)
        })?;
        print_goal("clone: times as fast", cp / seconds, ">= 10");
        if copied < self.files {
            println!("  that is a lower bound: cp was stopped after {copied} files");
        }
        self.verify(&clone, Version::Original)?;
        rsync(&data, &clone, &BTreeSet::new())
    }

    /// The numbers of the changed files, which are spread over all directories.
    fn changed(&self) -> impl Iterator<Item = usize> {
        (0..CHANGED_FILES).map(|n| n * self.files / CHANGED_FILES)
    }

    /// Runs one round, and returns its report.
    fn mirror(&self, bucket: &str) -> Result<Value> {
        let om = self.target.property("ozone.om.address");
        let line = format!("mirror run /vol/{bucket} o3://{om}/vol/{bucket}");
        let report = ozone(&self.source, &line)?;
        serde_json::from_str(&report).map_err(|_| BenchError::Command(report))
    }

    /// Returns the seconds in which rsync sends the changed files to the other cluster.
    fn rsync(&self) -> Result<f64> {
        let (from, to) = (bucket(&self.source, "data"), bucket(&self.target, "rsync"));
        let changed = self.changed().map(name).collect();
        Ok(measure("rsync -a --delete", || rsync(&from, &to, &changed))?.1)
    }

    /// Checks the content of the changed files.
    fn verify(&self, root: &Path, version: Version) -> Result<()> {
        for n in self.changed() {
            let path = root.join(name(n));
            if fs::read(&path).map_err(io_error("read", &path))? != version.content(n) {
                return Err(BenchError::DataMismatch { path, block: 0 });
            }
        }
        Ok(())
    }
}

/// Fails unless exactly the `expected` entries below the roots differ.
fn rsync(from: &Path, to: &Path, expected: &BTreeSet<String>) -> Result<()> {
    let mut rsync = Command::new("rsync");
    rsync.args(["-a", "--delete", "--out-format=%i %n"]);
    let listed = output(rsync.arg(from.join("")).arg(to))?;
    let names = listed.lines().filter_map(|line| line.rsplit(' ').next());
    let found = names.filter(|it| *it != "./").map(str::to_owned).collect();
    match expected.symmetric_difference(&found).next() {
        None => Ok(()),
        Some(name) => Err(BenchError::Program {
            name: "rsync".to_owned(),
            problem: format!("finds the wrong version of {name} in {}", to.display()),
        }),
    }
}

fn name(file: usize) -> String {
    format!("{}/{file}", file / FILES_PER_DIRECTORY)
}

fn write(root: &Path, file: usize, version: Version) -> Result<()> {
    let path = root.join(name(file));
    fs::write(&path, version.content(file)).map_err(io_error("write", &path))
}

fn bucket(cluster: &Daemons, name: &str) -> PathBuf {
    cluster.mountpoint().join("vol").join(name)
}

fn ozone(cluster: &Daemons, line: &str) -> Result<String> {
    output(cluster.command(&[]).args(line.split(' ')))
}

/// The bytes that all datanodes have written into blocks.
fn written(cluster: &Daemons) -> u64 {
    cluster.datanode_metric("datanode_write_bytes_total")
}

/// Waits until the datanodes have written all copies of `data` bytes.
fn await_written(cluster: &Daemons, data: u64) {
    wait_for(SETTLE_TIMEOUT, || match written(cluster) / COPIES {
        bytes if bytes >= data => Ok(()),
        bytes => Err(format!("blocks have {bytes} of {data} bytes")),
    });
}

/// Prints and returns the seconds that `work` takes.
fn measure<T>(name: &str, work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let (done, time) = timed(work)?;
    println!("{name:<30}{:>10.2} s", time.as_secs_f64());
    Ok((done, time.as_secs_f64()))
}

fn print_goal(name: &str, figure: f64, goal: &str) {
    println!("{name:<30}{figure:>10.2}    goal {goal}");
}
