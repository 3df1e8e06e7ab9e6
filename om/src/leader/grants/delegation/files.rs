//! Delegations of files: of byte ranges, and of the row of a file that is new or has several names (docs/design/caching.md).

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use ozone_model::grants::Caps;
use ozone_proto::namespace::{Change, CreateRequest, Inode, InodeKind, Moment};

use crate::leader::grants::table::{Claim, RangeRefusal};
use crate::leader::grants::{AccessGuard, Grants, POLL_TIMEOUT, ReadStamp, Scope};

/// Deadline of the wait for earlier requests for the same bytes. The mount then commits its write at once.
const RANGE_WAIT: Duration = Duration::from_millis(500);
/// Pacing of that wait.
const RANGE_POLL: Duration = Duration::from_millis(1);

/// Grants delegations of files with the reply to one request.
pub(crate) struct Grantor<'a> {
    guard: &'a AccessGuard<'a>,
    /// The id of the call.
    pub(crate) call: u64,
    read_stamp: ReadStamp,
    /// Decides whether an object lock is active.
    now: Moment,
    /// The bucket in which a grant has failed because the session's row lacks it, or 0.
    unrecorded: AtomicU64,
}

/// Holds recalls back until dropped.
struct Replying<'a>(&'a Grants, Claim);

impl Drop for Replying<'_> {
    fn drop(&mut self) {
        self.0.table.lock().replied(self.1);
        self.0.changed.notify_waiters();
    }
}

impl<'a> Grantor<'a> {
    /// Must precede the reads for the reply.
    pub(crate) fn new(guard: &'a AccessGuard<'a>, call: u64, now: Moment) -> Self {
        Self {
            guard,
            call,
            read_stamp: guard.grants.read_stamp(),
            now,
            unrecorded: AtomicU64::new(0),
        }
    }

    /// Returns the bucket to [record](Grants::record) before the grants are repeated.
    pub(crate) fn unrecorded(&self) -> Option<u64> {
        Some(self.unrecorded.load(Ordering::Relaxed)).filter(|bucket| *bucket != 0)
    }

    /// Ends the delegations of the files that the session has closed.
    pub(crate) fn released(&self, session: u64, files: &[u64]) {
        let mut table = self.guard.grants.table.lock();
        files
            .iter()
            .for_each(|file| table.release(session, *file, self.call));
        self.guard.grants.changed.notify_waiters();
    }

    /// Records an open, and reports other writers. A sole user of the file that `writes` gets all its bytes.
    pub(crate) fn opened(&self, inode: Option<&mut Inode>, writes: bool) {
        let Some(inode) = inode else { return };
        let (object, session) = (
            inode.row.as_ref().map_or(0, |row| row.object_id),
            self.guard.session(),
        );
        {
            let mut table = self.guard.grants.table.lock();
            inode.has_other_writer = table.has_other_writer(object, session);
            if writes {
                table.add_writer(session, object);
            }
        }
        if writes {
            self.delegate_unshared(inode, false);
        }
    }

    /// Delegates a file that the caller has created and opened, with its row.
    pub(crate) fn created(&self, request: &CreateRequest, inode: Option<&mut Inode>) {
        if let Some(inode) = inode.filter(|_| request.session != 0) {
            // The read delegation shows that the mount has the lease, and may decide about rights.
            // In an object store, S3 would not find the draft whose publication it must recall.
            let has_row = inode.read_delegated
                && !request.dir.is_some_and(|dir| dir.is_object_store())
                && !request.unnamed
                && inode.row.as_ref().is_none_or(|row| row.lock.is_none());
            self.delegate_unshared(inode, has_row);
        }
    }

    /// Like [`Self::created`], for a buffered create. The delegation of the directory has kept all other clients away.
    pub(crate) fn created_in_buffer(&self, request: &CreateRequest, inode: Option<&mut Inode>) {
        if let Some(inode) = inode.filter(|_| request.session != 0)
            && let Some(claim) = self.claim(inode)
        {
            let grants = self.guard.grants;
            inode.delegated = grants
                .table
                .lock()
                .take_over_file(claim, grants.clock.monotonic());
        }
    }

    /// Delegates the row of a listed file that has several names, unless another client caches or uses it.
    pub(crate) fn linked(&self, inode: &mut Inode) {
        let dir = inode.r#ref.as_ref().and_then(|it| it.dir);
        let Some((dir, row)) = dir.zip(inode.row.as_ref()) else {
            return;
        };
        // The read delegation shows that the mount has the lease, and may decide about rights.
        let is_eligible = inode.read_delegated
            && row.nlink > 1
            && row.kind() != InodeKind::Directory
            && row.lock.is_none()
            && !dir.is_object_store();
        if !is_eligible {
            return;
        }
        let (grants, session) = (self.guard.grants, self.guard.session());
        let file = Scope::new(dir.bucket_id, row.object_id);
        let claim = self.guard.claim(file, self.call);
        let mut table = grants.table.lock();
        inode.row_delegated = grants.is_unchanged(file.object, session, self.read_stamp)
            && grants.is_grace_over(session)
            && table.delegate_row(claim, grants.clock.monotonic());
    }

    /// Delegates `bytes` of the file, or more, and returns the range after other mounts have dropped their caches.
    ///
    /// Suppose that mount B reads a page between that notice and the first write of mount A. The grant precedes the
    /// notice, so B's read recalls it, and A's next write brings a further notice.
    pub(crate) async fn delegate_range(
        &self,
        inode: &Inode,
        bytes: &Range<u64>,
    ) -> Option<Range<u64>> {
        let (grants, claim, size) = (
            self.guard.grants,
            self.claim(inode)?,
            inode.row.as_ref()?.size,
        );
        // It could get no recall.
        grants.holder(claim.session)?;
        let mut deadline = None;
        let granted = loop {
            let (changed, now) = (grants.changed(), grants.clock.monotonic());
            let outcome = grants.table.lock().delegate_range(claim, bytes, size, now);
            match outcome {
                Ok(granted) => break granted,
                Err(RangeRefusal::Recalled) => tokio::select! {
                    () = changed => {}
                    () = grants.clock.sleep(POLL_TIMEOUT) => {}
                },
                Err(RangeRefusal::Busy) if now < *deadline.get_or_insert(now + RANGE_WAIT) => {
                    grants.clock.sleep(RANGE_POLL).await;
                }
                Err(_) => return None,
            }
        };
        let (_replying, object) = (Replying(grants, claim), claim.file.object);
        let readers = Vec::from_iter(
            grants
                .table
                .lock()
                .caching(object)
                .filter(|id| *id != claim.session),
        );
        let drop_cache = |reader| grants.drop_cache(reader, object);
        join_all(readers.into_iter().map(drop_cache)).await;
        Some(granted)
    }

    fn delegate_unshared(&self, inode: &mut Inode, has_row: bool) {
        let (grants, Some(claim)) = (self.guard.grants, self.claim(inode)) else {
            return;
        };
        if self.may_have_inherited_pages(inode) {
            return;
        }
        let (mut table, session) = (grants.table.lock(), claim.session);
        // An append relies on the size in the reply.
        let is_exact = grants.is_unchanged(claim.file.object, session, self.read_stamp);
        if !is_exact || !grants.has_renewed(session) || !grants.is_grace_over(session) {
            return;
        }
        if table.lacks_bucket(session, claim.file.bucket, grants.clock.monotonic()) {
            self.unrecorded.store(claim.file.bucket, Ordering::Relaxed);
        } else {
            let caps = table.delegate_unshared(claim, has_row, grants.clock.monotonic());
            inode.delegated = caps.contains(Caps::BUFFER_DATA);
            inode.row_delegated = caps.contains(Caps::BUFFER_ATTRS);
        }
    }

    /// Whether the OM would accept buffered writes to the inode.
    pub(crate) fn accepts_writes(&self, inode: &Inode) -> bool {
        self.claim(inode).is_some() && !self.may_have_inherited_pages(inode)
    }

    /// Whether a mount of which this leader has not heard may have the file open, and would miss buffered writes.
    fn may_have_inherited_pages(&self, inode: &Inode) -> bool {
        let grants = self.guard.grants;
        let began_ns = grants.first.load(Ordering::Acquire);
        inode
            .row
            .as_ref()
            .is_some_and(|row| row.btime_ns < began_ns)
            && (grants.grace).has_pages(self.guard.session(), grants.clock.monotonic())
    }

    fn claim(&self, inode: &Inode) -> Option<Claim> {
        let (dir, row) = (inode.r#ref.as_ref()?.dir?, inode.row.as_ref()?);
        let accepts_writes = row.kind() == InodeKind::File
            && self.guard.buckets().contains(&dir.bucket_id)
            && row.hsync_client == 0
            && (dir.is_object_store() || !row.object_lock().is_active(self.now));
        accepts_writes.then(|| {
            self.guard
                .claim(Scope::new(dir.bucket_id, row.object_id), self.call)
        })
    }
}

impl Grants {
    /// Makes the session drop the attributes and the pages of a file.
    async fn drop_cache(&self, session: u64, object_id: u64) {
        if let Some(holder) = self.holder(session) {
            let number = holder.push(vec![Change {
                object_id,
                ..Default::default()
            }]);
            holder.wait_pages_dropped(number, &*self.clock).await;
            self.table.lock().cache_dropped(session, object_id, number);
        }
    }
}
