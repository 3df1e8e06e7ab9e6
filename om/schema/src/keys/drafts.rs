//! The keys of drafts.

use ozone_kv::{CodecError, EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::DirRef;

use super::binary::SortedName;
use super::part::{Part, binary_keys, select};

binary_keys! {
    /// A name that only mounts see in an object store.
    struct DraftKey tag(&10u64.to_be_bytes()) { bucket: BucketId, name: Vec<u8> }

    /// An abandoned draft of the key `name`.
    struct KeptDraftKey tag(b"#KEPTDRAFT/") { bucket: BucketId, name: SortedName, object: ObjectId }
}

impl DraftKey {
    /// The key or prefix `name` in the bucket of `dir`.
    pub fn of(dir: &DirRef, name: &[u8]) -> Self {
        Self::new(dir.bucket(), name.to_vec())
    }
}

impl KeptDraftKey {
    /// The draft `object` of the key `name` in the bucket of `dir`.
    pub fn of(dir: &DirRef, name: &[u8], object: ObjectId) -> Self {
        Self::new(dir.bucket(), SortedName(name.to_vec()), object)
    }

    /// Selects the drafts of the keys that begin with `prefix`.
    pub fn with_prefix(dir: &DirRef, prefix: &[u8]) -> Keys<Self> {
        select((dir.bucket(), prefix.to_vec()))
    }

    /// Selects the drafts of one key.
    pub fn of_key(dir: &DirRef, name: &[u8]) -> Keys<Self> {
        Self::with_prefix(dir, &[name, &[0]].concat())
    }
}
