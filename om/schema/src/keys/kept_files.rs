//! The keys of the deleted and replaced files that buckets keep.

use ozone_kv::{CodecError, EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::DirRef;

use super::binary::{FileId, NewestFirst, SortedName};
use super::part::{Part, binary_keys, select};

binary_keys! {
    /// A removed name, under its path at that time. The last two fields are its [`KeptOrder`].
    struct KeptFileKey tag(&2950u64.to_be_bytes()) { bucket: BucketId, path: SortedName, index: NewestFirst, sequence: NewestFirst }

    /// The place of such a name among those of `scope`: a bucket's root, or a directory with a quota.
    struct KeptAgeKey tag(&2951u64.to_be_bytes()) { scope: FileId, index: u64, rank: u64 }

    /// Such a name of the inode `file`.
    struct KeptInodeKey tag(&2952u64.to_be_bytes()) { file: FileId, sequence: u64 }

    /// A scope, as in a [`KeptAgeKey`].
    struct KeptUsageKey tag(b"#KEPTUSAGE/") { scope: FileId }

    /// A bucket that has lost such names.
    struct KeptLossKey tag(b"#KEPTLOSS/") { bucket: BucketId }
}

/// Orders the removals in a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeptOrder {
    /// The log index of the deletion. All names of a recursive deletion have the same.
    pub index: u64,
    /// No other kept name of the bucket has this number.
    pub sequence: u64,
}

impl KeptFileKey {
    /// One removal of `path` in the bucket of `dir`.
    pub fn of(dir: &DirRef, path: &[u8], order: KeptOrder) -> Self {
        let (index, sequence) = (NewestFirst(order.index), NewestFirst(order.sequence));
        Self::new(dir.bucket(), SortedName(path.to_vec()), index, sequence)
    }

    /// Returns the place of the removal in its bucket.
    pub const fn order(&self) -> KeptOrder {
        KeptOrder {
            index: self.index.0,
            sequence: self.sequence.0,
        }
    }

    /// Selects the removals of the paths that begin with `prefix`.
    pub fn with_prefix(dir: &DirRef, prefix: &[u8]) -> Keys<Self> {
        select((dir.bucket(), prefix.to_vec()))
    }

    /// Selects the removals of one path, the newest first.
    pub fn of_path(dir: &DirRef, path: &[u8]) -> Keys<Self> {
        Self::with_prefix(dir, &[path, &[0]].concat())
    }
}

impl KeptAgeKey {
    /// Selects the names of a scope, the oldest first.
    pub fn in_scope(scope: FileId) -> Keys<Self> {
        select(scope)
    }
}

impl KeptInodeKey {
    /// Selects the names of an inode.
    pub fn of_file(file: FileId) -> Keys<Self> {
        select(file)
    }
}

impl KeptUsageKey {
    /// The scope with the id `directory` in `bucket`.
    pub const fn of(bucket: BucketId, directory: u64) -> Self {
        Self::new(FileId::new(bucket, ObjectId(directory)))
    }
}
