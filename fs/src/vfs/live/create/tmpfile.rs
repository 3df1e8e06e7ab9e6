//! `O_TMPFILE`: files that are created without a name, and may get one by linkat(2).

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::cache::handles::open::Opened;
use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::arguments::NewNode;
use crate::vfs::live::create::{Creator, request};
use crate::wire::CreateRequest;

#[boxed_async]
impl Creator {
    /// Creates and opens a file without a name in the bucket of `parent`; counts one lookup. EOPNOTSUPP outside of
    /// buckets.
    pub(crate) async fn create_tmpfile(
        &self,
        caller: &Caller,
        parent: Arc<Inode>,
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        if parent.children().bucket_id == 0 {
            return Err(Errno::EOPNOTSUPP.into());
        }
        let session = self.sessions.ensure_open().await?;
        let request = CreateRequest {
            unnamed: true,
            session: session.id(),
            ..request(caller, &parent, b"", node)?
        };
        let issued = parent.request_epoch();
        let _creating = session.begin_create();
        let created = self
            .requests
            .drain_and_call(caller, |ns| {
                let request = request.clone();
                async move { ns.create(request).await }
            })
            .await?;
        let delegated = created.inode.as_ref().is_some_and(|found| found.delegated);
        let inode = self
            .inodes
            .insert(created.inode.unwrap_or_default(), issued)?;
        if delegated {
            self.delegations.accept(&inode, issued);
        }
        self.inodes.record_unlink(inode.id, 0);
        let opened = self.handles.opened_new(&session, &inode, flags);
        let mut attrs = self.entries.attr_reply(&inode);
        // The kernel subtracts one link from this reply.
        attrs.attr.nlink = 1;
        attrs.valid = Duration::ZERO;
        Ok((attrs, opened))
    }

    /// Commits a file that is about to get its first name, or whose link is a copy, so that the name never shows partial content.
    pub(super) async fn commit_before_link(&self, inode: &Inode) -> Result<()> {
        if !inode.is_unlinked() && !inode.is_in_object_store() {
            return Ok(());
        }
        let reported = AtomicU64::new(inode.failures_reported());
        self.flusher.write_out(inode).await;
        inode.unreported_failure(&reported).map_or(Ok(()), Err)
    }
}
