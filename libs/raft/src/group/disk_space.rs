//! Monitors the free space for the log and the state of a service. A failed write to either stops the member.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::tick;
use ozone_common::supervisor;

use super::{Group, MemberRole};
use crate::types::MemberId;

/// Bytes to keep free: two log segments, one database flush, and the writes between two checks.
pub const DISK_RESERVE: u64 = 64 << 20;
const INTERVAL: Duration = Duration::from_millis(500);
/// Pacing. An idle group fills no disk, so its leader asks the followers only once in so many intervals.
const IDLE_INTERVALS: u32 = 4;

/// The result of the latest check.
#[derive(Default)]
pub(super) struct DiskSpace {
    dirs: Vec<PathBuf>,
    available: parking_lot::Mutex<Option<u64>>,
    full: AtomicBool,
    impaired: AtomicBool,
    /// Whether this leader has no quorum without the followers whose disks are full.
    quorum_full: AtomicBool,
}

impl DiskSpace {
    pub(super) fn new(dirs: Vec<PathBuf>) -> Self {
        Self {
            dirs,
            ..Self::default()
        }
    }

    /// Returns whether a disk was full and has not regained twice the reserve. Without that margin, members near the
    /// limit would pass the leadership back and forth.
    pub(super) fn is_impaired(&self) -> bool {
        self.impaired.load(Ordering::SeqCst)
    }

    /// Returns the free bytes of the fullest disk. `None` before the first check, and outside of a service.
    pub(super) fn available(&self) -> Option<u64> {
        *self.available.lock()
    }

    fn record(&self, available: u64) {
        *self.available.lock() = Some(available);
        let full = available < DISK_RESERVE;
        let impaired = full || (self.is_impaired() && available < 2 * DISK_RESERVE);
        self.impaired.store(impaired, Ordering::SeqCst);
        let was_full = self.full.swap(full, Ordering::SeqCst);
        if full && !was_full {
            tracing::error!(dirs = ?self.dirs, available, "disk nearly full: free disk space");
        } else if was_full && !full {
            tracing::info!("disk space recovered");
        }
    }
}

impl Group {
    /// Returns whether a disk of this member of a service has less than [`DISK_RESERVE`] free.
    pub fn is_disk_full(&self) -> bool {
        self.space.full.load(Ordering::SeqCst)
    }

    /// Returns whether this leader should refuse commands that need space, because they would fill its own disk or one
    /// that its quorum depends on.
    pub fn is_out_of_space(&self) -> bool {
        self.is_disk_full() || self.space.quorum_full.load(Ordering::SeqCst)
    }

    /// Returns whether this leader is [out of space](Self::is_out_of_space), or its own disk is within one more reserve of that.
    pub fn is_short_of_space(&self) -> bool {
        let available = self.space.available();
        self.is_out_of_space() || available.is_some_and(|it| it < 2 * DISK_RESERVE)
    }

    /// Never returns.
    pub(super) async fn watch_space_of_followers(&self) {
        loop {
            for _ in 0..IDLE_INTERVALS {
                tick(INTERVAL).await;
                if !self.is_idle() || self.is_out_of_space() {
                    break;
                }
            }
            let is_full = self.is_leader() && self.depends_on_full_follower().await;
            self.space.quorum_full.store(is_full, Ordering::SeqCst);
        }
    }

    async fn depends_on_full_follower(&self) -> bool {
        let mut members = self.members();
        members.retain(|member| member.role != MemberRole::Learner);
        let voters = members.len();
        members.retain(|member| member.id != self.me.0 && self.is_running(MemberId(member.id)));
        let asking = members
            .into_iter()
            .map(|member| async move { self.ask_condition(&member.peer()).await });
        let replies = join_all(asking).await;
        let full = replies
            .iter()
            .flatten()
            .filter(|reply| reply.disk_full)
            .count();
        full > 0 && (1 + replies.len() - full) * 2 <= voters
    }

    /// Never returns.
    pub(super) async fn watch_disk_space(&self) {
        loop {
            let (disk, dirs) = (self.options.disk.clone(), self.space.dirs.clone());
            let least = move || {
                dirs.iter()
                    .filter_map(|dir| Some(disk.space(dir).ok()?.available))
                    .min()
            };
            if let Ok(Some(available)) = supervisor::spawn_blocking(least).await {
                self.space.record(available);
            }
            tick(INTERVAL).await;
        }
    }
}
