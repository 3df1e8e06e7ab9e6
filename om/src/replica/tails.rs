//! Asks datanodes for the tail of a file: the block that a writer extends without telling the OM.

use std::time::Duration;

use ozone_blockio::{block_replicas, measure_block};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockLocation, Extent};
use ozone_proto::om::Status;
use tokio::time::timeout;

use super::Replica;
use crate::error::{OmError, Result, refuse};

/// Deadline: how long a measurement waits for an election in the pipeline, or for the close of its container.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a retry waits for new locations. The cached ones may do while SCM is down.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(1);

impl Replica {
    /// Returns `tail` with all bytes that were acknowledged to its writer. With `finalize`, no further ones will be.
    /// Fails with `TIMEOUT`, which clients retry.
    pub(crate) async fn measure_tail(&self, tail: &Extent, finalize: bool) -> Result<Extent> {
        let mut reason = "no reply".to_owned();
        let attempts = async {
            loop {
                match self.measure_once(tail, finalize).await {
                    Ok(found) => return resized(tail, found),
                    Err(error) => reason = error.message(),
                }
                self.clock.sleep(RETRY_INTERVAL).await;
                let _ = timeout(LOCATE_TIMEOUT, self.locate_tail(tail, true)).await;
            }
        };
        let measured = timeout(MEASURE_TIMEOUT, attempts).await;
        measured.map_err(|_| {
            let message = format!(
                "the length of a file under hsync is unknown ({reason}): start its datanodes, or if they are lost run \
                 `ozone admin om lease recover --force --accept-loss`"
            );
            OmError::refused(Status::Timeout, message)
        })
    }

    /// Returns `tail` as the longest reachable replica has it, which may lack acknowledged bytes.
    pub(crate) async fn salvage_tail(&self, tail: &Extent) -> Result<Extent> {
        let location = self.locate_tail(tail, false).await?;
        let replicas = block_replicas(&self.datanodes, &location)
            .await
            .unwrap_or_default();
        let lengths = replicas.into_iter().filter_map(|replica| {
            let block = replica.block.ok()?.block_data;
            Some((
                block.size().unsigned_abs(),
                block.block_id.block_commit_sequence_id(),
            ))
        });
        Ok(resized(tail, lengths.max().unwrap_or_default()))
    }

    async fn measure_once(&self, tail: &Extent, finalize: bool) -> Result<(u64, u64)> {
        let mut location = self.locate_tail(tail, false).await?;
        location.token = self
            .blocks
            .tokens
            .copy(location.container, location.local, 0)?;
        Ok(measure_block(&self.datanodes, &location, finalize).await?)
    }

    async fn locate_tail(&self, tail: &Extent, fresh: bool) -> Result<BlockLocation> {
        let mut found = self
            .blocks
            .locate(std::slice::from_ref(tail), fresh, None)
            .await?;
        found
            .pop()
            .ok_or_else(|| refuse::invalid("the tail of the file is no block"))
    }
}

/// A tail never shrinks.
fn resized(tail: &Extent, (length, bcsid): (u64, u64)) -> Extent {
    let mut tail = tail.clone();
    if let Some(Source::Block(block)) = &mut tail.source
        && length >= tail.length
    {
        (tail.length, block.bcsid) = (length, bcsid);
    }
    tail
}
