//! DeleteBlocks: deletes blocks, including blocks of open containers.

use std::time::Duration;

use ozone_common::metric;
use ozone_proto::scm::{DeleteBlocks, DeletedBlocksTransaction};

use super::Outcome;
use super::transactions::{LOG_TIMEOUT, container_of};
use crate::error::OpResult;
use crate::io::Lane;
use crate::node::{Node, on_container};

pub(super) async fn run(node: &Node, command: DeleteBlocks) -> Outcome {
    let mut outcome = Outcome::default();
    let until = node.clock.monotonic() + LOG_TIMEOUT;
    for transaction in command.transactions {
        outcome.record(transaction.tx_id, delete(node, transaction, until).await);
    }
    outcome
}

async fn delete(
    node: &Node,
    transaction: DeletedBlocksTransaction,
    until: Duration,
) -> OpResult<()> {
    let container = container_of(node, transaction.container_id, until).await?;
    let freed = on_container(&container, Lane::Sync, move |c| {
        c.delete_blocks(transaction.tx_id, &transaction.local_ids)
    })
    .await?;
    metrics::counter!(metric::DATANODE_DELETED_BYTES).increment(freed);
    node.containers.mark_changed(container.id());
    Ok(())
}
