//! mkdir and rmdir in the `.snapshot` directory of a bucket, for both layouts.

use nix::errno::Errno;
use ozone_client::objects::NewSnapshot;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::Bucket;
use crate::session::callers::Callers;
use crate::wire::InodeKind;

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
