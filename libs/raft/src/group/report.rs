//! The report of one member of a service, for monitoring.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use ozone_common::clock::{TICK, tick};
use ozone_common::sampler::Sampler;
use ozone_disk::Disk;
use ozone_proto::monitor::{DirectoryReport, MemberReport, ReplacedCopy, ReplicaReport, Timing};
use tokio::time::{Instant, timeout};

use super::Group;
use crate::divergence::replaced_copies;

/// A member that needs longer to apply the committed entries lags. It allows for one election.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1500);

/// The directories of a member's database and log.
pub struct Directories {
    disk: Arc<dyn Disk>,
    paths: Vec<PathBuf>,
    space: Sampler<Vec<DirectoryReport>>,
    /// The directories that may hold replaced copies.
    parents: Vec<PathBuf>,
    replaced: Sampler<Vec<ReplacedCopy>>,
}

impl Directories {
    /// The last of `paths` holds the log.
    pub fn new(disk: Arc<dyn Disk>, paths: Vec<PathBuf>, parents: Vec<PathBuf>) -> Self {
        Self {
            disk,
            paths,
            space: Sampler::default(),
            parents,
            replaced: Sampler::default(),
        }
    }

    /// Empty while the disk hangs.
    async fn replaced(&self) -> Vec<ReplacedCopy> {
        let (disk, parents) = (self.disk.clone(), self.parents.clone());
        let list = move || -> Vec<ReplacedCopy> {
            let copies = replaced_copies(&*disk, &parents).into_iter();
            copies
                .map(|(path, bytes)| ReplacedCopy {
                    path: path.display().to_string(),
                    bytes,
                })
                .collect()
        };
        let query = async move { tokio::task::spawn_blocking(list).await.ok() };
        self.replaced.get(query).await.unwrap_or_default()
    }

    /// Empty while the disk hangs.
    async fn report(&self) -> Vec<DirectoryReport> {
        let (disk, paths) = (self.disk.clone(), self.paths.clone());
        let directory = move |path: PathBuf| {
            let space = disk.space(&path).ok()?;
            Some(DirectoryReport {
                path: path.display().to_string(),
                capacity: space.total,
                available: space.available,
            })
        };
        let query = async {
            tokio::task::spawn_blocking(|| paths.into_iter().filter_map(directory).collect())
                .await
                .ok()
        };
        self.space.get(query).await.unwrap_or_default()
    }
}

impl Group {
    /// Notes since when this member has entries to apply and applies none. Never returns.
    pub(super) async fn watch_progress(&self) {
        let mut stuck_at = None;
        loop {
            tick(TICK).await;
            let next = self.adapter.position().next();
            let last = self.raft.metrics().borrow_watched().last_log_index;
            // Without a quorum, the entries wait for other members and not for a disk.
            let now = (last >= Some(next) && self.is_in_quorum() && !self.adapter.is_halted())
                .then_some(next);
            if std::mem::replace(&mut stuck_at, now) != now {
                *self.service.stalled_since.lock() = now.map(|_| Instant::now());
            }
        }
    }

    pub(super) async fn watch_leader_changes(&self) {
        let mut leadership = self.watch_leadership();
        // A restarted member first shows the leader that it has stored. It has seen no change yet.
        while !self.is_in_quorum() {
            tick(TICK).await;
        }
        leadership.mark_changed();
        while leadership.changed().await.is_ok() {
            let now = leadership.borrow_and_update().clone();
            self.service.leader_changes.lock().observe(&now);
        }
    }

    /// Returns the typical time of an fsync of the log, unless it has too few recent ones.
    pub fn sustained_fsync(&self) -> Option<Duration> {
        self.timing.sustained_fsync()
    }

    /// Returns whether this member soon applies and stores all entries that were committed before the call.
    pub async fn catches_up(&self) -> bool {
        // A follower applies committed entries from memory, even while the disk of its log hangs.
        let caught_up =
            async { self.read_barrier().await.is_ok() && self.log.wait_durable().await.is_ok() };
        timeout(CATCH_UP_TIMEOUT, caught_up).await == Ok(true)
    }

    /// Describes this member and its filesystems. The caller adds the other fields.
    pub async fn report(&self, directories: &Directories) -> ReplicaReport {
        let fsync = directories.paths.last().zip(self.sustained_fsync());
        let follows =
            async { self.is_leader() || (self.is_in_quorum() && self.catches_up().await) };
        let (directories, replaced, follows) =
            tokio::join!(directories.report(), directories.replaced(), follows);
        let members = self.members();
        let own = members.iter().find(|member| member.id == self.me.0);
        let stalled = self
            .service
            .stalled_since
            .lock()
            .map(|since| since.elapsed())
            .unwrap_or_default();
        let round_trips = self
            .timings()
            .round_trips
            .into_iter()
            .filter_map(|(id, time)| {
                let peer = members.iter().find(|member| member.id == id)?;
                Some(Timing::new(&peer.info.name, time))
            });
        let leader_changes = self.service.leader_changes.lock().report();
        ReplicaReport {
            fsyncs: Vec::from_iter(fsync.map(|(dir, time)| Timing::new(dir.display(), time))),
            round_trips: round_trips.collect(),
            leader_changes,
            name: own.map(|own| own.info.name.clone()).unwrap_or_default(),
            lagging: !follows,
            finalized_layout: self.common_layout(),
            software_layout: self.software_layout(),
            in_quorum: self.is_in_quorum(),
            diverged: self.is_diverged(),
            corruption: self.corruption().unwrap_or_default(),
            halted: self.adapter.is_halted(),
            stalled_ms: u64::try_from(stalled.as_millis()).unwrap_or(u64::MAX),
            directories,
            replaced,
            members: members
                .into_iter()
                .map(|member| MemberReport {
                    name: member.info.name,
                    client_address: member.info.client_address,
                    role: member.role.as_str().to_owned(),
                })
                .collect(),
            ..ReplicaReport::default()
        }
    }
}
