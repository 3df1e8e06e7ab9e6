//! Queued unlink, rmdir, rename and link. The kernel has checked permissions and file types, and has locked the
//! directories. A call that the cache cannot prove to succeed is left to the OM, which also reports its errors.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ozone_client::wire::BUFFERED;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::cache::inode::Inode;
use crate::cache::names::CachedName;
use crate::host::caller::Caller;
use crate::wire::batch_part::Change;
use crate::wire::{LinkRequest, Precondition, RenameRequest, UnlinkRequest};
use crate::write_back::metadata::MetadataWriteBack;
use crate::write_back::quotas::NAME;
use crate::write_back_queue::QueueGuard;
use crate::write_back_queue::part::{EntryName, Part};

/// The OM decides about links beyond this count, which is near its limit.
const MAX_LINKS: u32 = 64_000;

#[boxed_async]
impl MetadataWriteBack {
    /// Removes a name in memory and queues the change. Returns false if it must be synchronous.
    pub(crate) async fn queue_unlink(
        &self,
        caller: &Caller,
        parent: &Arc<Inode>,
        request: &UnlinkRequest,
    ) -> bool {
        if caller.is_guarded {
            return false;
        }
        let mut approved = None;
        if let Some(approvals) = &self.approvals {
            let Some(removed) = self.cached_child(parent, &request.name).flatten() else {
                return false;
            };
            if !approvals
                .unlink(caller, parent, &request.name, &removed)
                .await
            {
                return false;
            }
            approved = Some(removed.id);
        }
        let queued = self.queue.defer(parent.id, |queue| {
            let inode = self.cached_child(parent, &request.name)??;
            if inode.is_directory() != request.directory
                || approved.is_some_and(|id| id != inode.id)
                || !self.is_removable(&inode)
                || !self.may_name(parent, &request.name, inode.with_row(|row| row.kind()))
                || !queue.covers(&self.inodes, &inode)
            {
                return None;
            }
            let time_ns = self.clock.wall_ns();
            let change = Change::Unlink(request.clone());
            let mut part = Part::new(Some(*caller), inode.clone(), change, time_ns, &self.leases);
            let subdirectories = -i32::from(request.directory);
            part.entries = vec![self.set_entry(parent, &request.name, 0, subdirectories, time_ns)];
            part.change.precondition = Some(precondition(0, Some(&inode)));
            inode.apply_queued_unlink(time_ns);
            self.push_promptly(queue, part);
            Some(())
        });
        queued.is_some()
    }

    /// Renames in memory and queues the change. Returns the moved inode, or `None` if the rename must be synchronous.
    pub(crate) fn queue_rename(
        &self,
        caller: &Caller,
        (source, destination): (&Arc<Inode>, &Arc<Inode>),
        request: &RenameRequest,
    ) -> Option<Arc<Inode>> {
        let (bucket, to_dir) = (source.children().bucket_id, destination.children());
        if self.approvals.is_some()
            || caller.is_guarded
            || request.exchange
            || request.whiteout
            || to_dir.bucket_id != bucket
        {
            return None;
        }
        self.queue.defer(source.id, |queue| {
            let inode = self.cached_child(source, &request.from_name)??;
            let replaced = self.cached_child(destination, &request.to_name)?;
            if !queue.holds(destination.id)
                || !replaced
                    .iter()
                    .chain([&inode])
                    .all(|it| queue.covers(&self.inodes, it))
            {
                return None;
            }
            let directory = inode.is_directory();
            let may_replace = |old: &Arc<Inode>| {
                !request.no_replace
                    && old.id != inode.id
                    && old.is_directory() == directory
                    && self.is_removable(old)
            };
            let changes_parent = directory && source.id != destination.id;
            // Any entry adds to the usage of its new directory, which may have a quota.
            let may_enter = source.id == destination.id
                || self
                    .quotas
                    .share_scope(source.quota_account(), destination.quota_account());
            // The OM renames each key of a directory, and may find too many.
            let moves_keys = directory && to_dir.is_object_store();
            if moves_keys
                || !self.may_name(
                    destination,
                    &request.to_name,
                    inode.with_row(|row| row.kind()),
                )
                || !may_enter
                || !replaced.as_ref().is_none_or(may_replace)
                || (changes_parent && !self.is_outside(destination, inode.id))
            {
                return None;
            }
            let time_ns = self.clock.wall_ns();
            let change = Change::Rename(request.clone());
            let mut part = Part::new(Some(*caller), inode.clone(), change, time_ns, &self.leases);
            let gained = i32::from(directory && replaced.is_none());
            part.entries = vec![
                self.set_entry(destination, &request.to_name, inode.id, gained, time_ns),
                self.set_entry(
                    source,
                    &request.from_name,
                    0,
                    -i32::from(directory),
                    time_ns,
                ),
            ];
            part.change.precondition = Some(precondition(inode.id, replaced.as_deref()));
            queue.move_link(&inode, destination.id);
            inode.apply_queued_move(to_dir, request.to_name.clone(), time_ns);
            if let Some(replaced) = &replaced {
                replaced.apply_queued_unlink(time_ns);
            }
            part.replaced = replaced;
            self.push_promptly(queue, part);
            Some(inode)
        })
    }

    /// Adds a hard link in memory, queues the change and counts one lookup. Returns `None` if it must be synchronous.
    pub(crate) fn queue_link(
        &self,
        caller: &Caller,
        inode: &Arc<Inode>,
        parent: &Arc<Inode>,
        request: &LinkRequest,
    ) -> Option<AttrReply> {
        // In an object store, the link is a copy.
        if self.approvals.is_some() || caller.is_guarded || inode.is_in_object_store() {
            return None;
        }
        let bucket = parent.children().bucket_id;
        let issued = self.leases.request_epoch();
        self.queue.defer(parent.id, |queue| {
            let linkable = inode.parent().bucket_id == bucket
                && !inode.is_directory()
                && !inode.is_unlinked()
                && inode.with_row(|row| row.nlink < MAX_LINKS);
            // The row delegation of a new file does not cover further names.
            if !linkable
                || !(queue.holds_links(inode) || queue.holds(inode.parent().parent_id))
                || !queue.covers(&self.inodes, inode)
                || self.cached_child(parent, &request.name)?.is_some()
                || !self
                    .quotas
                    .share_scope(inode.quota_account(), parent.quota_account())
                || !self.quotas.spend(parent.quota_account(), NAME)
            {
                return None;
            }
            self.inodes.lookup_leased(inode.id)?;
            queue.add_link(inode, parent.id);
            let time_ns = self.clock.wall_ns();
            let change = Change::Link(request.clone());
            let mut part = Part::new(Some(*caller), inode.clone(), change, time_ns, &self.leases);
            part.entries = vec![self.set_entry(parent, &request.name, inode.id, 0, time_ns)];
            // The link must not publish a file whose commit was refused.
            part.change.precondition = Some(Precondition::default());
            inode.apply_queued_change(|row| (row.nlink, row.ctime_ns) = (row.nlink + 1, time_ns));
            self.push_names(queue, part);
            Some(())
        })?;
        let attrs = AttrReply {
            entry_valid: self
                .entries
                .entry_validity(parent, &mut parent.names().lock()),
            ..self.entries.attr_reply(inode)
        };
        Some(
            self.entries
                .pass_entry(parent, &request.name, inode, attrs, issued),
        )
    }

    /// Returns the inode that `name` refers to, or `Some(None)` if the name is free. Returns `None` unless leases cover
    /// the directory, the name and the inode.
    pub(super) fn cached_child(&self, dir: &Inode, name: &[u8]) -> Option<Option<Arc<Inode>>> {
        if !dir.is_leased() || dir.is_unlinked() {
            return None;
        }
        let cached = dir.names().lock().find(name, &self.leases);
        match cached {
            CachedName::Inode(id) => self.inodes.peek(id).filter(|i| i.is_leased()).map(Some),
            CachedName::Absent => Some(None),
            CachedName::Unknown => None,
        }
    }

    fn is_removable(&self, inode: &Inode) -> bool {
        !inode.is_directory() || inode.names().lock().is_empty_directory(&self.leases)
    }

    /// Whether the cached names prove that `dir` is not below the directory `moved`. The kernel checks that too, but
    /// keeps the old ancestors of a working directory that another client has moved.
    fn is_outside(&self, dir: &Arc<Inode>, moved: u64) -> bool {
        self.inodes
            .leased_path(self.inodes.ancestors(dir.id))
            .is_some_and(|path| path.iter().all(|it| it.object_id != moved))
    }

    /// Points `name` to the inode `id` in memory, or removes it for 0, and adds `subdirectories` to the link count.
    fn set_entry(
        &self,
        dir: &Arc<Inode>,
        name: &Bytes,
        id: u64,
        subdirectories: i32,
        time_ns: u64,
    ) -> EntryName {
        dir.apply_queued_entry_change(subdirectories, time_ns);
        let mut names = dir.names().lock();
        names.set_queued(name, id, self.leases.next_epoch());
        EntryName {
            dir: dir.clone(),
            name: name.clone(),
        }
    }

    /// Queues an unlink or a rename, and sends it soon if the file was fsynced. Its program then cares about durability,
    /// but may omit the fsync of the directory, as SQLite does for its journal by default.
    fn push_promptly(&self, queue: &mut QueueGuard<'_>, part: Part) {
        let data = part.inode.data_if_any();
        let urgent = data.is_some_and(|data| data.was_synced.load(Ordering::Relaxed));
        self.push_names(queue, part);
        if urgent {
            queue.send_soon();
        }
    }
}

fn precondition(moved_id: u64, removed: Option<&Inode>) -> Precondition {
    Precondition {
        moved_id,
        removed_id: removed.map_or(0, |inode| inode.id),
        content_token: BUFFERED,
        removed_is_open: false,
    }
}
