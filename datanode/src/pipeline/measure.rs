//! The length of a block that its writer may still extend, and the fencing of that writer (docs/design/data-path.md).

use std::sync::Arc;

use ozone_proto::hdds::datanode::{MeasureBlockRequest, Result as Code};
use ozone_proto::scm::CommitBlock;
use ozone_proto::scm::pipeline_entry::Command as Entry;

use super::Pipelines;
use super::commit::{propose, propose_error};
use crate::container::{Container, State, on_container};
use crate::error::{OpError, OpResult};
use crate::rows::BlockRow;
use crate::volume::{Lane, run_blocking};

impl Pipelines {
    /// Returns the committed length and its sequence id, or `None` if this datanode cannot know them. A follower may lag,
    /// and a quasi-closed replica may also have commits that SCM will discard.
    pub(crate) async fn measure_block(
        &self,
        request: &MeasureBlockRequest,
    ) -> OpResult<Option<(u64, u64)>> {
        let (id, local) = (request.block_id.container_id, request.block_id.local_id);
        let name = match self.storage.containers().find(id) {
            Some(container) => match container.state() {
                State::Closed | State::QuasiClosed => return stored(&container, local).await,
                State::Open | State::Closing => container.pipeline_id(),
                _ => return Ok(None),
            },
            None => request.pipeline_id.clone(),
        };
        let pipeline = self.get(&name)?;
        // Each member has applied all acknowledged commits of a staged block, so a single survivor knows its length.
        if !request.finalize
            && pipeline.machine.is_replayed_here()
            && self.has_flag(id, local, BlockRow::STAGED).await?
            && let Some(container) = self.storage.containers().find(id)
        {
            return stored(&container, local).await;
        }
        if !pipeline.group.is_leader() {
            return Ok(None);
        }
        if request.finalize && !self.has_flag(id, local, BlockRow::FINALIZED).await? {
            let entry = Entry::CommitBlock(CommitBlock {
                container_id: id,
                local_id: local,
                flags: BlockRow::FINALIZED,
                eof: true,
                ..Default::default()
            });
            let reply = propose(&pipeline, entry).await?;
            return Ok(Some((reply.length, reply.bcsid)));
        }
        let barrier = pipeline.group.read_barrier().await;
        barrier.map_err(|error| propose_error(&pipeline, error))?;
        if let Some(container) = self.storage.containers().find(id) {
            return stored(&container, local).await;
        }
        let store = self.store.clone();
        let is_lost = run_blocking(move || store.has_created(&name, id)).await?;
        Ok((!is_lost).then_some((0, 0)))
    }

    async fn has_flag(&self, id: i64, local: i64, flag: i64) -> OpResult<bool> {
        let Some(container) = self.storage.containers().find(id) else {
            return Ok(false);
        };
        let row = on_container(&container, Lane::Read, move |container| {
            container.block(local)
        })
        .await?;
        Ok(row.is_some_and(|row| row.flags & flag != 0))
    }
}

async fn stored(container: &Arc<Container>, local: i64) -> OpResult<Option<(u64, u64)>> {
    on_container(container, Lane::Read, move |container| {
        let was_quasi_closed = container.state() == State::QuasiClosed;
        let row = container.block(local)?;
        container.check_readable()?;
        // No commit of a staged block is acknowledged without this member, which has left the pipeline.
        let is_known = if was_quasi_closed {
            row.is_some_and(|row| {
                row.flags & BlockRow::STAGED != 0 && container.is_agreed(row.bcsid)
            })
        } else {
            container.state() != State::QuasiClosed
        };
        Ok(is_known.then(|| row.map_or((0, 0), |row| (row.size, row.bcsid))))
    })
    .await
}

pub(super) fn finalized(container: i64, local: i64) -> OpError {
    let text = format!("the OM has finalized block {container}/{local}: allocate another block");
    OpError::new(Code::BlockAlreadyFinalized, text)
}
