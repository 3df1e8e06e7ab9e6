//! The types in which an operation declares its right, targets, cost and effects.

use std::ops::Range;

use ozone_model::grants::{ALL_BYTES, NO_BYTES};
use ozone_proto::namespace::{DirRef, RequestFacts};
use ozone_proto::om::KeyArgs;

use crate::access::{new_objects, policy};
use crate::state::content::etag;
use crate::state::namespace::{self, Level};

/// The section of the registry that lists a verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Write,
    Read,
    Leader,
}

/// The services that may make a request in the name of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Services {
    /// Those that the request's access admits.
    ByAccess,
    Gateway,
    Recon,
    Both,
}

/// The values of the condition keys of policies that the request itself holds.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Facts<'a> {
    None,
    /// The object lock of a key.
    Lock(&'a KeyArgs),
    /// The object lock, the tags and the other properties of a key.
    Key(&'a KeyArgs),
    /// Like `Key`, at the start of a multipart upload.
    BeginsUpload(&'a KeyArgs),
    ContinuesUpload,
}

impl Facts<'_> {
    pub(crate) fn add_to(self, facts: &mut RequestFacts) {
        match self {
            Self::None => {}
            Self::Lock(args) => policy::add_lock_facts(args.lock, facts),
            Self::Key(args) => new_objects::add_facts(args, facts),
            Self::BeginsUpload(args) => {
                new_objects::add_facts(args, facts);
                facts.add(policy::BEGINS_UPLOAD, "true");
            }
            Self::ContinuesUpload => facts.continues_upload = true,
        }
    }
}

/// A file that a session opens.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Opening {
    pub(crate) session: u64,
    pub(crate) inode: u64,
    pub(crate) writes: bool,
}

/// The bound on the rows that one request touches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowBound {
    /// A few rows for each path component. The runner tries such a read from memory first, on the async thread.
    /// A rare longer scan has its own limit, and calls `Rows::check_may_block` first.
    Few,
    /// The operation enforces its own limit, such as a page size. Such a read runs on a blocking thread.
    Limited,
    /// A few rows for each of this many items in a write. [`crate::request::checks::check_size`] refuses too many
    /// items. The constant of a verb has 0, and the plan of a message has the number.
    PerItem(usize),
    /// The work grows with the database, so the operation runs it as a background job.
    Background,
}

/// The effect of a write on the OM's disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Space {
    /// The write needs space permanently, and is refused while the disk is nearly full.
    Takes,
    /// The write frees space or is a prerequisite of a deletion, and is always admitted.
    Frees,
    /// In the constant of a verb: the plan of each message decides.
    ByMessage,
}

impl Space {
    pub(crate) fn takes_if(condition: bool) -> Self {
        if condition { Self::Takes } else { Self::Frees }
    }
}

/// The bytes of its files on which a request depends. It conflicts with the buffered writes of other sessions to them.
#[derive(Debug, Clone)]
pub(crate) enum ContentAccess {
    /// All bytes, or the size, the times or the ETag.
    All,
    /// The size and the times, in a reply from which no client reads content. The report of a stalled file serves it.
    Sizes,
    Bytes(Range<u64>),
    /// The caller wants to buffer writes to these bytes.
    Claim(Range<u64>),
    /// The reply shows sizes. A mount gets them without a lease if they may lag, and asks again before it uses one.
    Listed,
    /// Like `Listed`, and like `Sizes` for a caller without a session.
    Listing,
}

impl ContentAccess {
    /// Whether the report of a stalled file serves a request of `session`, which is 0 for none.
    pub(crate) fn accepts_unsent(&self, session: u64) -> bool {
        matches!((self, session), (Self::Sizes, _) | (Self::Listing, 0))
    }

    /// Returns the bytes for a caller that `is_mount` or not.
    pub(crate) fn bytes(access: Option<Self>, is_mount: bool) -> Range<u64> {
        match access {
            Some(Self::Bytes(bytes) | Self::Claim(bytes)) => bytes,
            Some(Self::Listed | Self::Listing) if is_mount => NO_BYTES,
            Some(Self::All | Self::Sizes | Self::Listed | Self::Listing) => ALL_BYTES,
            None => NO_BYTES,
        }
    }

    /// The access of a change that may depend on the key's ETag or generation, and so on its buffered writes.
    pub(crate) fn of_condition(args: &KeyArgs) -> Option<Self> {
        let is_conditional =
            args.expected_e_tag.is_some() || etag::expected_generation(args).is_some();
        is_conditional.then_some(Self::All)
    }
}

/// How a write affects the caches of mounts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseEffects {
    /// Sessions that never accessed the target buckets can hold affected leases.
    pub(crate) beyond_buckets: bool,
    /// The calling mount shows the change only after the reply. It shows batches and commits before it sends them.
    pub(crate) system_call: bool,
    /// The request sends buffered changes. Recalls wait for it, so it waits for no delegation.
    pub(crate) write_back: bool,
    /// The request is a batch from a write-back queue, which the recalls of the sender's directories wait for.
    pub(crate) queued: bool,
    /// The bytes of an existing inode can change. A replaced key gets a new inode.
    pub(crate) content: bool,
    /// A POSIX ACL can change.
    pub(crate) acl: bool,
    /// A snapshot can lose its name.
    pub(crate) snapshot_names: bool,
}

impl LeaseEffects {
    /// Changes of names, attributes and content inside the target buckets.
    pub(crate) const DEFAULT: Self = Self {
        beyond_buckets: false,
        system_call: false,
        write_back: false,
        queued: false,
        content: true,
        acl: false,
        snapshot_names: false,
    };
    /// The deletion or the renaming of a snapshot.
    pub(crate) const SNAPSHOT_NAME: Self = Self {
        snapshot_names: true,
        ..Self::DEFAULT
    };
    /// A change that leaves the bytes of existing inodes intact.
    pub(crate) const METADATA: Self = Self {
        content: false,
        ..Self::DEFAULT
    };
    /// A metadata change that a mount sends synchronously.
    pub(crate) const SYSTEM_CALL: Self = Self {
        system_call: true,
        ..Self::METADATA
    };
    /// A change to the set of volumes or buckets.
    pub(crate) const GLOBAL: Self = Self {
        beyond_buckets: true,
        ..Self::DEFAULT
    };

    /// A system call on an entry of `dir`, which may be a volume or a bucket.
    pub(crate) fn system_call_in(dir: Option<DirRef>) -> Self {
        Self {
            beyond_buckets: dir
                .is_some_and(|dir| !matches!(namespace::level(&dir), Level::Bucket { .. })),
            ..Self::SYSTEM_CALL
        }
    }
}

/// Checkpoint work that the state machine does after a command and before the next one.
#[derive(Debug)]
pub(crate) enum SnapshotStep {
    /// Creates the checkpoint of the new snapshot.
    Create,
    /// Removes the checkpoint of this snapshot, once it is reclaimed.
    Reclaim(ozone_om_schema::DeletedSnapshotKey),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_in_the_root_is_global_whatever_its_bucket_id() {
        let is_global = |volume_id, bucket_id| {
            let dir = DirRef {
                volume_id,
                bucket_id,
                ..DirRef::default()
            };
            LeaseEffects::system_call_in(Some(dir)).beyond_buckets
        };
        assert!(is_global(0, 0) && is_global(0, 5) && is_global(4, 0));
        assert!(!is_global(4, 5));
    }
}
