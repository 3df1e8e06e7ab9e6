//! Writes the records of moves to the datanodes before their sources are freed, and deletes those that no backup needs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_blockio::{BlockConfig, Datanodes, write_block};
use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_proto::fsck::JOURNAL_BIT;
use ozone_proto::hdds::block::Purpose;
use ozone_proto::namespace::{JournalBlock, JournalRow, JournalStep, MoveRecords};
use ozone_rpc::channel::Channels;
use prost::Message;

use super::propose;
use crate::error::{OmError, Result};
use crate::request::runner::Runner;
use crate::state::content::move_log::{self, MAX_STEP, weight};
use crate::store::rows::Rows;
use crate::tables;
use crate::workers::{BackupGate, own_block};

/// Beyond this size the oldest blocks expire, because a manual backup may stay for ever. A restored OM holds all in memory.
const MAX_BYTES: u64 = 256 << 20;
/// A block takes the records of no further command after this many commands, or bytes.
const BLOCK_COMMANDS: usize = 256;
const BLOCK_BYTES: usize = 1 << 20;
/// The blocks that one write tries, so that a closed container does not fail it.
const ATTEMPTS: usize = 3;
/// Deadline of one request to a datanode. Deletions wait meanwhile.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pacing: the pause after a failed write, and between two questions for the oldest backup.
const PAUSE: Duration = Duration::from_secs(10);
/// Pacing: the longest stay in the queue of a record whose source is not freed.
const FLUSH_INTERVAL: Duration = Duration::from_secs(600);

/// The writer of the journal during one tenure. Times are monotonic.
pub struct MoveLogWriter {
    runner: Arc<Runner>,
    datanodes: Arc<Datanodes>,
    /// After a failed write: the time of the next attempt, and the log index before the first queued move.
    outage: Option<(Duration, u64)>,
    flushes_at: Duration,
    expires_at: Duration,
}

impl MoveLogWriter {
    /// `channels` lead to datanodes.
    pub(crate) fn new(runner: Arc<Runner>, channels: Arc<Channels>) -> Self {
        let config = BlockConfig {
            write_timeout: WRITE_TIMEOUT,
            ..BlockConfig::default()
        };
        Self {
            flushes_at: runner.leader.now() + FLUSH_INTERVAL,
            runner,
            datanodes: Datanodes::new(config, channels),
            outage: None,
            expires_at: Duration::ZERO,
        }
    }

    /// Returns the log index of the last move that [`admit`](Self::admit) may accept, or `None` if nothing may be freed.
    pub(crate) async fn horizon(&self) -> Result<Option<u64>> {
        let leader = &self.runner.leader;
        if leader
            .read_cached(|rows| move_log::is_following(rows))
            .await?
        {
            return Ok(None);
        }
        let outage = self.outage.filter(|(until, _)| leader.now() < *until);
        Ok(Some(outage.map_or(u64::MAX, |(_, recorded)| recorded)))
    }

    /// Records the moves up to the log index `moved`, and returns whether their sources may go to SCM. If not, the
    /// horizon has fallen. Must follow the confirmation by SCM, which may begin an epoch.
    pub(crate) async fn admit(&mut self, moved: u64, backups: &BackupGate) -> Result<bool> {
        if self.horizon().await?.is_none() {
            return Ok(false);
        }
        let Err(error) = self.flush(moved, backups).await else {
            return Ok(true);
        };
        let leader = &self.runner.leader;
        // The newest backup has these moves, and without their space the cluster may never write again.
        if leader.space_pressure.is_high(leader.now())
            && matches!(error, OmError::Datanode(_) | OmError::Scm(_))
        {
            tracing::warn!(%error, "space is short and moves cannot be recorded, so older backups lose moved files: see `ozone admin backup list`");
            self.discard(moved, true).await?;
            return Ok(true);
        }
        tracing::warn!(%error, "cannot record moves on the datanodes, so moved data keeps its space: will retry");
        let recorded = self.first_queued().await? - 1;
        self.outage = Some((leader.now() + PAUSE, recorded));
        Ok(false)
    }

    /// Keeps the queue and the journal within their bounds.
    pub(crate) async fn maintain(&mut self, backups: &BackupGate) -> Result<()> {
        let leader = self.runner.leader.clone();
        let row = leader.read_cached(|rows| move_log::state(rows)).await?;
        if row.following.is_some() {
            return Ok(());
        }
        if leader.now() >= self.flushes_at {
            self.flushes_at = leader.now() + FLUSH_INTERVAL;
            if let Err(error) = self.flush(leader.state.position().index, backups).await {
                tracing::warn!(%error, "cannot record moves on the datanodes: will retry");
            }
        }
        if row.bytes == 0 {
            return Ok(());
        }
        let oldest = if !self.has_data().await? {
            None
        } else if leader.now() >= self.expires_at {
            Some(backups.oldest_backup().await)
        } else {
            return Ok(());
        };
        self.expires_at = leader.now() + PAUSE;
        let steps = leader.read(move |rows| {
            // `MAX_BYTES` bounds their number.
            let blocks = tables::JOURNAL_BLOCK.scan(rows, &Keys::all(), usize::MAX)?;
            Ok(expiry(
                &row,
                blocks.into_iter().map(|(_, it)| it).collect(),
                oldest,
            ))
        });
        for step in steps.await? {
            propose(&self.runner, step).await?;
        }
        Ok(())
    }

    /// Without any referenced block, no record leads to data.
    async fn has_data(&self) -> Result<bool> {
        self.runner
            .leader
            .read_cached(|rows| tables::BLOCK_REF.any(rows, &Keys::all()))
            .await
    }

    /// Returns the log index of the first queued move, or `u64::MAX`.
    async fn first_queued(&self) -> Result<u64> {
        let first = self
            .runner
            .leader
            .read_cached(|rows| tables::QUEUED_MOVES.scan_keys(rows, &Keys::all(), 1));
        Ok(first.await?.pop().map_or(u64::MAX, |key| key.index))
    }

    /// Empties the queue up to the log index `moved`, which is applied. Writes only the moves that some backup lacks.
    async fn flush(&self, moved: u64, backups: &BackupGate) -> Result<()> {
        if self.first_queued().await? > moved {
            return Ok(());
        }
        if !self.has_data().await? {
            return self.discard(moved, false).await;
        }
        self.discard(moved.min(backups.oldest_backup().await), true)
            .await?;
        while self.first_queued().await? <= moved {
            let (records, last_move) = self.runner.leader.read(next_records).await?;
            let block = self.write(&records).await?;
            let step = JournalStep {
                added: vec![JournalBlock { last_move, ..block }],
                dequeued: last_move,
                ..Default::default()
            };
            propose(&self.runner, step).await?;
        }
        Ok(())
    }

    /// Drops the queued moves up to a log index. `is_loss`: a backup from before them would need them.
    async fn discard(&self, dequeued: u64, is_loss: bool) -> Result<()> {
        while self.first_queued().await? <= dequeued {
            let unrecorded = if is_loss { dequeued } else { 0 };
            propose(
                &self.runner,
                JournalStep {
                    dequeued,
                    unrecorded,
                    ..Default::default()
                },
            )
            .await?;
        }
        Ok(())
    }

    /// Stores three copies. A cluster that cannot do so stores one, if the moved data has no more.
    async fn write(&self, records: &MoveRecords) -> Result<JournalBlock> {
        let data = Bytes::from(records.encode_length_delimited_to_vec());
        let is_single = records.records.iter().all(|it| it.is_single);
        let fallback = if is_single {
            Redundancy::ONE
        } else {
            Redundancy::THREE
        };
        let mut outcome = self.write_once(data.clone(), Redundancy::THREE).await;
        for _ in 1..ATTEMPTS {
            if outcome.is_err() {
                outcome = self.write_once(data.clone(), fallback).await;
            }
        }
        outcome
    }

    async fn write_once(&self, data: Bytes, redundancy: Redundancy) -> Result<JournalBlock> {
        let (scm, length) = (&self.runner.leader.blocks, data.len() as u64);
        let excluded = self.datanodes.exclude_list().list();
        let allocated = scm.allocate_for(
            Purpose::Rewrite,
            1,
            (length, 0),
            redundancy.into(),
            false,
            excluded,
        );
        let mut location = allocated.await?.pop().ok_or_else(own_block::unexpected)?;
        location.local |= JOURNAL_BIT;
        let (container, local) = (location.container, location.local);
        // This token may use the reserve of a full disk.
        location.token = scm.tokens.copy(container, local, length)?;
        // The row precedes the write, so that a failed one expires and does not leak.
        let block = JournalBlock {
            container,
            local,
            length,
            last_move: 0,
        };
        propose(
            &self.runner,
            JournalStep {
                added: vec![block],
                ..Default::default()
            },
        )
        .await?;
        write_block(&self.datanodes, &location, data).await?;
        Ok(block)
    }
}

/// Returns the content of the next block, and the log index of its last move.
fn next_records(rows: &impl Rows) -> Result<(MoveRecords, u64)> {
    let (mut all, mut bytes, mut last) = (MoveRecords::default(), 0, 0);
    for (key, row) in tables::QUEUED_MOVES.scan(rows, &Keys::all(), BLOCK_COMMANDS)? {
        (bytes, last) = (bytes + row.encoded_len(), key.index);
        all.records.extend(row.records);
        if bytes >= BLOCK_BYTES {
            break;
        }
    }
    Ok((all, last))
}

/// Returns the steps that delete blocks. `oldest`: the index of the oldest backup, or `None` if no record leads to data.
fn expiry(
    row: &JournalRow,
    mut blocks: Vec<JournalBlock>,
    oldest: Option<u64>,
) -> Vec<JournalStep> {
    // A backup that a restored OM took before it had followed all moves lacks them, whatever its index.
    let needed_below = |it: &JournalBlock| match it.last_move {
        0 => 0,
        last => last.max(row.followed),
    };
    let mut bytes: u64 = blocks.iter().map(weight).sum();
    blocks.sort_by_key(|it| it.last_move);
    blocks.retain(|it| {
        let expires = bytes > MAX_BYTES || oldest.is_none_or(|oldest| needed_below(it) <= oldest);
        bytes -= weight(it);
        expires
    });
    let step = |expired: &[JournalBlock]| JournalStep {
        unrecorded: oldest.and(expired.last()).map_or(0, needed_below),
        expired: expired.to_vec(),
        ..Default::default()
    };
    blocks.chunks(MAX_STEP).map(step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_expire_with_the_oldest_backup_or_above_the_bound_and_mark_the_backups_that_lose() {
        let expired = |length: u64, followed: u64, oldest: Option<u64>| {
            let blocks = [30, 0, 10, 20].map(|last_move| JournalBlock {
                length,
                last_move,
                ..Default::default()
            });
            let row = JournalRow {
                followed,
                ..Default::default()
            };
            let step = expiry(&row, blocks.to_vec(), oldest).remove(0);
            (step.expired.len(), step.unrecorded)
        };
        assert_eq!(expired(1, 0, Some(0)), (1, 0));
        assert_eq!(expired(1, 0, Some(19)), (2, 10));
        assert_eq!(expired(1, 0, Some(20)), (3, 20));
        assert_eq!(expired(1, 25, Some(20)), (1, 0));
        assert_eq!(expired(MAX_BYTES, 0, Some(5)), (3, 20));
        assert_eq!(expired(1, 0, None), (4, 0));
    }
}
