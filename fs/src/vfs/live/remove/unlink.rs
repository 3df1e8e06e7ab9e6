//! unlink and rmdir. A file that is open on any mount survives until its last close.

use std::sync::Arc;

use bytes::Bytes;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::row_cache::update_parent;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::arguments::check_not_reserved;
use crate::vfs::live::remove::Remover;
use crate::wire::UnlinkRequest;

#[boxed_async]
impl Remover {
    /// Removes a name: as rmdir(2) if `directory`, else as unlink(2).
    pub(crate) async fn remove(
        &self,
        caller: &Caller,
        parent: Arc<Inode>,
        name: &[u8],
        directory: bool,
    ) -> Result<()> {
        check_not_reserved(&parent, name)?;
        let request = UnlinkRequest {
            dir: Some(parent.children()),
            name: Bytes::copy_from_slice(name),
            object_id: 0,
            directory,
            holders: None,
            known_dir: None,
            finished_id: self.finished_at(&parent, name),
        };
        self.write_back.acquire_removed_entry(&parent, name).await;
        self.queue.wait_for_room().await;
        if self
            .write_back
            .queue_unlink(caller, &parent, &request)
            .await
        {
            return Ok(());
        }
        self.drain_without_loss().await?;
        let _removal = self.local_opens.begin_removal().await?;
        let change = self.own_changes.changing_name(&parent, name);
        let issued = parent.request_epoch();
        let pages = parent.names().lock().pages();
        let reply = self
            .requests
            .drain_and_call(caller, |ns| {
                let request = request.clone();
                async move { ns.unlink(request).await }
            })
            .await;
        change.record_outcome(&reply);
        let epoch = self.leases.next_epoch();
        match &reply {
            Ok(_) => parent.names().lock().remove(name, pages, epoch),
            // The unlink may have been applied although its reply was lost.
            Err(_) => parent.names().lock().invalidate(name, epoch),
        }
        let reply = update_parent(&parent, reply, issued, |reply| reply.parent.take())?;
        if directory && parent.children().is_object_store() {
            self.queue.end_delegation(reply.object_id);
        }
        change.record_files(&[reply.object_id]);
        self.inodes.record_unlink(reply.object_id, reply.nlink);
        Ok(())
    }
}
