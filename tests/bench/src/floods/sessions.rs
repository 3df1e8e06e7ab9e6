//! The cost of many mounts at the OM. Each table has new clusters, because an OM keeps memory after a flood.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use ozone_client::namespace::{ROOT, dir_of};
use ozone_client::proto::{CreateRequest, DirRef, InodeKind};
use ozone_client::{Client, ClientConfig};
use ozone_tests::{Daemon, DaemonOptions, Daemons, memory, metrics};
use procfs::process::{LimitValue, Process};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::BUILDS;
use super::simulated_mount::{SimulatedMount, new_file};
use super::site::{Scale, cores, cpu_seconds, start_servers};
use crate::error::{BenchError, Result, system_error};
use crate::table::align;

/// The files in the directory that all mounts list.
const FILES: usize = 100;
const CREATES: usize = 100;
/// An OM accepts 4,096 connections from one address.
const MAX_CLIENTS: usize = 3900;
/// Mounts that start at once.
const STARTING: usize = 64;
/// The pause of a busy mount between two files.
const THINK_TIME: Duration = Duration::from_millis(500);
const RECOVERY_DEADLINE: Duration = Duration::from_secs(300);

/// A cluster with simulated mounts, and a client without one.
struct Fleet {
    /// First, so that the mounts end before the servers.
    runtime: Runtime,
    mounts: Vec<Arc<SimulatedMount>>,
    oms: Vec<String>,
    client: Client,
    bucket: DirRef,
    /// A directory with [`FILES`] files.
    data: DirRef,
    cluster: Daemons,
}

impl Fleet {
    fn new(cluster: Daemons, oms: Vec<String>) -> Result<Self> {
        cluster.succeed(&["sh", "volume", "create", "vol"]);
        cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
        let runtime = Runtime::new().map_err(system_error("start threads"))?;
        let client = runtime.block_on(Client::connect(ClientConfig::new(oms.clone())))?;
        let (bucket, data) = runtime.block_on(async {
            let namespace = client.namespace();
            let volume = dir_of(&namespace.lookup(ROOT, b"vol").await?)?;
            let bucket = dir_of(&namespace.lookup(volume, b"bucket").await?)?;
            let data = new_directory(&client, bucket, "data").await?;
            for n in 0..FILES {
                namespace.create(new_file(data, &n.to_string())).await?;
            }
            Ok::<_, BenchError>((bucket, data))
        })?;
        Ok(Self {
            runtime,
            mounts: Vec::new(),
            oms,
            client,
            bucket,
            data,
            cluster,
        })
    }

    fn with_one_om(dir: &Path, build: usize, binary: Option<&PathBuf>) -> Result<Self> {
        let cluster = start_servers(&dir.join(build.to_string()), binary.cloned());
        let om = cluster.property("ozone.om.address").to_owned();
        Self::new(cluster, vec![om])
    }

    /// Starts mounts, each of which lists the data once. So many as `sharing` use one client and its connections.
    fn add_mounts(&mut self, count: usize, sharing: usize, rest: bool) -> Result<()> {
        let (oms, data) = (&self.oms, self.data);
        let start = async |first: usize| {
            let client = Client::connect(ClientConfig::new(oms.clone())).await?;
            let mut mounts = Vec::new();
            for n in first..count.min(first + sharing) {
                let mount = SimulatedMount::start(&client).await?;
                mount.list(data).await?;
                if rest {
                    mount.rest();
                }
                if (n + 1).is_multiple_of(1000) {
                    eprintln!("{} simulated mounts", n + 1);
                }
                mounts.push(mount);
            }
            Ok::<_, BenchError>(mounts)
        };
        let starts = stream::iter((0..count).step_by(sharing)).map(start);
        let started = starts.buffer_unordered(STARTING).try_concat();
        let mounts = self.runtime.block_on(started)?;
        self.mounts.extend(mounts);
        Ok(())
    }

    fn lost(&self) -> usize {
        self.mounts.iter().filter(|it| it.is_lost()).count()
    }

    fn requests(&self, om: Daemon) -> u64 {
        metrics::sum(self.cluster.http_port(om), "om_requests_total", &[])
    }

    /// Returns the share of a core and the requests a second of an OM, during the next `time`.
    fn load(&self, om: Daemon, time: Duration) -> Result<(f64, f64)> {
        let before = self.requests(om);
        let used = cores(&[self.cluster.pid(om)], time)?;
        let requests = self.requests(om) - before;
        Ok((used, requests as f64 / time.as_secs_f64()))
    }

    /// Returns the grants of all mounts.
    fn grants(&self) -> u64 {
        let frame = (self.cluster).succeed(&["top", "-n", "1", "-d", "1s", "--json"]);
        let number = |rest: &str| {
            let mut digits = rest.trim_start().split(|it: char| !it.is_ascii_digit());
            digits.next()?.parse::<u64>().ok()
        };
        frame.split("\"leases\":").skip(1).filter_map(number).sum()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Without SCM, the harness skips its final fsck.
        self.cluster.kill9(Daemon::Scm);
    }
}

async fn new_directory(client: &Client, parent: DirRef, name: &str) -> Result<DirRef> {
    let request = CreateRequest {
        kind: InodeKind::Directory.into(),
        mode: 0o755,
        ..new_file(parent, name)
    };
    let created = client.namespace().create(request).await?.inode;
    Ok(dir_of(&created.unwrap_or_default())?)
}

/// Prints a row for each of the `binaries`, whose cells and cost come from `measure`. The last column compares the costs.
fn compare(
    header: [&str; 6],
    dir: &Path,
    binaries: &[Option<PathBuf>],
    measure: impl Fn(&mut Fleet) -> Result<([String; 3], f64)>,
) -> Result<()> {
    let (mut rows, mut costs) = (Vec::new(), Vec::new());
    for (build, binary) in binaries.iter().enumerate() {
        let mut fleet = Fleet::with_one_om(dir, build, binary.as_ref())?;
        let (cells, cost) = measure(&mut fleet)?;
        let start = [BUILDS[build].to_owned(), fleet.lost().to_string()];
        rows.push(Vec::from_iter(start.into_iter().chain(cells)));
        costs.push(cost);
    }
    if let [own, older] = costs[..] {
        rows[0].push(format!("{:.3}", own / older));
    }
    println!("{}\n", align(header, rows));
    Ok(())
}

/// Measures the OM of each of the `binaries` beside mounts that have no calls.
pub(super) fn idle(dir: &Path, binaries: &[Option<PathBuf>], scale: Scale) -> Result<()> {
    let title = format!("{} idle sessions", scale.count(1000));
    let header = [
        &title,
        "lost",
        "OM MiB",
        "requests/s",
        "% of a core",
        "of older (goal 0.1)",
    ];
    compare(header, dir, binaries, |fleet| {
        fleet.add_mounts(scale.count(1000), 1, true)?;
        // Until all have their second rest, whose length depends on the number of mounts.
        thread::sleep(scale.millis(16_000));
        let (used, requests) = fleet.load(Daemon::Om, scale.millis(32_000))?;
        let mib = memory::resident_kib(fleet.cluster.pid(Daemon::Om)) >> 10;
        let cells = [
            mib.to_string(),
            format!("{requests:.0}"),
            format!("{:.1}", 100.0 * used),
        ];
        Ok((cells, used))
    })
}

/// Measures creates in a directory that many mounts have listed: a moment ago, and so long ago that they rest. Their polls
/// count too.
pub(super) fn former_readers(dir: &Path, binaries: &[Option<PathBuf>], scale: Scale) -> Result<()> {
    for (kind, rest) in [("recent", false), ("resting", true)] {
        let title = format!("a create beside {} {kind} readers", scale.count(400));
        let header = [
            &title,
            "lost",
            "ms",
            "requests",
            "ms of OM CPU",
            "of older (goal 0.05)",
        ];
        compare(header, &dir.join(kind), binaries, |fleet| {
            fleet.add_mounts(scale.count(400), 1, rest)?;
            thread::sleep(scale.millis(2000));
            measure_creates(fleet)
        })?;
    }
    Ok(())
}

fn measure_creates(fleet: &Fleet) -> Result<([String; 3], f64)> {
    let om = [fleet.cluster.pid(Daemon::Om)];
    let (requests, seconds) = (fleet.requests(Daemon::Om), cpu_seconds(&om)?);
    let began = Instant::now();
    for n in 0..CREATES {
        let request = new_file(fleet.data, &format!("new-{n}"));
        (fleet.runtime).block_on(fleet.client.namespace().create(request))?;
    }
    let (elapsed, seconds) = (began.elapsed().as_secs_f64(), cpu_seconds(&om)? - seconds);
    let requests = (fleet.requests(Daemon::Om) - requests) as f64;
    let each = |total: f64| format!("{:.1}", total / CREATES as f64);
    Ok((
        [1000.0 * elapsed, requests, 1000.0 * seconds].map(each),
        seconds,
    ))
}

/// The outcome of the work of one mount.
#[derive(Default)]
struct Work {
    files: u64,
    failures: u64,
    slowest: Duration,
}

/// Works in `dir`, and lists `data` again now and then, until `stop`.
async fn keep_busy(
    mount: Arc<SimulatedMount>,
    [dir, data]: [DirRef; 2],
    stop: Arc<AtomicBool>,
) -> Work {
    let mut work = Work::default();
    while !stop.load(Relaxed) {
        let began = Instant::now();
        let mut outcome = mount.work(dir).await;
        if work.files.is_multiple_of(10) {
            outcome = outcome.and(mount.list(data).await);
        }
        if let Err(error) = outcome {
            eprintln!("a busy mount: {error}");
            work.failures += 1;
        }
        (work.files, work.slowest) = (work.files + 1, work.slowest.max(began.elapsed()));
        tokio::time::sleep(THINK_TIME).await;
    }
    work
}

/// Kills the leader of three OMs beside 10,000 mounts, of which a hundred are busy.
pub(super) fn failover(scale: Scale) -> Result<()> {
    let cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    let address = |n| cluster.om_property("ozone.om.address", n).to_owned();
    let oms = Vec::from_iter((1..=3).map(address));
    let mut fleet = Fleet::new(cluster, oms)?;
    let (all, busy) = (scale.count(10_000), scale.count(100));
    // Each client connects to all three OMs.
    let clients = match Process::myself()?.limits()?.max_open_files.soft_limit {
        LimitValue::Value(limit) => MAX_CLIENTS.min(limit as usize / 4),
        LimitValue::Unlimited => MAX_CLIENTS,
    };
    let sharing = all.div_ceil(clients);
    fleet.add_mounts(all - busy, sharing, true)?;
    fleet.add_mounts(busy, 1, false)?;
    let (stop, mut workers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for (n, mount) in fleet.mounts[all - busy..].iter().enumerate() {
        let name = format!("home-{n}");
        let home = (fleet.runtime).block_on(new_directory(&fleet.client, fleet.bucket, &name))?;
        let work = keep_busy(mount.clone(), [home, fleet.data], stop.clone());
        workers.spawn_on(work, fleet.runtime.handle());
    }
    let mut rows = Vec::new();
    let mut observe = |fleet: &Fleet, phase: &str| -> Result<Daemon> {
        let om = Daemon::OmNode(fleet.cluster.om_leader());
        let (used, requests) = fleet.load(om, scale.millis(24_000))?;
        rows.push(vec![
            phase.to_owned(),
            (memory::peak_kib(fleet.cluster.pid(om)) >> 10).to_string(),
            format!("{:.0}", 100.0 * used),
            format!("{requests:.0}"),
            fleet.grants().to_string(),
        ]);
        Ok(om)
    };
    let leader = observe(&fleet, "first leader")?;
    let killed = Instant::now();
    fleet.cluster.kill9(leader);
    let serves = |it: &Arc<SimulatedMount>| it.recovered() > Some(killed) || it.is_lost();
    let recovery = |mounts: &[Arc<SimulatedMount>]| {
        while !mounts.iter().all(serves) {
            if killed.elapsed() > RECOVERY_DEADLINE {
                return Err(BenchError::OmSilent);
            }
            thread::sleep(Duration::from_millis(100));
        }
        Ok(killed.elapsed().as_secs_f64())
    };
    let (of_busy, of_all) = (
        recovery(&fleet.mounts[all - busy..])?,
        recovery(&fleet.mounts)?,
    );
    observe(&fleet, "next leader")?;
    stop.store(true, Relaxed);
    let work = fleet.runtime.block_on(workers.join_all());
    let title = format!("{all} sessions, {sharing} to a connection, {busy} busy");
    let header = [&title, "peak MiB", "% of a core", "requests/s", "grants"];
    println!("{}", align(header, rows));
    let total = |count: fn(&Work) -> u64| work.iter().map(count).sum::<u64>();
    let slowest = work.iter().map(|it| it.slowest).max().unwrap_or_default();
    println!(
        "{of_busy:.1} s until the busy ones serve again, and {of_all:.1} s until all have found the leader; {} sessions lost; {} of {} files failed, and the slowest took {:.1} s",
        fleet.lost(),
        total(|it| it.failures),
        total(|it| it.files),
        slowest.as_secs_f64()
    );
    Ok(())
}
