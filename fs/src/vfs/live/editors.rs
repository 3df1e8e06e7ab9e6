//! Decides when a file of an object store is [published](crate::data::publish).
//!
//! Any close by one of a handle's [owners](crate::cache::handles::owners) publishes, because the kernel does not report which
//! close is the last. So does the release of the last handle that may write.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_common::escape::KeyPart;
use ozone_macros::boxed_async;

use super::attributes::Attributes;
use super::open::Opener;
use crate::cache::attr::AttrReply;
use crate::cache::handles::owners::{Closer, Owners};
use crate::cache::handles::{FileHandle, HandleTable};
use crate::cache::inode::Inode;
use crate::cache::inode::draft::Edit;
use crate::data::publish::{Publisher, check_publishable};
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::host::processes;
use crate::kernel::NodeMask;
use crate::session::requests::Requests;
use crate::vfs::arguments::Changes;
use crate::wire::InodeRef;

/// Follows the handles that may change objects.
pub(crate) struct Editors {
    mask: NodeMask,
    handles: Arc<HandleTable>,
    requests: Arc<Requests>,
    publisher: Arc<Publisher>,
    opener: Arc<Opener>,
    attributes: Arc<Attributes>,
}

#[boxed_async]
impl Editors {
    pub(crate) fn new(
        mask: NodeMask,
        handles: &Arc<HandleTable>,
        requests: &Arc<Requests>,
        publisher: &Arc<Publisher>,
        opener: &Arc<Opener>,
        attributes: &Arc<Attributes>,
    ) -> Self {
        Self {
            mask,
            handles: handles.clone(),
            requests: requests.clone(),
            publisher: publisher.clone(),
            opener: opener.clone(),
            attributes: attributes.clone(),
        }
    }

    /// Follows each open. Even a read-only handle has to publish the file that it `has_created`.
    pub(super) async fn opened(
        &self,
        caller: &Caller,
        handle: u64,
        has_created: bool,
    ) -> Result<()> {
        let file = self.handles.file(handle)?;
        let inode = &file.inode;
        if inode.is_in_object_store() && (file.writable || has_created) {
            self.publisher.forget_lost(inode).await;
            let owners = file.owners.get_or_init(|| Arc::new(Owners::new(handle)));
            owners.add(caller.pid, None);
            inode.data().editors.lock().push(owners.clone());
            // A create that has found another client's file may have left it as it was.
            if has_created && inode.attr().size == 0 {
                return self.publisher.end_edit(
                    self.publisher.begin_edit(inode, Edit::Created).await,
                    inode,
                    Edit::Created,
                    Ok(()),
                );
            }
        }
        Ok(())
    }

    /// Fails with EPERM for the content of a directory's marker, and while the object has a linked copy with a name.
    ///
    /// `link` makes a copy, which a write would silently miss. A program that claims a name with `link` and then removes
    /// the old one has no copy left, and may write.
    async fn check_editable(&self, caller: &Caller, inode: &Inode) -> Result<()> {
        if KeyPart::of_entry(&inode.reference().name) == KeyPart::MARKER {
            return Err(Errno::EPERM.into());
        }
        let removed = &inode.data().removed_copy;
        let copies = inode.with_row(|row| match row.linked_copies.last() {
            Some(last) if *last != removed.load(Ordering::Relaxed) => row.linked_copies.clone(),
            _ => Vec::new(),
        });
        for &id in &copies {
            let copy = InodeRef {
                dir: Some(inode.parent()),
                name: Bytes::new(),
                object_id: id,
            };
            let found = self.requests.drain_and_call(caller, |ns| {
                let copy = copy.clone();
                async move { ns.get_attr(copy).await }
            });
            let has_name = match found.await {
                Ok(found) => found
                    .row
                    .is_some_and(|row| row.nlink > 0 && row.noncurrent_key().is_none()),
                Err(error) if error.is(Errno::ESTALE) => false,
                Err(error) => return Err(error),
            };
            if has_name {
                tracing::warn!(
                    name = ?inode.reference().name,
                    "a link in an object store is a copy, which a write would miss: remove the other name, or use a filesystem bucket"
                );
                return Err(Errno::EPERM.into());
            }
        }
        if let Some(last) = copies.last() {
            removed.store(*last, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Runs a change of the content through `handle`.
    pub(super) async fn edit<T, F: Future<Output = Result<T>>>(
        &self,
        (caller, lock_owner): (&Caller, Option<u64>),
        handle: u64,
        edit: Edit<'_>,
        change: impl FnOnce() -> F,
    ) -> Result<T> {
        let file = self.handles.file(handle)?;
        if file.inode.is_in_object_store() {
            self.check_editable(caller, &file.inode).await?;
        }
        if file
            .owners
            .get()
            .is_some_and(|owners| owners.add(caller.pid, lock_owner))
        {
            self.handles.update_record(handle);
        }
        file.inode.note_edit(file.user.get());
        let editing = self.publisher.begin_edit(&file.inode, edit).await;
        let outcome = match check_publishable(&file.inode, Some(&file)) {
            Ok(()) => change().await,
            Err(error) => Err(error),
        };
        self.publisher.end_edit(editing, &file.inode, edit, outcome)
    }

    /// Changes the size of an object. Publishes that at once unless a handle will.
    pub(super) async fn truncate(
        &self,
        caller: &Caller,
        inode: &Arc<Inode>,
        file: Option<&FileHandle>,
        changes: Changes,
    ) -> Result<AttrReply> {
        self.check_editable(caller, inode).await?;
        if changes.size != Some(0) {
            check_publishable(inode, file)?;
        }
        let editing = self.publisher.begin_edit(inode, Edit::Other).await;
        let editors = inode.data().editors.lock().clone();
        // The kernel truncates for O_TRUNC without naming the handle.
        for owners in &editors {
            owners.add(caller.pid, None);
        }
        // A draft that no session has open counts as abandoned.
        let own = if editors.is_empty() {
            Some(self.opener.open(caller, inode.id, libc::O_WRONLY).await?)
        } else {
            None
        };
        let edit = if changes.size == Some(0) {
            Edit::Emptied
        } else {
            Edit::Other
        };
        let outcome = self
            .attributes
            .set_attr(caller, inode.id, file, changes)
            .await;
        if outcome.is_ok()
            && matches!(edit, Edit::Emptied)
            && let Some(owners) = file.and_then(|it| it.owners.get())
        {
            self.handles.set_lost(owners, false);
        }
        let outcome = self.publisher.end_edit(editing, inode, edit, outcome);
        let Some(own) = own else { return outcome };
        let published = self.publisher.finish(inode).await;
        self.opener
            .release(own.handle)
            .await
            .and(published)
            .and(outcome)
    }

    /// Follows close(2) of one descriptor. Returns whether that publishes the file, or `None` if it is no object.
    pub(super) async fn closes(
        &self,
        caller: &Caller,
        file: &FileHandle,
        lock_owner: u64,
    ) -> Option<bool> {
        let (closer, inode) = (
            file.owners.get()?.close(caller.pid, lock_owner).await,
            &file.inode,
        );
        let Some(is_new) = inode.data().draft.lock().as_ref().map(|draft| draft.is_new) else {
            return Some(true);
        };
        let is_empty = inode.attr().size == 0;
        Some(match closer {
            // A shell's `>` duplicates the descriptor and closes the first, before the command writes.
            Closer::Owner => {
                !is_empty || !processes::can_write(caller.pid, self.mask.toggle(inode.id)).await
            }
            // `touch` never writes, and close(2) does not wait for the release.
            Closer::Unknown => is_empty && is_new,
            Closer::Other => false,
        })
    }

    /// Releases a handle of any file. The result is that of the publication.
    pub(super) async fn release(&self, handle: u64) -> Result<()> {
        let (file, mut published) = (self.handles.file(handle)?, Ok(()));
        if let Some(owners) = file.owners.get() {
            file.inode
                .data()
                .editors
                .lock()
                .retain(|other| !Arc::ptr_eq(other, owners));
            published = self.publisher.finish(&file.inode).await;
        }
        self.opener.release(handle).await.and(published)
    }
}
