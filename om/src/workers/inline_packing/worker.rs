//! The background worker that packs the files of [`crate::state::content::packing_queue`]. It writes the inline data of
//! many files to one block for each replication, then proposes a command that redirects their extents to that block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ozone_blockio::{BlockConfig, Datanodes};
use ozone_common::backoff::Backoff;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_model::StoragePolicy;
use ozone_om_schema::PackingDueKey;
use ozone_proto::namespace::PackInlineRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_rpc::channel::Channels;
use ozone_telemetry::metric;

use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::workers::inline_packing::batch::{Batch, BlockContent, QueueScan, collect_due};
use crate::workers::own_block;

/// Maximum number of files in one round.
const MAX_FILES: usize = 1024;
/// Interval between scans for due files.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Initial backoff for a replication that is unavailable. It doubles with each failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// Upper limit of the backoff, and of the pause between passes.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// A pass that skipped files is followed by a pause of this many times its scan time.
const PAUSE_FACTOR: u32 = 10;
/// Timeout of one request to a datanode.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Small, because these blocks are read in small pieces.
const BYTES_PER_CHECKSUM: u32 = 4 << 10;

/// Packs inline extents into blocks.
pub struct InlinePacker {
    runner: Arc<Runner>,
    datanodes: Arc<Datanodes>,
    pass: Pass,
}

/// The state of one pass over the queue.
#[derive(Default)]
struct Pass {
    /// Key of the last queue entry that was processed.
    after: Option<PackingDueKey>,
    /// Whether the pass skipped files because their replication is unavailable.
    skipped: bool,
    /// Time spent scanning the queue.
    scan_time: Duration,
    /// Unavailable replications. Preserved across passes.
    blocked: BTreeMap<StoragePolicy, Outage>,
}

/// The backoff of an unavailable replication.
struct Outage {
    until: Duration,
    backoff: Backoff,
}

impl Pass {
    fn blocked(&self, now: Duration) -> BTreeSet<StoragePolicy> {
        let blocked = self.blocked.iter().filter(|(_, kind)| now < kind.until);
        blocked.map(|(kind, _)| *kind).collect()
    }

    fn failed(&mut self, kind: StoragePolicy, now: Duration) {
        let outage = self.blocked.entry(kind).or_insert_with(|| Outage {
            until: now,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
        });
        outage.until = now + outage.backoff.next_delay();
    }

    /// Records where a scan ended, and returns when the next scan is due.
    fn advance(&mut self, next: Option<PackingDueKey>) -> Next {
        self.after = next;
        if self.after.is_some() {
            return Next::Now;
        }
        let scan_time = std::mem::take(&mut self.scan_time);
        match std::mem::take(&mut self.skipped) {
            true => Next::After((scan_time * PAUSE_FACTOR).clamp(SCAN_INTERVAL, MAX_BACKOFF)),
            false => Next::Tick(SCAN_INTERVAL),
        }
    }
}

#[boxed_async]
impl Worker for InlinePacker {
    fn name(&self) -> String {
        "inline-packing".to_owned()
    }

    async fn work(
        &mut self,
        _gate: &tokio_util::sync::CancellationToken,
    ) -> Result<Next, WorkError> {
        Ok(self.round().await?)
    }
}

impl InlinePacker {
    /// Creates a worker that proposes commands through `runner` and writes blocks over `channels`.
    pub fn new(runner: Arc<Runner>, channels: Arc<Channels>) -> Self {
        let config = BlockConfig {
            bytes_per_checksum: BYTES_PER_CHECKSUM,
            write_timeout: WRITE_TIMEOUT,
            ..BlockConfig::default()
        };
        Self {
            runner,
            datanodes: Datanodes::new(config, channels),
            pass: Pass::default(),
        }
    }

    /// Packs one batch of due files. An unavailable replication does not block the others.
    async fn round(&mut self) -> Result<Next> {
        let batch = self.scan_queue().await?;
        if !batch.gone.is_empty() {
            self.send(PackInlineRequest {
                files: batch.gone,
                ..Default::default()
            })
            .await?;
        }
        for (kind, group) in batch.groups {
            match self.pack(kind, group).await {
                Ok(()) => drop(self.pass.blocked.remove(&kind)),
                Err(error) => {
                    metrics::counter!(metric::OM_INLINE_PACKING_FAILURES).increment(1);
                    tracing::warn!(%error, replication = %kind, "cannot pack inline extents: will retry");
                    self.pass.failed(kind, self.runner.leader.now());
                    self.pass.skipped = true;
                }
            }
        }
        Ok(self.pass.advance(batch.next))
    }

    async fn scan_queue(&mut self) -> Result<Batch> {
        let leader = &self.runner.leader;
        let began = leader.now();
        let blocked = self.pass.blocked(began);
        let after = self.pass.after.clone();
        let now_ms = i64::try_from(leader.clock.wall_ms()).unwrap_or(i64::MAX);
        let now_ms = now_ms.max(leader.pack_until_ms.load(Ordering::Relaxed));
        let default = leader.default_replication.into();
        let batch = leader.read(move |store| {
            let scan = QueueScan {
                after,
                now_ms,
                limit: MAX_FILES,
                default,
                blocked: &blocked,
            };
            collect_due(&store.view(), &scan)
        });
        let batch = batch.await?;
        self.pass.scan_time += leader.now().saturating_sub(began);
        self.pass.skipped |= batch.skipped > 0;
        Ok(batch)
    }

    async fn pack(&self, replication: StoragePolicy, group: BlockContent) -> Result<()> {
        let session = own_block::open_session(&self.runner, "inline packing").await?;
        let packed = self.pack_in_session(session, replication, group).await;
        if packed.is_err() {
            own_block::close_session(&self.runner, session).await?;
        }
        packed
    }

    async fn pack_in_session(
        &self,
        session: u64,
        replication: StoragePolicy,
        mut group: BlockContent,
    ) -> Result<()> {
        let keys = self.runner.leader.available_keys(&group.key_ids()).await;
        group.encrypt(&keys, &*self.runner.leader.rng);
        let data: Bytes = group.data.into();
        let (bytes, files) = (data.len(), group.files.len());
        let (runner, datanodes) = (&self.runner, &self.datanodes);
        let mut block = own_block::write(runner, datanodes, session, replication, data).await?;
        block.offset = bytes as u64;
        let extents = self
            .send(PackInlineRequest {
                session,
                block: Some(block),
                files: group.files,
            })
            .await?;
        metrics::counter!(metric::OM_INLINE_PACKED_EXTENTS).increment(extents.into());
        metrics::counter!(metric::OM_INLINE_PACKED_BYTES).increment(bytes as u64);
        tracing::debug!(files, bytes, extents, "packed inline extents into a block");
        Ok(())
    }

    async fn send(&self, request: PackInlineRequest) -> Result<u32> {
        match self
            .runner
            .propose_checked(Body::PackInline(request))
            .await?
        {
            Some(Reply::PackInline(response)) => Ok(response.extents),
            _ => Err(own_block::unexpected()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ozone_om_schema::FileId;
    use ozone_proto::ids::{BucketId, ObjectId};

    const THREE: StoragePolicy = ozone_model::Redundancy::THREE.on(ozone_model::DiskClass::Disk);

    fn key(due_ms: u64) -> PackingDueKey {
        PackingDueKey::new(due_ms, FileId::new(BucketId(1), ObjectId(2)))
    }

    #[test]
    fn an_unavailable_replication_backs_off_up_to_the_limit() {
        let (mut pass, mut now) = (Pass::default(), Duration::ZERO);
        for _ in 0..20 {
            pass.failed(THREE, now);
            assert!(pass.blocked(now).contains(&THREE));
            let until = pass.blocked[&THREE].until;
            assert!(until - now <= MAX_BACKOFF);
            assert!(pass.blocked(until).is_empty());
            now = until;
        }
        pass.failed(THREE, now);
        assert_eq!(pass.blocked[&THREE].until - now, MAX_BACKOFF);
    }

    #[test]
    fn a_pass_scans_the_whole_queue_and_then_pauses() {
        let mut pass = Pass::default();
        assert_eq!(pass.advance(Some(key(1))), Next::Now);
        assert_eq!(pass.after, Some(key(1)));
        assert_eq!(pass.advance(None), Next::Tick(SCAN_INTERVAL));
        assert_eq!(pass.after, None);
        pass.scan_time = Duration::from_secs(2);
        pass.skipped = true;
        assert_eq!(pass.advance(None), Next::After(Duration::from_secs(20)));
        assert_eq!(pass.advance(None), Next::Tick(SCAN_INTERVAL));
    }
}
