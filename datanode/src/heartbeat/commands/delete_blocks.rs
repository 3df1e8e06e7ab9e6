//! DeleteBlocks: deletes blocks, including blocks of open containers.
//!
//! The status lists the completed transactions; a transaction for an absent container counts as completed. Transactions
//! whose blocks a pending log replay could still commit are skipped, and SCM retries them.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::metric;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::DeleteBlocks;

use super::Outcome;
use crate::error::OpResult;
use crate::io::Lane;
use crate::node::{Node, on_container};

/// How long a command waits for log replay.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(node: &Arc<Node>, command: DeleteBlocks) -> OpResult<Outcome> {
    let mut outcome = Outcome::default();
    let until = node.clock.monotonic() + REPLAY_TIMEOUT;
    for transaction in command.transactions {
        let id = transaction.tx_id;
        let found = node.containers.find(transaction.container_id);
        let replayed = node
            .pipelines
            .await_replayed(&*node.clock, until, found.as_deref());
        if let Err(error) = replayed.await {
            tracing::debug!(transaction = id, %error, "block deletion deferred until log replay completes");
            continue;
        }
        let Some(container) = found else {
            // The container may return with its disk.
            if node.volumes()?.failures().is_empty() {
                outcome.deleted_transactions.push(id);
            }
            continue;
        };
        let locals = transaction.local_ids;
        let work = move |c: &crate::container::Container| c.delete_blocks(id, &locals);
        match on_container(&container, Lane::Sync, work).await {
            Ok(freed) => {
                metrics::counter!(metric::DATANODE_DELETED_BYTES).increment(freed);
                outcome.deleted_transactions.push(id);
                node.containers.mark_changed(container.id());
            }
            // The whole container was deleted concurrently.
            Err(error) if error.code == Code::ContainerNotFound => {
                outcome.deleted_transactions.push(id);
            }
            Err(error) => {
                let container = container.id();
                tracing::warn!(container, transaction = id, %error, "cannot delete blocks");
            }
        }
    }
    Ok(outcome)
}
