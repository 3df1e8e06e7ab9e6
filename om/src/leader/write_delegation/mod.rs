//! Write delegations: the right of one mount to buffer writes to one file (docs/adr/0007; RFC 8881 section 10.4).
//!
//! The leader grants a delegation with the reply to a create, an open for writing or a write-through commit, if no other
//! responsive session has the file open. It recalls the delegation before another client opens, reads, truncates or
//! writes the file. The holder commits its buffer and returns the delegation; an unresponsive holder is fenced.
//!
//! An unresponsive session that has the file open may resume, and read without another open. While a delegation
//! *bypasses* such a session, other sessions get no lease on the file, and their GetAttr recalls the delegation.

mod readers;
mod table;

use std::time::Duration;

use ozone_proto::namespace::{Change, CreateRequest, Inode, InodeRef, InodeRow};

pub(crate) use self::table::Recall;
pub use self::table::{Delegations, FileGuard};
use crate::leader::Leader;
use crate::leader::waits::Wait;

/// Silence after which a holder is fenced. Longer than a lease and than the keep-alive interval: fencing discards data.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before a recall is repeated: a session that resets its cache drops pending notifications.
const RECALL_INTERVAL: Duration = Duration::from_millis(250);
/// Recalls before a holder is fenced. After a pause of the OM itself, every session looks silent for a moment.
const MIN_RECALLS: u32 = 4;

impl Leader {
    /// The mount has an empty buffer, and answers no recall before its commit is answered. Its delegation therefore ends
    /// here, also one that it gets while the commit waits.
    pub(crate) async fn lock_for_write_through(&self, object: u64, session: u64) -> FileGuard<'_> {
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

    /// Returns true when the delegation has ended, or false if its holder must be fenced.
    pub(crate) async fn recall(&self, file: &InodeRef, held: Recall, requester: u64) -> bool {
        let recall = Change {
            object_id: file.object_id,
            recall: true,
            delegation: held.number,
            ..Default::default()
        };
        for sent in 0.. {
            let silence = self.open_files.silence(held.session, self.now());
            if silence.is_none_or(|silence| silence > FENCE_TIMEOUT && sent >= MIN_RECALLS) {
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
                () = self.wait_returned(file.object_id, held, requester) => return true,
                () = self.clock.sleep(RECALL_INTERVAL) => {}
            }
        }
        false
    }

    async fn wait_returned(&self, object: u64, held: Recall, requester: u64) {
        loop {
            let ended = self.delegations.ended.notified();
            if self.delegations.conflict(object, requester) != Some(held) {
                return;
            }
            ended.await;
        }
    }

    fn grant_unshared(&self, guard: &FileGuard<'_>, session: u64, inode: Option<&mut Inode>) {
        let now = self.now();
        let responsive = |id| {
            self.open_files
                .silence(id, now)
                .is_some_and(|time| time < FENCE_TIMEOUT)
        };
        let mut others = self.open_files.holders(guard.object);
        others.retain(|other| *other != session && !self.open_files.only_downloads(*other));
        let shared = others.iter().any(|other| responsive(*other));
        let accepts_writes =
            |row: &InodeRow| row.hsync_client == 0 && !row.object_lock().is_active(self.moment());
        let inode = inode.filter(|it| it.row.as_ref().is_none_or(accepts_writes));
        if let Some(inode) = inode.filter(|_| !shared && responsive(session)) {
            let bypassing = !others.is_empty() || self.has_silent_reader(guard.object, session);
            self.delegations.grant(session, guard.object, bypassing);
            inode.delegated = true;
        }
    }
}

/// Grants write delegations with the reply to one request.
pub(crate) struct Grantor<'a> {
    pub(crate) leader: &'a Leader,
    /// The file that the runner has locked for the request.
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

    /// Like [`Self::grant_created`], for a create that was not buffered. Delegates the file's row too.
    pub(crate) fn grant_created_with_row(
        &self,
        request: &CreateRequest,
        inode: Option<&mut Inode>,
    ) {
        let Some(inode) = inode else { return };
        self.grant_created(request, Some(&mut *inode));
        // The read delegation shows that the mount has the lease, and may decide about rights.
        if inode.delegated
            && inode.read_delegated
            && !request.unnamed
            && inode.row.as_ref().is_none_or(|row| row.lock.is_none())
            && let Some(file) = &inode.r#ref
        {
            inode.row_delegated = self.leader.leases.delegate_row(self.session, file);
        }
    }

    /// Delegates a new file to the session that created it, unless another client already uses the file.
    pub(crate) fn grant_created(&self, request: &CreateRequest, inode: Option<&mut Inode>) {
        let row = inode.as_ref().and_then(|inode| inode.row.as_ref());
        let object = row
            .map(|row| row.object_id)
            .filter(|_| request.session != 0);
        if let Some(guard) = object.and_then(|object| self.leader.delegations.try_lock(object))
            && self
                .leader
                .other_readers(guard.object, request.session)
                .next()
                .is_none()
        {
            self.leader.grant_unshared(&guard, request.session, inode);
        }
    }
}
