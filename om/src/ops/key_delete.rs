//! DeleteKey: deletes a key or a directory. A recursive deletion takes constant time, and leaves the subtree to the
//! background purge.

use ozone_proto::namespace::{DirRef, InodeKind};
use ozone_proto::om::{DeleteKeyRequest, DeleteKeyResponse, Status};

use super::unlink::detach_directory;
use crate::apply::Apply;
use crate::error::{OmError, Result};
use crate::namespace::{self, StoredInode, layout};
use crate::operation::{
    Access, ContentAccess, LeaseEffects, Operation, Prepare, RowBound, Space, Visitor,
    WriteOperation, visit_key,
};
use crate::{etag, key_path, unlink};

impl Operation for DeleteKeyRequest {
    type Reply = DeleteKeyResponse;

    fn access(&self) -> Access<'_> {
        Access::Delete
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit_key(&self.key_args, visit);
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }

    fn content_access(&self) -> Option<ContentAccess<'_>> {
        ContentAccess::of_condition(&self.key_args)
    }
}

impl WriteOperation for DeleteKeyRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let removed = ctx.leader.key(&self.key_args).await?;
        self.holders = ctx.begin_unlink(removed);
        Ok(())
    }

    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects::METADATA
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &DeleteKeyRequest, apply: &mut Apply<'_>) -> Result<DeleteKeyResponse> {
    let args = &request.key_args;
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let (dir, name, found) = key_path::resolve(apply, &root, &args.key_name)?
        .ok_or_else(|| key_path::not_found(&args.key_name))?;
    if request.as_object() {
        return as_object(request, apply, (&root, &dir, name, found));
    }
    if !namespace::is_dir(&found.row) {
        unlink::drop_name(apply, &dir, name, found, request.holders.as_ref())?;
        apply.touch_directory(&dir, 0)?;
        return Ok(DeleteKeyResponse::default());
    }
    let id = found.row.object_id;
    let empty = namespace::is_empty(
        apply,
        &DirRef {
            parent_id: id,
            ..dir
        },
    )?;
    if !empty && !args.recursive() {
        return Err(OmError::refused(
            Status::DirectoryNotEmpty,
            format!("Directory is not empty. Key:{}", args.key_name),
        ));
    }
    detach_directory(apply, &dir, name, dir.volume_id, dir.bucket_id, id)?;
    if !empty {
        let death = apply.index;
        unlink::reclaim(apply, dir.volume_id, dir.bucket_id, found.row, death);
    }
    Ok(DeleteKeyResponse::default())
}

/// Deletes with S3 semantics: only a key with a trailing slash matches a directory, and only a key without one matches
/// a file. Inodes that S3 does not list are not found.
fn as_object(
    request: &DeleteKeyRequest,
    apply: &mut Apply<'_>,
    (root, dir, name, found): (&DirRef, &DirRef, &[u8], StoredInode),
) -> Result<DeleteKeyResponse> {
    let args = &request.key_args;
    let directory = namespace::is_dir(&found.row);
    let listed = directory || namespace::kind(&found.row) == InodeKind::File;
    if !listed || directory != layout::of(root).is_directory_name(&args.key_name) {
        return Err(key_path::not_found(&args.key_name));
    }
    etag::check_conditions(args, Some(&found.row))?;
    if !directory {
        unlink::drop_name(apply, dir, name, found, request.holders.as_ref())?;
        apply.touch_directory(dir, 0)?;
        prune(apply, root, *dir)?;
        return Ok(DeleteKeyResponse::default());
    }
    let mut row = found.row;
    let inside = DirRef {
        parent_id: row.object_id,
        ..*dir
    };
    row.implied = true;
    apply.store(&found.slot, &row)?;
    prune(apply, root, inside)?;
    Ok(DeleteKeyResponse::default())
}

/// Removes `dir` and its ancestors while they are empty and were created implicitly.
fn prune(apply: &mut Apply<'_>, root: &DirRef, mut dir: DirRef) -> Result<()> {
    while dir.parent_id != root.parent_id {
        let row = namespace::directory(apply, &dir)?.row;
        let location =
            namespace::directory_location(apply, dir.volume_id, dir.bucket_id, dir.parent_id)?;
        let Some(location) = location.filter(|_| row.implied) else {
            return Ok(());
        };
        if !namespace::is_empty(apply, &dir)? {
            return Ok(());
        }
        let above = DirRef {
            parent_id: location.parent_id,
            ..dir
        };
        let (volume, bucket) = (dir.volume_id, dir.bucket_id);
        detach_directory(apply, &above, &location.name, volume, bucket, row.object_id)?;
        dir = above;
    }
    Ok(())
}
