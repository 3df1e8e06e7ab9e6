//! Write-back under a bucket delegation (docs/adr/0002): creates, attribute changes and the content of small files are
//! applied in memory and sent later.
//!
//! A queued create has an ordinary cached inode and name. The mount drains the queue before any request that could
//! depend on it.

use std::sync::Arc;

use futures::{StreamExt, stream};
use ozone_client::Session;
use tokio::sync::oneshot;

use crate::attr::AttrReply;
use crate::data::Commit;
use crate::errno::Result;
use crate::inode::Inode;
use crate::name_cache::CachedName;
use crate::vfs::flush::FLUSH_CONCURRENCY;
use crate::vfs::open::Opened;
use crate::vfs::{Caller, Vfs};
use crate::wire::batch_part::Change;
use crate::wire::extent::Source;
use crate::wire::{
    self, BatchPart, CommitRequest, CreateRequest, InodeKind, InodeRow, SetAttrRequest,
};
use crate::write_back_queue::{Part, QueueGuard};

/// Largest buffer whose commit a close may defer, in bytes. Equals the limit for inline data.
const MAX_DEFERRED_BYTES: usize = 16 << 10;
/// Estimated size in bytes of a part without its content and names, and of an extent.
const PART_OVERHEAD: usize = 256;
const EXTENT_OVERHEAD: usize = 48;

/// The parameters for opening a newly created file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenParams<'a> {
    pub(crate) session: &'a Session,
    pub(crate) flags: i32,
}

impl Vfs {
    /// Creates an inode in memory and queues the change. Returns `None` if the create must be synchronous.
    pub(crate) fn queue_create(
        &self,
        caller: &Caller,
        parent: &Arc<Inode>,
        request: &CreateRequest,
        opening: Option<OpenParams<'_>>,
    ) -> Option<Result<(AttrReply, Option<Opened>)>> {
        if self.sync {
            return None;
        }
        let bucket = parent.children().bucket_id;
        let queued = self.write_back.defer(bucket, |queue| {
            if !parent.is_leased() || parent.is_unlinked() {
                return None;
            }
            let cached = parent.names().lock().find(&request.name, &self.leases);
            if cached != CachedName::Absent {
                return None;
            }
            let object_id = queue.next_id()?;
            let request = CreateRequest {
                object_id,
                exclusive: true,
                ..request.clone()
            };
            Some(self.create_in_memory(queue, (caller, parent), request, opening))
        });
        if queued.is_none() {
            self.write_back.want(bucket);
        }
        queued
    }

    fn create_in_memory(
        &self,
        queue: &mut QueueGuard<'_>,
        (caller, parent): (&Caller, &Arc<Inode>),
        request: CreateRequest,
        opening: Option<OpenParams<'_>>,
    ) -> Result<(AttrReply, Option<Opened>)> {
        let (time_ns, issued) = (self.clock.wall_ns(), parent.request_epoch());
        let mut row = new_row(&request, time_ns);
        parent.with_row(|dir| row.inherit_permissions(dir, request.umask));
        let found = wire::Inode {
            r#ref: Some(wire::InodeRef {
                dir: request.dir,
                name: request.name.clone(),
                object_id: request.object_id,
            }),
            row: Some(row),
            leased: true,
            ..Default::default()
        };
        let directory = request.kind() == InodeKind::Directory;
        parent.names().lock().added(self.leases.next_epoch());
        let attrs = self.register_entry(parent, &request.name, found, issued)?;
        let inode = self.inodes.get(request.object_id)?;
        if directory {
            inode.names().lock().init_empty(issued);
        }
        inode.mark_create_queued();
        parent.apply_queued_change(|row| {
            (row.mtime_ns, row.ctime_ns) = (time_ns, time_ns);
            row.nlink += u32::from(directory);
        });
        let opened = opening.map(|how| self.opened_new(how.session, &inode, how.flags));
        queue.push(Part {
            caller: Some(*caller),
            bytes: PART_OVERHEAD + request.name.len() + request.symlink_target.len(),
            change: BatchPart {
                time_ns,
                change: Some(Change::Create(request)),
            },
            inode,
            parent: Some(parent.clone()),
            reply: None,
        });
        Ok((attrs, opened))
    }

    /// Changes attributes in memory and queues the change. Returns false if it must be synchronous, as for the size and
    /// extended attributes.
    pub(crate) fn queue_set_attr(
        &self,
        caller: &Caller,
        inode: &Arc<Inode>,
        request: &SetAttrRequest,
    ) -> bool {
        let simple = request.size.is_none()
            && request.set_xattrs.is_empty()
            && request.remove_xattrs.is_empty();
        if !simple || self.sync {
            return false;
        }
        let queued = self.write_back.defer(inode.parent().bucket_id, |queue| {
            // The location is uncertain while a rename is in flight.
            let _no_rename = self.renaming.try_write().ok()?;
            if !inode.is_leased() || inode.is_unlinked() {
                return None;
            }
            let time_ns = self.clock.wall_ns();
            let request = with_times(request, inode, time_ns);
            if let (Some(mtime_ns), Some(data)) = (request.mtime_ns, inode.data_if_any()) {
                data.buffer.lock().set_mtime(mtime_ns);
            }
            inode.apply_queued_change(|row| change(row, &request, time_ns));
            queue.push(Part {
                caller: Some(*caller),
                bytes: PART_OVERHEAD,
                change: BatchPart {
                    time_ns,
                    change: Some(Change::SetAttr(request)),
                },
                inode: inode.clone(),
                parent: None,
                reply: None,
            });
            Some(())
        });
        queued.is_some()
    }

    /// Queues a commit and sends the queue. Returns `None` if the commit needs its own request.
    pub(crate) fn queue_commit(
        &self,
        inode: &Inode,
        commit: &CommitRequest,
    ) -> Option<oneshot::Receiver<Result<wire::Inode>>> {
        let inode = self.inodes.peek(inode.id)?;
        let bucket = inode.parent().bucket_id;
        self.write_back.defer_content(bucket, |queue| {
            let _no_rename = self.renaming.try_write().ok()?;
            if inode.is_unlinked() {
                return None;
            }
            let (commit, time_ns) = finalize_commit(commit, &inode, self.clock.wall_ns());
            let (sender, reply) = oneshot::channel();
            inode.apply_queued_change(|_| ());
            queue.push(Part {
                caller: None,
                bytes: PART_OVERHEAD + extent_bytes(&commit),
                change: BatchPart {
                    time_ns,
                    change: Some(Change::Commit(commit)),
                },
                inode: inode.clone(),
                parent: None,
                reply: Some(sender),
            });
            queue.send();
            Some(reply)
        })
    }

    /// Defers the commit on close to the background. Returns false if the caller must commit now.
    pub(crate) fn defer_close_commit(&self, inode: &Inode) -> bool {
        let Some(data) = inode.data_if_any() else {
            return true;
        };
        if self.sync {
            return false;
        }
        let bucket = inode.parent().bucket_id;
        let deferred = self.write_back.defer(bucket, |_| {
            let small = data.buffer.lock().defer_commit(MAX_DEFERRED_BYTES);
            small.then_some(())
        });
        deferred.is_some()
    }

    /// Returns bucket delegations, after sending the queue and all buffered data that depends on them.
    pub(crate) async fn return_delegations(&self, buckets: Vec<u64>) {
        if buckets.is_empty() {
            return;
        }
        self.write_back.begin_return(&buckets);
        let deferred = |inode: &Inode| {
            buckets.contains(&inode.parent().bucket_id) && inode.data().buffer.lock().is_deferred()
        };
        self.drain_admitted();
        self.flush_dirty(Commit::All, deferred).await;
        let dirty: Vec<_> = self.dirty.iter().map(|e| e.value().clone()).collect();
        stream::iter(dirty)
            .for_each_concurrent(FLUSH_CONCURRENCY, |inode| {
                let recalled = buckets.contains(&inode.parent().bucket_id);
                async move {
                    // The reply to its create may bring a delegation.
                    if recalled
                        && self.drain_inode(&inode).await.is_ok()
                        && !self.is_delegated(&inode)
                    {
                        self.empty_buffer(&inode).await;
                    }
                }
            })
            .await;
        if let Err(error) = self.write_back.drain().await {
            tracing::error!(%error, "bucket delegations returned, but not all changes could be sent");
        }
        self.write_back.finish_return(&buckets);
    }

    /// Waits until the OM has replied to all queued changes of the inode.
    pub(crate) async fn drain_inode(&self, inode: &Inode) -> Result<()> {
        if !inode.has_queued_changes() {
            return Ok(());
        }
        self.write_back.drain().await
    }
}

/// Returns the row that the OM will create for `request`.
fn new_row(request: &CreateRequest, time_ns: u64) -> InodeRow {
    let directory = request.kind() == InodeKind::Directory;
    InodeRow {
        object_id: request.object_id,
        kind: request.kind,
        mode: request.mode & 0o7777,
        uid: request.uid,
        gid: request.gid,
        rdev: request.rdev,
        nlink: if directory { 2 } else { 1 },
        size: request.symlink_target.len() as u64,
        symlink_target: request.symlink_target.clone(),
        atime_ns: time_ns,
        mtime_ns: time_ns,
        ctime_ns: time_ns,
        btime_ns: time_ns,
        ..Default::default()
    }
}

/// Fills in location and fencing token, and resolves requests for the current time to `now`.
fn with_times(request: &SetAttrRequest, inode: &Inode, now: u64) -> SetAttrRequest {
    SetAttrRequest {
        r#ref: Some(inode.reference()),
        atime_ns: request.atime_ns.or(request.atime_now.then_some(now)),
        mtime_ns: request.mtime_ns.or(request.mtime_now.then_some(now)),
        fencing_token: Some(inode.with_row(|row| row.attribute_stamp.unwrap_or_default().index)),
        atime_now: false,
        mtime_now: false,
        ..request.clone()
    }
}

/// Returns the commit with its current location and mtime, and the time of the change. They are read when the commit is
/// queued, so that it does not undo an earlier queued utimens.
fn finalize_commit(commit: &CommitRequest, inode: &Inode, now: u64) -> (CommitRequest, u64) {
    let buffer = inode
        .data_if_any()
        .and_then(|data| data.buffer.lock().times());
    let times = buffer.filter(|_| commit.mtime_ns != 0);
    let commit = CommitRequest {
        r#ref: Some(inode.reference()),
        expected_data_version: None,
        mtime_ns: times.map_or(commit.mtime_ns, |times| times.mtime_ns),
        ..commit.clone()
    };
    let time_ns = times.map_or(now, |_| inode.attr().ctime_ns.cast_unsigned());
    (commit, time_ns)
}

/// Applies `request` to a row, as the OM will.
fn change(row: &mut InodeRow, request: &SetAttrRequest, time_ns: u64) {
    if request.accessed {
        row.atime_ns = time_ns;
        return;
    }
    if let Some(mode) = request.mode {
        row.chmod(mode);
    }
    row.uid = request.uid.unwrap_or(row.uid);
    row.gid = request.gid.unwrap_or(row.gid);
    row.atime_ns = request.atime_ns.unwrap_or(row.atime_ns);
    row.mtime_ns = request.mtime_ns.unwrap_or(row.mtime_ns);
    row.ctime_ns = time_ns;
}

fn extent_bytes(commit: &CommitRequest) -> usize {
    let bytes = |extent: &wire::Extent| match &extent.source {
        Some(Source::Inline(inline)) => EXTENT_OVERHEAD + inline.data.len(),
        _ => EXTENT_OVERHEAD,
    };
    commit.extents.iter().map(bytes).sum()
}

#[cfg(test)]
#[path = "write_back_test.rs"]
mod tests;
