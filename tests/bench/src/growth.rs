//! The OM's CPU time for requests and periodic jobs at two sizes, ten times apart (docs/operations/sizing.md).
//!
//! Each axis has a small and a large cluster, which are equal otherwise. They take turns, so background load affects both.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use ozone_client::objects::{BucketName, KeyName, NewBucket, NewKey, NewSnapshot, Page};
use ozone_client::wire::settings::{Due, LifecycleRule, SnapshotSchedule};
use ozone_client::{Client, ClientConfig, Session};
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use procfs::process::{Process, Task};
use tokio::runtime::Runtime;

use crate::args::RunArgs;
use crate::daemons::daemons_in;
use crate::error::{BenchError, Result, system_error};
use crate::floods::SimulatedMount;
use crate::measure::median;
use crate::scale::Tree;
use crate::table::align;

const VOLUME: &str = "vol";
const BUCKET: BucketName<'static> = BucketName {
    volume: VOLUME,
    bucket: "main",
};
/// Entries in a listing. Each cluster has at least so many of each kind.
const LISTED: u64 = 20;
/// The keys of a cluster on the other axes.
const FEW_KEYS: u64 = 1000;
const FACTOR: u64 = 10;
/// A request at the larger size may cost so many times as much.
const GOAL: f64 = 1.5;
const CONCURRENCY: usize = 16;
/// An OM is idle once it uses less than this share of a core, or no less than before.
const IDLE_CORES: f64 = 0.02;
/// Also the interval of lifecycle passes.
const IDLE_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Axis {
    Keys,
    Buckets,
    Snapshots,
    Sessions,
}

/// Each axis with its smaller size.
const AXES: [(Axis, u64); 4] = [
    (Axis::Keys, 100_000),
    (Axis::Buckets, 200),
    (Axis::Snapshots, 100),
    (Axis::Sessions, 100),
];

#[derive(Clone, Copy)]
enum Request {
    LookUp,
    Put,
    Head,
    ListKeys,
    Rename,
    Delete,
    ListBuckets,
    ListSnapshots,
    ReadSnapshot,
    Bucket,
    Session,
    Snapshot,
}

/// With the number in one round. Those from `Put` to `Delete` use the same keys.
const REQUESTS: [(Request, &str, u64); 12] = [
    (Request::LookUp, "look up a random file", 500),
    (Request::Put, "put a small key", 200),
    (Request::Head, "head", 200),
    (Request::ListKeys, "list 20 keys", 200),
    (Request::Rename, "rename", 200),
    (Request::Delete, "delete", 200),
    (Request::ListBuckets, "list 20 buckets", 200),
    (Request::ListSnapshots, "list 20 snapshots", 200),
    (Request::ReadSnapshot, "look up in a snapshot", 200),
    (Request::Bucket, "create and delete a bucket", 50),
    (Request::Session, "open and close a session", 50),
    (Request::Snapshot, "take and delete a snapshot", 5),
];

/// The commands that start the work which servers otherwise do periodically.
const JOBS: [(&str, &[&str]); 3] = [
    ("job: report", &["doctor"]),
    ("job: backup", &["admin", "backup", "create"]),
    ("job: fsck", &["admin", "fsck", "--rate=10000000"]),
];

/// One cluster, with clients.
struct Site {
    /// First, so that the mounts end before the servers.
    runtime: Runtime,
    _mounts: Vec<Arc<SimulatedMount>>,
    client: Client,
    tree: Tree,
    cluster: Daemons,
    /// The share of a core that the OM uses without requests.
    idle: f64,
}

fn key(key: &str) -> KeyName<'_> {
    KeyName {
        volume: VOLUME,
        bucket: BUCKET.bucket,
        key,
    }
}

async fn take_snapshot(client: &Client, name: &str) -> Result<()> {
    let new = NewSnapshot {
        name,
        ..NewSnapshot::default()
    };
    client.objects().create_snapshot(BUCKET, new).await?;
    Ok(())
}

/// Adds a lifecycle rule that is never due here.
async fn add_rule(client: &Client, bucket: &str) -> Result<()> {
    let rule = LifecycleRule {
        id: "year".to_owned(),
        enabled: true,
        expiration: Some(Due {
            days: 365,
            ..Due::default()
        }),
        ..LifecycleRule::default()
    };
    Ok(client
        .objects()
        .set_lifecycle_rule(VOLUME, bucket, rule)
        .await?)
}

async fn add_bucket(client: &Client, n: u64) -> Result<()> {
    let (objects, name) = (client.objects(), format!("home-{n}"));
    objects
        .create_bucket(VOLUME, &name, NewBucket::default())
        .await?;
    let schedule = SnapshotSchedule {
        weekly: 4,
        ..SnapshotSchedule::default()
    };
    objects.set_bucket_setting(VOLUME, &name, schedule).await?;
    add_rule(client, &name).await
}

/// Returns a mount that has listed the bucket once, and rests.
async fn add_mount(config: &ClientConfig) -> Result<Arc<SimulatedMount>> {
    let client = Client::connect(config.clone()).await?;
    let mount = SimulatedMount::start(&client).await?;
    mount
        .list(client.objects().bucket_dir(VOLUME, BUCKET.bucket).await?)
        .await?;
    mount.rest();
    Ok(mount)
}

impl Site {
    fn start(dir: &Path, axis: Axis, size: u64) -> Result<Self> {
        eprintln!("{axis:?}: filling a cluster with {size}");
        let count = |of: Axis, least: u64| if of == axis { size.max(least) } else { least };
        let mut cluster = daemons_in(dir, DaemonOptions::single_replica());
        let interval = format!("{}s", IDLE_TIME.as_secs());
        cluster.set("ozone.lifecycle.service.interval", &interval);
        cluster.start_servers();
        let config = ClientConfig::new(vec![cluster.property("ozone.om.address").to_owned()]);
        let runtime = Runtime::new().map_err(system_error("start threads"))?;
        let (client, tree, _mounts) = runtime.block_on(async {
            let client = Client::connect(config.clone()).await?;
            let mut tree = Tree::create(&client, BUCKET).await?;
            tree.grow(&client, FEW_KEYS).await?;
            add_rule(&client, BUCKET.bucket).await?;
            let buckets = stream::iter(0..count(Axis::Buckets, LISTED));
            let buckets = buckets.map(|n| add_bucket(&client, n));
            buckets
                .buffer_unordered(CONCURRENCY)
                .try_collect::<()>()
                .await?;
            for n in 1..count(Axis::Snapshots, LISTED) {
                take_snapshot(&client, &format!("old-{n}")).await?;
            }
            // Only one snapshot has all keys, because fsck reads each.
            tree.grow(&client, count(Axis::Keys, FEW_KEYS)).await?;
            take_snapshot(&client, "old-0").await?;
            let mounts = stream::iter(0..count(Axis::Sessions, 0)).map(|_| add_mount(&config));
            let mounts = mounts.buffer_unordered(CONCURRENCY).try_collect().await?;
            Ok::<_, BenchError>((client, tree, mounts))
        })?;
        Ok(Self {
            runtime,
            _mounts,
            client,
            tree,
            cluster,
            idle: 0.0,
        })
    }

    /// Returns the CPU seconds of the OM during `work`, without those that it would have used anyway.
    fn cost(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<f64> {
        let om = Process::new(self.cluster.pid(Daemon::Om).cast_signed())?;
        // The figure of the whole process has steps of 10 ms. A thread ends only after a long idle time.
        let by_thread = || -> Result<HashMap<i32, u64>> {
            let used_ns = |it: Task| Some((it.tid, it.schedstat().ok()?.sum_exec_runtime));
            Ok(om.tasks()?.flatten().filter_map(used_ns).collect())
        };
        let (before, began) = (by_thread()?, Instant::now());
        work(self)?;
        let since = |(id, ns): (i32, u64)| ns.saturating_sub(before.get(&id).copied().unwrap_or(0));
        let used = Duration::from_nanos(by_thread()?.into_iter().map(since).sum());
        Ok(used.as_secs_f64() - self.idle * began.elapsed().as_secs_f64())
    }

    /// Waits for the end of compactions and of the first scans, and measures the idle OM.
    fn settle(&mut self, time: Duration) -> Result<()> {
        let mut last = f64::MAX;
        loop {
            let seconds = self.cost(|_| {
                thread::sleep(time);
                Ok(())
            })?;
            let cores = seconds / time.as_secs_f64();
            let has_settled = cores < IDLE_CORES || (cores >= last && cores < 10.0 * IDLE_CORES);
            if has_settled && last < 10.0 * IDLE_CORES {
                self.idle = cores;
                return Ok(());
            }
            last = cores;
        }
    }

    async fn send(client: &Client, tree: &mut Tree, request: Request, name: &str) -> Result<()> {
        let (objects, path) = (client.objects(), format!("work/{name}"));
        let page = Page {
            limit: LISTED as u32,
            ..Page::default()
        };
        match request {
            Request::LookUp => drop(tree.look_up(client, 1).await?),
            Request::Put => {
                objects
                    .put_key(key(&path), name.as_bytes(), NewKey::default())
                    .await?;
            }
            Request::Head => drop(objects.key_info(key(&path)).await?),
            Request::ListKeys => drop(objects.list_keys(VOLUME, BUCKET.bucket, &page).await?),
            Request::Rename => {
                objects
                    .rename_key(key(&path), &format!("{path}-new"))
                    .await?
            }
            Request::Delete => objects.delete_key(key(&format!("{path}-new"))).await?,
            Request::ListBuckets => drop(objects.list_buckets(VOLUME, &page).await?),
            Request::ListSnapshots => drop(objects.list_snapshots(BUCKET, &page).await?),
            Request::ReadSnapshot => {
                drop(objects.key_info(key(".snapshot/old-0/project-0")).await?)
            }
            Request::Bucket => {
                objects
                    .create_bucket(VOLUME, name, NewBucket::default())
                    .await?;
                objects.delete_bucket(VOLUME, name).await?;
            }
            Request::Session => Session::open(client, "growth").await?.close().await,
            Request::Snapshot => {
                take_snapshot(client, name).await?;
                objects.delete_snapshot(BUCKET, name).await?;
            }
        }
        Ok(())
    }

    /// Returns the seconds of one of each request, and then of each job.
    fn round(&mut self, round: usize, divisor: u64) -> Result<Vec<f64>> {
        let mut costs = Vec::new();
        for (request, _, count) in REQUESTS {
            let count = count.div_ceil(divisor);
            let seconds = self.cost(|site| {
                site.runtime.block_on(async {
                    for n in 0..count {
                        let name = format!("new-{round}-{n}");
                        Self::send(&site.client, &mut site.tree, request, &name).await?;
                    }
                    Ok(())
                })
            })?;
            costs.push(seconds / count as f64);
        }
        for (name, command) in JOBS {
            costs.push(self.cost(|site| {
                // The doctor warns of the single copy.
                if site
                    .cluster
                    .ozone(command)
                    .status
                    .code()
                    .is_none_or(|code| code > 1)
                {
                    eprintln!("{name} has failed");
                }
                Ok(())
            })?);
        }
        Ok(costs)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Without SCM, the harness skips its final fsck.
        self.cluster.kill9(Daemon::Scm);
    }
}

/// Prints a table for each axis, with all data in `dir`.
pub(crate) fn run(dir: &Path, args: &RunArgs, rounds: usize) -> Result<()> {
    ozone_common::descriptors::raise_limit().map_err(system_error("raise the limit of files"))?;
    let divisor = if args.quick { 50 } else { 1 };
    for (axis, small) in AXES {
        let sizes = [1, FACTOR].map(|factor| factor * small.div_ceil(divisor));
        let start = |size: u64| Site::start(&dir.join(format!("{axis:?}-{size}")), axis, size);
        let (mut sites, mut costs) = (
            [start(sizes[0])?, start(sizes[1])?],
            [Vec::new(), Vec::new()],
        );
        for site in &mut sites {
            site.settle(IDLE_TIME / divisor as u32)?;
        }
        for round in 0..rounds {
            for (site, costs) in sites.iter_mut().zip(&mut costs) {
                let mut found = site.round(round, divisor)?;
                found.push(site.idle);
                costs.push(found);
            }
        }
        let names = REQUESTS.iter().map(|it| it.1).chain(JOBS.map(|it| it.0));
        let names = names.chain(["job: one idle second, with schedules and lifecycle rules"]);
        let rows = names.enumerate().map(|(at, name)| {
            let of = |rounds: &[Vec<f64>]| median(&Vec::from_iter(rounds.iter().map(|it| it[at])));
            let (small, large) = (of(&costs[0]), of(&costs[1]));
            let is_missed = at < REQUESTS.len() && large > GOAL * small;
            vec![
                name.to_owned(),
                format!("{:.0}", small * 1e6),
                format!("{:.0}", large * 1e6),
                format!("{:.2}", large / small),
                if is_missed { "missed" } else { "" }.to_owned(),
            ]
        });
        let title = format!("{axis:?}: µs of the OM");
        let header = [
            title,
            sizes[0].to_string(),
            sizes[1].to_string(),
            "ratio".into(),
            format!("goal {GOAL}"),
        ];
        println!("{}\n", align(header, rows));
    }
    Ok(())
}
