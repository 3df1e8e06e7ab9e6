//! The ids of volumes, buckets and inodes. All come from one counter of the OM, and none is reused.

use std::fmt;

use crate::namespace::{BucketRow, DirRef, InodeRef, InodeRow, KeptFileRow};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id!(
    /// A volume.
    VolumeId
);
id!(
    /// A bucket. Two flag bits hold its layout and whether it enforces GDPR, so neither needs a lookup.
    BucketId
);
id!(
    /// An inode: a file, a key or a directory, including the directory of a volume or bucket.
    ObjectId
);

impl BucketId {
    /// Stands for the levels above buckets.
    pub const NONE: Self = Self(0);
    const OBJECT_STORE: u64 = 1 << 47;
    const GDPR: u64 = 1 << 46;

    /// Marks a new bucket as an object store.
    pub const fn with_object_store(self) -> Self {
        Self(self.0 | Self::OBJECT_STORE)
    }

    /// Marks a new bucket as one that enforces GDPR.
    pub const fn with_gdpr(self) -> Self {
        Self(self.0 | Self::GDPR)
    }

    /// Whether the names in the bucket are whole keys.
    pub const fn is_object_store(self) -> bool {
        self.0 & Self::OBJECT_STORE != 0
    }

    /// Whether the blocks of the bucket are encrypted, with secrets that only their extents hold.
    pub const fn is_gdpr(self) -> bool {
        self.0 & Self::GDPR != 0
    }

    /// Returns the id of the bucket's root directory.
    pub const fn root(self) -> ObjectId {
        ObjectId(self.0)
    }

    const fn without_flags(self) -> u64 {
        self.0 & !(Self::OBJECT_STORE | Self::GDPR)
    }
}

impl ObjectId {
    /// The first value that the counter never allocates. The bits from here on are the flags of buckets.
    pub const LIMIT: u64 = BucketId::GDPR;

    /// Returns the value of the counter from which the id was made.
    pub const fn sequence(self) -> u64 {
        BucketId(self.0).without_flags()
    }
}

impl DirRef {
    /// Returns the live root of a bucket.
    pub const fn root(volume: VolumeId, bucket: BucketId) -> Self {
        Self {
            volume_id: volume.0,
            bucket_id: bucket.0,
            parent_id: bucket.0,
            snapshot: 0,
        }
    }

    /// The volume that contains the directory.
    pub const fn volume(&self) -> VolumeId {
        VolumeId(self.volume_id)
    }

    /// The bucket that contains the directory.
    pub const fn bucket(&self) -> BucketId {
        BucketId(self.bucket_id)
    }

    /// The directory itself, as the parent of its entries.
    pub const fn parent(&self) -> ObjectId {
        ObjectId(self.parent_id)
    }

    /// Returns another directory of the same bucket.
    pub const fn with_parent(&self, parent: ObjectId) -> Self {
        Self {
            parent_id: parent.0,
            ..*self
        }
    }

    /// Whether the directory is in an object-store bucket, where names are whole keys.
    pub const fn is_object_store(&self) -> bool {
        self.bucket().is_object_store()
    }
}

impl InodeRef {
    /// Refers to the inode `row` as the entry `name` of `dir`.
    pub fn of(dir: DirRef, name: &[u8], row: &InodeRow) -> Self {
        Self {
            dir: Some(dir),
            name: name.to_vec().into(),
            object_id: row.object_id,
        }
    }
}

impl InodeRow {
    /// Returns the time of its creation, in ms since the epoch.
    pub fn birth_ms(&self) -> u64 {
        self.btime_ns / 1_000_000
    }

    /// Whether it was created no later than the file of `entry` was deleted.
    pub fn predates(&self, entry: &KeptFileRow) -> bool {
        self.birth_ms() <= entry.deleted_ms.cast_unsigned()
    }

    /// Whether both inodes have the same owner, group, mode, ACLs and extended attributes.
    pub fn has_rights_of(&self, other: &Self) -> bool {
        (self.mode, self.uid, self.gid) == (other.mode, other.uid, other.gid)
            && (&self.acls, &self.xattrs) == (&other.acls, &other.xattrs)
    }

    /// Whether a mirror has suspended the read grants of policies and prefixes, because the content is older than its path or rights.
    pub fn is_closed(&self) -> bool {
        self.receipt.as_ref().is_some_and(|it| it.is_closed)
    }

    /// Sets the result of [`is_closed`](Self::is_closed).
    pub fn set_closed(&mut self, is_closed: bool) {
        if is_closed != self.is_closed() {
            let is_complete = self.receipt.as_ref().is_none_or(|it| it.is_complete);
            let receipt = self.receipt.get_or_insert_default();
            (receipt.is_closed, receipt.is_complete) = (is_closed, is_complete);
        }
    }

    /// Returns the hash of the ETag that the source of an import has shown for this file, or 0.
    pub fn public_etag(&self) -> u64 {
        self.receipt.as_ref().map_or(0, |it| it.public_etag)
    }

    /// Returns the result of [`public_etag`](Self::public_etag) for `etag`. Rows store this hash, which is FNV-1a.
    pub fn hash_of_etag(etag: &str) -> u64 {
        etag.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }

    /// Returns the id that stays the same when a key is overwritten or a file is restored.
    pub fn first_id(&self) -> u64 {
        match self.first_object_id {
            0 => self.object_id,
            first => first,
        }
    }

    /// Returns the id that version ids and derived ETags show. An object keeps it when a draft takes its inode.
    pub const fn public_id(&self) -> u64 {
        match self.origin_id {
            0 => self.object_id,
            origin => origin,
        }
    }

    /// The id of the inode.
    pub const fn id(&self) -> ObjectId {
        ObjectId(self.object_id)
    }
}

impl BucketRow {
    /// The id of the bucket.
    pub fn id(&self) -> BucketId {
        BucketId(self.inode.as_ref().map_or(0, |inode| inode.object_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_a_bucket_are_independent_bits_above_the_counter() {
        let (flat, gdpr) = (BucketId(5).with_object_store(), BucketId(5).with_gdpr());
        assert_eq!((flat.0, gdpr.0), (0x8000_0000_0005, 0x4000_0000_0005));
        assert!(flat.is_object_store() && !flat.is_gdpr());
        assert!(gdpr.is_gdpr() && !gdpr.is_object_store());
        assert_eq!(flat.with_gdpr().root().sequence(), 5);
    }
}
