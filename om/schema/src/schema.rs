//! The tables, and the column families of `om.db` that hold them.

use ozone_common::ids::SessionId;
use ozone_kv::{KeyCodec, Raw, Table, TableSpec};
use ozone_proto::encryption::NamedKey;
use ozone_proto::epoch::{EpochRow, TenuresRow};
use ozone_proto::fsck::LostFilesRow;
use ozone_proto::identity::{GroupRow, IdentitiesRow, PolicyRow};
use ozone_proto::journal::{JournalEntry, JournalHead};
use ozone_proto::namespace::{
    AssignmentRow, BackfillRow, BlockRefRow, BlockRow, BucketLocksRow, BucketRow, BucketRules,
    ClockRow, ConversionRow, DelegationToken, DeletedRow, DraftRow, ExtentSegment, FileLocksRow,
    FragmentedRow, FreedBlockRow, GarbageTotals, HeldRow, InodeRef, InodeRow, JournalBlock,
    JournalRow, KeptDraftRow, KeptFileRow, KeptLossRow, KeptUsageRow, LoanRow, LocationRow,
    MoveRecords, MultipartRow, OpenBlockRow, OpenKeyRow, OrphanRow, OwnerUsage, PackQueueRow,
    PartRow, PrefixRow, RelocationRow, RetryCacheClientRow, RetryCacheRow, S3SecretRow, SessionRow,
    SnapshotRow, TrimRow, UnconvertedRow, Usage, UserRow, VolumeRow, WriteLeaseRow, WrittenRow,
};
use ozone_proto::restore::{Departure, RestoreJob};
use ozone_proto::settings::BucketSetting;
use ozone_proto::sign_in::{IssuerRow, Rule};
use ozone_proto::webhook::{DeliveryRow, WebhookRow};

use crate::keys::binary::*;
use crate::keys::decimal::*;
use crate::keys::drafts::*;
use crate::keys::former_directories::*;
use crate::keys::journal::*;
use crate::keys::kept_files::*;
use crate::keys::named::*;
use crate::values::{Counter, VolumeName};

/// The column family of single values and small tables. The keys of each begin with `#` and a name.
pub const META: TableSpec = TableSpec::lookup("metaTable");
/// The column family of [`POSITION`], [`EPOCH`], [`TENURES`] and [`LAST_COMMAND`].
pub const TRANSACTION_INFO: TableSpec = TableSpec::lookup("transactionInfoTable");

/// The root directory, once it was changed.
pub const ROOT: Table<RootKey, InodeRow> = Table::new(META.name);
/// The object id that is allocated next.
pub const NEXT_ID: Table<NextIdKey, Counter> = Table::new(META.name);
/// The replicated clock, once a bucket has had object lock, lifecycle rules or a dated hold.
pub const CLOCK: Table<ClockKey, ClockRow> = Table::new(META.name);
/// The most recently created snapshot.
pub const LAST_SNAPSHOT: Table<LastSnapshotKey, SnapshotRow> = Table::new(META.name);
/// The number of snapshots.
pub const SNAPSHOT_COUNT: Table<SnapshotCountKey, Counter> = Table::new(META.name);
/// The policies and prefix ACLs of buckets.
pub const RULES: Table<RulesKey, BucketRules> = Table::new(META.name);
/// The settings that are not in the row of their bucket.
pub const BUCKET_SETTING: Table<BucketSettingKey, BucketSetting> = Table::new(META.name);
/// The usage of each owner in each bucket.
pub const OWNER_USAGE: Table<OwnerKey, OwnerUsage> = Table::new(META.name);
/// The space of the snapshots with dated holds in each bucket that has had a quota.
pub const HELD: Table<HeldKey, HeldRow> = Table::new(META.name);
/// The new content of the files in those buckets.
pub const WRITTEN: Table<WrittenKey, WrittenRow> = Table::new(META.name);
/// The space of each version for which a newer one is charged.
pub const VERSION_CREDIT: Table<VersionCreditKey, Counter> = Table::new(META.name);
/// The sums of the charges in [`ORPHAN`].
pub const UNLINKED: Table<UnlinkedKey, Usage> = Table::new(META.name);
/// The wrapped keys of encryption at rest.
pub const NAMED_KEY: Table<NamedKeyId, NamedKey> = Table::new(META.name);
/// Delegation tokens.
pub const TOKEN: Table<TokenKey, DelegationToken> = Table::new(META.name);
/// The records of users.
pub const USER: Table<UserKey, UserRow> = Table::new(META.name);
/// The groups that an administrator has added.
pub const GROUP: Table<GroupKey, GroupRow> = Table::new(META.name);
/// The named policies.
pub const POLICY: Table<PolicyKey, PolicyRow> = Table::new(META.name);
/// The administrators, and the last changes of anyone's rights.
pub const IDENTITIES: Table<IdentitiesKey, IdentitiesRow> = Table::new(META.name);
/// The uids for which the OMs have found an account, with its last name.
pub const ACCOUNT: Table<AccountKey, String> = Table::new(META.name);
/// The revocations that SCM has yet to receive, with the time in ms at which each was queued.
pub const REVOCATION: Table<RevocationKey, Counter> = Table::new(META.name);
/// The issuers of OpenID Connect.
pub const ISSUER: Table<IssuerKey, IssuerRow> = Table::new(META.name);
/// The user that a claim has created for each subject.
pub const SUBJECT: Table<SubjectKey, UserKey> = Table::new(META.name);
/// The rules of all issuers.
pub const ISSUER_RULE: Table<IssuerRuleKey, Rule> = Table::new(META.name);
/// The receivers of events.
pub const WEBHOOK: Table<WebhookKey, WebhookRow> = Table::new(META.name);
/// The position of each webhook in the journal of each bucket that names it.
pub const DELIVERY: Table<DeliveryKey, DeliveryRow> = Table::new(META.name);
/// The further S3 keys of each user.
pub const S3_USER: Table<S3UserKey, AccessId> = Table::new(META.name);
/// Temporary S3 keys, in the order of their expiry.
pub const S3_EXPIRY: Table<S3ExpiryKey, AccessId> = Table::new(META.name);

/// The Raft position of everything in the database.
pub const POSITION: Table<PositionKey, Raw> = Table::new(TRANSACTION_INFO.name);
/// The epoch, and the tenure of the last command.
pub const EPOCH: Table<EpochKey, EpochRow> = Table::new(TRANSACTION_INFO.name);
/// The ends of earlier tenures.
pub const TENURES: Table<TenuresKey, TenuresRow> = Table::new(TRANSACTION_INFO.name);
/// The index of the last command: its log index plus the offset of the epoch.
pub const LAST_COMMAND: Table<LastCommandKey, Counter> = Table::new(TRANSACTION_INFO.name);

/// Volumes.
pub const VOLUME: Table<VolumeKey, VolumeRow> = Table::new("volumeTable");
/// Volumes by id.
pub const VOLUME_ID: Table<VolumeIdKey, VolumeName> = Table::new("volumeIdTable");
/// Buckets and links to buckets.
pub const BUCKET: Table<BucketKey, BucketRow> = Table::new("bucketTable");
/// Buckets by id.
pub const BUCKET_ID: Table<BucketIdKey, BucketKey> = Table::new("bucketIdTable");
/// Directories.
pub const DIRECTORY: Table<ChildKey, InodeRow> = Table::new("directoryTable");
/// Directories by id, with their usage and quotas.
pub const DIRECTORY_ID: Table<InodeKey, LocationRow> = Table::new("directoryIdTable");
/// The locations of buckets, and of the inodes in them.
pub const LOCATION: Table<LocationKey, InodeRef> = Table::new("locationTable");
/// The locations and times of the directories in object stores.
pub const PREFIX: Table<PrefixKey, PrefixRow> = Table::new(LOCATION.name());
/// The entries that are not directories.
pub const FILE: Table<ChildKey, InodeRow> = Table::new("fileTable");
/// The keys of object-store buckets.
pub const KEY: Table<ObjectKey, InodeRow> = Table::new("keyTable");
/// Inodes with several names. In object-store buckets: noncurrent versions, delete markers and drafts.
pub const INODE: Table<InodeKey, InodeRow> = Table::new("inodeTable");
/// The names of the inodes in [`INODE`].
pub const LINK: Table<LinkKey, ()> = Table::new("linkTable");
/// The object ids of the versions and delete markers in [`INODE`].
pub const VERSION: Table<VersionKey, Counter> = Table::new(LINK.name());
/// The same for those whose id shows no time: `null`, and the ids of imported versions.
pub const NULL_VERSION: Table<NullVersionKey, Counter> = Table::new(LINK.name());
/// Unlinked files that sessions have open.
pub const ORPHAN: Table<InodeKey, OrphanRow> = Table::new("orphanTable");
/// Deleted files that await purging.
pub const DELETED: Table<InodeKey, DeletedRow> = Table::queue("deletedTable");
/// Deleted directories whose children remain.
pub const DELETED_DIRECTORY: Table<InodeKey, DeletedRow> = Table::queue("deletedDirectoryTable");

/// The extent maps that are too large for the row of their file.
pub const EXTENT: Table<ExtentKey, ExtentSegment> = Table::new("extentTable");
/// The files that borrow parts of those maps, and their lenders.
pub const LOAN: Table<LoanKey, LoanRow> = Table::new(LINK.name());
/// The data of inline extents.
pub const INLINE: Table<InlineKey, Raw> = Table::blobs("inlineTable");
/// Files with inline extents.
pub const PACKING_QUEUE: Table<PackingKey, PackQueueRow> = Table::queue("packingQueueTable");
/// The same files, the earliest due first.
pub const PACKING_DUE: Table<PackingDueKey, ()> = Table::queue(PACKING_QUEUE.name());
/// References to blocks. One that only snapshots hold counts no bytes.
pub const BLOCK_REF: Table<BlockRefKey, BlockRefRow> = Table::new("blockRefTable");
/// Open blocks, each under its session and under [`OpenBlockKey::of_any_session`].
pub const OPEN_BLOCK: Table<OpenBlockKey, OpenBlockRow> = Table::new("openBlockTable");
/// Blocks that await deletion, the oldest first.
pub const FREED_BLOCK: Table<FreedBlockKey, FreedBlockRow> = Table::queue("freedBlockTable");

/// The use of each block.
pub const BLOCK: Table<BlockKey, BlockRow> = Table::new(META.name);
/// The files that fsck has found unreadable.
pub const LOST_FILES: Table<LostFilesKey, LostFilesRow> = Table::new(META.name);
/// The time in ms at which a GDPR bucket was last deleted.
pub const GDPR_DELETION: Table<GdprDeletionKey, Counter> = Table::new(META.name);
/// The sums of [`BLOCK`].
pub const GARBAGE: Table<GarbageKey, GarbageTotals> = Table::new(META.name);
/// The position up to which the blocks of older layouts are in [`BLOCK`].
pub const BACKFILL: Table<BackfillKey, BackfillRow> = Table::new(META.name);
/// All trimmed ranges of each block.
pub const TRIMMED: Table<TrimmedKey, TrimRow> = Table::new(META.name);
/// Trimmed ranges that await deletion, the oldest first.
pub const FREED_RANGES: Table<FreedRangesKey, TrimRow> = Table::queue(PACKING_QUEUE.name());
/// The state of the move log.
pub const JOURNAL: Table<JournalKey, JournalRow> = Table::new(META.name);
/// The blocks of that journal.
pub const JOURNAL_BLOCK: Table<JournalBlockKey, JournalBlock> = Table::queue(PACKING_QUEUE.name());
/// The moves that are not in such a block yet, the oldest first.
pub const QUEUED_MOVES: Table<QueuedMovesKey, MoveRecords> = Table::queue(PACKING_QUEUE.name());
/// Blocks that await a survey.
pub const SPARSE_BLOCK: Table<SparseBlockKey, ()> = Table::queue(PACKING_QUEUE.name());
/// Blocks that get another survey after the deletion of a snapshot.
pub const PINNED_BLOCK: Table<PinnedBlockKey, ()> = Table::queue(PACKING_QUEUE.name());
/// Files that await defragmentation.
pub const FRAGMENTED: Table<FragmentedKey, FragmentedRow> = Table::queue(PACKING_QUEUE.name());
/// The same files, in the order of their queues.
pub const FRAGMENTED_DUE: Table<FragmentedDueKey, ()> = Table::queue(PACKING_QUEUE.name());
/// Blocks with data that awaits conversion.
pub const UNCONVERTED: Table<UnconvertedKey, UnconvertedRow> = Table::queue(PACKING_QUEUE.name());
/// The same blocks, in the order of their queues.
pub const UNCONVERTED_DUE: Table<UnconvertedDueKey, ()> = Table::queue(PACKING_QUEUE.name());
/// Buckets whose files are being assigned a new redundancy.
pub const ASSIGNMENT: Table<AssignmentKey, AssignmentRow> = Table::queue(PACKING_QUEUE.name());
/// The names of the drafts in [`INODE`], and of emptied directories. Most rows last for moments.
pub const DRAFT: Table<DraftKey, DraftRow> = Table::queue(PACKING_QUEUE.name());
/// The abandoned drafts, in [`INODE`] or in [`ORPHAN`].
pub const KEPT_DRAFT: Table<KeptDraftKey, KeptDraftRow> = Table::new(META.name);
/// The removed names that buckets keep, by path.
pub const KEPT_FILE: Table<KeptFileKey, KeptFileRow> = Table::queue(PACKING_QUEUE.name());
/// The same names, the oldest first.
pub const KEPT_AGE: Table<KeptAgeKey, KeptFileKey> = Table::queue(PACKING_QUEUE.name());
/// The same names, by inode.
pub const KEPT_INODE: Table<KeptInodeKey, KeptFileKey> = Table::queue(PACKING_QUEUE.name());
/// Their number, and the space of their files.
pub const KEPT_USAGE: Table<KeptUsageKey, KeptUsageRow> = Table::new(META.name);
/// The names that have expired or were purged early, while others of their deletion may still be kept.
pub const KEPT_LOSS: Table<KeptLossKey, KeptLossRow> = Table::new(META.name);
/// The state of conversion in each bucket.
pub const CONVERSION: Table<ConversionKey, ConversionRow> = Table::new(META.name);

/// Snapshots.
pub const SNAPSHOT_INFO: Table<SnapshotKey, SnapshotRow> = Table::new("snapshotInfoTable");
/// Snapshots by log index.
pub const SNAPSHOT: Table<SnapshotIndexKey, SnapshotKey> = Table::new("snapshotIndexTable");
/// Deleted snapshots that await reclamation.
pub const SNAPSHOT_DELETED: Table<DeletedSnapshotKey, SnapshotRow> =
    Table::new("snapshotDeletedTable");
/// The references that only snapshots hold.
pub const SNAPSHOT_BLOCK: Table<SnapshotBlockKey, BlockRefRow> = Table::queue("snapshotBlockTable");
/// The present places of moved data that checkpoints map to older blocks.
pub const RELOCATION: Table<RelocationKey, RelocationRow> = Table::queue(PACKING_QUEUE.name());
/// The same rows, by the reference that they belong to.
pub const RELOCATION_BY_BLOCK: Table<RelocationByBlockKey, ()> = Table::queue(PACKING_QUEUE.name());
/// The positions of the passes that queue the blocks in [`PINNED_BLOCK`] again.
pub const RESURVEY: Table<ResurveyKey, Raw> = Table::queue(PACKING_QUEUE.name());
/// The changed names and inodes of buckets with snapshots. The row is true if the first change was the creation.
pub const CHANGE_LOG: Table<ChangeLogKey, bool> = Table::queue("changeLogTable");
/// The last inodes of the removed names that a snapshot may have.
pub const DEPARTURE: Table<DepartureKey, Departure> = Table::queue(PACKING_QUEUE.name());
/// The same names, the oldest first.
pub const DEPARTURE_ORDER: Table<DepartureOrderKey, ()> = Table::queue(PACKING_QUEUE.name());
/// The rights of the directories that the paths in the entries of journals have led through.
pub const FORMER_DIRECTORY: Table<FormerDirectoryKey, InodeRow> =
    Table::queue(PACKING_QUEUE.name());
/// The same directories, the oldest first.
pub const FORMER_DIRECTORY_ORDER: Table<FormerDirectoryOrderKey, ()> =
    Table::queue(PACKING_QUEUE.name());
/// The current or last job that copies a snapshot to each bucket.
pub const RESTORE: Table<RestoreKey, RestoreJob> = Table::new(META.name);
/// The live object ids of the hard-linked inodes that running jobs have met.
pub const RESTORED_LINK: Table<RestoredLinkKey, Counter> = Table::new(META.name);

/// The entries of each bucket's journal, the oldest first.
pub const BUCKET_JOURNAL: Table<BucketJournalKey, JournalEntry> = Table::queue(CHANGE_LOG.name());
/// The state of each of those journals.
pub const BUCKET_JOURNAL_HEAD: Table<JournalHeadKey, JournalHead> = Table::new(META.name);
/// The journals with entries, the earliest to be trimmed first.
pub const BUCKET_JOURNAL_DUE: Table<JournalDueKey, ()> = Table::new(META.name);
/// The names that deleted trees have had, for the readers of events.
pub const PURGED_NAME: Table<PurgedNameKey, JournalEntry> = Table::queue(PACKING_QUEUE.name());
/// The same names, the oldest first.
pub const PURGED_NAME_ORDER: Table<PurgedNameOrderKey, ()> = Table::queue(PACKING_QUEUE.name());

/// Keys that are not committed yet.
pub const OPEN_KEY: Table<OpenKey, OpenKeyRow> = Table::new("openKeyTable");
/// The blocks of writers without a session, each with the number of earlier ones. They are in [`OPEN_BLOCK`] too.
pub const OPEN_KEY_BLOCK: Table<OpenKeyBlockKey, Counter> = Table::new(META.name);
/// The files that hsync has published, while their keys stay open.
pub const WRITE_LEASE: Table<WriteLeaseKey, WriteLeaseRow> = Table::new(META.name);
/// Unfinished multipart uploads.
pub const MULTIPART_INFO: Table<UploadKey, MultipartRow> = Table::new("multipartInfoTable");
/// Their parts.
pub const MULTIPART_PARTS: Table<PartKey, PartRow> = Table::new("multipartPartsTable");
/// The secrets of S3 keys.
pub const S3_SECRET: Table<AccessId, S3SecretRow> = Table::new("s3SecretTable");

/// Active sessions.
pub const SESSION: Table<SessionId, SessionRow> = Table::new("sessionTable");
/// The successors of expired sessions.
pub const RETAINED_SESSION: Table<SessionId, SessionRow> = Table::new("retainedSessionTable");
/// The rows of [`ORPHAN`] by session.
pub const SESSION_ORPHAN: Table<SessionOrphanKey, InodeKey> = Table::new("sessionOrphanTable");
/// The files that mounts are writing in buckets with a journal. Most rows last for moments.
pub const UNFINISHED: Table<UnfinishedKey, ozone_proto::namespace::UnfinishedRow> =
    Table::queue(PACKING_QUEUE.name());
/// The locks on each file.
pub const LOCK: Table<FileLocksKey, FileLocksRow> = Table::new("lockTable");
/// The sessions that have locks in each bucket.
pub const BUCKET_LOCK: Table<BucketLocksKey, BucketLocksRow> = Table::new(LOCK.name());
/// Locks and their delegations by session.
pub const SESSION_LOCK: Table<SessionLockKey, ()> = Table::queue("sessionLockTable");
/// The replies in the retry cache.
pub const REPLY: Table<ReplyKey, RetryCacheRow> = Table::queue("replyTable");
/// The clients of the retry cache.
pub const REPLY_CLIENT: Table<ReplyClientKey, RetryCacheClientRow> = Table::queue(REPLY.name());

/// Every column family, in the order in which the database declares them.
pub const ALL: &[TableSpec] = &[
    META,
    TRANSACTION_INFO,
    VOLUME.spec(),
    VOLUME_ID.spec(),
    BUCKET.spec(),
    BUCKET_ID.spec(),
    DIRECTORY.spec(),
    DIRECTORY_ID.spec(),
    LOCATION.spec(),
    FILE.spec(),
    KEY.spec(),
    INODE.spec(),
    ORPHAN.spec(),
    SESSION_ORPHAN.spec(),
    EXTENT.spec(),
    INLINE.spec(),
    PACKING_QUEUE.spec(),
    BLOCK_REF.spec(),
    SNAPSHOT_INFO.spec(),
    SNAPSHOT.spec(),
    SNAPSHOT_DELETED.spec(),
    SNAPSHOT_BLOCK.spec(),
    CHANGE_LOG.spec(),
    LINK.spec(),
    OPEN_BLOCK.spec(),
    FREED_BLOCK.spec(),
    DELETED.spec(),
    DELETED_DIRECTORY.spec(),
    OPEN_KEY.spec(),
    MULTIPART_INFO.spec(),
    MULTIPART_PARTS.spec(),
    S3_SECRET.spec(),
    RETAINED_SESSION.spec(),
    SESSION.spec(),
    LOCK.spec(),
    SESSION_LOCK.spec(),
    REPLY.spec(),
];

/// The tables that observers may copy, each with the prefix of its visible keys. They hold no secret and no file
/// content.
pub const OBSERVED: &[(TableSpec, &[u8])] = &[
    (VOLUME.spec(), b""),
    (BUCKET.spec(), b""),
    (BUCKET_ID.spec(), b""),
    (META, OwnerKey::TAG),
    (SNAPSHOT_INFO.spec(), b""),
    (DIRECTORY_ID.spec(), b""),
    (DIRECTORY.spec(), b""),
    (FILE.spec(), b""),
    (KEY.spec(), b""),
    (INODE.spec(), b""),
    (BLOCK_REF.spec(), b""),
    (SNAPSHOT_BLOCK.spec(), b""),
    (FREED_BLOCK.spec(), b""),
    (DELETED.spec(), b""),
    (DELETED_DIRECTORY.spec(), b""),
    (OPEN_KEY.spec(), b""),
    (MULTIPART_INFO.spec(), b""),
    (MULTIPART_PARTS.spec(), b""),
    (META, BlockKey::TAG),
];
