//! TrimBlocks: frees dead ranges of blocks, in open and closed containers.

use std::sync::Arc;
use std::time::Duration;

use ozone_proto::hdds::BlockRanges;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::ranges::from_sorted_bounds;
use ozone_proto::scm::{TrimBlocks, TrimTransaction};
use ozone_telemetry::metric;

use super::transactions::{LOG_TIMEOUT, container_of};
use super::{Executor, Outcome};
use crate::container::{Container, State, on_container};
use crate::error::{OpError, OpResult};
use crate::volume::Lane;

/// Ranges per unit of disk work. A unit that takes a second makes the disk look stalled.
const BATCH: usize = 256;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn run(executor: &Executor, command: TrimBlocks) -> Outcome {
    let mut outcome = Outcome::default();
    let until = executor.clock.monotonic() + LOG_TIMEOUT;
    for transaction in command.transactions {
        outcome.record(transaction.tx_id, trim(executor, &transaction, until).await);
    }
    outcome
}

async fn trim(executor: &Executor, transaction: &TrimTransaction, until: Duration) -> OpResult<()> {
    let container = container_of(executor, transaction.container_id, until).await?;
    let mut done = Ok(());
    while container.state() < State::Closed && container.counters().bcsid < transaction.bcsid {
        if executor.clock.monotonic() >= until {
            let text = format!(
                "container {} lacks commit {}",
                container.id(),
                transaction.bcsid
            );
            done = Err(OpError::new(Code::UnknownBcsid, text));
            break;
        }
        executor.clock.sleep(POLL_INTERVAL).await;
    }
    // A deferred transaction still frees as much as it can.
    for block in &transaction.blocks {
        done = done.and(trim_block(&container, transaction.tx_id, block).await);
    }
    executor.storage.containers().mark_changed(container.id());
    done
}

async fn trim_block(
    container: &Arc<Container>,
    transaction: i64,
    block: &BlockRanges,
) -> OpResult<()> {
    let ranges =
        from_sorted_bounds(&block.bounds).filter(|_| block.block.container_id == container.id());
    let ranges = ranges.ok_or_else(|| OpError::malformed("invalid dead ranges"))?;
    for batch in ranges.chunks(BATCH) {
        let (local, batch) = (block.block.local_id, batch.to_vec());
        let freed = on_container(container, Lane::Sync, move |c| match c.unit() {
            Some(_) => c.trim_stripes(transaction, local, &batch),
            None => c.trim_block(transaction, local, &batch),
        })
        .await?;
        metrics::counter!(metric::DATANODE_TRIMMED_BYTES).increment(freed);
    }
    Ok(())
}
