//! Finds live inodes by their numbers, for [file handles](crate::vfs::export).

use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::errno::Result;
use crate::vfs::live::lookup::Lookups;

#[boxed_async]
impl Lookups {
    /// Resolves an inode number, which need not be cached, and counts one lookup. Fails with ESTALE if the inode has no
    /// name.
    pub(crate) async fn lookup_self(&self, ino: u64) -> Result<AttrReply> {
        self.queue.drain().await?;
        let issued = self.inodes.request_epoch();
        let location = self.sessions.namespace().locate(ino).await?;
        // Unlike Locate, this request names the bucket: it recalls a directory delegation, and its reply can be cached.
        let found = self.sessions.namespace().get_attr(location).await?;
        let inode = self.inodes.insert(found, issued)?;
        Ok(self.entries.attr_reply(&inode))
    }

    /// Returns the number of the inode's current directory.
    pub(crate) async fn parent_of(&self, ino: u64) -> Result<u64> {
        self.queue.drain().await?;
        let dir = self.sessions.namespace().locate(ino).await?.dir;
        Ok(dir.ok_or(Errno::EPROTO)?.parent_id)
    }
}
