//! Collects the targets of a request for the session check, snapshot routing and recalls.

pub(crate) mod buckets;
pub(crate) mod footprint;
pub(crate) mod recorder;
pub(crate) mod unsent;
pub(crate) mod write_leases;

use ozone_proto::namespace::{DirRef, InodeRef, ReadDirRequest};
use ozone_proto::om::ListBucketsRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::version::{self, VersionId};

use crate::ops;
use crate::state::namespace::{self, Level};
use crate::state::target::Target;

/// The sessions, snapshot and buckets that a request names.
#[derive(Default)]
pub(crate) struct RequestTargets {
    /// Session ids. May contain 0 and duplicates.
    pub(crate) sessions: Vec<u64>,
    /// A directory in a snapshot.
    pub(crate) snapshot: Option<DirRef>,
    /// Bucket ids. May contain duplicates.
    pub(crate) buckets: Vec<u64>,
    /// Buckets that must be looked up.
    pub(crate) by_name: Vec<ByName>,
    /// A key is the address of a version whose id only an import can give.
    pub(crate) has_foreign_id: bool,
}

/// Buckets that must be looked up by their names.
pub(crate) enum ByName {
    /// A name in a volume that is known by its id.
    Child(DirRef, Vec<u8>),
    /// Volume and bucket.
    Bucket(String, String),
    /// One page of the buckets of a volume.
    Page(ReadDirRequest),
    /// The same, requested through the object interface.
    List(ListBucketsRequest),
}

impl RequestTargets {
    pub(crate) fn of(body: &Body) -> Self {
        let mut found = Self::default();
        ops::targets(body, &mut |target| found.add(target));
        found
    }

    fn add(&mut self, target: Target<'_>) {
        match target {
            Target::Session(session) => self.session(session),
            Target::Bucket(volume, bucket) => self.bucket(volume, bucket),
            Target::Key(volume, bucket, key) => {
                self.has_foreign_id |= matches!(version::split(key).1, Some(VersionId::Foreign(_)));
                self.bucket(volume, bucket);
            }
            Target::BucketList(list) => self.by_name.push(ByName::List(list.clone())),
            Target::Entry(dir, name) => self.child(dir, name),
            Target::EntryInBucket(dir, _) => self.dir(dir),
            Target::Listing(page) => {
                self.dir(page.dir.as_ref());
                self.in_volume(page.dir.as_ref(), |_| ByName::Page(page.clone()));
            }
            Target::Inode(inode) => self.inode(inode),
            Target::Blocks(dir) => self.note_snapshot(dir),
            Target::Volume(_)
            | Target::BucketMetadata(..)
            | Target::Upload(..)
            | Target::Secret(_)
            | Target::Identity(..)
            | Target::ObjectId(_) => {}
        }
    }

    /// Skips consecutive duplicates, because the parts of a batch mostly share one session.
    fn session(&mut self, session: u64) {
        push_new(&mut self.sessions, session);
    }

    fn note_snapshot(&mut self, dir: Option<&DirRef>) {
        let snapshot = dir.filter(|dir| dir.snapshot != 0);
        self.snapshot = snapshot.copied().or(self.snapshot);
    }

    fn dir(&mut self, dir: Option<&DirRef>) {
        self.note_snapshot(dir);
        if let Some(Level::Bucket { bucket, .. }) = dir.map(namespace::level) {
            push_new(&mut self.buckets, bucket.0);
        }
    }

    fn inode(&mut self, inode: Option<&InodeRef>) {
        let Some(inode) = inode else { return };
        self.dir(inode.dir.as_ref());
        if let Some(Level::Volume(_)) = inode.dir.as_ref().map(namespace::level) {
            push_new(&mut self.buckets, inode.object_id);
        }
    }

    /// Adds an entry of a directory. In a volume's directory, the entry is a bucket.
    fn child(&mut self, dir: Option<&DirRef>, name: &[u8]) {
        self.dir(dir);
        self.in_volume(dir, |dir| ByName::Child(*dir, name.to_vec()));
    }

    fn in_volume(&mut self, dir: Option<&DirRef>, name: impl FnOnce(&DirRef) -> ByName) {
        let dir = dir.filter(|dir| matches!(namespace::level(dir), Level::Volume(_)));
        self.by_name.extend(dir.map(name));
    }

    fn bucket(&mut self, volume: &str, bucket: &str) {
        if matches!(self.by_name.last(), Some(ByName::Bucket(v, b)) if v == volume && b == bucket) {
            return;
        }
        let (volume, bucket) = (volume.to_owned(), bucket.to_owned());
        self.by_name.push(ByName::Bucket(volume, bucket));
    }
}

fn push_new(ids: &mut Vec<u64>, id: u64) {
    if ids.last() != Some(&id) {
        ids.push(id);
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::batch_part::Change as Part;
    use ozone_proto::namespace::*;

    use super::*;

    const VOLUME: DirRef = DirRef {
        volume_id: 2,
        bucket_id: 0,
        parent_id: 2,
        snapshot: 0,
    };

    fn dir(bucket: u64) -> Option<DirRef> {
        Some(DirRef {
            volume_id: 2,
            bucket_id: bucket,
            parent_id: 9,
            snapshot: 0,
        })
    }

    fn ids(body: &Body) -> Vec<u64> {
        RequestTargets::of(body).buckets
    }

    fn named(body: &Body) -> usize {
        RequestTargets::of(body).by_name.len()
    }

    fn inode(dir: Option<DirRef>, object_id: u64) -> Option<InodeRef> {
        Some(InodeRef {
            dir,
            object_id,
            ..Default::default()
        })
    }

    #[test]
    fn a_request_touches_every_bucket_that_it_names_by_id() {
        let rename = Body::Rename(RenameRequest {
            from_dir: dir(5),
            to_dir: dir(3),
            ..Default::default()
        });
        assert_eq!(ids(&rename), [5, 3]);
        let get = |r#ref| {
            Body::GetAttr(GetAttrRequest {
                r#ref,
                ..Default::default()
            })
        };
        assert_eq!(ids(&get(inode(dir(5), 42))), [5]);
        let bucket = get(inode(Some(VOLUME), 7));
        assert_eq!(ids(&bucket), [7], "the bucket itself");
        assert!(ids(&get(inode(Some(DirRef::default()), 2))).is_empty());
        assert!(
            ids(&Body::StatFs(StatFsRequest {
                dir: dir(5),
                out_of_space: false
            }))
            .is_empty()
        );
        let part = |bucket| BatchPart {
            change: Some(Part::Commit(CommitRequest {
                r#ref: inode(dir(bucket), 42),
                ..Default::default()
            })),
            ..Default::default()
        };
        let parts = [5, 5, 6].map(part).to_vec();
        assert_eq!(
            ids(&Body::Batch(BatchRequest {
                parts,
                ..Default::default()
            })),
            [5, 6]
        );
    }

    #[test]
    fn only_names_are_looked_up() {
        let lookup = |dir| {
            Body::Lookup(LookupRequest {
                dir,
                ..Default::default()
            })
        };
        assert_eq!(named(&lookup(dir(5))), 0);
        assert_eq!(named(&lookup(Some(DirRef::default()))), 0);
        assert_eq!(named(&lookup(Some(VOLUME))), 1);
        assert_eq!(named(&Body::DeleteKeyRequest(Default::default())), 1);
        let mut copy = ozone_proto::om::CopyKeyRequest::default();
        assert_eq!(named(&Body::CopyKey(copy.clone())), 1);
        copy.source.bucket_name = "other".into();
        assert_eq!(named(&Body::CopyKey(copy)), 2);
        assert_eq!(named(&Body::KeepAlive(Default::default())), 0);
    }
}
