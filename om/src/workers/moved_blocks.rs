//! Keeps the blocks that data has moved out of until a backup records the move (docs/adr/0040-backups.md).

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use ozone_backup::Backups;
use ozone_kv::{KeyCodec, Keys, Table, ValueCodec};
use ozone_proto::backup::backup_service_client::BackupServiceClient;
use ozone_proto::backup::{CreateRequest, Reason};
use ozone_rpc::channel::Channels;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::error::Result;
use crate::leader::Leader;
use crate::store::rows::Rows;

/// How long freeing waits for a backup while space is short.
const SHORT_WAIT: Duration = Duration::from_secs(10);
/// After the first OM has its backup, the others get as long again, and at least this long.
const MIN_STRAGGLER_WAIT: Duration = Duration::from_secs(3);
/// A longer backup continues, and the next attempt builds on it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The entries of a queue of freed data that may go to SCM.
pub struct Due<K, V> {
    pub entries: Vec<(K, V)>,
    /// The log index of the last move out of their blocks, or 0.
    pub moved: u64,
    /// The same, including the entries that only await a backup.
    pub wanted: u64,
}

/// Returns the oldest `limit` entries that were freed by `cutoff_ms`, and have no move after the log index `horizon`.
/// `describe` returns an entry's time and last move.
pub(super) fn due<K: KeyCodec, V: ValueCodec>(
    rows: &impl Rows,
    queue: Table<K, V>,
    (cutoff_ms, horizon, limit): (i64, u64, usize),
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
            if freed_ms > cutoff_ms || due.entries.len() == limit {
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
    /// The monotonic start of the attempts, and their task, which returns the next `recorded`.
    pending: Option<(Duration, AbortOnDropHandle<u64>)>,
}

impl MovedBlocks {
    pub(crate) fn new(backups: Arc<Backups>, channels: Arc<Channels>) -> Self {
        let recorded = if backups.is_enabled() { 0 } else { u64::MAX };
        Self {
            backups,
            channels,
            recorded,
            pending: None,
        }
    }

    /// Returns whether a backup has ended since the last call.
    pub(super) fn poll(&mut self) -> bool {
        let Some(ended) = self
            .pending
            .as_mut()
            .and_then(|(_, task)| task.now_or_never())
        else {
            return false;
        };
        self.pending = None;
        self.recorded = ended.unwrap_or(self.recorded);
        true
    }

    /// Returns the log index of the last move whose source may be freed.
    pub(super) fn horizon(&self, leader: &Leader) -> u64 {
        let now = leader.now();
        let is_late =
            |since: Duration| now > since + SHORT_WAIT || !self.backups.report().failure.is_empty();
        match &self.pending {
            Some((since, _)) if leader.space_pressure.is_high(now) && is_late(*since) => u64::MAX,
            _ => self.recorded,
        }
    }

    /// Starts a backup if `due` needs one. Returns the last move among its entries that no backup has, or 0.
    pub(super) fn note<K, V>(&mut self, leader: &Leader, due: &Due<K, V>) -> u64 {
        if due.wanted > self.recorded && self.pending.is_none() {
            let applied = leader.state.position().index;
            let (backups, channels) = (self.backups.clone(), self.channels.clone());
            let task = tokio::spawn(async move {
                while timeout(ATTEMPT_TIMEOUT, back_up_all(&backups, &channels)).await != Ok(true) {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                applied
            });
            self.pending = Some((leader.now(), AbortOnDropHandle::new(task)));
        }
        if due.moved > self.recorded {
            due.moved
        } else {
            0
        }
    }
}

/// Makes each OM take a backup, so that the loss of one host loses no move. Returns whether any has succeeded.
async fn back_up_all(backups: &Arc<Backups>, channels: &Channels) -> bool {
    let (start, mut all) = (Instant::now(), FuturesUnordered::new());
    let own = backups.clone();
    all.push(async move { own.create(Reason::Compaction).await.is_ok() }.boxed());
    for address in backups.peers() {
        if let Ok(channel) = channels.get(&address) {
            let request = CreateRequest {
                reason: Reason::Compaction.into(),
            };
            all.push(
                async move {
                    BackupServiceClient::new(channel)
                        .create(request)
                        .await
                        .is_ok()
                }
                .boxed(),
            );
        }
    }
    while let Some(has_succeeded) = all.next().await {
        if has_succeeded {
            // The calls outlast the wait: a member takes no backup for a call that has ended.
            let others = tokio::spawn(timeout(ATTEMPT_TIMEOUT, all.count()));
            let _ = timeout(start.elapsed().max(MIN_STRAGGLER_WAIT), others).await;
            return true;
        }
    }
    false
}
