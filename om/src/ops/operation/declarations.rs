//! The types in which an operation declares its right, targets, cost and effects.

use std::fmt;

use bytes::Bytes;
use ozone_proto::namespace::{DirRef, InodeRef, ReadDirRequest};
use ozone_proto::om::{KeyArgs, ListBucketsRequest};

use crate::state::content::etag;
use crate::state::namespace::{self, Level};

/// The section of the registry that lists a verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Write,
    Read,
    Leader,
}

/// A right on a volume, a bucket or a key. [`crate::access`] checks it by the rules of docs/rights.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Right {
    /// To see the attributes.
    Stat,
    /// To work in a bucket.
    Enter,
    Read,
    List,
    Lock,
    Write,
    Create,
    /// To create a key, or to replace it.
    Put,
    Delete,
    /// To delete a directory with its content.
    DeleteTree,
    /// To rename.
    Move,
    ReadAcl,
    WriteAcl,
    /// To give a new key an ACL.
    Grant,
    /// To do what only the owner may.
    Own,
}

/// Receives each right that a request needs, with its target.
pub(crate) type NeedVisitor<'v> = &'v mut dyn FnMut(Right, Target<'_>);

/// The callers that may make a request. [`crate::access::admins::authorize`] enforces all but [`Access::Right`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access<'a> {
    /// Any authenticated user. As for every request, a target session must belong to the calling client.
    Authenticated,
    /// Any authenticated user, unless it has only a delegation token.
    OwnCredentials,
    /// Those with this right on the targets.
    Right(Right),
    /// The bucket's owner or an administrator. `action` completes the error text "Only bucket owners ... can".
    BucketOwner {
        volume: &'a str,
        bucket: &'a str,
        action: &'static str,
    },
    /// The volume's owner or an administrator. `action` is as above.
    VolumeOwner {
        volume: &'a str,
        action: &'static str,
    },
    /// The user with this name, an administrator, or an S3 administrator if that user is an ordinary one.
    SecretOwner(&'a str),
    /// An administrator without a delegation token: the request reveals the S3 secret of any user.
    AllSecrets,
    /// An administrator of the cluster.
    Admin,
    /// No client: only the OM itself proposes the command.
    Internal,
}

/// A session or a part of the namespace that a request names. The values are not validated yet.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target<'a> {
    /// A session id, or 0 for none.
    Session(u64),
    Volume(&'a str),
    /// Volume and bucket name, for a request that depends on the bucket's content.
    Bucket(&'a str, &'a str),
    /// Volume and bucket name, for a request that buffered changes cannot affect. Recalls no bucket delegation.
    BucketMetadata(&'a str, &'a str),
    /// One page of the buckets of a volume.
    BucketList(&'a ListBucketsRequest),
    /// Volume, bucket, and a key or the prefix of a listing.
    Key(&'a str, &'a str, &'a str),
    /// Volume, bucket and key of an upload that is not visible yet. Recalls no bucket delegation.
    Upload(&'a str, &'a str, &'a str),
    /// A name in any directory. In a volume's directory it denotes a bucket.
    Entry(Option<&'a DirRef>, &'a Bytes),
    /// A name that the operation accepts only in a directory inside a bucket.
    EntryInBucket(Option<&'a DirRef>, &'a Bytes),
    /// One page of a directory.
    Listing(&'a ReadDirRequest),
    Inode(Option<&'a InodeRef>),
    /// The object id of an inode or a bucket. Recalls no bucket delegation.
    ObjectId(u64),
    /// New blocks for the bucket of this directory. Recalls no bucket delegation.
    Blocks(Option<&'a DirRef>),
    /// The S3 secret of this access id.
    Secret(&'a str),
}

/// Receives the targets of a request.
pub(crate) type Visitor<'v> = &'v mut dyn FnMut(Target<'_>);

/// Visits the session and the key of `args`.
pub(crate) fn visit_key(args: &KeyArgs, visit: Visitor<'_>) {
    visit(Target::Session(args.session()));
    visit(Target::key(args));
}

impl<'a> Target<'a> {
    pub(crate) fn key(args: &'a KeyArgs) -> Self {
        Self::Key(&args.volume_name, &args.bucket_name, &args.key_name)
    }

    pub(crate) fn upload(args: &'a KeyArgs) -> Self {
        Self::Upload(&args.volume_name, &args.bucket_name, &args.key_name)
    }
}

/// The form in the audit log: a path, in which `#7` stands for the object with id 7.
impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = |dir: Option<&DirRef>| dir.map_or(0, namespace::id_of);
        match *self {
            Self::Session(session) => write!(f, "session {session}"),
            Self::Volume(volume) => write!(f, "/{volume}"),
            Self::Bucket(volume, bucket) | Self::BucketMetadata(volume, bucket) => {
                write!(f, "/{volume}/{bucket}")
            }
            Self::BucketList(list) => write!(f, "/{}", list.volume_name),
            Self::Key(volume, bucket, key) | Self::Upload(volume, bucket, key) => {
                write!(f, "/{volume}/{bucket}/{key}")
            }
            Self::Entry(dir, name) | Self::EntryInBucket(dir, name) => {
                write!(f, "#{}/{}", id(dir), String::from_utf8_lossy(name))
            }
            Self::Listing(page) => write!(f, "#{}", id(page.dir.as_ref())),
            Self::Inode(inode) => write!(f, "#{}", inode.map_or(0, |inode| inode.object_id)),
            Self::ObjectId(object) => write!(f, "#{object}"),
            Self::Secret(owner) => write!(f, "secret of {owner}"),
            Self::Blocks(dir) => write!(f, "#{}", id(dir)),
        }
    }
}

/// The bound on the rows that one request touches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowBound {
    /// A few rows for each path component. The runner tries such a read from memory first, on the async thread.
    Few,
    /// The operation enforces its own limit, such as a page size. Such a read runs on a blocking thread.
    Limited,
    /// A few rows for each of this many items in a write. [`crate::state::limits::check`] refuses too many items.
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
}

impl Space {
    pub(crate) fn takes_if(condition: bool) -> Self {
        if condition { Self::Takes } else { Self::Frees }
    }
}

/// An access to the content of a file, which conflicts with the write delegations of other sessions.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ContentAccess<'a> {
    Read(&'a InodeRef),
    ReadKey(&'a KeyArgs),
    /// A read of attributes, by which a mount validates the content of a file that it may have open.
    Revalidate(&'a InodeRef),
    Write(&'a InodeRef),
    /// A write that also ends the caller's own delegation.
    WriteThrough(&'a InodeRef),
}

impl<'a> ContentAccess<'a> {
    pub(crate) fn writes(self) -> bool {
        matches!(self, Self::Write(_) | Self::WriteThrough(_))
    }

    /// The access of a change that may depend on the key's ETag or generation, and so on its buffered writes.
    pub(crate) fn of_condition(args: &'a KeyArgs) -> Option<Self> {
        let is_conditional =
            args.expected_e_tag.is_some() || etag::expected_generation(args).is_some();
        is_conditional.then_some(Self::ReadKey(args))
    }
}

/// How a write affects the caches of mounts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseEffects {
    /// Sessions that never accessed the target buckets can hold affected leases.
    pub(crate) beyond_buckets: bool,
    /// The calling mount shows the change only after the reply. It shows batches and commits before it sends them.
    pub(crate) system_call: bool,
    /// The request sends buffered changes, which the grace period of a new leader waits for.
    pub(crate) write_back: bool,
    /// The bytes of an existing inode can change. A replaced key gets a new inode.
    pub(crate) content: bool,
    /// A POSIX ACL can change.
    pub(crate) acl: bool,
}

impl LeaseEffects {
    /// Changes of names, attributes and content inside the target buckets.
    pub(crate) const DEFAULT: Self = Self {
        beyond_buckets: false,
        system_call: false,
        write_back: false,
        content: true,
        acl: false,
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
#[derive(Debug, Clone, Copy)]
pub(crate) enum SnapshotStep {
    /// Creates the checkpoint of the new snapshot.
    Create,
    /// Removes the checkpoints of reclaimed snapshots.
    Reclaim,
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
