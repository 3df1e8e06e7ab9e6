//! The rules that the transactions of DeleteBlocks and TrimBlocks share.
//!
//! A transaction for an absent container counts as completed. One that fails, or whose blocks a pending log replay could
//! still commit, is deferred, and SCM sends it again.

use std::sync::Arc;
use std::time::Duration;

use ozone_proto::hdds::datanode::Result as Code;

use super::Outcome;
use crate::container::Container;
use crate::error::{OpError, OpResult};
use crate::node::Node;

/// How long a command waits for the logs of pipelines.
pub(super) const LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the container of a transaction. Waits for log replay until the monotonic time `until`.
pub(super) async fn container_of(
    node: &Node,
    id: i64,
    until: Duration,
) -> OpResult<Arc<Container>> {
    let found = node.containers.find(id);
    node.pipelines
        .await_replayed(&*node.clock, until, found.as_deref())
        .await?;
    let is_arriving = node.containers.is_importing(id);
    let found = node.containers.get(id);
    if found.is_err() && is_arriving {
        let text = format!("container {id} is being imported");
        return Err(OpError::new(Code::ContainerMissing, text));
    }
    if found.is_err() && !node.volumes()?.failures().is_empty() {
        let text = format!("container {id} may return with its disk");
        return Err(OpError::new(Code::ContainerMissing, text));
    }
    found
}

impl Outcome {
    /// Records the result of a transaction.
    pub(super) fn record(&mut self, transaction: i64, result: OpResult<()>) {
        let Some(error) = result
            .err()
            .filter(|error| error.code != Code::ContainerNotFound)
        else {
            return self.deleted_transactions.push(transaction);
        };
        match error.code {
            Code::LogNotReplayed
            | Code::ContainerMissing
            | Code::InvalidContainerState
            | Code::UnknownBcsid => {
                tracing::debug!(transaction, %error, "deletion deferred");
            }
            _ => tracing::warn!(transaction, %error, "cannot delete blocks"),
        }
        self.deferred_transactions.push(transaction);
    }
}
