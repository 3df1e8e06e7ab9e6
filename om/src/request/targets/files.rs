//! Resolves the targets of a request to the files whose row delegations must be recalled.

use bytes::Bytes;
use ozone_proto::om::om_request::Body;
use ozone_proto::version;

use crate::access::rights::{Access, Right};
use crate::leader::leases::{AccessGuard, DirectoryId, Files};
use crate::ops::operation::Operation;
use crate::state::target::Target;

/// Reads no rows, and so may return more files than the request uses.
pub(crate) fn of(body: &Body, guard: &AccessGuard<'_>) -> Vec<Files> {
    let (mut files, mut lists_keys) = (Vec::new(), false);
    let buckets = || guard.buckets().iter().copied();
    body.targets(&mut |target| match target {
        Target::Inode(Some(inode)) => files.push(Files::Id(inode.object_id)),
        Target::Entry(Some(dir), name) | Target::EntryInBucket(Some(dir), name) => {
            files.push(Files::Entry(DirectoryId::of(dir), name.clone()));
        }
        Target::Listing(page) => {
            files.extend(page.dir.as_ref().map(DirectoryId::of).map(Files::Inside))
        }
        Target::Key(..) if body.access() == Access::Right(Right::List) => lists_keys = true,
        Target::Key(_, _, key) => {
            let name = version::split(key)
                .0
                .rsplit('/')
                .find(|name| !name.is_empty());
            let name = Bytes::copy_from_slice(name.unwrap_or_default().as_bytes());
            files.extend(buckets().map(|bucket| Files::Named(bucket, name.clone())));
        }
        _ => {}
    });
    let whole = buckets().filter(|bucket| lists_keys || guard.covers_all(*bucket));
    files.extend(whole.map(DirectoryId::all).map(Files::Inside));
    files
}
