//! Sends the changes that were still queued when the OM evicted the mount.
//!
//! Example: a job closes `out/7`, and its host loses the network. Another host runs `ls out`, so the OM evicts the mount.
//! When the network is back, the mount sends the create and the content of `out/7` in its next session. Other clients may
//! have used the same names and files by then, so each change carries the state of its file from the time of its call. The data of a
//! change that the OM refuses goes to a [recovered file](crate::write_back::recovery).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ozone_client::{ClientError, FileWriter, Session, inline_extents};
use ozone_macros::boxed_async;

use super::{BatchSender, declare_open, is_refusal};
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::wire::batch_part::Change;
use crate::wire::{self, BatchPart};
use crate::write_back_queue::part::Part;

/// The effects of the earlier late changes on the next ones. The queue bounds its size.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The objects whose whole content is among the late changes. The OM has set the drafts of the others aside, and the
    /// rest of an edit must not be published on top of the old object.
    whole_objects: HashSet<u64>,
    /// The inodes whose creation has failed, unless the program has removed them again.
    uncreated: HashSet<u64>,
    /// By inode, the file that has its refused data.
    recovered: HashMap<u64, wire::Inode>,
    /// Whether the data of a closed file has not reached that file.
    has_gap: bool,
}

impl CatchUp {
    /// Whether the OM may decide about `part`. The earlier parts of its batch must have been admitted.
    fn admits(&mut self, part: &Part) -> bool {
        let inode = &part.inode;
        // The failures of a directory include those of its entries.
        let has_failed = match inode.is_directory() {
            true => self.uncreated.contains(&inode.id),
            false => inode.failure_count() > part.basis.failures,
        };
        if part.cancelled || has_failed || (self.has_gap && may_announce_result(part)) {
            return false;
        }
        let is_whole = !inode.is_in_object_store() || self.whole_objects.contains(&inode.id);
        let begins_content = match &part.change.change {
            Some(Change::Create(_)) => true,
            Some(Change::SetAttr(request)) if request.size == Some(0) => true,
            Some(Change::SetAttr(request)) if request.size.is_some() => return is_whole,
            Some(Change::Commit(_)) => return is_whole && part.unsent_data().is_some(),
            Some(Change::Publish(_)) => return is_whole,
            _ => false,
        };
        if begins_content && inode.is_in_object_store() {
            self.whole_objects.insert(inode.id);
        }
        true
    }
}

/// Whether a job may make this change to say that its earlier files are complete, as by renaming their directory or creating
/// an empty `_SUCCESS`.
fn may_announce_result(part: &Part) -> bool {
    match &part.change.change {
        Some(Change::Rename(_) | Change::Link(_)) => true,
        Some(Change::Create(_)) => !part.inode.is_directory() && part.inode.attr().size == 0,
        _ => false,
    }
}

#[boxed_async]
impl BatchSender {
    /// Sends the start of `parts`, or gives the first one up, and queues the rest again. Returns false if sending failed.
    pub(super) async fn send_late(&self, caller: Option<Caller>, mut parts: Vec<Part>) -> bool {
        let session = match self.sessions.ensure_open().await {
            Ok(session) => Some(session),
            // After a restore of the namespace, this tree gets no further session.
            Err(FsError::Client(ClientError::SessionExpired)) => None,
            Err(error) => {
                self.queue.requeue_failed(parts, error);
                return false;
            }
        };
        let mut state = self.catch_up.lock().await;
        let session =
            session.filter(|_| self.queue.may_send_late() && !self.sessions.has_lost_bucket());
        let admitted = match session {
            Some(_) => parts.iter().take_while(|it| state.admits(it)).count(),
            None => 0,
        };
        self.queue.requeue_rest(parts.split_off(admitted.max(1)));
        let issued = self.leases.request_epoch();
        let sent = match session.filter(|_| admitted > 0) {
            Some(session) => self.propose_late(caller, &mut parts, &session).await,
            None => Ok(vec![Err(ClientError::SessionExpired.into())]),
        };
        let outcomes = match sent {
            Ok(outcomes) => outcomes,
            Err(FsError::Client(ClientError::SessionExpired)) => {
                self.sessions.probe().await;
                self.queue.requeue_rest(parts);
                return true;
            }
            Err(FsError::Client(error)) if is_refusal(&error) => {
                parts.iter().map(|_| Err(error.clone().into())).collect()
            }
            Err(error) => {
                self.queue.requeue_failed(parts, error);
                return false;
            }
        };
        self.queue.requeue_rest(parts.split_off(outcomes.len()));
        let mut is_lost = false;
        for (part, outcome) in parts.into_iter().zip(outcomes) {
            if let Err(error) = &outcome {
                self.recover(&part, &mut state).await;
                is_lost |= self.drop_buffer(&part, error);
            }
            is_lost |= self.apply_outcome(part, outcome, issued);
        }
        if is_lost {
            self.queue.cancel_dependent_parts();
        }
        self.queue.complete_batch();
        if !self.queue.has_late_parts() {
            *state = CatchUp::default();
        }
        true
    }

    /// Returns the outcomes of at least the first part.
    async fn propose_late(
        &self,
        caller: Option<Caller>,
        parts: &mut [Part],
        session: &Arc<Session>,
    ) -> Result<Vec<Result<Option<wire::Inode>>>> {
        // The writers keep their blocks allocated until the reply.
        let (mut changes, mut writers) = (Vec::new(), Vec::new());
        for part in parts {
            declare_open(part, session);
            match self.conditional(part, session, &mut writers).await {
                Ok(change) => changes.push(change),
                Err(error) if changes.is_empty() => return Ok(vec![Err(error)]),
                Err(_) => break,
            }
        }
        let namespace = match caller {
            Some(caller) => self.callers.namespace(&caller).await,
            None => self.sessions.namespace().clone(),
        };
        let namespace = namespace.for_session(Arc::new(session.id().into()));
        let outcomes = self.await_reply(namespace.late_batch(changes)).await?;
        writers.iter_mut().for_each(FileWriter::committed);
        Ok(outcomes.into_iter().map(|it| Ok(it?)).collect())
    }

    /// Returns the change of `part`, on the condition that no other client has changed its file since it was queued.
    async fn conditional(
        &self,
        part: &Part,
        session: &Arc<Session>,
        writers: &mut Vec<FileWriter>,
    ) -> Result<BatchPart> {
        let mut late = part.change.clone();
        match &mut late.change {
            Some(Change::Commit(commit)) => {
                (commit.fencing_token, commit.session) = (Some(part.basis.content), session.id());
                // The blocks of the old session have ended with it.
                let (file, pieces) = (&part.inode, part.unsent_data().unwrap_or_default());
                if part.completes_flush {
                    let (extents, writer) = self.recovery.store_again(file, pieces).await?;
                    commit.extents = extents;
                    writers.push(writer);
                } else {
                    commit.extents = inline_extents(pieces);
                }
            }
            Some(Change::SetAttr(request)) => request.fencing_token = Some(part.basis.attributes),
            Some(Change::Publish(request)) => request.session = session.id(),
            _ => {}
        }
        // A precondition also ends the batch after a refusal, so that `admits` sees each failure first.
        late.precondition.get_or_insert_default().content_token = part.basis.content;
        Ok(late)
    }

    /// Keeps the data of a change that has failed. Must precede its rollback.
    pub(super) async fn recover(&self, part: &Part, state: &mut CatchUp) {
        let inode = &part.inode;
        let is_uncreated = state.uncreated.contains(&inode.id);
        if inode.is_unlinked() && !is_uncreated {
            return;
        }
        let recovered = &mut state.recovered;
        let outcome = match &part.change.change {
            Some(Change::Create(_)) => {
                state.uncreated.insert(inode.id);
                Ok(())
            }
            Some(Change::Commit(_)) => match part.unsent_data().filter(|it| !it.is_empty()) {
                Some(pieces) => {
                    state.has_gap = true;
                    self.recovery.write(inode, pieces, recovered).await
                }
                None => Ok(()),
            },
            Some(Change::SetAttr(request)) => match request.size.zip(recovered.get(&inode.id)) {
                Some((size, file)) => self.recovery.truncate(file, size).await,
                None => Ok(()),
            },
            // The file stays under its temporary name.
            Some(Change::Rename(request)) if !is_uncreated => {
                let dir = request.from_dir.unwrap_or_default();
                self.recovery.report(dir, &request.from_name);
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(error) = outcome {
            tracing::error!(inode = inode.id, name = ?inode.reference().name, %error, "cannot store a recovered file");
        }
    }

    /// Keeps a flush from sending the data of a refused commit again, which it would do without a condition. Returns
    /// whether this has rolled the part back.
    fn drop_buffer(&self, part: &Part, error: &FsError) -> bool {
        let is_buffered =
            matches!(&part.change.change, Some(Change::Commit(it)) if it.fencing_token.is_some());
        // The outcome of a part without a waiting flush causes the rollback by itself.
        is_buffered
            && part.inode.data().buffer.lock().lose()
            && part.reply.is_some()
            && self.roll_back(part, error)
    }
}
