//! Recalls write delegations before a request accesses a file, and fences unresponsive holders.

use ozone_proto::namespace::{FenceRequest, InodeRef};
use ozone_proto::om::KeyArgs;
use ozone_proto::om::om_request::Body;

use crate::error::Result;
use crate::leader::write_delegation::{FileGuard, Recall};
use crate::ops;
use crate::ops::operation::{ContentAccess, Kind, Operation, Proposer};
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::namespace;

impl Runner {
    /// Locks the file whose content the request accesses, and recalls the delegations of other sessions.
    pub(super) async fn access_file(
        &self,
        body: &Body,
        session: u64,
    ) -> Result<Option<FileGuard<'_>>> {
        let Some(access) = body.content_access() else {
            return Ok(None);
        };
        let (file, writes) = match access {
            ContentAccess::Read(file) => (Some(file.clone()), false),
            ContentAccess::Revalidate(file) => {
                let recalls = self.leader.delegations.bypasses(file.object_id, session);
                (recalls.then(|| file.clone()), false)
            }
            ContentAccess::ReadKey(args) => (self.delegated_key(args).await?, false),
            ContentAccess::Write(file) | ContentAccess::WriteThrough(file) => {
                (Some(file.clone()), true)
            }
        };
        let in_filesystem = |file: &InodeRef| file.dir.is_some_and(|dir| !dir.is_object_store());
        let Some(file) = file.filter(in_filesystem) else {
            return Ok(None);
        };
        let object = file.object_id;
        let guard = match access {
            ContentAccess::WriteThrough(_) => {
                self.leader.lock_for_write_through(object, session).await
            }
            _ => self.leader.delegations.lock(object, writes).await,
        };
        while let Some(held) = self.leader.delegations.conflict(object, session) {
            if !writes
                && self
                    .leader
                    .delegations
                    .read_fence(object, held.session)
                    .is_some()
            {
                break;
            }
            // No deadline: a responsive holder that cannot commit has acknowledged writes, which a read must not miss.
            Box::pin(self.end_delegation(&file, held, session, writes)).await?;
        }
        // A command revokes the leases by itself.
        if writes && ops::kind(body) == Kind::Read {
            self.leader.revoke_readers(object, session).await;
        }
        Ok(Some(guard))
    }

    /// Resolves a key to its file. Skips the lookup if no file is delegated.
    async fn delegated_key(&self, args: &KeyArgs) -> Result<Option<InodeRef>> {
        if self.leader.delegations.is_empty() {
            return Ok(None);
        }
        match self.leader.key_location(args).await {
            // The request itself reports the refusal.
            Err(refusal) if refusal.is_refusal() => Ok(None),
            found => found,
        }
    }

    async fn end_delegation(
        &self,
        file: &InodeRef,
        held: Recall,
        requester: u64,
        writes: bool,
    ) -> Result<()> {
        if self.leader.recall(file, held, requester).await {
            return Ok(());
        }
        let mut file = file.clone();
        self.leader.open_files.refresh_location(Some(&mut file));
        self.fence(&file, held.session).await?;
        let (delegations, object) = (&self.leader.delegations, file.object_id);
        // The holder may have closed a new file, whose only content is then in its queue.
        if !writes
            && let Some(index) = self.fence_of_unwritten(file).await?
            && delegations.set_read_fence(object, held, index)
        {
            return Ok(());
        }
        delegations.end(held.session, object, Some(held.number));
        Ok(())
    }

    /// Returns the log index of the last fence, if no mount has ever written the file.
    async fn fence_of_unwritten(&self, file: InodeRef) -> Result<Option<u64>> {
        let found = self
            .leader
            .read_cached(move |rows| namespace::find(rows, &file));
        match found.await {
            Ok(found) => Ok(found
                .row
                .content_stamp
                .filter(|it| it.writer == 0 && it.foreign_index == 0 && found.row.size == 0)
                .map(|it| it.index)),
            Err(refusal) if refusal.is_refusal() => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    async fn fence(&self, file: &InodeRef, session: u64) -> Result<()> {
        tracing::warn!(
            session,
            inode = file.object_id,
            "fencing an unresponsive mount: its buffered writes to this file will be refused"
        );
        let body = Body::Fence(FenceRequest {
            r#ref: Some(file.clone()),
        });
        // A refusal means that the file is gone, which the waiting request reports.
        self.propose(internal_request(body)).await.map(drop)
    }
}
