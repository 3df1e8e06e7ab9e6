//! The fields of a request that the leader checks, completes or encrypts in the same way for all verbs.

use std::collections::HashSet;

use ozone_proto::hdds::DefaultReplicationConfig;
use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchRequest, CommitRequest, CreateRequest, InodeRef};
use ozone_proto::om::{BucketInfo, KeyArgs, OzoneAclInfo, VolumeInfo};

use crate::access::privileged_attributes::Owner;
use crate::error::Result;
use crate::state::redundancy::RequestedRedundancy;

/// The part of a request that holds owners, ACLs, redundancy, data or the location of an open file.
pub(crate) enum Inputs<'a> {
    None,
    Volume(&'a mut VolumeInfo),
    Bucket(&'a mut BucketInfo),
    /// New properties of an existing volume or bucket.
    Properties {
        owner: Option<&'a str>,
        replication: Option<&'a DefaultReplicationConfig>,
    },
    Acls(&'a mut [OzoneAclInfo]),
    /// A new key, with or without data.
    NewKey(&'a mut KeyArgs),
    /// The data of the open key with this client id.
    OpenKey(&'a mut KeyArgs, u64),
    /// A part of a multipart upload.
    Part(&'a mut KeyArgs),
    /// A part that is a copy. Its ACL and redundancy are checked like those of a new key.
    CopiedPart(&'a mut KeyArgs),
    /// The end of a multipart upload.
    Completion(&'a mut KeyArgs),
    Create(&'a mut CreateRequest),
    /// Data for an existing file.
    File(&'a mut CommitRequest),
    Files(Vec<&'a mut CommitRequest>),
    Batch(&'a mut BatchRequest),
    /// The inode of a read. The leader updates its location if it is open and was renamed.
    Location(Option<&'a mut InodeRef>),
}

/// A part of a request that begins a file or adds data to one. The leader encrypts it.
pub(crate) enum Content<'a> {
    NewKey(&'a mut KeyArgs),
    OpenKey(&'a mut KeyArgs, u64),
    Part(&'a mut KeyArgs),
    File(&'a mut CommitRequest),
    /// Data in a batch, with its file unless the batch creates it.
    QueuedFile(&'a mut CommitRequest, Option<InodeRef>),
}

impl<'a> Inputs<'a> {
    /// Replaces or refuses the owners and modes that an ordinary caller may not assign.
    pub(crate) fn restrict(self, owner: &Owner<'_>) -> Result<()> {
        match self {
            Self::Volume(info) => owner.check_name(Some(&info.owner_name), "volumes")?,
            Self::Bucket(info) => owner.check_name(info.owner.as_deref(), "buckets")?,
            Self::NewKey(args)
            | Self::OpenKey(args, _)
            | Self::Part(args)
            | Self::CopiedPart(args)
            | Self::Completion(args) => owner.restrict_key(args),
            Self::Create(create) => owner.restrict_create(create),
            Self::Batch(batch) => {
                if let Some(create) = &mut batch.create {
                    owner.restrict_create(create);
                }
                for part in &mut batch.parts {
                    if let Some(Part::Create(create)) = &mut part.change {
                        owner.restrict_create(create);
                    }
                }
            }
            Self::None
            | Self::Properties { .. }
            | Self::Acls(_)
            | Self::File(_)
            | Self::Files(_)
            | Self::Location(_) => {}
        }
        Ok(())
    }

    /// Returns the ACL entries. The leader validates them, and adds their ids.
    pub(crate) fn acls(&mut self) -> &mut [OzoneAclInfo] {
        match self {
            Self::Volume(info) => &mut info.volume_acls,
            Self::Bucket(info) => &mut info.acls,
            Self::Acls(entries) => entries,
            Self::NewKey(args) | Self::CopiedPart(args) => &mut args.acls,
            _ => &mut [],
        }
    }

    /// Returns the name of the owner that the request assigns. The leader looks up its uid.
    pub(crate) fn new_owner(&self) -> Option<&str> {
        match self {
            Self::Volume(info) => Some(&info.owner_name),
            Self::Bucket(info) => info.owner.as_deref(),
            Self::Properties { owner, .. } => *owner,
            _ => None,
        }
    }

    /// Returns the redundancy of the bucket or key. The leader checks that the cluster can provide it.
    pub(crate) fn redundancy(&self) -> Option<RequestedRedundancy<'_>> {
        let config = match self {
            Self::NewKey(args) | Self::CopiedPart(args) => {
                return Some(RequestedRedundancy::of_key(args));
            }
            Self::Bucket(info) => info.default_replication_config.as_ref(),
            Self::Properties { replication, .. } => *replication,
            _ => None,
        };
        config.map(RequestedRedundancy::of_bucket)
    }

    /// Returns the new keys and the data.
    pub(crate) fn content(self) -> Vec<Content<'a>> {
        match self {
            Self::NewKey(args) => vec![Content::NewKey(args)],
            Self::OpenKey(args, client) => vec![Content::OpenKey(args, client)],
            Self::Part(args) | Self::CopiedPart(args) => vec![Content::Part(args)],
            Self::File(commit) => vec![Content::File(commit)],
            Self::Files(commits) => commits.into_iter().map(Content::File).collect(),
            Self::Batch(batch) => queued_files(batch),
            Self::None
            | Self::Volume(_)
            | Self::Bucket(_)
            | Self::Properties { .. }
            | Self::Acls(_)
            | Self::Completion(_)
            | Self::Create(_)
            | Self::Location(_) => Vec::new(),
        }
    }
}

fn queued_files(batch: &mut BatchRequest) -> Vec<Content<'_>> {
    let (mut created, mut content) = (HashSet::new(), Vec::new());
    for part in &mut batch.parts {
        match &mut part.change {
            Some(Part::Create(r)) => {
                created.insert(r.object_id);
            }
            Some(Part::Commit(r)) => {
                let stored = r
                    .r#ref
                    .clone()
                    .filter(|it| !created.contains(&it.object_id));
                content.push(Content::QueuedFile(r, stored));
            }
            _ => {}
        }
    }
    content
}
