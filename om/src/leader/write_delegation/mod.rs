//! Write delegations: the right of one mount to buffer writes to one file (docs/adr/0007; RFC 8881 section 10.4).
//!
//! The leader grants a delegation with the reply to a create, an open for writing or a write-through commit, if no other
//! responsive session has the file open. It recalls the delegation before another client opens, reads, truncates or
//! writes the file. The holder commits its buffer and returns the delegation; an unresponsive holder is fenced.
//!
//! An unresponsive session that has the file open may resume, and read without another open. While a delegation
//! *bypasses* such a session, other sessions get no lease on the file, and their GetAttr recalls the delegation.

mod table;

use std::time::Duration;

use ozone_proto::namespace::{Change, CreateRequest, FenceRequest, Inode, InodeRef};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, Type};

use self::table::Recall;
pub use self::table::{Delegations, FileGuard};
use crate::error::Result;
use crate::leader::Leader;
use crate::leader::waits::Wait;
use crate::ops::operation::{ContentAccess, Operation};
use crate::request::runner::internal_request;

/// Silence after which a holder is fenced. Longer than a lease and than the keep-alive interval: fencing discards data.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before a recall is repeated: a session that resets its cache drops pending notifications.
const RECALL_INTERVAL: Duration = Duration::from_millis(250);
/// Recalls before a holder is fenced. After a pause of the OM itself, every session looks silent for a moment.
const MIN_RECALLS: u32 = 4;
/// Longest wait of readers for a responsive holder that cannot commit. Writers wait on: they would void its buffer.
const RECALL_LIMIT: Duration = Duration::from_secs(30);

impl Leader {
    /// Locks the file whose content the request accesses, and recalls the delegations of other sessions.
    pub(crate) async fn access_file(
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
                let recalls = self.delegations.bypasses(file.object_id, session);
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
            ContentAccess::WriteThrough(_) => self.lock_for_write_through(object, session).await,
            _ => self.delegations.lock(object, writes).await,
        };
        while let Some(held) = self.delegations.conflict(object, session, self.now()) {
            let left = (held.since + RECALL_LIMIT).saturating_sub(self.now());
            tokio::select! {
                ended = Box::pin(self.recall(&file, held, session)) => ended?,
                () = self.clock.sleep(left), if !writes => break,
            }
        }
        Ok(Some(guard))
    }

    /// The mount has an empty buffer, and answers no recall before its commit is answered. Its delegation therefore ends
    /// here, also one that it gets while the commit waits.
    async fn lock_for_write_through(&self, object: u64, session: u64) -> FileGuard<'_> {
        let mut lock = std::pin::pin!(self.delegations.lock(object, true));
        loop {
            self.delegations.end(session, object, None);
            tokio::select! {
                biased;
                guard = &mut lock => return guard,
                () = self.clock.sleep(RECALL_INTERVAL) => {}
            }
        }
    }

    /// Resolves a key to its file. Skips the lookup if no file is delegated.
    async fn delegated_key(&self, args: &KeyArgs) -> Result<Option<InodeRef>> {
        if self.delegations.is_empty() {
            return Ok(None);
        }
        match self.key_location(args).await {
            // The request itself reports the refusal.
            Err(refusal) if refusal.is_refusal() => Ok(None),
            found => found,
        }
    }

    /// Returns when the delegation has ended.
    async fn recall(&self, file: &InodeRef, held: Recall, requester: u64) -> Result<()> {
        let recall = Change {
            object_id: file.object_id,
            recall: true,
            delegation: held.number,
            ..Default::default()
        };
        for sent in 0.. {
            let silence = self.open_files.silence(held.session, self.now());
            if silence.is_none_or(|silence| silence > FENCE_TIMEOUT && sent >= MIN_RECALLS) {
                self.fence(file, held.session).await?;
                break;
            }
            self.leases.notify(held.session, recall.clone());
            if sent > 0 {
                let wait = Wait {
                    file: file.object_id,
                    waiter: requester,
                    holder: held.session,
                    lock_pid: None,
                };
                self.waits.note(wait, self.now());
            }
            tokio::select! {
                () = self.wait_returned(file.object_id, held, requester) => return Ok(()),
                () = self.clock.sleep(RECALL_INTERVAL) => {}
            }
        }
        self.delegations
            .end(held.session, file.object_id, Some(held.number));
        Ok(())
    }

    async fn wait_returned(&self, object: u64, held: Recall, requester: u64) {
        loop {
            let ended = self.delegations.ended.notified();
            if self.delegations.conflict(object, requester, self.now()) != Some(held) {
                return;
            }
            ended.await;
        }
    }

    async fn fence(&self, file: &InodeRef, session: u64) -> Result<()> {
        tracing::warn!(
            session,
            inode = file.object_id,
            "fencing an unresponsive mount: its buffered writes to this file will be refused"
        );
        let mut file = file.clone();
        self.open_files.refresh_location(Some(&mut file));
        let body = Body::Fence(FenceRequest { r#ref: Some(file) });
        // A refusal means that the file is gone, which the waiting request reports.
        self.propose(internal_request(Type::Fence, body))
            .await
            .map(drop)
    }

    fn grant_unshared(&self, guard: &FileGuard<'_>, session: u64, inode: Option<&mut Inode>) {
        let now = self.now();
        let responsive = |id| {
            self.open_files
                .silence(id, now)
                .is_some_and(|time| time < FENCE_TIMEOUT)
        };
        let mut others = self.open_files.holders(guard.object);
        others.retain(|other| *other != session);
        let shared = others.iter().any(|other| responsive(*other));
        if let Some(inode) = inode.filter(|_| !shared && responsive(session)) {
            let bypassing = !others.is_empty();
            self.delegations.grant(session, guard.object, bypassing);
            inode.delegated = true;
        }
    }
}

/// Grants write delegations with the reply to one request.
pub(crate) struct Grantor<'a> {
    pub(crate) leader: &'a Leader,
    /// The file that [`Leader::access_file`] has locked for the request.
    pub(crate) file: Option<&'a FileGuard<'a>>,
    pub(crate) session: u64,
}

impl Grantor<'_> {
    /// Delegates the locked file and marks `inode`, unless another responsive session has the file open.
    pub(crate) fn grant_if_unshared(&self, inode: Option<&mut Inode>) {
        if let Some(file) = self.file {
            self.leader.grant_unshared(file, self.session, inode);
        }
    }

    /// Delegates the locked file even if it is shared, so that the parts of a split append stay adjacent.
    pub(crate) fn reserve_for_append(&self) {
        if let Some(file) = self.file {
            let (delegations, object) = (&self.leader.delegations, file.object);
            // This may replace a grant of `grant_if_unshared`.
            let bypassing = delegations.bypasses(object, 0);
            delegations.grant(self.session, object, bypassing);
        }
    }

    /// Delegates a new file to the session that created it, unless another client already uses the file.
    pub(crate) fn grant_created(&self, request: &CreateRequest, inode: Option<&mut Inode>) {
        let row = inode.as_ref().and_then(|inode| inode.row.as_ref());
        let object = row
            .map(|row| row.object_id)
            .filter(|_| request.session != 0);
        if let Some(guard) = object.and_then(|object| self.leader.delegations.try_lock(object)) {
            self.leader.grant_unshared(&guard, request.session, inode);
        }
    }
}
