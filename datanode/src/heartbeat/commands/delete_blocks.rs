//! DeleteBlocks: deletes blocks, including blocks of open containers.

use std::time::Duration;

use ozone_proto::scm::{DeleteBlocks, DeletedBlocksTransaction};
use ozone_telemetry::metric;

use super::transactions::{LOG_TIMEOUT, container_of};
use super::{Executor, Outcome};
use crate::container::on_container;
use crate::error::OpResult;
use crate::volume::Lane;

pub(super) async fn run(executor: &Executor, command: DeleteBlocks) -> Outcome {
    let mut outcome = Outcome::default();
    let until = executor.clock.monotonic() + LOG_TIMEOUT;
    for transaction in command.transactions {
        outcome.record(
            transaction.tx_id,
            delete(executor, transaction, until).await,
        );
    }
    outcome
}

async fn delete(
    executor: &Executor,
    transaction: DeletedBlocksTransaction,
    until: Duration,
) -> OpResult<()> {
    let container = container_of(executor, transaction.container_id, until).await?;
    let freed = on_container(&container, Lane::Sync, move |c| {
        c.delete_blocks(transaction.tx_id, &transaction.local_ids)
    })
    .await?;
    metrics::counter!(metric::DATANODE_DELETED_BYTES).increment(freed);
    executor.storage.containers().mark_changed(container.id());
    Ok(())
}
