//! CreateKey: opens a key for writing. It is not visible until it is committed.

use ozone_om_schema::OpenKey;
use ozone_proto::namespace::{BucketRow, DirRef, InodeRow, OpenKeyRow, Replication};
use ozone_proto::om::{CreateKeyRequest, CreateKeyResponse, KeyArgs, Status};

use super::file;
use crate::access::new_objects;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::ops::object_lock;
use crate::ops::operation::{
    Facts, Inputs, Operation, Plan, Prepare, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::encryption;
use crate::state::limits;
use crate::state::namespace::{self, ROW_VERSION, key_path};
use crate::state::open_keys::OpenedKey;
use crate::state::reads::key_info;
use crate::state::redundancy::{self, RequestedRedundancy};
use crate::store::rows::Rows;
use crate::tables;

impl Operation for CreateKeyRequest {
    type Reply = CreateKeyResponse;
    const VERB: Verb = Verb {
        needs_early_check: false,
        ..Verb::write(
            Access::Right(Right::Put),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            facts: Facts::Key(&self.key_args),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.new_key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args)),
            audit_name: self.file.map(|_| "CREATE_FILE"),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::NewKey(&mut self.key_args)
    }
}

impl WriteOperation for CreateKeyRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if self.file.is_some() {
            Box::pin(file::create::prepare(&mut self.key_args, ctx.leader)).await?;
        }
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &CreateKeyRequest, apply: &mut Apply<'_>) -> Result<CreateKeyResponse> {
    let args = &request.key_args;
    if let Some(options) = request.file {
        return file::create::apply(args, options, apply);
    }
    let (opened, reply) = open(args, apply)?;
    apply.put(tables::OPEN_KEY, &opened.key, &opened.row);
    Ok(reply)
}

/// Builds a new open key and its reply. The caller stores the row.
pub(super) fn open(
    args: &KeyArgs,
    apply: &mut Apply<'_>,
) -> Result<(OpenedKey, CreateKeyResponse)> {
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let key = key_path::stored(apply, &root, &args.key_name);
    let path = key_path::split(&root, &key)?;
    check_path(apply, &root, &path)?;
    let client = apply.next_id()?;
    let inode = new_inode(args, &bucket, apply)?;
    let row = OpenKeyRow {
        version: ROW_VERSION,
        dir: Some(root),
        name: path.last().map(|n| n.to_vec()).unwrap_or_default().into(),
        inode: Some(inode.clone()),
        client_id: client,
        opened_ms: apply.time_ms(),
        key_name: args.key_name.clone(),
        writer: None,
    };
    let key = OpenKey::new(&bucket.volume, &bucket.name, &args.key_name, client);
    let names = key_info::Names {
        volume: &args.volume_name,
        bucket: &args.bucket_name,
        key: &args.key_name,
    };
    let info = key_info::of(names, inode, None);
    let reply = CreateKeyResponse {
        key_info: Some(info),
        id: Some(client),
        open_version: Some(0),
    };
    Ok((OpenedKey { key, row, root }, reply))
}

/// Returns the replication of a new key: the requested one, or the default of the bucket or the cluster.
pub(crate) fn replication_of(
    args: &KeyArgs,
    bucket: &BucketRow,
    apply: &Apply<'_>,
) -> Result<Option<Replication>> {
    let requested = RequestedRedundancy::of_key(args).to_row()?;
    Ok(match redundancy::named(Some(requested)).is_some() {
        true => Some(redundancy::in_bucket(bucket, requested)),
        false => redundancy::of_new_file(bucket, apply.command.default_replication),
    })
}

/// Builds the inode of a new key, without content.
pub fn new_inode(args: &KeyArgs, bucket: &BucketRow, apply: &mut Apply<'_>) -> Result<InodeRow> {
    if !args.tags.is_empty() {
        new_objects::check_tagging(apply, args)?;
    }
    encryption::check_allowed(apply, args, args.encryption.as_deref())?;
    let replication = replication_of(args, bucket, apply)?;
    Ok(InodeRow {
        object_id: apply.next_id()?,
        replication,
        encryption: args.encryption.clone(),
        btime_ns: apply.time_ns,
        mtime_ns: apply.time_ns,
        owner: args
            .owner_name
            .clone()
            .unwrap_or_else(|| apply.command.caller.user.clone()),
        metadata: args.metadata.clone(),
        tags: args.tags.clone(),
        lock: object_lock::of_new_key(args, bucket, apply)?,
        checksum: args.checksum.clone(),
        // They take effect when the key is published.
        acls: new_objects::key_entries(apply, args, bucket)?,
        ..Default::default()
    })
}

/// Refuses a key whose path leads through a file, or ends at a directory.
pub fn check_path(rows: &impl Rows, root: &DirRef, path: &[&[u8]]) -> Result<()> {
    let mut dir = *root;
    for (depth, name) in path.iter().enumerate() {
        let last = depth + 1 == path.len();
        match namespace::subdirectory_id(rows, &dir, name)? {
            Some(_) if last => {
                return Err(OmError::refused(
                    Status::NotAFile,
                    "Can not create file: a directory with this name exists",
                ));
            }
            Some(id) => dir.parent_id = id,
            None if !last && namespace::child(rows, &dir, name)?.is_some() => {
                return Err(OmError::refused(
                    Status::FileAlreadyExists,
                    "Cannot create file: there is a file in the given path",
                ));
            }
            None => return Ok(()),
        }
    }
    Ok(())
}
