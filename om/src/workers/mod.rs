//! The leader's background workers. They expire sessions, purge deleted files and snapshots, and hand freed blocks to
//! SCM. Each bounded unit of work goes through the Raft log like a client request.

pub(crate) mod assignment;
mod backup_gate;
pub(crate) mod bootstrap;
pub(crate) mod clock;
pub mod compaction;
pub(crate) mod defrag;
pub(crate) mod drafts;
mod expired_rows;
pub(crate) mod identities;
pub mod inline_packing;
pub(crate) mod issuer_keys;
mod journals;
pub(crate) mod kept_files;
pub(crate) mod lifecycle;
pub(crate) mod missing_copies;
pub(crate) mod moves;
mod open_keys;
mod own_block;
pub(crate) mod prefix_index;
pub(crate) mod recount;
pub(crate) mod restore;
mod retained_sessions;
pub(crate) mod revocations;
pub(crate) mod s3_secrets;
pub mod saved_metrics;
pub(crate) mod schedules;
mod snapshots;
pub(crate) mod stalls;
mod trash;
pub(crate) mod unfinished;
mod uploads;
pub(crate) mod webhooks;
pub(crate) mod write_leases;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::{EncodeKey, Keys, Table};
use ozone_macros::boxed_async;
use ozone_model::RangeSet;
use ozone_om_schema::{FreedBlockKey, InodeKey};
use ozone_proto::namespace::{CloseSessionRequest, DeletedRow, FreedBlockRow, PurgeRequest};
use ozone_proto::om::om_request::Body;
use ozone_telemetry::metric;
use tokio_util::sync::CancellationToken;

use self::backup_gate::Freed;
use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::ops::session;
use crate::request::runner::Runner;
use crate::state::content::block_refs;
use crate::state::content::{block_usage, extents, move_log};
use crate::state::message::internal_request;
use crate::store::rows::Rows;
use crate::tables;

pub use backup_gate::{BackupGate, Due, Horizon};
pub use moves::follower::void_deletions;
pub use moves::writer::MoveLogWriter;
pub use open_keys::OpenKeyCleanup;
pub use retained_sessions::RetainedSessions;
pub use snapshots::ReclaimSnapshots;
pub use trash::EmptyTrash;
pub use uploads::UploadCleanup;

/// Maximum number of deleted files, and of deleted directories, in one command.
const MAX_KEYS: usize = 200;
/// Maximum number of rows that one command touches.
const MAX_ROWS: u32 = 2000;
/// Maximum number of blocks in one request to SCM.
const MAX_BLOCKS: usize = 1000;
/// Maximum number of trimmed blocks in one request to SCM.
const MAX_TRIMS: usize = 32;
/// Interval between checks for a shortage of space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Space is short if less than this many times the reclaimable bytes is available.
const HEADROOM: u64 = 4;
/// Fewer reclaimable bytes are not worth a request to SCM.
const MIN_RECLAIMABLE: u64 = 8 << 20;
/// With this many inline bytes in deleted files, a round begins early.
const MAX_DEAD_INLINE: u64 = 4 << 20;
/// Deadline: the grace period while space is short. A later read of a freed block fails.
const SHORT_GRACE: Duration = Duration::from_secs(1);
/// Interval between checks for silent sessions.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A longer gap between two checks means that the OM itself was paused, so the silence of a session proves nothing.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(3);

/// Expires silent sessions.
pub struct SessionWatch {
    pub runner: Arc<Runner>,
    /// The silence after which a mount is evicted even without a rival.
    pub retention: Duration,
    /// Monotonic time of the last check.
    pub last_check: Option<Duration>,
}

#[boxed_async]
impl Worker for SessionWatch {
    fn name(&self) -> String {
        "session-watch".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        let now = leader.now();
        let before = self.last_check.replace(now);
        // Before the first check, the leader has served no renewal, however long its start took.
        if before.is_none_or(|before| now.saturating_sub(before) > PAUSE_THRESHOLD) {
            leader.open_files.keep_all_alive(now);
        }
        self.runner
            .expire_sessions(self.retention, SESSION_CHECK_INTERVAL)
            .await?;
        Ok(Next::Tick(SESSION_CHECK_INTERVAL))
    }
}

/// Reclaims the rows and blocks of deleted files and directories.
pub struct Reclaim {
    pub runner: Arc<Runner>,
    /// Pause when there is nothing to do.
    pub interval: Duration,
    /// How long a freed block is kept for readers that may still hold its location.
    pub grace: Duration,
    pub gate: BackupGate,
    pub journal: MoveLogWriter,
    /// Monotonic time of the next regular round.
    pub due: Duration,
}

#[boxed_async]
impl Worker for Reclaim {
    fn name(&self) -> String {
        "reclaim".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let has_backup = self.gate.poll(&self.runner.leader);
        if self.is_space_short().await?
            || has_backup
            || self.runner.leader.purge_due.swap(false, Ordering::Relaxed)
            || self.runner.leader.now() >= self.due
            || self.has_backlog().await?
        {
            self.end_sessions().await?;
            while !gate.is_cancelled() {
                self.gate.poll(&self.runner.leader);
                let mut has_worked = self.purge().await?;
                has_worked |= journals::trim(&self.runner).await?;
                has_worked |= self.send_blocks().await?;
                has_worked |= self.send_trims().await?;
                if !has_worked {
                    break;
                }
            }
            self.due = self.runner.leader.now() + self.interval;
            Box::pin(self.journal.maintain(&self.gate)).await?;
        }
        Ok(Next::Tick(self.interval.min(SPACE_CHECK_INTERVAL)))
    }
}

impl Reclaim {
    /// Compares the garbage with the free space of the datanodes.
    async fn is_space_short(&self) -> Result<bool> {
        let leader = &self.runner.leader;
        let totals = leader.read_cached(|rows| block_usage::totals(rows)).await?;
        let reclaimable = leader
            .default_replication
            .stored_bytes(leader.space_pressure.reclaimable(&totals, false));
        if reclaimable >= MIN_RECLAIMABLE
            && let Ok(Ok(space)) =
                tokio::time::timeout(PAUSE_THRESHOLD, leader.blocks.stat_fs()).await
            && space.capacity > 0
            && space.available / HEADROOM < reclaimable
        {
            leader.space_pressure.raise(leader.now());
        }
        Ok(leader.space_pressure.is_high(leader.now()))
    }

    /// Whether deleted files may hold much inline data, which would otherwise fill the OM's disk within one interval.
    async fn has_backlog(&self) -> Result<bool> {
        let leader = &self.runner.leader;
        let deleted = leader
            .read(|rows| tables::DELETED.scan(rows, &Keys::all(), MAX_ROWS as usize))
            .await?;
        let inline: u64 = deleted
            .iter()
            .flat_map(|(_, row)| &row.inode)
            .flat_map(|inode| &inode.extents)
            .filter(|extent| extents::in_block(extent).is_none())
            .map(|extent| extent.length)
            .sum();
        Ok(deleted.len() == MAX_ROWS as usize || inline >= MAX_DEAD_INLINE)
    }

    /// Purges one page of deleted directories and files. Returns false if there are none.
    async fn purge(&self) -> Result<bool> {
        let deleted_dirs = self.keys(tables::DELETED_DIRECTORY).await?;
        let deleted_rows = self.keys(tables::DELETED).await?;
        if deleted_dirs.is_empty() && deleted_rows.is_empty() {
            return Ok(false);
        }
        let leader = &self.runner.leader;
        let files = self.files_in(deleted_dirs.clone()).await?.into_iter();
        let (_pending, mut holders): (Vec<_>, Vec<_>) = files
            .filter_map(|file| leader.begin_unlink(Some(file), 0))
            .unzip();
        holders.retain(|keep| !keep.sessions.is_empty());
        let request = PurgeRequest {
            deleted_rows: deleted_rows.iter().map(|key| key.encode().into()).collect(),
            deleted_dirs: deleted_dirs.iter().map(|key| key.encode().into()).collect(),
            limit: MAX_ROWS,
            holders,
            ..Default::default()
        };
        self.runner
            .propose(internal_request(Body::Purge(request)))
            .await?;
        Ok(true)
    }

    /// Returns the ids of the first files in deleted directories: at least those that one purge removes.
    async fn files_in(&self, deleted_dirs: Vec<InodeKey>) -> Result<Vec<u64>> {
        let scan = move |rows: &crate::store::Store| {
            let mut files = Vec::new();
            for key in deleted_dirs {
                let left = MAX_ROWS as usize - files.len();
                if left > 0 && tables::DELETED_DIRECTORY.contains(rows, &key)? {
                    let page = tables::FILE.scan(rows, &key.children(), left)?;
                    files.extend(page.iter().map(|(_, row)| row.object_id));
                }
            }
            Ok(files)
        };
        self.runner.leader.read(scan).await
    }

    async fn keys(&self, table: Table<InodeKey, DeletedRow>) -> Result<Vec<InodeKey>> {
        let scan = move |rows: &crate::store::Store| table.scan_keys(rows, &Keys::all(), MAX_KEYS);
        self.runner.leader.read(scan).await
    }

    /// Returns the wall times of the freed data that is within its grace period, or `None` after a jump of the clock.
    fn within_grace(&self) -> Option<Range<i64>> {
        let leader = &self.runner.leader;
        let grace = if leader.space_pressure.is_high(leader.now()) {
            self.grace.min(SHORT_GRACE)
        } else {
            self.grace
        };
        leader.expiry.recent(grace)
    }

    /// Like [`send_blocks`](Self::send_blocks), for trimmed ranges. They stay queued while SCM refuses them.
    async fn send_trims(&mut self) -> Result<bool> {
        let (Some(recorded), Some(recent)) = (self.journal.horizon().await?, self.within_grace())
        else {
            return Ok(false);
        };
        let leader = &self.runner.leader;
        let due = self
            .gate
            .select(leader, move |rows, mut horizon| {
                horizon.moves = horizon.moves.min(recorded);
                let bounds = (recent, horizon, MAX_TRIMS);
                backup_gate::due(rows, tables::FREED_RANGES, bounds, |key, row| Freed {
                    time_ms: key.freed_ms.cast_signed(),
                    moved: row.moved,
                    life: row.born..row.died,
                })
            })
            .await?;
        if due.entries.is_empty() {
            return Ok(false);
        }
        let (mut trims, mut request, mut bytes) = (Vec::new(), PurgeRequest::default(), 0);
        request.freed_move = due.moved;
        request.freed_deletion = due.deleted;
        for (key, row) in due.entries {
            let ranges: Vec<_> = RangeSet::from_proto(&row.ranges).iter().collect();
            trims.push(([key.block.container.0, key.block.local.0], ranges));
            request.sent_trims.push(key.encode().into());
            bytes += row.bytes;
        }
        self.runner.witness().confirm().await?;
        if !Box::pin(self.journal.admit(due.moved, &self.gate)).await? {
            return Ok(true);
        }
        if let Err(error) = leader.blocks.trim(&trims).await {
            tracing::warn!(%error, "cannot free dead ranges of blocks: will retry");
            return Ok(false);
        }
        self.runner
            .propose(internal_request(Body::Purge(request)))
            .await?;
        metrics::counter!(metric::OM_COMPACTION_TRIMMED_BYTES).increment(bytes);
        Ok(true)
    }

    /// Hands the oldest blocks that have had their grace period to SCM. Returns false if there are none.
    async fn send_blocks(&mut self) -> Result<bool> {
        let (Some(recorded), Some(recent)) = (self.journal.horizon().await?, self.within_grace())
        else {
            return Ok(false);
        };
        let leader = &self.runner.leader;
        let due = self
            .gate
            .select(leader, move |rows, mut horizon| {
                horizon.moves = horizon.moves.min(recorded);
                deletable_blocks(rows, recent, horizon, MAX_BLOCKS)
            })
            .await?;
        let entries = due.entries;
        if entries.is_empty() {
            return Ok(false);
        }
        self.runner.witness().confirm().await?;
        if !Box::pin(self.journal.admit(due.moved, &self.gate)).await? {
            return Ok(true);
        }
        let sent_blocks = entries.iter().map(|(key, _)| key.encode().into()).collect();
        let blocks = leader
            .read(move |rows| blocks_for_scm(rows, &entries))
            .await?;
        if !blocks.is_empty() {
            self.runner.leader.blocks.delete(&blocks).await?;
        }
        let request = PurgeRequest {
            freed_move: due.moved,
            freed_deletion: due.deleted,
            sent_blocks,
            limit: MAX_ROWS,
            ..Default::default()
        };
        self.runner
            .propose(internal_request(Body::Purge(request)))
            .await?;
        Ok(true)
    }

    /// Finishes the cleanup of ended sessions that held more than one command can release.
    async fn end_sessions(&self) -> Result<()> {
        let leader = &self.runner.leader;
        while let Some(session) = leader
            .read(|rows| session::lifecycle::find_incomplete_cleanup(&rows.view()))
            .await?
        {
            let body = Body::CloseSession(CloseSessionRequest {
                session,
                expired: true,
                resumable: None,
            });
            self.runner.propose_checked(body).await?;
        }
        Ok(())
    }
}

/// Leaves out the blocks that may hold an unreadable file. They stay on the datanodes until `fsck --delete-leaked`.
pub fn blocks_for_scm(
    rows: &impl Rows,
    entries: &[(FreedBlockKey, FreedBlockRow)],
) -> Result<Vec<[u64; 2]>> {
    let mut blocks = Vec::new();
    for (key, row) in entries {
        if !move_log::may_hold_lost_file(rows, row.born)? {
            blocks.push([key.block.container.0, key.block.local.0]);
        }
    }
    Ok(blocks)
}

/// Returns up to `limit` blocks that were not freed at a `recent` time (ms since the epoch), oldest first. Skips those
/// that wait for a backup beyond `horizon`. Fails if one is in use, because its deletion cannot be undone.
pub fn deletable_blocks(
    rows: &impl Rows,
    recent: Range<i64>,
    horizon: Horizon,
    limit: usize,
) -> Result<Due<FreedBlockKey, FreedBlockRow>> {
    let due = backup_gate::due(
        rows,
        tables::FREED_BLOCK,
        (recent, horizon, limit),
        |_, row| Freed {
            time_ms: row.freed_ms,
            moved: row.moved,
            life: row.born..row.died,
        },
    )?;
    for (key, _) in &due.entries {
        block_refs::check_unused(rows, key.block)?;
    }
    Ok(due)
}
