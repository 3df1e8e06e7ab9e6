//! The leader's part in the suspension of deletion. [`crate::state::ops::suspension`] has the replicated part.

use ozone_proto::scm::command::Body;
use ozone_proto::scm::{self as wire, AdminDone};

use super::Deletions;
use crate::error::ScmError;
use crate::state::ops::{Command, ResumeDeletion};

impl Deletions {
    /// Removes the deletions that are suspended or cancelled from a heartbeat response. They may have been queued before.
    pub(crate) fn withhold_deletions(&self, commands: &mut Vec<wire::Command>) {
        let may_delete = !self.epochs.is_deletion_suspended();
        let void = self.store.model().void_through().cast_signed();
        commands.retain_mut(|command| match &mut command.body {
            Some(Body::DeleteBlocks(body)) => {
                body.transactions.retain(|it| it.tx_id > void);
                may_delete
            }
            Some(Body::TrimBlocks(body)) => {
                body.transactions.retain(|it| it.tx_id > void);
                may_delete
            }
            Some(Body::DeleteContainer(_)) => may_delete,
            _ => true,
        });
    }

    /// Ends the suspension `id`. Fails in safe mode, and if another one has begun since.
    pub(crate) async fn resume_deletion(&self, id: u64) -> Result<AdminDone, ScmError> {
        if let Some(reason) = self.safemode.reason() {
            return Err(ScmError::SafeMode { reason });
        }
        let new_epoch = self.store.model().suspension().map(|it| it.new_epoch);
        let vanished = match new_epoch {
            None => return Ok(AdminDone {}),
            Some(true) => self.adoption.vanished_containers().await,
            Some(false) => Vec::new(),
        };
        let forgotten_containers = vanished.len();
        self.log
            .propose(Command::ResumeDeletion(ResumeDeletion { id, vanished }))
            .await?;
        tracing::warn!(
            forgotten_containers,
            "an administrator has resumed deletion"
        );
        self.reset();
        self.work_queue.resume_workers();
        self.work_queue.request_pass();
        Ok(AdminDone {})
    }
}
