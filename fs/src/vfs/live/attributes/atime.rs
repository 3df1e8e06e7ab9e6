//! Access times under `-o relatime`.
//!
//! The kernel leaves them to a FUSE filesystem, but sends no request for a read from its cache. So
//! opening for reading counts as the access.

use nix::libc;
use ozone_macros::boxed_async;

use crate::host::caller::Caller;
use crate::vfs::live::attributes::Attributes;
use crate::wire::SetAttrRequest;

const DAY_NS: i64 = 86_400 * 1_000_000_000;

#[boxed_async]
impl Attributes {
    /// Records an access with the `flags` of open(2), if the last one is not newer than the last change, or a day old.
    /// A failure does not fail the access.
    pub(crate) async fn record_access(&self, caller: &Caller, ino: u64, flags: i32) {
        let reads = flags & libc::O_ACCMODE != libc::O_WRONLY && flags & libc::O_NOATIME == 0;
        if !self.relatime || !reads {
            return;
        }
        let Ok(inode) = self.inodes.get(ino) else {
            return;
        };
        let attr = inode.attr();
        let yesterday = self.clock.wall_ns().cast_signed() - DAY_NS;
        if attr.atime_ns > attr.mtime_ns.max(attr.ctime_ns).max(yesterday) {
            return;
        }
        let request = SetAttrRequest {
            accessed: true,
            ..Default::default()
        };
        self.write_back.acquire_inode(&inode).await;
        if !self
            .write_back
            .queue_set_attr(caller, &inode, &request)
            .await
            && let Err(error) = self.apply(caller, &inode, request).await
        {
            tracing::debug!(ino, %error, "access time not updated");
        }
        self.invalidator.invalidate_attributes(&inode);
    }
}
