//! The OM's tables. Names and key formats follow Apache Ozone; the values are the rows of `namespace.proto`.
//!
//! Ids in text keys are decimal. A name is the last part of its key and may contain any byte except `/` and NUL, so
//! keys parse unambiguously.

/// A column family of `om.db`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Table(pub &'static str);

macro_rules! tables {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        $($(#[$doc])* pub const $name: Table = Table($text);)*
        /// Every table, in the order in which the database declares them.
        pub const ALL: &[Table] = &[$($name),*];
    };
}

tables! {
    /// `#<name>` -> singleton values: counters, the root directory, the last snapshot. Also the rules of buckets, the
    /// usage of owners, delegation tokens, and the indexes of S3 keys.
    META = "metaTable";
    /// `#TRANSACTIONINFO` -> the Raft position of everything in the database.
    TRANSACTION_INFO = "transactionInfoTable";
    /// `/<volume>` -> VolumeRow
    VOLUME = "volumeTable";
    /// `/<volumeId>` -> the volume's name
    VOLUME_ID = "volumeIdTable";
    /// `/<volume>/<bucket>` -> BucketRow
    BUCKET = "bucketTable";
    /// `/<volumeId>/<bucketId>` -> `/<volume>/<bucket>`
    BUCKET_ID = "bucketIdTable";
    /// `/<volumeId>/<bucketId>/<parentId>/<name>` -> InodeRow of a directory
    DIRECTORY = "directoryTable";
    /// `/<volumeId>/<bucketId>/<directoryId>` -> PlaceRow
    DIRECTORY_ID = "directoryIdTable";
    /// object id, bucket id (8 bytes each, big endian) -> InodeRef of a bucket (under bucket id 0),
    /// or of an inode in a bucket with directories
    LOCATION = "locationTable";
    /// `/<volumeId>/<bucketId>/<parentId>/<name>` -> InodeRow of anything else
    FILE = "fileTable";
    /// `/<volume>/<bucket>/<key>` -> InodeRow of a key of an object-store bucket
    KEY = "keyTable";
    /// `/<volumeId>/<bucketId>/<objectId>` -> InodeRow of an inode with several names
    INODE = "inodeTable";
    /// `/<volumeId>/<bucketId>/<objectId>` -> OrphanRow
    ORPHAN = "orphanTable";
    /// session id, object id, bucket id (8 bytes each, big endian) -> the key in orphanTable
    SESSION_ORPHAN = "sessionOrphanTable";
    /// bucket id, object id, segment number (8 bytes each, big endian) -> ExtentSegment
    EXTENT = "extentTable";
    /// bucket id, object id, inline id (8 bytes each, big endian) -> the bytes
    INLINE = "inlineTable";
    /// 0, due time in ms, bucket id, object id (8 bytes each, big endian) -> empty;
    /// and 1, bucket id, object id -> FoldRow
    PACKING_QUEUE = "packingQueueTable";
    /// container, local id, bucket id, object id (8 bytes each, big endian) -> BlockRefRow. A reference that only
    /// snapshots hold appends its birth index to the key, and has an empty value.
    BLOCK_REF = "blockRefTable";
    /// `/<volume>/<bucket>/<snapshot>` -> SnapshotRow
    SNAPSHOT_INFO = "snapshotInfoTable";
    /// bucket id, 2^64-1 - index (8 bytes each, big endian) -> the key in snapshotInfoTable: newest first
    SNAPSHOT = "snapshotIndexTable";
    /// bucket id, index (8 bytes each, big endian) -> SnapshotRow of a deleted snapshot
    SNAPSHOT_DELETED = "snapshotDeletedTable";
    /// bucket id, index of the newest snapshot with the reference, birth index, container, local id, object id (8 bytes
    /// each, big endian) -> BlockRefRow of a reference that only snapshots hold
    SNAPSHOT_BLOCK = "snapshotBlockTable";
    /// bucket id, log index (8 bytes each, big endian), changed name or inode -> empty
    CHANGE_LOG = "changeLogTable";
    /// bucket id, object id, directory id (8 bytes each, big endian), name -> empty: the names of the inodes in
    /// inodeTable
    LINK = "linkTable";
    /// session, container, local id (8 bytes each, big endian) -> OpenBlockRow; and once more under
    /// session 0, to be found by block
    OPEN_BLOCK = "openBlockTable";
    /// time in ms, container, local id (8 bytes each, big endian) -> FreedBlockRow: the oldest first
    FREED_BLOCK = "freedBlockTable";
    /// `/<volumeId>/<bucketId>/<objectId>` -> DeletedRow of a file
    DELETED = "deletedTable";
    /// `/<volumeId>/<bucketId>/<objectId>` -> DeletedRow of a directory whose children remain
    DELETED_DIRECTORY = "deletedDirectoryTable";
    /// `/<volume>/<bucket>/<key>/<client id>` -> OpenKeyRow
    OPEN_KEY = "openKeyTable";
    /// `/<volume>/<bucket>/<key>/<upload id>` -> MultipartRow
    MULTIPART_INFO = "multipartInfoTable";
    /// `<upload id>/`, part number (4 bytes, big endian) -> PartRow
    MULTIPART_PARTS = "multipartPartsTable";
    /// `<access id>` -> S3SecretRow
    S3_SECRET = "s3SecretTable";
    /// session id (8 bytes, big endian) -> SessionRow of the successor of an expired session
    RETAINED_SESSION = "retainedSessionTable";
    /// session id (8 bytes, big endian) -> SessionRow
    SESSION = "sessionTable";
    /// bucket id, object id (8 bytes each, big endian) -> FileLocksRow; with object id 0 -> BucketLocksRow
    LOCK = "lockTable";
    /// session id, bucket id, object id or 0 for a delegation (8 bytes each, big endian) -> empty
    SESSION_LOCK = "sessionLockTable";
    /// client id (16 bytes) -> ReplyClientRow; client id, call id (8 bytes, big endian) -> ReplyRow
    REPLY = "replyTable";
}

/// The tables that observers may copy, each with the prefix of its visible keys. They hold no secret and no file content.
pub const OBSERVED: &[(Table, &[u8])] = &[
    (VOLUME, b""),
    (BUCKET, b""),
    (BUCKET_ID, b""),
    (META, OWNER_PREFIX),
    (SNAPSHOT_INFO, b""),
    (DIRECTORY_ID, b""),
    (DIRECTORY, b""),
    (FILE, b""),
    (KEY, b""),
    (INODE, b""),
    (BLOCK_REF, b""),
    (SNAPSHOT_BLOCK, b""),
    (FREED_BLOCK, b""),
    (DELETED, b""),
    (DELETED_DIRECTORY, b""),
    (OPEN_KEY, b""),
    (MULTIPART_INFO, b""),
    (MULTIPART_PARTS, b""),
];

/// Prefix in [`META`] of all OwnerUsage rows.
pub const OWNER_PREFIX: &[u8] = b"#OWNER/";

/// Key of the Raft position in [`TRANSACTION_INFO`].
pub const POSITION_KEY: &[u8] = b"#TRANSACTIONINFO";
/// Key of the object id counter in [`META`].
pub const NEXT_ID_KEY: &[u8] = b"#NEXTOBJECTID";
/// Key of the root directory's row in [`META`].
pub const ROOT_KEY: &[u8] = b"#ROOT";

/// Key in [`TRANSACTION_INFO`] of the index of the last command.
pub const LAST_COMMAND_KEY: &[u8] = b"#LASTCOMMAND";
/// Key in [`META`] of the row of the most recently created snapshot.
pub const LAST_SNAPSHOT_KEY: &[u8] = b"#LASTSNAPSHOT";
/// Key in [`META`] of the number of snapshots.
pub const SNAPSHOTS_KEY: &[u8] = b"#SNAPSHOTS";

/// Prefix in [`META`] of the index of temporary S3 keys.
pub const S3_EXPIRY_PREFIX: &[u8] = b"#S3EXPIRY/";

/// Prefix in [`META`] of the delegation tokens, in the order of the hours of their creation.
pub const TOKEN_PREFIX: &[u8] = b"#TOKEN/";

/// Key in [`META`] of a DelegationToken.
pub fn token_key(id: u64) -> Vec<u8> {
    [TOKEN_PREFIX, &id.to_be_bytes()].concat()
}

/// Prefix in [`META`] of the OwnerUsage rows of a bucket.
pub fn owners_prefix(bucket: u64) -> Vec<u8> {
    [OWNER_PREFIX, &bucket.to_be_bytes()[..]].concat()
}

/// Prefix of the rows of one user among them. No UTF-8 text has the byte that ends the name.
pub fn owner_prefix(bucket: u64, user: &str) -> Vec<u8> {
    [&owners_prefix(bucket), user.as_bytes(), &[0xff]].concat()
}

/// Key in [`META`] of an OwnerUsage.
pub fn owner_key(bucket: u64, user: &str, gid: u32) -> Vec<u8> {
    [&owner_prefix(bucket, user)[..], &gid.to_be_bytes()].concat()
}

/// Key in [`META`] of the BucketRules of a bucket.
pub fn rules_key(bucket: u64) -> Vec<u8> {
    [b"#RULES", &*decimal_key(&[bucket], 0)].concat()
}

/// Key in [`META`] of the access id of a further S3 key. A user name has no slash.
pub fn s3_user_key(user: &str, access_id: &str) -> Vec<u8> {
    format!("#S3KEY/{user}/{access_id}").into_bytes()
}

/// Key in [`META`] of the access id of a temporary S3 key.
pub fn s3_expiry_key(expires_ms: i64, access_id: &str) -> Vec<u8> {
    [
        S3_EXPIRY_PREFIX,
        &expires_ms.to_be_bytes(),
        access_id.as_bytes(),
    ]
    .concat()
}

/// Key of a volume, by name.
pub fn volume_key(volume: &str) -> Vec<u8> {
    format!("/{volume}").into_bytes()
}

/// Key of a bucket, by names.
pub fn bucket_key(volume: &str, bucket: &str) -> Vec<u8> {
    ["/", volume, "/", bucket].concat().into_bytes()
}

/// Key of a volume, by id.
pub fn volume_id_key(volume: u64) -> Vec<u8> {
    decimal_key(&[volume], 0)
}

/// Key of an inode, by ids.
pub fn id_key(volume: u64, bucket: u64, object: u64) -> Vec<u8> {
    decimal_key(&[volume, bucket, object], 0)
}

/// Key of a bucket, by ids.
pub fn bucket_id_key(volume: u64, bucket: u64) -> Vec<u8> {
    decimal_key(&[volume, bucket], 0)
}

/// Prefix of the rows of a bucket in all tables whose keys begin with the ids of volume and bucket.
pub fn inodes_prefix(volume: u64, bucket: u64) -> Vec<u8> {
    let mut prefix = decimal_key(&[volume, bucket], 1);
    prefix.push(b'/');
    prefix
}

/// Prefix of a directory's entries, in [`DIRECTORY`] and [`FILE`].
pub fn children_prefix(volume: u64, bucket: u64, parent: u64) -> Vec<u8> {
    child_key(volume, bucket, parent, b"")
}

/// Key of a name in a directory, in [`DIRECTORY`] and [`FILE`].
pub fn child_key(volume: u64, bucket: u64, parent: u64, name: &[u8]) -> Vec<u8> {
    let mut key = decimal_key(&[volume, bucket, parent], 1 + name.len());
    key.push(b'/');
    key.extend_from_slice(name);
    key
}

/// Returns `/<id>` for each id, with room for `more` bytes. Avoids `format!`, as every operation builds many such keys.
fn decimal_key(ids: &[u64], more: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(ids.len() * "/18446744073709551615".len() + more);
    for id in ids {
        key.push(b'/');
        key.extend_from_slice(itoa::Buffer::new().format(*id).as_bytes());
    }
    key
}

/// Parses the bucket id of an [`id_key`].
pub fn bucket_of_id_key(key: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(key).ok()?;
    text.split('/').nth(2)?.parse().ok()
}

/// The parts of a [`child_key`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChildKey<'k> {
    /// Bucket id.
    pub bucket: u64,
    /// Object id of the directory.
    pub parent: u64,
    pub name: &'k [u8],
}

/// Parses a [`child_key`].
pub fn parse_child_key(key: &[u8]) -> Option<ChildKey<'_>> {
    let mut parts = key.strip_prefix(b"/")?.splitn(4, |byte| *byte == b'/');
    let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse().ok();
    let (_volume, bucket, parent): (u64, u64, u64) = (number()?, number()?, number()?);
    let name = parts.next()?;
    Some(ChildKey {
        bucket,
        parent,
        name,
    })
}

/// Big-endian key of numbers.
pub fn number_key(numbers: &[u64]) -> Vec<u8> {
    let parts: Vec<_> = numbers.iter().map(|n| n.to_be_bytes()).collect();
    parts.into_flattened()
}

/// Parses a [`number_key`]; `None` if it does not have `N` numbers.
pub fn parse_number_key<const N: usize>(key: &[u8]) -> Option<[u64; N]> {
    if key.len() != N * 8 {
        return None;
    }
    let mut numbers = [0; N];
    for (number, bytes) in numbers.iter_mut().zip(key.chunks_exact(8)) {
        *number = u64::from_be_bytes(bytes.try_into().ok()?);
    }
    Some(numbers)
}

/// Key of a freed block. `freed_ms` is the log time at which it lost its last reference.
pub fn freed_block_key(freed_ms: i64, [container, local]: [u64; 2]) -> Vec<u8> {
    let time = u64::try_from(freed_ms).unwrap_or(0);
    number_key(&[time, container, local])
}

/// Parses the container and local id of a [`freed_block_key`].
pub fn block_of_freed_key(key: &[u8]) -> Option<[u64; 2]> {
    parse_number_key(key).map(|[_, container, local]| [container, local])
}

/// Key of an open key.
pub fn open_key(volume: &str, bucket: &str, key: &str, client: u64) -> Vec<u8> {
    format!("/{volume}/{bucket}/{key}/{client}").into_bytes()
}

/// Prefix of the multipart uploads of a bucket.
pub fn multipart_prefix(volume: &str, bucket: &str) -> Vec<u8> {
    format!("/{volume}/{bucket}/").into_bytes()
}

/// Key of a multipart upload.
pub fn multipart_key(volume: &str, bucket: &str, key: &str, upload: &str) -> Vec<u8> {
    format!("/{volume}/{bucket}/{key}/{upload}").into_bytes()
}

/// Prefix of the parts of an upload.
pub fn parts_prefix(upload: &str) -> Vec<u8> {
    format!("{upload}/").into_bytes()
}

/// Key of a part.
pub fn part_key(upload: &str, number: u32) -> Vec<u8> {
    let mut key = parts_prefix(upload);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

/// Key of a reply in the retry cache.
pub fn reply_key(client: &[u8], call: u64) -> Vec<u8> {
    let mut key = client.to_vec();
    key.extend_from_slice(&call.to_be_bytes());
    key
}
