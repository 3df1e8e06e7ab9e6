//! mkdir and rmdir in the `.snapshot` directory of a bucket.

use nix::errno::Errno;
use ozone_client::objects::{BucketName, NewSnapshot};

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::session::callers::Callers;
use crate::wire::InodeKind;

/// The names of a bucket.
pub(super) struct Bucket {
    volume: String,
    name: String,
}

impl Bucket {
    /// Returns the bucket whose root is this live inode.
    pub(super) fn of(root: &Inode, inodes: &InodeTable) -> Result<Self> {
        let name = |inode: &Inode| String::from_utf8_lossy(&inode.reference().name).into_owned();
        Ok(Self {
            volume: name(&*inodes.get(root.children().volume_id)?),
            name: name(root),
        })
    }

    fn full_name(&self) -> BucketName<'_> {
        BucketName {
            volume: &self.volume,
            bucket: &self.name,
        }
    }
}

/// Takes a snapshot. The request has no session, so the OM recalls the delegations of this mount too.
pub(super) async fn create(
    callers: &Callers,
    caller: &Caller,
    bucket: &Bucket,
    name: &[u8],
    kind: InodeKind,
) -> Result<()> {
    if kind != InodeKind::Directory {
        return Err(Errno::EROFS.into());
    }
    let new = NewSnapshot {
        name: std::str::from_utf8(name).map_err(|_| Errno::EINVAL)?,
        ..Default::default()
    };
    let objects = callers.objects(caller).await;
    Box::pin(objects.create_snapshot(bucket.full_name(), new)).await?;
    Ok(())
}

pub(super) async fn delete(
    callers: &Callers,
    caller: &Caller,
    bucket: &Bucket,
    name: &[u8],
) -> Result<()> {
    let name = std::str::from_utf8(name).map_err(|_| Errno::ENOENT)?;
    let objects = callers.objects(caller).await;
    Ok(Box::pin(objects.delete_snapshot(bucket.full_name(), name)).await?)
}
