//! Keeps the blocks that data has moved out of until most OMs have a backup of the move (docs/adr/0040-backups.md).

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use ozone_backup::Backups;
use ozone_common::supervisor;
use ozone_kv::{KeyCodec, Keys, Table, ValueCodec};
use ozone_proto::backup::backup_service_client::BackupServiceClient;
use ozone_proto::backup::{CreateRequest, Reason};
use ozone_raft::MemberRole;
use ozone_rpc::channel::Channels;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::error::Result;
use crate::leader::Leader;
use crate::store::rows::Rows;

/// After a majority has its backups, the others get as long again, and at least this long.
const MIN_STRAGGLER_WAIT: Duration = Duration::from_secs(3);
/// A longer backup continues, and the next attempt builds on it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The pause after a backup, as a multiple of its duration, and its bound. A conversion moves data for days.
const REST_FACTOR: u32 = 10;
const MAX_REST: Duration = Duration::from_secs(3600);

/// The entries of a queue of freed data that may go to SCM.
pub struct Due<K, V> {
    pub entries: Vec<(K, V)>,
    /// The log index of the last move out of their blocks, or 0.
    pub moved: u64,
    /// The same, including the entries that only await a backup.
    pub wanted: u64,
}

/// Returns the oldest `limit` entries that were not freed at a `recent` time, and have no move after the log index `horizon`.
/// `describe` returns an entry's time and last move.
pub(super) fn due<K: KeyCodec, V: ValueCodec>(
    rows: &impl Rows,
    queue: Table<K, V>,
    (recent, horizon, limit): (Range<i64>, u64, usize),
    describe: impl Fn(&K, &V) -> (i64, u64),
) -> Result<Due<K, V>> {
    let mut due = Due {
        entries: Vec::new(),
        moved: 0,
        wanted: 0,
    };
    let mut keys = Keys::all();
    loop {
        let page = queue.scan(rows, &keys, limit)?;
        let Some((last, _)) = page.last() else {
            return Ok(due);
        };
        keys.advance(last);
        for (key, row) in page {
            let (freed_ms, moved) = describe(&key, &row);
            if recent.contains(&freed_ms) || due.entries.len() == limit {
                return Ok(due);
            }
            due.wanted = due.wanted.max(moved);
            if moved <= horizon {
                due.moved = due.moved.max(moved);
                due.entries.push((key, row));
            }
        }
    }
}

/// The moves that backups of this tenure have recorded. Earlier backups may belong to a history that a restore has left.
pub struct MovedBlocks {
    backups: Arc<Backups>,
    /// To the other OMs.
    channels: Arc<Channels>,
    /// The log index up to which moves are recorded.
    recorded: u64,
    /// No backup starts before this time, unless space is short.
    rests_until: Instant,
    /// The attempts to get backups from a majority. Returns the log index that they include, and the end of the pause after them.
    pending: Option<AbortOnDropHandle<(u64, Instant)>>,
}

impl MovedBlocks {
    pub(crate) fn new(backups: Arc<Backups>, channels: Arc<Channels>) -> Self {
        let recorded = if backups.is_enabled() { 0 } else { u64::MAX };
        Self {
            backups,
            channels,
            recorded,
            rests_until: Instant::now(),
            pending: None,
        }
    }

    /// Returns whether a backup has ended since the last call.
    pub(super) fn poll(&mut self) -> bool {
        let Some(ended) = self.pending.as_mut().and_then(FutureExt::now_or_never) else {
            return false;
        };
        self.pending = None;
        if let Ok(ended) = ended {
            (self.recorded, self.rests_until) = ended;
        }
        true
    }

    /// Returns the log index of the last move whose source may be freed. A shortage of space is no exception: a
    /// writer can retry after ENOSPC, but a backup without its blocks is lost.
    pub(super) fn horizon(&self) -> u64 {
        self.recorded
    }

    /// Starts backups if `due` needs them.
    pub(super) fn request_backups<K, V>(&mut self, leader: &Leader, due: &Due<K, V>) {
        let may_start =
            Instant::now() >= self.rests_until || leader.space_pressure.is_high(leader.now());
        if due.wanted > self.recorded && self.pending.is_none() && may_start {
            let applied = leader.state.position().index;
            let (backups, channels) = (self.backups.clone(), self.channels.clone());
            let task = supervisor::spawn("requested-backups", async move {
                let (mut done, mut has_failed) = (HashSet::new(), false);
                loop {
                    if let Ok(Some(took)) =
                        timeout(ATTEMPT_TIMEOUT, back_up_all(&backups, &channels, &mut done)).await
                    {
                        return (applied, Instant::now() + MAX_REST.min(took * REST_FACTOR));
                    }
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(
                            "too few OMs can take a backup, so compaction frees no space: repair the backups, or set \
                             ozone.backup.enabled=false"
                        );
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            });
            self.pending = Some(AbortOnDropHandle::new(task));
        }
    }
}

/// The client address of another OM, or `None` for this one.
type Voter = Option<String>;

/// Asks each voter that is not `done` for a backup. Returns the time until a majority is done, so that no loss of hosts
/// that the service survives loses the move.
async fn back_up_all(
    backups: &Arc<Backups>,
    channels: &Arc<Channels>,
    done: &mut HashSet<Voter>,
) -> Option<Duration> {
    let mut voters = HashSet::from([None]);
    for peer in backups.peers() {
        if peer.role != MemberRole::Learner {
            voters.insert(Some(peer.info.client_address));
        }
    }
    done.retain(|voter| voters.contains(voter));
    let (start, mut calls) = (Instant::now(), FuturesUnordered::new());
    for voter in voters.difference(done) {
        calls.push(back_up(backups.clone(), channels.clone(), voter.clone()).boxed());
    }
    while done.len() <= voters.len() / 2 {
        done.extend(calls.next().await?);
    }
    let took = start.elapsed();
    // The calls outlast the wait: a member takes no backup for a call that has ended.
    let others = tokio::spawn(timeout(ATTEMPT_TIMEOUT, calls.count()));
    let _ = timeout(took.max(MIN_STRAGGLER_WAIT), others).await;
    Some(took)
}

/// Returns `voter` if it has taken a backup.
async fn back_up(backups: Arc<Backups>, channels: Arc<Channels>, voter: Voter) -> Option<Voter> {
    match &voter {
        None => backups.create(Reason::Compaction).await.ok()?,
        Some(address) => {
            let mut client = BackupServiceClient::new(channels.get(address).ok()?);
            let request = CreateRequest {
                reason: Reason::Compaction.into(),
            };
            client.create(request).await.ok()?.into_inner()
        }
    };
    Some(voter)
}
