//! The paths of inodes, as far as a user may know them.
//!
//! A call on a file proves nothing about its cached name: another user may have renamed or linked it into a private
//! directory.

use nix::libc::{R_OK, X_OK};
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::host::caller::Caller;
use crate::vfs::Vfs;
use crate::vfs::live::create::may_access;
use crate::vfs::resource::ANY_NAME;
use crate::wire::GuardedCall;

#[boxed_async]
impl Vfs {
    /// Returns the path in the mount of an inode that `user` has used. The inode number replaces the rest from the first
    /// name that is hidden from her. Without a user, no name is hidden.
    pub(crate) async fn visible_path(
        &self,
        ino: u64,
        user: Option<&Caller>,
        groups: &[u32],
    ) -> String {
        let root = self.nodes().root;
        let below_root = self.inodes.ancestors(ino).take_while(|it| it.id != root);
        let chain = Vec::from_iter(below_root);
        if chain.is_empty() {
            return if ino == root {
                "/".to_owned()
            } else {
                format!("#{ino}")
            };
        }
        let (mut path, mut above) = (String::new(), root);
        for inode in chain.iter().rev() {
            let place = inode.reference();
            // No file leaves its bucket, so the names of volumes and buckets are those that the user has used.
            if let Some(dir) = place.dir.filter(|it| it.bucket_id != 0) {
                let is_connected = dir.parent_id == above;
                if let Some(user) = user
                    && !(is_connected && self.may_see(user, groups, above, inode).await)
                {
                    return format!("{path}/#{ino}");
                }
                if !is_connected {
                    path = format!("#{}", dir.parent_id);
                }
            }
            path = format!("{path}/{}", String::from_utf8_lossy(&place.name));
            above = inode.id;
        }
        path
    }

    /// Whether `user` may list `dir`, or may search it and `entry` is her own directory.
    async fn may_see(&self, user: &Caller, groups: &[u32], dir: u64, entry: &Inode) -> bool {
        let is_own = entry.is_directory() && entry.with_row(|row| row.uid) == user.uid;
        let wanted = if is_own { X_OK } else { R_OK | X_OK };
        if self.asks_om() {
            return self.authorize(user, dir, wanted, ANY_NAME).await.is_ok();
        }
        let passes_kernel = self.inodes.peek(dir).is_some_and(|dir| {
            dir.with_row(|row| may_access(row, user, groups, wanted.cast_unsigned()))
        });
        passes_kernel
            && (is_own
                || self
                    .confirm(user, GuardedCall::List, dir, None)
                    .await
                    .is_ok())
    }
}
