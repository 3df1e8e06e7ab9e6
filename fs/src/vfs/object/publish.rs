//! Publishing a draft, which replaces the object atomically.
//!
//! Any close by one of a handle's [owners](crate::objects::owners) publishes, because the kernel does not report which
//! close is the last. So do fsync and the release of the last write handle.

use std::sync::Arc;

use nix::errno::Errno;

use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::host::processes;
use crate::objects::FileHandle;
use crate::objects::node::{Content, Edit, Node};
use crate::objects::owners::Closer;
use crate::vfs::object::ObjectTree;
use crate::wire::{Extent, SetAttrRequest};

impl ObjectTree {
    pub(super) async fn object_flush(
        &self,
        caller: &Caller,
        file: &FileHandle,
        lock_owner: u64,
    ) -> Result<()> {
        let (node, Some(writer)) = (&file.node, &file.writer) else {
            return Ok(());
        };
        // Any child closes inherited descriptors at its exec, and must not wait for a stuck file.
        let is_owner = match writer.owners.close(caller.pid, lock_owner).await {
            Closer::Owner => true,
            Closer::Unknown if node.attr().size == 0 && node.object().is_none() => false,
            Closer::Unknown | Closer::Other => return Ok(()),
        };
        let mut content = node.lock().await;
        let is_empty = content
            .edit
            .as_ref()
            .is_some_and(|edit| edit.draft.size() == 0);
        let publishes = match is_owner {
            // A shell's `>` duplicates the descriptor and closes the first, before the command writes.
            true => {
                !is_empty || !processes::can_write(caller.pid, self.mask.toggle(node.ino)).await
            }
            // `touch` never writes, and close(2) does not wait for the release.
            false => is_empty && node.object().is_none(),
        };
        if publishes {
            writer.check()?;
            self.publish(node, &mut content).await?;
        }
        Ok(())
    }

    pub(super) async fn object_fsync(&self, file: &FileHandle) -> Result<()> {
        let mut content = file.node.lock().await;
        file.check_no_loss()?;
        self.publish(&file.node, &mut content).await?;
        self.keep_content(&file.caller, &file.node, &mut content)
            .await;
        Ok(())
    }

    pub(super) async fn object_release(&self, handle: u64) -> Result<()> {
        let file = self.objects.file(handle).map_err(|_| Errno::EBADF)?;
        let node = &file.node;
        let mut content = node.lock().await;
        if let Some(writer) = &file.writer {
            content.writers.retain(|other| !Arc::ptr_eq(other, writer));
            let mut outcome = writer.check();
            if content.writers.is_empty() {
                outcome = outcome.and(self.publish(node, &mut content).await);
            }
            if let Err(error) = outcome {
                tracing::warn!(key = node.location().path, %error, "cannot publish the object: written data is lost");
                self.losses.record();
            }
        }
        content.handles -= 1;
        if content.handles == 0 {
            // Only an unlinked file still has a draft. The table may still list that of an evicted session.
            content.edit = None;
            self.objects.nodes.end_draft(node);
            self.unpin(&mut content).await;
        }
        // Last, so that an unlink or a rename waits for the publication.
        self.objects.close(handle);
        Ok(())
    }

    /// Sends the draft to the datanodes, if the file has one and a name, and returns its extents.
    pub(super) async fn store(&self, node: &Node, content: &mut Content) -> Result<Vec<Extent>> {
        let mut stored = Ok(Vec::new());
        if !node.transfer.is_unlinked()
            && let Some(edit) = &mut content.edit
        {
            edit.draft.upload().rename(&node.location().path);
            let store = Box::pin(edit.draft.store());
            stored = node.transfer.run(edit.caller.uid, store).await;
        }
        content.catch_up(&node.transfer).await;
        stored.map_err(|error| self.lose(node, content, error.into()))
    }

    /// Makes the draft, if the file has one and a name, the object of its key.
    pub(super) async fn publish(&self, node: &Arc<Node>, content: &mut Content) -> Result<()> {
        let extents = self.store(node, content).await?;
        let Some(mut edit) = content.edit.take_if(|_| !node.transfer.is_unlinked()) else {
            return Ok(());
        };
        let put = Box::pin(self.put(node, &mut edit, extents)).await;
        let id = put.map_err(|error| self.lose(node, content, error))?;
        self.objects.nodes.set_object(node, id);
        let (caller, attributes) = (edit.caller, std::mem::take(&mut edit.attributes));
        let outcome = Box::pin(self.set_unlocked_attributes(&caller, node, attributes)).await;
        self.objects.nodes.end_draft(node);
        self.unpin(content).await;
        if content.handles > content.writers.len()
            || content.writers.iter().any(|it| it.needs_content)
        {
            self.keep_content(&caller, node, content).await;
        }
        outcome
    }

    /// Returns the id of the new object.
    async fn put(&self, node: &Node, edit: &mut Edit, extents: Vec<Extent>) -> Result<u64> {
        edit.session.check()?;
        let location = node.location();
        // The rename of a directory may have passed the transfer.
        edit.draft.upload().rename(&location.path);
        if let Some(id) = edit.draft.put(&edit.key, extents).await? {
            return Ok(id);
        }
        let found = self
            .sessions
            .namespace()
            .lookup(location.bucket.root, location.path.as_bytes())
            .await;
        // The content is stored, so only further use of the open file may fail.
        let row = found
            .ok()
            .and_then(|found| found.row)
            .filter(|row| row.size == edit.draft.size());
        Ok(row.map_or(0, |row| row.object_id))
    }

    /// Sets the attributes of an object that a default retention may have locked before the program could set them.
    pub(super) async fn set_unlocked_attributes(
        &self,
        caller: &Caller,
        node: &Node,
        mut request: SetAttrRequest,
    ) -> Result<()> {
        while request != SetAttrRequest::default() {
            match self.send_set_attr(caller, node, request.clone()).await {
                // A lock covers the modification time.
                Err(error) if error.is(Errno::EPERM) && request.mtime_ns.is_some() => {
                    request.mtime_ns = None
                }
                outcome => return outcome,
            }
        }
        Ok(())
    }

    /// Drops the draft after `error`, which all present write handles return from now on.
    pub(super) fn lose(&self, node: &Node, content: &mut Content, error: FsError) -> FsError {
        content.lose(&error);
        self.objects.nodes.end_draft(node);
        error
    }
}
