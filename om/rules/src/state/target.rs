//! The sessions and the parts of the namespace that a request can name.

use std::fmt;

use bytes::Bytes;
use ozone_proto::namespace::{DirRef, InodeRef, ReadDirRequest};
use ozone_proto::om::{KeyArgs, ListBucketsRequest};
use ozone_proto::version;

use crate::state::namespace;

/// A session or a part of the namespace that a request names. The values are not validated yet.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    /// A session id, or 0 for none.
    Session(u64),
    Volume(&'a str),
    /// Volume and bucket name, for a request that depends on the bucket's content.
    Bucket(&'a str, &'a str),
    /// Volume and bucket name, for a request that buffered changes cannot affect. Recalls no directory delegation.
    BucketMetadata(&'a str, &'a str),
    /// One page of the buckets of a volume.
    BucketList(&'a ListBucketsRequest),
    /// Volume, bucket, and a key or the prefix of a listing.
    Key(&'a str, &'a str, &'a str),
    /// Volume, bucket and key of an upload that is not visible yet. Recalls no directory delegation.
    Upload(&'a str, &'a str, &'a str),
    /// A name in any directory. In a volume's directory it denotes a bucket.
    Entry(Option<&'a DirRef>, &'a Bytes),
    /// A name that the operation accepts only in a directory inside a bucket.
    EntryInBucket(Option<&'a DirRef>, &'a Bytes),
    /// One page of a directory.
    Listing(&'a ReadDirRequest),
    Inode(Option<&'a InodeRef>),
    /// The object id of an inode or a bucket. Recalls no directory delegation.
    ObjectId(u64),
    /// New blocks for the bucket of this directory. Recalls no directory delegation.
    Blocks(Option<&'a DirRef>),
    /// The S3 secret of this access id.
    Secret(&'a str),
    /// The kind and the name of a user, a group, a role or a named policy.
    Identity(&'static str, &'a str),
}

impl<'a> Target<'a> {
    pub fn key(args: &'a KeyArgs) -> Self {
        Self::Key(&args.volume_name, &args.bucket_name, &args.key_name)
    }

    pub fn upload(args: &'a KeyArgs) -> Self {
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
                write!(f, "/{volume}/{bucket}/{}", version::describe(key))
            }
            Self::Entry(dir, name) | Self::EntryInBucket(dir, name) => {
                write!(f, "#{}/{}", id(dir), String::from_utf8_lossy(name))
            }
            Self::Listing(page) => write!(f, "#{}", id(page.dir.as_ref())),
            Self::Inode(inode) => write!(f, "#{}", inode.map_or(0, |inode| inode.object_id)),
            Self::ObjectId(object) => write!(f, "#{object}"),
            Self::Secret(owner) => write!(f, "secret of {owner}"),
            Self::Identity(kind, name) => write!(f, "{kind} {name}"),
            Self::Blocks(dir) => write!(f, "#{}", id(dir)),
        }
    }
}
