//! Keys of big-endian numbers. The order of the fields is their order on disk (docs/design/metadata.md).

use ozone_common::ids::{BlockId, ContainerId, SessionId};
use ozone_kv::{CodecError, EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::{BucketRow, DirRef, InodeRow, Urgency};
use ozone_proto::settings::SettingKind;

use super::part::{Part, binary_keys, select, tagged};

binary_keys! {
    /// An inode of one bucket. The object id alone is no key, because a branch shares object ids with its origin.
    #[derive(Copy, PartialOrd, Ord)]
    struct FileId { bucket: BucketId, object: ObjectId }

    /// An inode, or with [`BucketId::NONE`] a bucket. The object id comes first, because a file handle has no bucket.
    struct LocationKey { object: ObjectId, bucket: BucketId }

    /// A directory of an object store. It begins and ends like a [`LocationKey`], and no object has its `number`.
    struct PrefixKey { number: u64, id: u64, bucket: BucketId }

    /// One name of an inode that has several.
    struct LinkKey { file: FileId, directory: ObjectId, name: Vec<u8> }

    /// A noncurrent version or a delete marker.
    struct VersionKey { space: VersionSpace<0xfe>, name: SortedName, time_ms: NewestFirst }
    /// A key whose null version is such an entry, or the address of such an entry with a foreign id.
    struct NullVersionKey { space: VersionSpace<0xff>, name: Vec<u8> }
    /// A file of an object store that has lent or borrowed a map.
    struct LoanKey { space: VersionSpace<0xfd>, object: ObjectId }
    /// The extents that begin in one segment of a file.
    struct ExtentKey { file: FileId, segment: u64 }

    /// An inline value of a file.
    struct InlineKey { file: FileId, id: u64 }

    /// A file's position in the packing queue.
    struct PackingDueKey tag(&0u64.to_be_bytes()) { due_ms: u64, file: FileId }

    /// A file in the packing queue.
    struct PackingKey tag(&1u64.to_be_bytes()) { file: FileId }

    /// A block's position in the queues of compaction.
    struct SparseBlockKey tag(&2u64.to_be_bytes()) { urgency: Urgency, queued_ms: u64, block: BlockId }

    /// A file's position in the queues of compaction.
    struct FragmentedDueKey tag(&3u64.to_be_bytes()) { urgency: Urgency, queued_ms: u64, file: FileId }

    /// A file in the queues of compaction.
    struct FragmentedKey tag(&4u64.to_be_bytes()) { file: FileId }

    /// A block whose compaction waits for the deletion of a snapshot.
    struct PinnedBlockKey tag(&5u64.to_be_bytes()) { bucket: BucketId, snapshot: u64, block: BlockId }

    /// The ranges of a block that the command `index` has trimmed.
    struct FreedRangesKey tag(&6u64.to_be_bytes()) { freed_ms: u64, index: u64, block: BlockId }

    /// A block's position in the queues of conversion.
    struct UnconvertedDueKey tag(&7u64.to_be_bytes()) { urgency: Urgency, queued_ms: u64, block: BlockId }

    /// A block in the queues of conversion.
    struct UnconvertedKey tag(&8u64.to_be_bytes()) { block: BlockId }

    /// A bucket whose files are being assigned a new redundancy.
    struct AssignmentKey tag(&9u64.to_be_bytes()) { bucket: BucketId }

    /// The relocations in one segment of a file that belong to its reference to `block` with this `birth`.
    struct RelocationKey tag(&20u64.to_be_bytes()) { file: FileId, segment: u64, block: BlockId, birth: u64 }

    /// The same, by reference.
    struct RelocationByBlockKey tag(&21u64.to_be_bytes()) { block: BlockId, file: FileId, birth: u64, segment: u64 }

    /// A bucket whose pinned blocks await another survey. [`BucketId::NONE`] stands for all buckets.
    struct ResurveyKey tag(&22u64.to_be_bytes()) { bucket: BucketId }
    /// The target of a restore or a clone.
    struct RestoreKey tag(b"#RESTORE/") { bucket: BucketId }

    /// A hard-linked inode of the snapshot that is being copied to `bucket`.
    struct RestoredLinkKey tag(b"#RESTOREDLINK/") { bucket: BucketId, source: ObjectId }

    /// A bucket in which data is or was converted.
    struct ConversionKey tag(b"#CONVERSION/") { bucket: BucketId }

    /// A setting of a bucket. The kind comes first, so that a worker finds the buckets that have one.
    struct BucketSettingKey tag(b"#SETTING/") { kind: u64, volume: VolumeId, bucket: BucketId }

    /// A block that is open or referenced.
    struct BlockKey tag(b"#BLOCK/") { block: BlockId }

    /// A bucket whose held snapshots count against a quota.
    struct HeldKey tag(b"#HELD/") { bucket: BucketId }

    /// A file that was written after a snapshot of such a bucket.
    struct WrittenKey tag(b"#WRITTEN/") { file: FileId }

    /// A noncurrent version that shares blocks with the next newer one.
    struct VersionCreditKey tag(b"#VERSIONCREDIT/") { file: FileId }

    /// The root of a bucket, or a directory with a quota, for which orphans count.
    struct UnlinkedKey tag(b"#UNLINKED/") { directory: FileId }

    /// A file with a write lease.
    struct WriteLeaseKey tag(b"#WRITELEASE/") { file: FileId }

    /// The moves of the command `index`.
    struct QueuedMovesKey tag(&30u64.to_be_bytes()) { index: u64 }

    /// A block of the move log.
    struct JournalBlockKey tag(&31u64.to_be_bytes()) { block: BlockId }

    /// A block with trimmed ranges.
    struct TrimmedKey tag(b"#TRIMMED/") { block: BlockId }

    /// The reference of a file to a block.
    struct BlockRefKey {
        block: BlockId,
        file: FileId,
        /// The log index that created the reference, if only snapshots hold it.
        birth: Option<u64>,
    }

    /// A block that a session writes to.
    struct OpenBlockKey { session: SessionId, block: BlockId }

    /// A block that the open key with the id `client` holds.
    struct OpenKeyBlockKey tag(b"#OPENKEYBLOCK/") { client: u64, block: BlockId }

    /// A block without references.
    struct FreedBlockKey {
        /// The log time at which it lost the last one.
        freed_ms: u64,
        block: BlockId,
    }

    /// A snapshot, by the log index of its creation.
    struct SnapshotIndexKey { bucket: BucketId, index: NewestFirst }

    /// A deleted snapshot, by the log index of its creation.
    struct DeletedSnapshotKey { bucket: BucketId, index: u64 }

    /// A reference that only snapshots hold.
    struct SnapshotBlockKey {
        bucket: BucketId,
        /// The index of the newest snapshot with the reference.
        snapshot: u64,
        /// The log index that created the reference.
        birth: u64,
        block: BlockId,
        object: ObjectId,
    }

    /// A change by the command `index`, or by a later one before the next snapshot.
    struct ChangeLogKey foreign(|key: &[u8]| key.starts_with(&[0; 8])) { bucket: BucketId, index: u64, entry: ChangeLogEntry }

    /// A removed name in a bucket with snapshots.
    struct DepartureKey tag(&63u64.to_be_bytes()) { bucket: BucketId, directory: ObjectId, name: Vec<u8> }

    /// The same, under the command that has removed it.
    struct DepartureOrderKey tag(&64u64.to_be_bytes()) { bucket: BucketId, index: u64, directory: ObjectId, name: Vec<u8> }

    /// A file that a session has changed and not finished. Sessions name their files by object id.
    struct UnfinishedKey tag(&45u64.to_be_bytes()) { object: ObjectId, bucket: BucketId, session: SessionId }

    /// An orphan of a session. The bucket comes last, because sessions release files by object id.
    struct SessionOrphanKey { session: SessionId, object: ObjectId, bucket: BucketId }

    /// A file on which a session has locks, or with [`BucketLocksKey::OBJECT`] a bucket whose locks it manages.
    struct SessionLockKey { session: SessionId, file: FileId }

    /// A file with locks.
    struct FileLocksKey foreign(|key: &[u8]| key.ends_with(&[0; 8])) { file: FileId }

    /// A client in the retry cache.
    struct ReplyClientKey foreign(|key: &[u8]| key.len() != 16) { client: [u8; 16] }

    /// A call in the retry cache.
    struct ReplyKey foreign(|key: &[u8]| key.len() != 24) { client: [u8; 16], call: u64 }

    /// A named key of encryption at rest. The id is a hash of the name.
    struct NamedKeyId tag(b"#NAMEDKEY/") { id: u64 }

    /// A delegation token. Ids sort by the hour of their creation.
    struct TokenKey tag(b"#TOKEN/") { id: u64 }

    /// A subject of an issuer, by the digest of both.
    struct SubjectKey tag(b"#SUBJECT/") { digest: Vec<u8> }

    /// A bucket that sends events to the webhook with this id.
    #[derive(Copy, Hash)]
    struct DeliveryKey tag(b"#DELIVERY/") { webhook: u64, bucket: BucketId }

    /// A rule of an issuer.
    struct IssuerRuleKey tag(b"#ISSUERRULE/") { id: u64 }

    /// A temporary S3 key.
    struct S3ExpiryKey tag(b"#S3EXPIRY/") { expires_ms: u64, access_id: Vec<u8> }
}

impl DeliveryKey {
    /// Selects the deliveries to one webhook.
    pub fn of_webhook(id: u64) -> Keys<Self> {
        select(id)
    }
}

impl BucketSettingKey {
    /// The key of one setting of `bucket`.
    pub fn of(bucket: &BucketRow, kind: SettingKind) -> Self {
        Self {
            kind: kind as u64,
            volume: VolumeId(bucket.volume_id),
            bucket: bucket.id(),
        }
    }

    /// Selects one setting of all buckets.
    pub fn of_kind(kind: SettingKind) -> Keys<Self> {
        select(kind as u64)
    }
}

impl FileId {
    /// Returns the id of an inode that was found, or is being created, in the bucket of `dir`.
    pub const fn of(dir: &DirRef, row: &InodeRow) -> Self {
        Self::new(dir.bucket(), row.id())
    }

    /// Returns the key of one segment of the file's map.
    pub const fn segment(self, segment: u64) -> ExtentKey {
        ExtentKey::new(self, segment)
    }

    /// Selects all segments of the file's map.
    pub fn segments(self) -> Keys<ExtentKey> {
        select(self)
    }

    /// Selects the file's inline values.
    pub fn inline_values(self) -> Keys<InlineKey> {
        select(self)
    }

    /// Selects the names of a file that has several.
    pub fn links(self) -> Keys<LinkKey> {
        select(self)
    }
}

/// A bucket, followed by a byte with which no object id begins. No [`LinkKey`] has such a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionSpace<const BYTE: u8>(BucketId);

impl<const BYTE: u8> Part for VersionSpace<BYTE> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.0, [BYTE]).write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (bucket, [byte]) = <(BucketId, [u8; 1])>::read(bytes)?;
        (byte == BYTE).then_some(Self(bucket))
    }
}

/// A name that further parts follow. It ends with NUL, and so precedes all longer names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SortedName(pub Vec<u8>);

impl Part for SortedName {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
        out.push(0);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let length = bytes.iter().position(|byte| *byte == 0)?;
        Some(Self(bytes.split_off(..=length)?[..length].to_vec()))
    }
}

impl VersionKey {
    /// The entry of the key `name` with this time.
    pub fn of(bucket: BucketId, name: &[u8], time_ms: u64) -> Self {
        Self::new(
            VersionSpace(bucket),
            SortedName(name.to_vec()),
            NewestFirst(time_ms),
        )
    }

    /// Selects the entries of the keys that begin with `prefix`.
    pub fn with_prefix(bucket: BucketId, prefix: &[u8]) -> Keys<Self> {
        select((VersionSpace::<0xfe>(bucket), prefix.to_vec()))
    }

    /// Selects the entries of one key that are older than `time_ms`, the newest first.
    pub fn older_than(bucket: BucketId, name: &[u8], time_ms: u64) -> Keys<Self> {
        Self::with_prefix(bucket, &[name, &[0]].concat()).after(&Self::of(bucket, name, time_ms))
    }
}

impl LoanKey {
    /// The key of a file.
    pub fn of(file: FileId) -> Self {
        Self::new(VersionSpace(file.bucket), file.object)
    }
}

impl NullVersionKey {
    /// The key `name` of a bucket.
    pub fn of(bucket: BucketId, name: &[u8]) -> Self {
        Self::new(VersionSpace(bucket), name.to_vec())
    }
}

impl LocationKey {
    /// Selects the inodes with this id in all buckets, the oldest bucket first.
    pub fn of_object(object: ObjectId) -> Keys<Self> {
        select(object)
    }
}

impl PrefixKey {
    /// Selects the directories that have this inode number.
    pub fn with_number(number: u64) -> Keys<Self> {
        select(number)
    }
}

impl BlockRefKey {
    /// Selects the references to the blocks of a container.
    pub fn in_container(container: ContainerId) -> Keys<Self> {
        select(container)
    }

    /// Selects the references to a block.
    pub fn of_block(block: BlockId) -> Keys<Self> {
        select(block)
    }

    /// Selects the references of one file to a block, including those of snapshots.
    pub fn of_file(block: BlockId, file: FileId) -> Keys<Self> {
        select((block, file))
    }

    /// Returns a cursor that follows all references to a block.
    pub fn cursor_after(block: BlockId) -> Vec<u8> {
        tagged(Self::TAG, (block, u64::MAX))
    }
}

impl Part for Urgency {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let [number] = <[u8; 1]>::read(bytes)?;
        Self::try_from(i32::from(number)).ok()
    }
}

impl SparseBlockKey {
    /// Selects one queue, the oldest entry first.
    pub fn in_queue(urgency: Urgency) -> Keys<Self> {
        select(urgency)
    }
}

impl FragmentedDueKey {
    /// Selects one queue, the oldest entry first.
    pub fn in_queue(urgency: Urgency) -> Keys<Self> {
        select(urgency)
    }
}

impl UnconvertedDueKey {
    /// Selects one queue, the oldest entry first.
    pub fn in_queue(urgency: Urgency) -> Keys<Self> {
        select(urgency)
    }
}

impl UnlinkedKey {
    /// Selects the directories of a bucket.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }
}

impl WriteLeaseKey {
    /// Selects the files of a bucket.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }
}

impl PackingKey {
    /// Selects the files of a bucket.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }
}

impl RestoredLinkKey {
    /// Selects the inodes of one job.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }
}

impl RelocationKey {
    /// Selects the rows of a file, beginning with those of `segment`.
    pub fn from_segment(file: FileId, segment: u64) -> Keys<Self> {
        select(file).after_cursor(tagged(Self::TAG, (file, segment)))
    }

    /// Selects the rows of one segment.
    pub fn of_segment(file: FileId, segment: u64) -> Keys<Self> {
        select((file, segment))
    }

    /// Returns the key that finds the same row by its reference.
    pub const fn by_block(&self) -> RelocationByBlockKey {
        RelocationByBlockKey::new(self.block, self.file, self.birth, self.segment)
    }
}

impl RelocationByBlockKey {
    /// Selects the rows of one reference.
    pub fn of_reference(block: BlockId, file: FileId, birth: u64) -> Keys<Self> {
        select(((block, file), birth))
    }
}

impl PinnedBlockKey {
    /// Selects the blocks that wait for any snapshot of a bucket.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }

    /// Selects the blocks that wait for a snapshot.
    pub fn of_snapshot(bucket: BucketId, snapshot: u64) -> Keys<Self> {
        select((bucket, snapshot))
    }
}

impl OpenKeyBlockKey {
    /// Selects the blocks of an open key.
    pub fn of_client(client: u64) -> Keys<Self> {
        select(client)
    }
}

impl OpenBlockKey {
    /// Returns the second key of an open block, which finds it without its session.
    pub const fn of_any_session(block: BlockId) -> Self {
        Self::new(SessionId(0), block)
    }
}

/// A log index or a time that sorts in descending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewestFirst(pub u64);

impl Part for NewestFirst {
    fn write(&self, out: &mut Vec<u8>) {
        (u64::MAX - self.0).write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self(u64::MAX - u64::read(bytes)?))
    }
}

impl SnapshotIndexKey {
    /// Selects the snapshots of a bucket, the newest first.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }
}

impl SnapshotBlockKey {
    /// Selects a bucket's references.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }

    /// Selects a bucket's references, beginning with those of `snapshot` that were created after `birth`.
    pub fn born_after(bucket: BucketId, snapshot: u64, birth: u64) -> Keys<Self> {
        let last_block = BlockId::new(u64::MAX, u64::MAX);
        select(bucket).after(&Self::new(
            bucket,
            snapshot,
            birth,
            last_block,
            ObjectId(u64::MAX),
        ))
    }

    /// Returns the key that finds the same reference by its block.
    pub const fn by_block(&self) -> BlockRefKey {
        BlockRefKey::new(
            self.block,
            FileId::new(self.bucket, self.object),
            Some(self.birth),
        )
    }
}

/// The subject of a change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeLogEntry {
    /// A directory entry, or its inode.
    Name { directory: ObjectId, name: Vec<u8> },
    /// An inode that has several names.
    Inode(ObjectId),
}

impl ChangeLogEntry {
    const NAME: [u8; 1] = [0];
    const INODE: [u8; 1] = [1];
}

impl Part for ChangeLogEntry {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Name { directory, name } => {
                (Self::NAME, *directory).write(out);
                name.write(out);
            }
            Self::Inode(object) => (Self::INODE, *object).write(out),
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        match <([u8; 1], ObjectId)>::read(bytes)? {
            (Self::NAME, directory) => Part::read(bytes).map(|name| Self::Name { directory, name }),
            (Self::INODE, object) => Some(Self::Inode(object)),
            _ => None,
        }
    }
}

impl DepartureOrderKey {
    /// Selects the departures of a bucket, the oldest first.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }
}

impl ChangeLogKey {
    /// Selects the changes in a bucket by the command `index` and by later ones.
    pub fn since(bucket: BucketId, index: u64) -> Keys<Self> {
        select(bucket).after_name(&index.to_be_bytes())
    }
}

/// The key of a resource that a session holds: its id and two more numbers.
pub trait SessionScoped: KeyCodec {
    /// The holder.
    fn session(&self) -> SessionId;

    /// Selects the resources of a session.
    fn of_session(session: SessionId) -> Keys<Self> {
        select(session)
    }

    /// Selects the resources of all sessions with a higher id.
    fn after_session(session: SessionId) -> Keys<Self> {
        Keys::all().after_cursor(tagged(Self::TAG, (session, [u8::MAX; 16])))
    }
}

impl SessionScoped for OpenBlockKey {
    fn session(&self) -> SessionId {
        self.session
    }
}

impl SessionScoped for SessionLockKey {
    fn session(&self) -> SessionId {
        self.session
    }
}

impl UnfinishedKey {
    /// Returns the key of the session's mark on `file`.
    pub const fn of(file: FileId, session: SessionId) -> Self {
        Self::new(file.object, file.bucket, session)
    }

    /// Selects the marks of all sessions on the files with this id.
    pub fn of_object(object: ObjectId) -> Keys<Self> {
        select(object)
    }

    /// Selects the marks of all sessions on `file`.
    pub fn of_file(file: FileId) -> Keys<Self> {
        select((file.object, file.bucket))
    }
}

impl SessionScoped for SessionOrphanKey {
    fn session(&self) -> SessionId {
        self.session
    }
}

impl SessionOrphanKey {
    /// Returns the key of the session's hold on `file`.
    pub const fn of(session: SessionId, file: FileId) -> Self {
        Self::new(session, file.object, file.bucket)
    }

    /// Selects the session's orphans with this id, at most one for each bucket.
    pub fn of_object(session: SessionId, object: ObjectId) -> Keys<Self> {
        select((session, object))
    }

    /// The orphan.
    pub const fn file(&self) -> FileId {
        FileId::new(self.bucket, self.object)
    }
}

/// A bucket with locks. It precedes the [`FileLocksKey`]s of the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketLocksKey(pub BucketId);

impl BucketLocksKey {
    /// Stands for the whole bucket where a key has an object id.
    pub const OBJECT: ObjectId = ObjectId(0);
}

impl EncodeKey for BucketLocksKey {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.0, Self::OBJECT).write(out);
    }
}
