//! The versions of the stored data and of the log, and the features that each has added.

use std::fmt;

use ozone_disk::version_file::NodeType;
use ozone_proto::om::LeaderContext;

/// A version of the OM's formats. Each command carries the version whose rules apply it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LayoutVersion(pub u32);

impl LayoutVersion {
    /// The oldest layout that this software can open. It is that of release 0.5.0 (docs/design/raft.md).
    pub const FIRST: Self = Self(NodeType::Om.oldest_layout());
    /// The layout that this software writes: that of the newest [`Feature`]. A release adds one layout.
    pub const CURRENT: Self = Self(19);

    /// Returns the layout of a command, or the newest if no leader has stamped it.
    pub fn of(decided: &LeaderContext) -> Self {
        decided.layout_version.map_or(Self::CURRENT, Self)
    }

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
    /// A new POSIX ACL, and a new time of a prefix, also revoke the bits that grantees have copied from other users.
    CopiedAclBits,
    /// SetAttr has `group_bits`.
    GroupBits,
    /// The reply to a commit, which the retry cache stores, has the previous data version.
    PreviousDataVersions,
    /// The row of a key lists the console sessions that have signed out.
    SignOuts,
    /// Issuers of OpenID Connect, their rules, and the keys that their tokens obtain.
    Issuers,
    /// Abandoned drafts are kept.
    KeptDrafts,
    /// Each directory of an object store has a row, and each key and draft has a location.
    PrefixIndex,
    /// SetLocks grants and returns the lock delegation of a file.
    FileLockDelegations,
    /// A default ACL replaces the umask of a mount in object stores too.
    DefaultAclOverUmask,
    /// The copy that takes the place of an object borrows its map.
    BorrowedMaps,
    /// A rename drops the version that its mount has just created, and a batch makes one version of a file.
    TemporaryVersions,
    /// Orphans count against quotas.
    ChargedOrphans,
    /// Copies onto themselves and conditional deletions respect the writers of a file.
    GuardedRewrites,
    /// Clones and restores keep the `Last-Modified` of their snapshot, and departures are recorded.
    KeptDates,
    /// An upload gets the modification time that its metadata names.
    UploadedTimes,
    /// The target of a mirror hides a noncurrent version whose successor is missing.
    ProvisionalMarkers,
    /// The refusal of a request by id, which the retry cache stores, has no path. A change needs the name of a hidden file.
    RefusalsWithoutPaths,
    /// Imports run in passes, and their versions and ETags stay those of the source.
    Imports,
    /// SetUser records the uids that have an account.
    RecordedAccounts,
    /// An orphan has one holder in the place of many sessions that may have it open.
    UnknownHolders,
    /// Similar parts of a batch are one operation, so that the batch reaches its limit of work later.
    Runs,
    /// The snapshots of one command have one checkpoint, and a cluster may have more snapshots.
    SharedCheckpoints,
    /// Buckets and files have a class of disks.
    DiskClasses,
    /// Accounts, groups, roles, named policies and administrators are rows, and keys have details.
    Identities,
    /// Each bucket has a journal of its changes, which can be sent to webhooks.
    Journal,
    /// A bucket can keep deleted and replaced files.
    Undelete,
    /// The target of a mirror records how long it keeps earlier rounds.
    MirrorHistory,
    /// A mount cannot remove a bucket that has recoverable files.
    KeptBuckets,
    /// The journal says when some hard links of a changed file get no entry.
    OmittedLinks,
    /// A file that a mount writes in a filesystem bucket gets the default retention.
    MountRetention,
    /// A new bucket keeps deleted files by default.
    DefaultUndelete,
    /// The entry of a kept file in a filesystem bucket lists all its former directories.
    KeptAncestors,
    /// A bucket records the deleted names that it no longer keeps.
    KeptLosses,
    /// The copy of a key admits no more users than its source.
    NarrowCopies,
    /// The revocations for removed OMs and disabled users are queued until SCM has them.
    QueuedRevocations,
    /// A change by id needs the names of the hidden directories above it.
    KnownNamesOfChanges,
    /// The deletion of a GDPR bucket is recorded, so that each OM goes on erasing its secrets.
    GdprDeletions,
    /// The keys of a filesystem bucket have escapes, and mounts can remove the keys of an object store that are no paths.
    EscapedNames,
    /// S3 deletes symbolic links and special files.
    SpecialKeys,
    /// The source and the copy of a link in an object store record each other.
    LinkedCopies,
    /// A `Deny` also applies to the keys that the rename of a directory makes, and in a session policy to the source of a link.
    DenialsOfTargets,
    /// A mount can send its queue after an eviction, and changes of extended attributes set the stamp that fences it.
    LateBatches,
    /// An empty object that a mount publishes has a stamp, which tells it from an upload.
    StampedEmptyObjects,
    /// A change of attributes can name the row from which it was derived.
    ConditionalAttributes,
}

impl Feature {
    /// Returns the first layout with this feature. Logs hold these numbers, so they never change.
    pub const fn layout(self) -> LayoutVersion {
        LayoutVersion(match self {
            Self::MirrorHistory | Self::MountRetention | Self::OmittedLinks | Self::KeptBuckets => {
                19
            }
            Self::CopiedAclBits
            | Self::BorrowedMaps
            | Self::TemporaryVersions
            | Self::GroupBits
            | Self::PreviousDataVersions
            | Self::SignOuts
            | Self::Issuers
            | Self::KeptDrafts
            | Self::PrefixIndex
            | Self::FileLockDelegations
            | Self::DefaultAclOverUmask
            | Self::ChargedOrphans
            | Self::GuardedRewrites
            | Self::KeptDates
            | Self::UploadedTimes
            | Self::RefusalsWithoutPaths
            | Self::Imports
            | Self::RecordedAccounts
            | Self::UnknownHolders
            | Self::Runs
            | Self::SharedCheckpoints
            | Self::DiskClasses
            | Self::Identities
            | Self::Journal
            | Self::Undelete
            | Self::ProvisionalMarkers => 18,
            Self::StampedEmptyObjects => 19,
            Self::QueuedRevocations | Self::KnownNamesOfChanges | Self::GdprDeletions => 19,
            Self::EscapedNames | Self::DenialsOfTargets => 19,
            Self::SpecialKeys | Self::LinkedCopies => 19,
            Self::LateBatches | Self::ConditionalAttributes => 19,
            Self::DefaultUndelete | Self::KeptAncestors | Self::KeptLosses | Self::NarrowCopies => {
                19
            }
        })
    }
}
