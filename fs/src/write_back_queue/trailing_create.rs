//! A synchronous create that shares the command of the queued changes before it (docs/design/caching.md).

use std::sync::{Arc, Weak};

use ozone_macros::boxed_async;
use tokio::sync::oneshot;

use crate::cache::inode::Inode;
use crate::cache::leases::Leases;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::ledger::change::{Change, Step};
use crate::wire::{CreateRequest, CreateResponse};
use crate::write_back_queue::WriteBackQueue;
use crate::write_back_queue::part::Part;

/// A create that waits for its batch. If it is dropped, its caller sends it alone.
pub(crate) struct TrailingCreate {
    pub(crate) caller: Caller,
    pub(crate) request: CreateRequest,
    parent: Arc<Inode>,
    /// The request of the kernel.
    change: Weak<Change>,
    /// Sequence number of the last part before it.
    after: u64,
    reply: oneshot::Sender<CreateResponse>,
}

impl TrailingCreate {
    /// Returns the id of the kernel's request in the ledger, or 0.
    pub(crate) fn request_id(&self) -> u64 {
        self.change.upgrade().map_or(0, |change| change.id())
    }

    /// Passes the reply to the caller. If that has timed out, the caches do not show the new name.
    pub(crate) fn complete(self, created: CreateResponse, leases: &Leases) {
        let location = created.inode.as_ref().and_then(|it| it.r#ref.as_ref());
        if let Some((change, location)) = self.change.upgrade().zip(location) {
            change.record_applied(location.object_id);
        }
        if self.reply.send(created).is_err() {
            self.parent.invalidate();
            self.parent
                .names()
                .lock()
                .invalidate(&self.request.name, leases.next_epoch());
        }
    }
}

#[boxed_async]
impl WriteBackQueue {
    /// Drains the queue, and if possible sends the create with it. Returns `None` if the create had no effect.
    pub(crate) async fn drain_and_create(
        &self,
        caller: &Caller,
        parent: &Arc<Inode>,
        request: &CreateRequest,
    ) -> Result<Option<CreateResponse>> {
        let (reply, mut created) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.trailing_create.is_none()
                && !state.parts.is_empty()
                && parent.children().bucket_id != 0
            {
                state.trailing_create = Some(TrailingCreate {
                    caller: *caller,
                    request: CreateRequest {
                        exclusive: true,
                        ..request.clone()
                    },
                    parent: parent.clone(),
                    change: Change::decided_by(Step::Create)
                        .as_ref()
                        .map(Arc::downgrade)
                        .unwrap_or_default(),
                    after: state.added,
                    reply,
                });
            }
        }
        let drained = self.drain().await;
        created.close();
        match created.try_recv() {
            Ok(created) => Ok(Some(created)),
            Err(_) => drained.map(|()| None),
        }
    }

    /// Returns the create that follows the batch of `author` which [`take`](Self::take) has just returned.
    pub(crate) fn take_trailing_create(
        &self,
        author: Option<Caller>,
        parts: &[Part],
    ) -> Option<TrailingCreate> {
        let mut state = self.state.lock();
        let next = state.parts.front().map_or(u64::MAX, |next| next.number);
        let create = state
            .trailing_create
            .take_if(|create| create.after < next)?;
        // The OM checks all commits of a batch against the rights of its user.
        let is_own = |part: &Part| part.inode.with_row(|row| row.uid == create.caller.uid);
        let is_same_user = author.map_or_else(
            || parts.iter().all(is_own),
            |it| it.same_user(&create.caller),
        );
        (is_same_user && !create.reply.is_closed()).then_some(create)
    }
}
