//! The report of one member of a service, for monitoring.

use std::path::PathBuf;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use ozone_common::disk::Disk;
use ozone_proto::monitor::{DirectoryReport, MemberReport, ReplicaReport};
use tokio::time::{Instant, sleep};

use super::Group;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Group {
    /// Notes since when this member has entries to apply and applies none. Never returns.
    pub(super) async fn watch_progress(&self) {
        let mut stuck_at = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let next = self.adapter.position().next();
            let last = self.raft.metrics().borrow_watched().last_log_index;
            // Without a quorum, the entries wait for other members and not for a disk.
            let now = (last >= Some(next) && self.is_in_quorum()).then_some(next);
            if std::mem::replace(&mut stuck_at, now) != now {
                *self.service.stalled_since.lock() = now.map(|_| Instant::now());
            }
        }
    }

    /// Describes this member and the filesystems of its `directories`. The caller adds the other fields. Blocks.
    pub fn report(&self, disk: &dyn Disk, directories: &[PathBuf]) -> ReplicaReport {
        let members = self.members();
        let own = members.iter().find(|member| member.id == self.me.0);
        let stalled = self
            .service
            .stalled_since
            .lock()
            .map(|since| since.elapsed())
            .unwrap_or_default();
        let directory = |path: &PathBuf| {
            let space = disk.space(path).ok()?;
            Some(DirectoryReport {
                path: path.display().to_string(),
                capacity: space.total,
                available: space.available,
            })
        };
        ReplicaReport {
            name: own.map(|own| own.info.name.clone()).unwrap_or_default(),
            in_quorum: self.is_in_quorum(),
            diverged: self.is_diverged(),
            stalled_ms: u64::try_from(stalled.as_millis()).unwrap_or(u64::MAX),
            directories: directories.iter().filter_map(directory).collect(),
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
