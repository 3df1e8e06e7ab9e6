//! The versions of the stored data and of the log, and the features that each has added.

use std::fmt;

/// A version of the OM's formats. Each command carries the version whose rules apply it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LayoutVersion(pub u32);

impl LayoutVersion {
    /// The oldest layout that this software can open. It added bucket ids to keys (docs/adr/0009).
    pub const FIRST: Self = Self(2);
    /// The layout that this software writes: that of the newest [`Feature`].
    pub const CURRENT: Self = Self(16);

    /// Returns whether commands of this layout follow the rules of `feature`.
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.layout().0
    }
}

impl fmt::Display for LayoutVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A change to the result of apply. It takes effect once its layout is finalized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Directories count their usage, and quotas are enforced.
    Quotas,
    /// A commit checks the expected generation of its key.
    KeyGenerations,
    /// Native ACLs and policies, and the check of rights during apply.
    Acls,
    /// A user can have several S3 keys.
    S3Keys,
    /// Commands and rows hold S3 secrets in encrypted form.
    EncryptedSecrets,
    /// Apply keeps a mount within the subtree of its certificate.
    Subtrees,
    /// The bucket layout `LEGACY`.
    LegacyBuckets,
    /// Buckets count the usage of users and groups.
    OwnerUsage,
    /// Jobs can authenticate with delegation tokens.
    DelegationTokens,
    /// Delegation tokens in Hadoop's format, whose rows hold a password.
    TokenPasswords,
    /// An overwritten key keeps its first id.
    FirstObjectIds,
    /// GDPR buckets, whose block extents hold secrets.
    Gdpr,
    /// Files are encrypted at rest, with wrapped secrets.
    Encryption,
    /// Uploads reserve quota.
    UploadReservations,
    /// A request can set the exact ACL of a new object.
    ExactAcls,
    /// Apply checks the actions for tags, versions and replaced keys.
    PolicyActions,
    /// The trash of a user is private.
    PrivateTrash,
    /// Hard links stay within their quota.
    LinkBalances,
    /// Keys follow the default ACL and the set-gid bit of their directory.
    PosixInheritance,
    /// Only its settings keep an empty implicit directory from removal.
    DirectorySettings,
    /// Copies share extents by pages and out of snapshots, and have the redundancy of their target.
    SharedCopies,
    /// The database records its tenures, and a restore begins an epoch.
    Epochs,
    /// A tenure skips a random number of indexes if they are ahead of the clock.
    RandomSkips,
    /// Files can be concatenated.
    Concat,
    /// Blocks count their garbage, and are trimmed and rewritten.
    Compaction,
    /// The change log has one entry for each name and snapshot, not for each command.
    NetChanges,
    /// A batch can end with a create that is not buffered.
    TrailingCreates,
    /// Mounts reserve the quotas of directories.
    DirectoryReservations,
    /// Open keys hold the blocks of writers without a session.
    HadoopWrites,
    /// Blocks record that data has moved out of them, and are kept until a backup has the move.
    MovedBlocks,
    /// Buckets and keys can be erasure-coded, and stored data follows a change of redundancy.
    ErasureCoding,
    /// The data of a multipart upload awaits conversion only once the upload is complete.
    UnqueuedParts,
    /// Keys and parts store their S3 checksums.
    Checksums,
    /// A key can be put over the content of another, and the keys of a prefix can be renamed together.
    ObjectEdits,
    /// Files and versions can be locked, and commands carry the replicated clock.
    ObjectLock,
    /// The leader carries out lifecycle rules.
    Lifecycle,
    /// Buckets hold the settings of S3, such as tags, CORS and lifecycle rules.
    BucketSettings,
    /// Policies have all conditions, and the grants of S3 have Amazon's meaning.
    S3Access,
    /// Buckets keep versions, and a request can name one.
    Versions,
    /// Snapshots have schedules and holds, and can be restored, cloned and mirrored.
    SnapshotProtection,
    /// A restore gives a deleted directory its quota back.
    RestoredQuotas,
    /// The link in a mirror's stage does not count for the limit of hard links.
    StagedLinks,
    /// The change log of a deleted snapshot joins that of the next older one.
    FoldedChanges,
    /// The restore of a directory compares only the changes below it.
    PathComparisons,
}

impl Feature {
    /// Returns the first layout with this feature. Logs hold these numbers, so they never change.
    pub const fn layout(self) -> LayoutVersion {
        LayoutVersion(match self {
            Self::Quotas | Self::KeyGenerations => 3,
            Self::Acls | Self::S3Keys | Self::LegacyBuckets => 4,
            Self::OwnerUsage | Self::DelegationTokens | Self::FirstObjectIds => 5,
            Self::Gdpr => 6,
            Self::UploadReservations => 7,
            Self::ExactAcls
            | Self::PolicyActions
            | Self::PrivateTrash
            | Self::LinkBalances
            | Self::PosixInheritance
            | Self::DirectorySettings => 8,
            Self::Compaction | Self::SharedCopies => 9,
            Self::DirectoryReservations | Self::NetChanges | Self::TrailingCreates => 10,
            Self::Concat | Self::HadoopWrites | Self::TokenPasswords => 11,
            Self::Epochs | Self::EncryptedSecrets | Self::Subtrees | Self::MovedBlocks => 12,
            Self::ErasureCoding | Self::RandomSkips => 13,
            Self::BucketSettings
            | Self::S3Access
            | Self::Checksums
            | Self::Versions
            | Self::UnqueuedParts
            | Self::ObjectEdits
            | Self::Encryption
            | Self::ObjectLock
            | Self::Lifecycle => 14,
            Self::SnapshotProtection => 15,
            Self::RestoredQuotas
            | Self::StagedLinks
            | Self::FoldedChanges
            | Self::PathComparisons => 16,
        })
    }
}
