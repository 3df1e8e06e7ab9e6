//! The versions of the stored data and of the log, and the features that each has added.

use std::fmt;

use ozone_common::version_file::NodeType;
use ozone_model::CopiedBits;
use ozone_proto::encryption::Suite;
use ozone_proto::om::LeaderContext;

/// A version of the OM's formats. Each command carries the version whose rules apply it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LayoutVersion(pub u32);

impl LayoutVersion {
    /// The oldest layout that this software can open. It is that of release 0.4.0 (docs/adr/0061).
    pub const FIRST: Self = Self(NodeType::Om.oldest_layout());
    /// The layout that this software writes: that of the newest [`Feature`]. A release adds one layout.
    pub const CURRENT: Self = Self(17);

    /// Returns the layout of a command, or the newest if no leader has stamped it.
    pub(crate) fn of(decided: &LeaderContext) -> Self {
        decided.layout_version.map_or(Self::CURRENT, Self)
    }

    /// Returns whether commands of this layout follow the rules of `feature`.
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.layout().0
    }

    pub(crate) fn copied_bits(self) -> CopiedBits {
        if self.has(Feature::CopiedBits) {
            CopiedBits::Revoked
        } else {
            CopiedBits::Kept
        }
    }

    /// Returns the constructions that encrypt new data.
    pub(crate) fn suite(self) -> Suite {
        if self.has(Feature::AuthenticatedEncryption) {
            Suite::Authenticated
        } else {
            Suite::Legacy
        }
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
    /// A mount host can be limited to the rights of ordinary users.
    RootSquash,
    /// In an object store, the marker of a directory with a mode decides about the keys below it.
    MarkerModes,
    /// A named key lists the users that may choose it.
    KeyUsers,
    /// The ETag of a file under SSE-C or SSE-KMS is no digest of its content.
    OpaqueEtags,
    /// Secrets and encrypted content have the formats of docs/adr/0072.
    AuthenticatedEncryption,
    /// Apply halts at a command that releases more of a block than its file has counted. Release 0.4.0 applies and
    /// acknowledges such a command, so its logs must replay without the check.
    ReferenceChecks,
    /// The replicated clock ticks in every cluster, so each of its gaps is a downtime or a jump.
    GuardedClock,
    /// The row of a session lists the buckets of its delegations, and apply refuses all commands of an ended session.
    Eviction,
    /// An inode records its arrival, and an edit drops the metadata that describes the old content.
    Arrivals,
    /// A bucket can refuse new objects with SSE-C.
    BlockedCustomerKeys,
    /// The Java client writes keys in buckets of either layout.
    JavaKeys,
    /// A snapshot records the size of its files, and their redundancy.
    SnapshotSizes,
    /// Mounts change object stores as they change filesystem buckets: through drafts and the directories of prefixes.
    Drafts,
    /// A block with one copy is converted for each file that needs more, also in a bucket that was never changed.
    MissingCopies,
    /// Snapshots follow the moves of their data (docs/adr/0079).
    Relocation,
    /// Moves are recorded on the datanodes, and a restored OM follows them.
    MoveJournal,
    /// A change of attributes can depend on the owner of the inode.
    ExpectedOwner,
    /// A change of a bucket's setting can depend on its present value.
    ExpectedSetting,
    /// A mirror sends whole files into drafts, and its rounds count the files that they have skipped.
    SkippedFiles,
    /// Freed data records its lifetime, so that it can wait for a backup.
    KeptDeletions,
    /// The OM remembers the files that fsck has found unreadable.
    LostFiles,
    /// The target of a mirror publishes objects whole, and receives versions and locks.
    MirroredProtections,
    /// Users have records, and can be disabled.
    Users,
    /// Quotas count held snapshots, and the shared blocks of versions once. Each bucket has its own limit of snapshots.
    Charges,
    /// A new mode also takes the bits of other users from the grantees of native entries.
    CopiedBits,
}

impl Feature {
    /// Returns the first layout with this feature. Logs hold these numbers, so they never change.
    pub const fn layout(self) -> LayoutVersion {
        LayoutVersion(match self {
            Self::Arrivals
            | Self::AuthenticatedEncryption
            | Self::BlockedCustomerKeys
            | Self::Charges
            | Self::CopiedBits
            | Self::Drafts
            | Self::Eviction
            | Self::ExpectedOwner
            | Self::ExpectedSetting
            | Self::GuardedClock
            | Self::JavaKeys
            | Self::SnapshotSizes
            | Self::KeptDeletions
            | Self::KeyUsers
            | Self::LostFiles
            | Self::MarkerModes
            | Self::MirroredProtections
            | Self::MissingCopies
            | Self::MoveJournal
            | Self::OpaqueEtags
            | Self::ReferenceChecks
            | Self::SkippedFiles
            | Self::Relocation
            | Self::Users
            | Self::RootSquash => 17,
        })
    }
}
