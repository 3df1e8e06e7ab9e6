//! Keeps freed data while the newest backup of the OMs needs it (docs/design/raft.md).
//!
//! Each OM takes backups by itself, so the leader must ask. For example, om2 takes one at index 100. Block A lives from 50
//! to 120, and block B from 110 to 130. At 140 the leader om1 asks all OMs. Each first catches up and finishes a running
//! backup, so its later backups have both deletions. No backup has B, which is freed at once. A stays until a majority has
//! taken new backups. If om3 does not answer, it may have a backup of index 115, and B stays too. The same holds
//! if om3 was removed at 118: its backups outlive it.

mod queue;
mod voters;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use ozone_backup::Backups;
use ozone_common::supervisor;
use ozone_rpc::channel::Channels;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub use self::queue::{Due, Horizon};
pub(super) use self::queue::{Freed, due};
use self::voters::{ATTEMPT_TIMEOUT, back_up_all, coverage_of_all};
use crate::error::Result;
use crate::leader::Leader;
use crate::store::Store;

/// Deadline. Without the answers of all OMs, each deletion waits for a backup.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Pacing.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Pacing. The pause after a backup, as a multiple of its duration, and its bound. A conversion moves data for days.
const REST_FACTOR: u32 = 10;
const MAX_REST: Duration = Duration::from_secs(3600);

/// Decides for one tenure which freed data may go to SCM, and requests the backups for the rest.
pub struct BackupGate {
    backups: Arc<Backups>,
    /// To the other OMs.
    channels: Arc<Channels>,
    /// For moves after the last freed one, only backups of this tenure count. Earlier ones may belong to a history that a restore has left.
    horizon: Horizon,
    /// No backup starts before this time, unless space is short.
    rests_until: Instant,
    /// The attempts to get backups from a majority. Returns the log index that they include, and the end of the pause after them.
    pending: Option<AbortOnDropHandle<(u64, Instant)>>,
    /// Set by each attempt that fails.
    has_failed: Arc<AtomicBool>,
    /// The log index at the last failure of `pending`, or 0.
    failed_at: u64,
    /// Whether the last attempt has timed out. Later deletions then need not wait for a timeout of their own.
    is_hung: Arc<AtomicBool>,
    /// The other OMs, as last seen.
    peers: HashSet<Uuid>,
    /// The first log index of this tenure's knowledge of `peers`. An OM may have been removed just before it.
    watched_from: Option<u64>,
    /// The log index after the last removal of an OM in this tenure, or 0.
    removed_before: u64,
}

impl BackupGate {
    pub(crate) fn new(backups: Arc<Backups>, channels: Arc<Channels>) -> Self {
        let recorded = if backups.is_enabled() { 0 } else { u64::MAX };
        Self {
            backups,
            channels,
            horizon: Horizon {
                moves: recorded,
                deletions: recorded,
                ..Horizon::default()
            },
            rests_until: Instant::now(),
            pending: None,
            has_failed: Arc::default(),
            failed_at: 0,
            is_hung: Arc::default(),
            peers: HashSet::new(),
            watched_from: None,
            removed_before: 0,
        }
    }

    /// Returns an index below which no OM has a backup, or will take one, unless it exceeds the present index. It is
    /// 0 if an OM does not answer.
    pub(super) async fn oldest_backup(&self) -> u64 {
        if !self.backups.is_enabled() {
            return u64::MAX;
        }
        let answers = timeout(
            ANSWER_TIMEOUT,
            coverage_of_all(&self.backups, &self.channels),
        )
        .await;
        answers.ok().flatten().map_or(0, |all| all.oldest_index)
    }

    /// Returns whether a backup has ended since the last call.
    pub(super) fn poll(&mut self, leader: &Leader) -> bool {
        self.watch_peers(leader);
        if self.is_hung.load(Ordering::Relaxed) {
            self.failed_at = leader.state.position().index;
        }
        let ended = self.pending.as_mut().and_then(FutureExt::now_or_never);
        if self.has_failed.swap(false, Ordering::Relaxed) {
            self.failed_at = leader.state.position().index;
            // An OM that was silent may answer now, which frees young data without a backup.
            self.horizon.asked = 0;
        }
        let Some(ended) = ended else {
            return false;
        };
        (self.pending, self.failed_at) = (None, 0);
        if let Ok((recorded, rests_until)) = ended {
            self.horizon.moves = recorded;
            self.horizon.deletions = self.horizon.deletions.max(recorded);
            self.rests_until = rests_until;
        }
        true
    }

    /// Returns the entries that `scan` finds within the horizon, and starts backups if others wait for them.
    pub(super) async fn select<K: Send + 'static, V: Send + 'static>(
        &mut self,
        leader: &Leader,
        scan: impl FnOnce(&Store, Horizon) -> Result<Due<K, V>> + Clone + Send + 'static,
    ) -> Result<Due<K, V>> {
        let is_short = leader.space_pressure.is_high(leader.now());
        let (first, horizon) = (scan.clone(), self.horizon(is_short));
        let mut due = leader.read(move |rows| first(rows, horizon)).await?;
        if due.awaits_answer {
            self.ask(leader).await;
            let horizon = self.horizon(is_short);
            due = leader.read(move |rows| scan(rows, horizon)).await?;
        }
        if due.deleted > self.horizon.deletions {
            tracing::warn!(
                "space is short and the backup has failed, so deleted data is freed: a restore may lose the files that \
                 have changed since the newest backup; repair the backups"
            );
        }
        let is_wanted = due.awaits_backup || due.wanted > self.horizon.moves;
        if is_wanted && self.pending.is_none() && (is_short || Instant::now() >= self.rests_until) {
            self.request_backups(leader.state.position().index);
        }
        Ok(due)
    }

    /// While space is short, a failed backup releases the deletions before it. Moves still wait: their files are unchanged.
    fn horizon(&self, is_short: bool) -> Horizon {
        let mut horizon = self.horizon;
        if is_short {
            // The answers come first, so that young data does not count as a loss.
            horizon.deletions = horizon.deletions.max(self.failed_at.min(horizon.asked));
        }
        horizon
    }

    /// Bounds the indexes of the backups of former OMs, which the leader cannot ask.
    fn watch_peers(&mut self, leader: &Leader) {
        let peers: HashSet<_> = self.backups.peers().iter().map(|it| it.id).collect();
        let next = leader.state.position().index + 1;
        self.watched_from.get_or_insert(next);
        if !self.peers.is_subset(&peers) {
            self.removed_before = next;
        }
        self.peers = peers;
    }

    /// Learns which of the data that has died so far is in backups.
    async fn ask(&mut self, leader: &Leader) {
        let applied = leader.state.position().index;
        let answers = timeout(
            ANSWER_TIMEOUT,
            coverage_of_all(&self.backups, &self.channels),
        )
        .await;
        (self.horizon.asked, self.horizon.unseen) = (applied, u64::MAX);
        if let Ok(Some(all)) = answers {
            self.watch_peers(leader);
            // A new cluster takes no backup merely because its leader has changed. But a former OM may have the only one.
            let may_have_backup = all.end_index > 0 || self.backups.may_have_former_members();
            let unwatched = self.watched_from.filter(|_| may_have_backup).unwrap_or(0);
            self.horizon.unseen = all.end_index.max(self.removed_before).max(unwatched);
            self.horizon.deletions = self.horizon.deletions.max(all.index.min(applied));
        }
    }

    fn request_backups(&mut self, applied: u64) {
        let (backups, channels) = (self.backups.clone(), self.channels.clone());
        let (has_failed, is_hung) = (self.has_failed.clone(), self.is_hung.clone());
        let task = supervisor::spawn("requested-backups", async move {
            let (mut done, mut has_warned) = (HashSet::new(), false);
            loop {
                let attempt =
                    timeout(ATTEMPT_TIMEOUT, back_up_all(&backups, &channels, &mut done)).await;
                is_hung.store(attempt.is_err(), Ordering::Relaxed);
                if let Ok(Some(took)) = attempt {
                    return (applied, Instant::now() + MAX_REST.min(took * REST_FACTOR));
                }
                has_failed.store(true, Ordering::Relaxed);
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        "too few OMs can take a backup, so moved and deleted data keeps its space: repair the backups, or set \
                         ozone.backup.enabled=false"
                    );
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        });
        self.pending = Some(AbortOnDropHandle::new(task));
    }
}
