//! Directory delegations in a bucket that several clients use.

mod crossing;
mod links;
mod requests;
pub(crate) mod visibility;

use std::cell::Cell;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::cluster::SecondMount;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, metrics};

const TIMEOUT: Duration = Duration::from_secs(120);

/// One bucket on two mounts.
pub(crate) struct Team {
    /// The name of the bucket in S3.
    name: String,
    /// `volume/bucket`.
    pub(crate) bucket: String,
    /// The bucket on `mount`, and on the cluster's own mount.
    pub(crate) holder: PathBuf,
    pub(crate) neighbour: PathBuf,
    attempts: Cell<usize>,
    pub(crate) mount: SecondMount,
    pub(crate) cluster: Cluster,
}

impl Team {
    pub(crate) fn shared() -> Self {
        Self::on(Cluster::shared())
    }

    pub(crate) fn start(options: ClusterOptions) -> Self {
        Self::on(Cluster::start(options))
    }

    fn on(cluster: Cluster) -> Self {
        let name = cluster.unique("bucket");
        let (neighbour, bucket) = (cluster.bucket("s3v", &name), format!("s3v/{name}"));
        let mount = cluster.mount_again();
        Self {
            holder: mount.path().join(&bucket),
            name,
            bucket,
            neighbour,
            attempts: Cell::new(0),
            mount,
            cluster,
        }
    }

    /// Calls `attempt` with a new name until it succeeds. A stall of the machine empties queues.
    pub(crate) fn retry<T>(&self, mut attempt: impl FnMut(&str) -> Result<T, String>) -> T {
        wait_for(TIMEOUT, || {
            let number = self.attempts.replace(self.attempts.get() + 1);
            attempt(&format!("try{number}")).inspect_err(|reason| println!("again: {reason}"))
        })
    }

    /// Creates a directory, and waits until its mount holds it.
    pub(crate) fn hold(&self, dir: &Path) {
        fs::create_dir_all(dir).unwrap();
        self.cluster.await_delegation(dir);
    }

    /// The OM's requests whose operation is `counted`, with any result.
    pub(crate) fn requests(&self, counted: impl Fn(&str) -> bool) -> u64 {
        let (_, text) = ozone_tests::http::get(self.cluster.om_http(), "/prom").unwrap();
        let count = |line: &str| {
            let (_, rest) = line
                .strip_prefix("om_requests_total{")?
                .split_once("op=\"")?;
            let number = rest.rsplit(' ').next()?.parse::<u64>().ok()?;
            counted(rest.split('"').next()?).then_some(number)
        };
        text.lines().filter_map(count).sum()
    }

    /// Fails if a change reaches the OM during `work`.
    pub(crate) fn buffer(&self, work: impl FnOnce()) -> Result<(), String> {
        let ops = [
            "Batch", "Create", "Commit", "Link", "Rename", "SetAttr", "Unlink",
        ];
        let sent = || self.requests(|op| ops.contains(&op));
        let before = sent();
        work();
        ensure(sent() == before, "the changes were not buffered")
    }

    pub(crate) fn recalls(&self) -> u64 {
        metrics::directory_recalls(self.cluster.om_http())
    }
}

pub(crate) fn ensure(condition: bool, otherwise: &str) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| otherwise.to_owned())
}

pub(crate) fn fsync(path: &Path) {
    File::open(path).unwrap().sync_all().unwrap();
}

/// Sorted.
pub(crate) fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}
