//! The keys of the directories that the entries of a journal have been in.

use ozone_kv::{CodecError, EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::journal::JournalPosition;
use ozone_proto::namespace::DirRef;

use super::binary::SortedName;
use super::part::{Part, binary_keys, select};

binary_keys! {
    /// A name that has had one directory, or none, up to the entry at `until`.
    struct FormerDirectoryKey tag(&2940u64.to_be_bytes()) { bucket: BucketId, parent: ObjectId, name: SortedName, until: JournalPosition }

    /// The same, in the order of the journal.
    struct FormerDirectoryOrderKey tag(&2941u64.to_be_bytes()) { bucket: BucketId, until: JournalPosition, parent: ObjectId, name: Vec<u8> }
}

impl FormerDirectoryKey {
    /// The name `name` of `dir`, up to the entry at `until`.
    pub fn of(dir: &DirRef, name: &[u8], until: JournalPosition) -> Self {
        Self::new(dir.bucket(), dir.parent(), SortedName(name.to_vec()), until)
    }

    /// Selects all rows of this name.
    pub fn of_name(&self) -> Keys<Self> {
        select((self.bucket, (self.parent, self.name.clone())))
    }

    /// Selects this row, and the later ones of its name.
    pub fn onwards(mut self) -> Keys<Self> {
        let JournalPosition { index, ordinal } = self.until;
        (self.until.index, self.until.ordinal) = match ordinal {
            0 => (index.saturating_sub(1), u32::MAX),
            _ => (index, ordinal - 1),
        };
        self.of_name().after(&self)
    }
}

impl FormerDirectoryOrderKey {
    /// Selects the rows of a bucket from `until` on.
    pub fn since(bucket: BucketId, until: JournalPosition) -> Keys<Self> {
        select(bucket).after(&Self::new(bucket, until, ObjectId(0), Vec::new()))
    }

    /// Returns the key of the directory's rights.
    pub fn by_name(&self) -> FormerDirectoryKey {
        let name = SortedName(self.name.clone());
        FormerDirectoryKey::new(self.bucket, self.parent, name, self.until)
    }
}
