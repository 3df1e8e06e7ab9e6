//! The parts of an inode that a restore compares and brings back.

use ozone_proto::namespace::{BucketRow, InodeRow, XAttr};
use ozone_proto::restore::RestoreJob;

use crate::access::controls::Controls;
use crate::access::privileged_attributes::drop_privileges;
use crate::state::{mirror, namespace};

/// Whether two inodes other than directories have the same content. A copy keeps all of these fields.
pub(super) fn is_same_content(a: &InodeRow, b: &InodeRow) -> bool {
    let content = |row: &InodeRow| (row.kind, row.first_id(), row.data_version, row.size);
    // One command can write two copies.
    content(a) == content(b) && (a.object_id == b.object_id || a.mtime_ns == b.mtime_ns)
}

/// Removes the rights that the job's caller could not grant today.
pub(super) fn restrict(row: &mut InodeRow, job: &RestoreJob, bucket: &BucketRow) {
    Controls::of(bucket).drop_blocked(row);
    if job.is_ordinary && !namespace::is_dir(row) {
        drop_privileges(row);
    }
}

/// Returns `live` with the attributes of `wanted`. The rights of the root are those of the bucket. They stay,
/// unless they have come with a partial round of a mirror.
pub(super) fn merged(live: &InodeRow, wanted: &InodeRow, bucket: &BucketRow) -> InodeRow {
    let (mut live, wanted) = (live.clone(), wanted.clone());
    live.mtime_ns = wanted.mtime_ns;
    live.set_closed(wanted.is_closed());
    if live.object_id == bucket.id().0 && mirror::is_between_rounds(bucket) {
        let is_plain = |it: &XAttr| it.name.starts_with(b"user.");
        let plain: Vec<_> = wanted.xattrs.into_iter().filter(is_plain).collect();
        if !live.xattrs.iter().filter(|it| is_plain(it)).eq(&plain) {
            live.xattrs.retain(|it| !is_plain(it));
            live.xattrs.extend(plain);
        }
        return live;
    }
    InodeRow {
        mode: wanted.mode,
        uid: wanted.uid,
        gid: wanted.gid,
        owner: wanted.owner,
        atime_ns: wanted.atime_ns,
        xattrs: wanted.xattrs,
        acls: wanted.acls,
        follows_parent: wanted.follows_parent,
        implied: wanted.implied,
        kept: wanted.kept,
        tags: wanted.tags,
        metadata: wanted.metadata,
        etag_data_version: wanted.etag_data_version,
        etag_size: wanted.etag_size,
        uploaded: wanted.uploaded,
        checksum: wanted.checksum,
        ..live
    }
}

/// Returns the row of a copy of `source`, without content. Its `data_version` stays, and with it the ETag.
pub(super) fn of_copy(source: &InodeRow, object_id: u64) -> InodeRow {
    let is_dir = namespace::is_dir(source);
    InodeRow {
        object_id,
        first_object_id: if is_dir { 0 } else { source.first_id() },
        nlink: if is_dir { 2 } else { 1 },
        extents: Vec::new(),
        extents_in_table: false,
        allocated: 0,
        content_stamp: None,
        attribute_stamp: None,
        object_version: None,
        hsync_client: 0,
        ..source.clone()
    }
}
