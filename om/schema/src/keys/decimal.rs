//! Keys of decimal ids, as in Apache Ozone. A name is the last part of its key, so keys parse unambiguously.

use std::borrow::Cow;

use ozone_kv::{CodecError, EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::{BucketRow, DirRef};

/// Appends `/<id>` for each id. Avoids `format!`, as every operation builds many such keys.
fn write(ids: &[u64], out: &mut Vec<u8>) {
    for id in ids {
        out.push(b'/');
        out.extend_from_slice(itoa::Buffer::new().format(*id).as_bytes());
    }
}

/// Returns the ids, followed by a slash and `name`.
fn below(ids: &[u64], name: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(ids.len() * "/18446744073709551615".len() + 1 + name.len());
    write(ids, &mut key);
    key.push(b'/');
    key.extend_from_slice(name);
    key
}

/// Parses `N` ids, and returns them with the remaining bytes.
fn read<const N: usize>(mut bytes: &[u8]) -> Option<([u64; N], &[u8])> {
    let mut ids = [0u64; N];
    for id in &mut ids {
        bytes = bytes
            .strip_prefix(b"/")
            .filter(|rest| rest.first().is_some_and(u8::is_ascii_digit))?;
        while let [digit @ b'0'..=b'9', rest @ ..] = bytes {
            *id = id.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
            bytes = rest;
        }
    }
    Some((ids, bytes))
}

fn read_all<const N: usize>(bytes: &[u8]) -> Result<[u64; N], CodecError> {
    match read(bytes) {
        Some((ids, [])) => Ok(ids),
        _ => Err(CodecError::key(format!("expected {N} decimal ids"))),
    }
}

/// `/<volumeId>`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeIdKey(pub VolumeId);

impl EncodeKey for VolumeIdKey {
    fn encode_to(&self, out: &mut Vec<u8>) {
        write(&[self.0.0], out);
    }
}

/// `#RULES/<bucketId>`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RulesKey(pub BucketId);

impl EncodeKey for RulesKey {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"#RULES");
        write(&[self.0.0], out);
    }
}

/// `/<volumeId>/<bucketId>`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketIdKey {
    pub volume: VolumeId,
    pub bucket: BucketId,
}

impl BucketIdKey {
    /// The bucket that contains `dir`.
    pub const fn of(dir: &DirRef) -> Self {
        Self {
            volume: dir.volume(),
            bucket: dir.bucket(),
        }
    }

    /// The bucket with this row.
    pub fn of_row(row: &BucketRow) -> Self {
        Self {
            volume: VolumeId(row.volume_id),
            bucket: row.id(),
        }
    }

    /// Selects the buckets of a volume.
    pub fn in_volume(volume: VolumeId) -> Keys<Self> {
        Keys::with_prefix(below(&[volume.0], b""))
    }

    /// Returns the key of an inode in the bucket.
    pub const fn inode(self, object: ObjectId) -> InodeKey {
        InodeKey::new(self.volume, self.bucket, object)
    }

    /// Selects the inodes of the bucket.
    pub fn inodes(self) -> Keys<InodeKey> {
        Keys::with_prefix(below(&self.ids(), b""))
    }

    /// Selects the entries of all directories of the bucket.
    pub fn entries(self) -> Keys<ChildKey> {
        Keys::with_prefix(below(&self.ids(), b""))
    }

    const fn ids(self) -> [u64; 2] {
        [self.volume.0, self.bucket.0]
    }
}

impl EncodeKey for BucketIdKey {
    fn encode_to(&self, out: &mut Vec<u8>) {
        write(&self.ids(), out);
    }
}

impl KeyCodec for BucketIdKey {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let [volume, bucket] = read_all(bytes)?;
        Ok(Self {
            volume: VolumeId(volume),
            bucket: BucketId(bucket),
        })
    }
}

/// `/<volumeId>/<bucketId>/<objectId>`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InodeKey {
    pub volume: VolumeId,
    pub bucket: BucketId,
    pub object: ObjectId,
}

impl InodeKey {
    /// The inode `object` in a bucket.
    pub const fn new(volume: VolumeId, bucket: BucketId, object: ObjectId) -> Self {
        Self {
            volume,
            bucket,
            object,
        }
    }

    /// The inode `object` in the bucket of `dir`.
    pub const fn of(dir: &DirRef, object: ObjectId) -> Self {
        BucketIdKey::of(dir).inode(object)
    }

    /// Returns the key of an entry of this directory.
    pub fn child(self, name: &[u8]) -> ChildKey {
        let bytes = below(&self.ids(), name);
        ChildKey {
            directory: self,
            name_at: bytes.len() - name.len(),
            bytes,
        }
    }

    /// Selects the entries of this directory.
    pub fn children(self) -> Keys<ChildKey> {
        Keys::with_prefix(below(&self.ids(), b""))
    }

    /// Returns a cursor that follows all entries of this directory.
    pub fn cursor_after_children(self) -> Vec<u8> {
        let mut cursor = self.encode();
        cursor.push(b'/' + 1);
        cursor
    }

    const fn ids(self) -> [u64; 3] {
        [self.volume.0, self.bucket.0, self.object.0]
    }

    const fn from_ids([volume, bucket, object]: [u64; 3]) -> Self {
        Self::new(VolumeId(volume), BucketId(bucket), ObjectId(object))
    }
}

impl EncodeKey for InodeKey {
    fn encode_to(&self, out: &mut Vec<u8>) {
        write(&self.ids(), out);
    }
}

impl KeyCodec for InodeKey {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        read_all(bytes).map(Self::from_ids)
    }
}

/// `/<volumeId>/<bucketId>/<parentId>/<name>`. It holds its bytes, because most operations use it several times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChildKey {
    directory: InodeKey,
    bytes: Vec<u8>,
    name_at: usize,
}

impl ChildKey {
    /// The entry `name` of `dir`.
    pub fn of(dir: &DirRef, name: &[u8]) -> Self {
        InodeKey::of(dir, dir.parent()).child(name)
    }

    /// Selects the entries of `dir`.
    pub fn in_directory(dir: &DirRef) -> Keys<Self> {
        InodeKey::of(dir, dir.parent()).children()
    }

    /// The directory that has the entry.
    pub const fn directory(&self) -> InodeKey {
        self.directory
    }

    /// The bucket of the directory.
    pub const fn bucket(&self) -> BucketId {
        self.directory.bucket
    }

    /// The id of the directory.
    pub const fn parent(&self) -> ObjectId {
        self.directory.object
    }

    /// The name, which may contain any byte except `/` and NUL.
    #[inline]
    pub fn name(&self) -> &[u8] {
        &self.bytes[self.name_at..]
    }
}

impl EncodeKey for ChildKey {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.bytes);
    }

    fn encode(&self) -> Vec<u8> {
        self.bytes.clone()
    }

    fn encoded(&self) -> Cow<'_, [u8]> {
        Cow::Borrowed(&self.bytes)
    }
}

impl KeyCodec for ChildKey {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::decode_owned(bytes.to_vec())
    }

    fn decode_owned(bytes: Vec<u8>) -> Result<Self, CodecError> {
        let Some((ids, [b'/', name @ ..])) = read(&bytes) else {
            return Err(CodecError::key("expected 3 decimal ids and a name"));
        };
        Ok(Self {
            directory: InodeKey::from_ids(ids),
            name_at: bytes.len() - name.len(),
            bytes,
        })
    }
}
