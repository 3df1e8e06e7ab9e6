//! Translation between the kernel's node ids and inode numbers. They differ only for an [alias](crate::cache::alias), for
//! the [root](crate::vfs::root), and by the [mask](crate::kernel::NodeMask) of the epoch.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::cache::alias::{self, Entry, KernelView};
use crate::cache::attr::AttrReply;
use crate::cache::handles::open::Opened;
use crate::cache::inode::{Inode, ROOT};
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::Stale;
use crate::kernel::entries::LookupReply;
use crate::kernel::invalidator::locked_pages::PageLock;
use crate::vfs::Vfs;
use crate::wire::InodeKind;

#[boxed_async]
impl Vfs {
    /// Returns the inode number for a request that names `node`, and retires the alias if it is one.
    pub(crate) fn ino(&self, node: u64) -> u64 {
        let ino = self.nodes().ino(alias::inode_of(node));
        if alias::is_alias(node) {
            self.kernel_view(ino, |file| file.used(self.mask.toggle(node)));
        }
        ino
    }

    /// Returns the live inode of `node`, unless that is an alias, for which the kernel has a separate lock and size.
    pub(crate) fn unaliased(&self, node: u64) -> Option<Arc<Inode>> {
        self.inodes.peek(self.nodes().ino(node))
    }

    /// Prepares attributes for the kernel.
    pub(crate) fn masked(&self, mut attrs: AttrReply) -> AttrReply {
        attrs.attr.ino = self.nodes().mask.toggle(attrs.attr.ino);
        attrs
    }

    /// [`Vfs::forget`] for the kernel. Retires no alias.
    pub(crate) fn forget_node(&self, node: u64, lookups: u64) {
        self.forget(self.nodes().ino(alias::inode_of(node)), lookups);
    }

    /// Records that the kernel keeps `bytes` of `node` locked until the reply to `request`.
    pub(crate) fn note_locked(&self, node: u64, request: u64, bytes: Range<u64>) -> PageLock<'_> {
        self.invalidator
            .note_locked(self.nodes().ino(node), request, bytes)
    }

    /// Invalidates the kernel's attributes of `node`, and its pages, or its names and the files of their last change.
    pub(crate) async fn invalidate_node(&self, node: u64) {
        let ino = self.nodes().ino(alias::inode_of(node));
        if let Some(kernel) = self.invalidator.kernel() {
            kernel.invalidate_attributes(ino);
        }
        match self.inodes.peek(ino) {
            Some(inode) if inode.is_directory() => {
                self.replies.discard_names(ino).await;
                // After a failed creation or rename, the kernel keeps the negative entry of the new name.
                let expiry = self.entries.expiry(&inode.names().lock());
                let dir = expiry.map(|expiry| (ino, expiry));
                self.fences.fence_until_expiry(dir.as_slice()).await;
            }
            Some(inode) => self.invalidator.invalidate_file(inode).await,
            None => drop(
                self.invalidator
                    .spawn_invalidation(vec![vec![Stale::Inode(ino)]]),
            ),
        }
    }

    /// [`Vfs::lookup`] for the kernel: the inode number in the result is the node id. Applications never see an alias
    /// there, because the kernel has to request the attributes again.
    pub(crate) async fn lookup_node(
        &self,
        caller: &Caller,
        parent: u64,
        name: &[u8],
    ) -> Result<LookupReply> {
        if caller.pid.is_none() {
            crate::host::processes::note_outside_caller();
        }
        if !self.asks_om() {
            return self.find_node(caller, parent, name).await;
        }
        if name != b"." && name != b".." {
            self.authorize(caller, self.ino(parent), nix::libc::X_OK, name)
                .await?;
        }
        let LookupReply::Inode(attrs) = Box::pin(self.find_node(caller, parent, name)).await?
        else {
            return Ok(LookupReply::Absent(Duration::ZERO));
        };
        if matches!(attrs.attr.kind, InodeKind::Fifo | InodeKind::Socket) {
            // The kernel opens these without a further request.
            let ino = self.nodes().ino(alias::inode_of(attrs.attr.ino));
            let allowed = self.authorize_open(caller, ino, nix::libc::O_RDWR).await;
            allowed.inspect_err(|_| self.forget(ino, 1))?;
        }
        Ok(LookupReply::Inode(AttrReply {
            entry_valid: Duration::ZERO,
            ..attrs
        }))
    }

    async fn find_node(&self, caller: &Caller, parent: u64, name: &[u8]) -> Result<LookupReply> {
        let issued = self.leases.request_epoch();
        let result = match self.stale_retries.needs_pin(caller.pid) {
            true => self.lookup_and_pin(caller, self.ino(parent), name).await?,
            false => self.lookup(caller, self.ino(parent), name).await?,
        };
        let LookupReply::Inode(mut attrs) = result else {
            return Ok(result);
        };
        let attr = attrs.attr;
        if name == b"." || name == b".." {
            let inside = self.check_inside(attr.ino).await;
            inside.inspect_err(|_| self.forget(attr.ino, 1))?;
        }
        if self.nodes().node(attr.ino) == ROOT {
            attrs = AttrReply::new(attr, Duration::ZERO);
            attrs.attr.ino = ROOT;
            return Ok(LookupReply::Inode(attrs));
        }
        let inode = self.inodes.peek(attr.ino);
        if let Some(inode) = inode.as_ref().filter(|_| name != b"." && name != b"..")
            && let Some(former) = self.moves.record(inode, self.ino(parent), name)
        {
            let parent = self.ino(parent);
            self.moves
                .remove_former_entry(inode.id, former, parent)
                .await;
        }
        let alias = if name == b"." {
            // A file handle is resolved: the kernel expects the same node id.
            Some(self.mask.toggle(parent)).filter(|node| alias::is_alias(*node))
        } else {
            let leased = attrs.valid > self.ttl || attrs.entry_valid > self.ttl;
            let entry = Entry::new(self.ino(parent), name, &attr, leased.then_some(issued));
            let note = |file: &mut KernelView| file.looked_up(entry, &attr, &self.leases);
            let alias = self.kernel_view(attr.ino, note).flatten();
            alias.filter(|_| !self.overlays.is_in_layer(attr.ino))
        };
        if let Some(alias) = alias {
            attrs = AttrReply::new(attr, Duration::ZERO);
            attrs.attr.ino = alias;
        } else if let Some(inode) = inode {
            self.invalidator
                .before_reporting_size(&inode, attr.size)
                .await;
            attrs = self.entries.offer(&inode, attrs);
        }
        Ok(LookupReply::Inode(self.masked(attrs)))
    }

    /// Runs a request that returns the attributes of `node`. The kernel must not cache those of an alias, because
    /// invalidations do not reach it.
    pub(crate) async fn attributes_of<F>(
        &self,
        node: u64,
        request: impl FnOnce(u64) -> F,
    ) -> Result<AttrReply>
    where
        F: Future<Output = Result<AttrReply>>,
    {
        let ino = self.ino(node);
        let attrs = self.masked(request(ino).await?);
        if !alias::is_alias(node) {
            return Ok(attrs);
        }
        // The kernel applies a change to the alias alone.
        if let Some(kernel) = self.invalidator.kernel() {
            kernel.invalidate_attributes(ino);
        }
        Ok(AttrReply::new(attrs.attr, Duration::ZERO))
    }

    /// The attributes for a read or a seek through `handle`, which then uses the kernel's size of the file.
    pub(crate) async fn attributes_for_read(&self, node: u64, handle: u64) -> Result<AttrReply> {
        let inode = self.inodes.peek(self.ino(node));
        let known = inode.as_ref().map_or(0, |inode| inode.likely_kernel_size());
        let attrs = self.attributes_of(node, |ino| self.get_attr(ino)).await;
        if let Ok(file) = self.handles.file(handle) {
            // The kernel sends no read for a file that has lost all its bytes.
            file.check_not_evicted()?;
        }
        let attrs = attrs?;
        // Only this reply can lower the kernel's size, and a notification would make the kernel discard it.
        let inode = inode.filter(|_| attrs.attr.size >= known);
        if let Some(inode) = inode.filter(|inode| inode.unraised_size().is_some()) {
            let raised = async {
                self.invalidator.raise_size(&inode).await;
                Ok(())
            };
            Box::pin(self.timeouts.run_bounded(raised)).await?;
        }
        Ok(attrs)
    }

    /// [`Vfs::open`] for the kernel. An alias is opened only if the kernel finds no other node, and bypasses the page
    /// cache then.
    pub(crate) async fn open_node(&self, caller: &Caller, node: u64, flags: i32) -> Result<Opened> {
        let ino = self.ino(node);
        // The retry keeps its file pinned until it is open.
        let retry = self.stale_retries.take(caller.pid);
        let opened = match alias::is_alias(node) && retry.is_none() {
            true => Err(Errno::ESTALE.into()),
            false => self.open(caller, ino, flags).await,
        };
        if opened.as_ref().is_err_and(|error| error.is(Errno::ESTALE)) {
            self.stale_retries.expect(caller.pid);
        }
        let mut opened = opened?;
        if alias::is_alias(node) {
            opened.direct = true;
            opened.keep_cache = false;
            if let Some(inode) = self.inodes.peek(ino) {
                inode.set_cached(None);
            }
            return Ok(opened);
        }
        // Also for snapshots. Through a cached handle, even a synchronous direct read takes background slots.
        opened.direct |= self.handles.is_direct_requested(flags);
        if self.kernel_view(ino, KernelView::take_overtaken) == Some(true)
            && let Some(inode) = self.inodes.peek(ino)
        {
            self.invalidator.before_invalidation(&inode).await;
            self.invalidator.invalidate_attributes(&inode);
        }
        if !opened.keep_cache {
            self.invalidator.before_dropping_open(ino).await;
        }
        Ok(opened)
    }
}
