//! The keys of the journals of buckets.

use ozone_kv::{CodecError, EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::journal::JournalPosition;

use super::binary::SortedName;
use super::part::{Part, binary_keys, select};

binary_keys! {
    /// An entry of a bucket's journal. The change log, which shares the column family, has no bucket 0.
    struct BucketJournalKey tag(&[0; 8]) { bucket: BucketId, position: JournalPosition }

    /// A bucket that has had a journal.
    struct JournalHeadKey tag(b"#BUCKETJOURNAL/") { bucket: BucketId }

    /// A journal's position in the queue of trimming.
    struct JournalDueKey tag(b"#BUCKETJOURNALDUE/") { due_ms: u64, bucket: BucketId }

    /// A name that the command `index` has removed from a deleted directory.
    struct PurgedNameKey tag(&2980u64.to_be_bytes()) { bucket: BucketId, directory: ObjectId, name: SortedName, index: u64 }

    /// The same name, in the order of the commands.
    struct PurgedNameOrderKey tag(&2981u64.to_be_bytes()) { bucket: BucketId, index: u64, directory: ObjectId, name: Vec<u8> }
}

impl PurgedNameOrderKey {
    /// Selects the names of a bucket from the command `index` on. No name is empty.
    pub fn since(bucket: BucketId, index: u64) -> Keys<Self> {
        select(bucket).after(&Self::new(bucket, index, ObjectId(0), Vec::new()))
    }

    /// Returns the key of the name's row.
    pub fn by_name(&self) -> PurgedNameKey {
        let name = SortedName(self.name.clone());
        PurgedNameKey::new(self.bucket, self.directory, name, self.index)
    }
}

impl PurgedNameKey {
    /// Selects the later keys of the same directory.
    pub fn rest_of_directory(&self) -> Keys<Self> {
        select((self.bucket, self.directory)).after(self)
    }
}

impl Part for JournalPosition {
    fn write(&self, out: &mut Vec<u8>) {
        (self.index, self.ordinal.to_be_bytes()).write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (index, ordinal) = <(u64, [u8; 4])>::read(bytes)?;
        let ordinal = u32::from_be_bytes(ordinal);
        Some(Self { index, ordinal })
    }
}

impl BucketJournalKey {
    /// Selects the entries of a bucket that follow `position`.
    pub fn after(bucket: BucketId, position: JournalPosition) -> Keys<Self> {
        select(bucket).after(&Self::new(bucket, position))
    }
}
