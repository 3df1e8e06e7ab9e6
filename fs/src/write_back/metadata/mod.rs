//! Write-back under directory delegations (docs/design/caching.md): changes of names and attributes, and the content of
//! small files, are applied in memory and sent later, in order.
//!
//! The caches show each queued change. The mount drains the queue before any request that could depend on one.

mod attributes;
mod names;

use std::sync::Arc;

use ozone_client::Session;
use ozone_client::model::PosixAcl;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::cache::handles::HandleTable;
use crate::cache::handles::open::Opened;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::cache::names::CachedName;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::Entries;
use crate::kernel::pending_replies::PendingReplies;
use crate::session::callers::Callers;
use crate::settings::Settings;
use crate::wire::batch_part::Change;
use crate::wire::{self, CreateRequest, InodeKind, InodeRow};
use crate::write_back::approvals::Approvals;
use crate::write_back::content::ContentWriteBack;
use crate::write_back::directory_delegation::DirectoryDelegations;
use crate::write_back::quotas::{NAME, Quotas};
use crate::write_back_queue::part::{EntryName, Part};
use crate::write_back_queue::{QueueGuard, WriteBackQueue};

/// The parameters for opening a newly created file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenParams<'a> {
    pub(crate) session: &'a Session,
    pub(crate) flags: i32,
}

/// Queues changes of names and attributes.
pub(crate) struct MetadataWriteBack {
    sync: bool,
    approvals: Option<Arc<Approvals>>,
    callers: Arc<Callers>,
    directories: Arc<DirectoryDelegations>,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    handles: Arc<HandleTable>,
    queue: Arc<WriteBackQueue>,
    quotas: Arc<Quotas>,
    entries: Arc<Entries>,
    replies: Arc<PendingReplies>,
    content: Arc<ContentWriteBack>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl MetadataWriteBack {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        approvals: Option<&Arc<Approvals>>,
        callers: &Arc<Callers>,
        directories: &Arc<DirectoryDelegations>,
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        handles: &Arc<HandleTable>,
        queue: &Arc<WriteBackQueue>,
        quotas: &Arc<Quotas>,
        entries: &Arc<Entries>,
        replies: &Arc<PendingReplies>,
        content: &Arc<ContentWriteBack>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            sync: settings.sync,
            approvals: approvals.cloned(),
            callers: callers.clone(),
            directories: directories.clone(),
            leases: leases.clone(),
            inodes: inodes.clone(),
            handles: handles.clone(),
            queue: queue.clone(),
            quotas: quotas.clone(),
            entries: entries.clone(),
            replies: replies.clone(),
            content: content.clone(),
            clock: clock.clone(),
        })
    }

    /// Creates an inode in memory and queues the change. Returns `None` if the create must be synchronous.
    pub(crate) async fn queue_create(
        &self,
        caller: &Caller,
        parent: &Arc<Inode>,
        request: &CreateRequest,
        opening: Option<OpenParams<'_>>,
    ) -> Option<Result<(AttrReply, Option<Opened>)>> {
        let is_device = matches!(
            request.kind(),
            InodeKind::CharDevice | InodeKind::BlockDevice
        );
        if (is_device && self.callers.is_squashed(caller))
            || !self.may_name(parent, &request.name, request.kind())
        {
            return None;
        }
        if let Some(approvals) = &self.approvals
            && !approvals.create(caller, parent, request).await
        {
            return None;
        }
        self.queue.defer(parent.id, |queue| {
            if self.cached_child(parent, &request.name)?.is_some()
                || !self.quotas.spend(parent.quota_account(), NAME)
            {
                return None;
            }
            let dir = parent.children();
            let object_id = match self.callers.prefixes(&dir) {
                Some(known) if request.kind() == InodeKind::Directory => {
                    known.reserve(&dir, &request.name)?
                }
                _ => queue.next_id()?,
            };
            let request = CreateRequest {
                object_id,
                exclusive: true,
                ..request.clone()
            };
            Some(self.create_in_memory(queue, (caller, parent), request, opening))
        })
    }

    /// Whether the OM will accept `name` for this kind of inode in `dir`. Only an object store has conditions.
    fn may_name(&self, dir: &Inode, name: &[u8], kind: InodeKind) -> bool {
        let dir = dir.children();
        // An approval would be for the name without the slash of its marker.
        let is_key =
            kind == InodeKind::File || (kind == InodeKind::Directory && self.approvals.is_none());
        self.callers.prefixes(&dir).is_none_or(|known| {
            is_key && std::str::from_utf8(name).is_ok() && known.accepts(&dir, name)
        })
    }

    /// Asks for the delegations that a change of `name` needs: that of `dir`, and that of a directory or a linked file with this name.
    /// Returns whether the mount has them. The kernel has locked `dir` for this call.
    pub(crate) async fn acquire_entry(&self, dir: &Inode, name: &[u8]) -> bool {
        self.replies.locked_again(dir.id);
        if self.sync || !self.directories.acquire(dir).await {
            return false;
        }
        let CachedName::Inode(child) = dir.names().lock().find(name, &self.leases) else {
            return true;
        };
        match self.inodes.peek(child) {
            Some(child) if child.is_directory() => self.directories.acquire(&child).await,
            Some(file) => {
                self.acquire_links(dir, name, &file).await;
                true
            }
            None => true,
        }
    }

    /// Asks for the row of a file that has `name` in `dir`, if it has further names.
    async fn acquire_links(&self, dir: &Inode, name: &[u8], file: &Inode) {
        if self.approvals.is_none() && file.with_row(|row| row.nlink > 1) {
            self.directories.acquire_link(dir, name, file).await;
        }
    }

    /// Like [`Self::acquire_entry`], for both names of a rename.
    pub(crate) async fn acquire_entries(
        &self,
        (source, from): (&Inode, &[u8]),
        (destination, to): (&Inode, &[u8]),
    ) {
        self.replies.locked_again(destination.id);
        if self.acquire_entry(source, from).await {
            self.acquire_entry(destination, to).await;
        }
    }

    /// Like [`Self::acquire_entry`], for a name that is removed. The kernel has locked its inode too.
    pub(crate) async fn acquire_removed_entry(&self, dir: &Inode, name: &[u8]) {
        let cached = dir.names().lock().find(name, &self.leases);
        if let CachedName::Inode(child) = cached {
            self.replies.locked_again(child);
        }
        self.acquire_entry(dir, name).await;
    }

    /// Accepts the row delegation of a new file, unless an invalidation has overtaken it.
    pub(crate) fn accept_row(&self, inode: &Inode, issued: RequestEpoch) {
        if !self.sync && inode.is_leased() {
            self.queue.add_row_delegation(inode.id, issued);
        }
    }

    /// Asks for the delegation that a change of the inode's row needs. The kernel has locked a directory for this call.
    pub(crate) async fn acquire_inode(&self, inode: &Inode) {
        if self.sync || inode.is_unlinked() {
            return;
        }
        if inode.is_directory() {
            self.replies.locked_again(inode.id);
            self.directories.acquire(inode).await;
        } else if let Some(dir) = self.inodes.peek(inode.parent().parent_id) {
            if inode.with_row(|row| row.nlink == 1) {
                self.directories.acquire(&dir).await;
            } else {
                self.acquire_links(&dir, &inode.reference().name, inode)
                    .await;
            }
        }
    }

    /// Queues a change of names.
    fn push_names(&self, queue: &mut QueueGuard<'_>, part: Part) {
        // Another client can recall a removed directory without its parent.
        let removed = part.removed().filter(|inode| inode.is_directory());
        for dir in part.entries.iter().map(|entry| &entry.dir).chain(removed) {
            let files = part.replaced.iter().chain([&part.inode]);
            self.replies.add_names(dir.id, files.map(|file| file.id));
        }
        // Another client can recall a file through another name, without these directories.
        if queue.holds_links(&part.inode) {
            let thread = part.caller.and_then(|caller| caller.pid);
            self.replies.add_attributes(part.inode.id, thread);
        }
        if let Some(replaced) = part.replaced.as_ref().filter(|it| queue.holds_links(it)) {
            self.replies.add_attributes(replaced.id, None);
        }
        let unlinked = match part.change.change {
            Some(Change::Unlink(_)) => Some(&part.inode),
            _ => part.replaced.as_ref(),
        };
        // The directory of its last name covers the file from now on, and an offer of that would not find this mount.
        if let Some(file) =
            unlinked.filter(|it| queue.holds_links(it) && it.with_row(|row| row.nlink == 1))
        {
            file.invalidate();
        }
        queue.push(part);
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
        row.is_indexed = row.is_from_mkdir && parent.with_row(|dir| dir.is_indexed);
        parent.with_row(|dir| row.inherit_permissions(dir, request.umask));
        let found = wire::Inode {
            r#ref: Some(wire::InodeRef {
                dir: request.dir,
                name: request.name.clone(),
                object_id: request.object_id,
            }),
            row: Some(row),
            leased: true,
            read_delegated: true,
            ..Default::default()
        };
        let directory = request.kind() == InodeKind::Directory;
        parent.names().lock().added(self.leases.next_epoch());
        let attrs = self
            .entries
            .register_entry(parent, &request.name, found, issued)?;
        let inode = self.inodes.get(request.object_id)?;
        if directory {
            inode.names().lock().init_empty(issued);
            queue.inherit(inode.id);
        }
        inode.set_quota_scope(parent.quota_account().scope);
        inode.mark_create_queued();
        parent.apply_queued_entry_change(i32::from(directory), time_ns);
        parent.names().lock().mark_queued(&request.name);
        let opened = opening.map(|how| self.handles.opened_new(how.session, &inode, how.flags));
        let entry = EntryName {
            dir: parent.clone(),
            name: request.name.clone(),
        };
        let change = Change::Create(request);
        self.push_names(
            queue,
            Part {
                entries: vec![entry],
                ..Part::new(Some(*caller), inode, change, time_ns, &self.leases)
            },
        );
        Ok((attrs, opened))
    }
}

/// Returns the row that the OM will create for `request`.
fn new_row(request: &CreateRequest, time_ns: u64) -> InodeRow {
    let directory = request.kind() == InodeKind::Directory;
    let is_marker = directory && request.dir.is_some_and(|dir| dir.is_object_store());
    InodeRow {
        object_id: request.object_id,
        kind: request.kind,
        mode: request.mode & 0o7777,
        uid: request.uid,
        gid: request.gid,
        rdev: request.rdev,
        kept: is_marker,
        is_from_mkdir: is_marker,
        nlink: if directory && !is_marker { 2 } else { 1 },
        size: request.symlink_target.len() as u64,
        symlink_target: request.symlink_target.clone(),
        atime_ns: time_ns,
        mtime_ns: time_ns,
        ctime_ns: time_ns,
        btime_ns: time_ns,
        ..Default::default()
    }
}
