//! File handles (`open_by_handle_at`, NFS export). A handle holds a node id. If the kernel does not cache that inode,
//! it looks up `.` in it, whatever its kind, and `..` to connect a directory to the tree.

use nix::errno::Errno;

use crate::cache::attr::AttrReply;
use crate::errno::Result;
use crate::vfs::live::lookup::Lookups;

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

    /// Like [`Self::lookup_self`], for the current parent of a directory.
    pub(crate) async fn lookup_parent(&self, ino: u64) -> Result<AttrReply> {
        self.queue.drain().await?;
        let dir = self.sessions.namespace().locate(ino).await?.dir;
        self.lookup_self(dir.ok_or(Errno::EPROTO)?.parent_id).await
    }
}
