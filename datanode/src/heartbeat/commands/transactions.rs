//! The rules that the transactions of DeleteBlocks and TrimBlocks share.
//!
//! A transaction for an absent container counts as completed. One that fails, or whose blocks a pending log replay could
//! still commit, is deferred, and SCM sends it again.

use std::sync::Arc;
use std::time::Duration;

use ozone_proto::hdds::datanode::Result as Code;

use super::{Executor, Outcome};
use crate::container::Container;
use crate::error::{OpError, OpResult};

/// How long a command waits for the logs of pipelines.
pub(super) const LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the container of a transaction. Waits for log replay until the monotonic time `until`.
pub(super) async fn container_of(
    executor: &Executor,
    id: i64,
    until: Duration,
) -> OpResult<Arc<Container>> {
    let found = executor.storage.containers().find(id);
    executor
        .pipelines
        .await_replayed(until, found.as_deref())
        .await?;
    let is_arriving = executor.storage.containers().is_importing(id);
    let found = executor.storage.containers().get(id);
    if found.is_err() && is_arriving {
        let text = format!("container {id} is being imported");
        return Err(OpError::new(Code::ContainerMissing, text));
    }
    if found.is_err() && !executor.storage.volumes()?.failures().is_empty() {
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
