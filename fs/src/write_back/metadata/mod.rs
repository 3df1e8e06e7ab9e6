//! Write-back under a bucket delegation (docs/adr/0002, 0011): changes of names and attributes, and the content of
//! small files, are applied in memory and sent later, in order.
//!
//! The caches show each queued change. The mount drains the queue before any request that could depend on one.

pub mod attributes;
pub mod names;

use std::sync::Arc;

use futures::{StreamExt, stream};
use ozone_client::Session;

use crate::cache::attr::AttrReply;
use crate::cache::inode::Inode;
use crate::data::flush::FLUSH_CONCURRENCY;
use crate::errno::Result;
use crate::vfs::live::open::Opened;
use crate::vfs::{Caller, Vfs};
use crate::wire::batch_part::Change;
use crate::wire::{self, CreateRequest, InodeKind, InodeRow};
use crate::write_back::quotas::NAME;
use crate::write_back_queue::QueueGuard;
use crate::write_back_queue::part::{EntryName, Part};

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
        let bucket = parent.children().bucket_id;
        self.defer_change(bucket, |queue| {
            if self.cached_child(parent, &request.name)?.is_some()
                || !self.quotas.spend(bucket, NAME)
            {
                return None;
            }
            let object_id = queue.next_id()?;
            let request = CreateRequest {
                object_id,
                exclusive: true,
                ..request.clone()
            };
            Some(self.create_in_memory(queue, (caller, parent), request, opening))
        })
    }

    /// Runs `enqueue` if changes in the bucket may be queued. Otherwise requests its delegation and returns `None`.
    fn defer_change<T>(
        &self,
        bucket: u64,
        enqueue: impl FnOnce(&mut QueueGuard<'_>) -> Option<T>,
    ) -> Option<T> {
        if self.sync {
            return None;
        }
        let queued = self.write_back.defer(bucket, enqueue);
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
            unshared: true,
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
        parent.apply_queued_entry_change(i32::from(directory), time_ns);
        parent.names().lock().mark_queued(&request.name);
        let opened = opening.map(|how| self.opened_new(how.session, &inode, how.flags));
        let entry = EntryName {
            dir: parent.clone(),
            name: request.name.clone(),
        };
        let change = Change::Create(request);
        queue.push(Part {
            entries: vec![entry],
            ..Part::new(Some(*caller), inode, change, time_ns, &self.leases)
        });
        Ok((attrs, opened))
    }

    /// Returns bucket delegations, after sending the queue and all buffered data that depends on them.
    pub(crate) async fn return_delegations(&self, buckets: Vec<u64>) {
        if buckets.is_empty() {
            return;
        }
        self.write_back.begin_return(&buckets);
        self.drain_admitted();
        let dirty = self.dirty.iter().map(|e| e.value().clone());
        let dirty: Vec<_> = dirty.filter(|inode| inode.has_unqueued_data()).collect();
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
        if let Err(error) = self.report_local_opens().await {
            tracing::warn!(%error, "bucket delegations returned, but open files could not be reported");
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
