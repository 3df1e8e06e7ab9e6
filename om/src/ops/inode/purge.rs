//! Purge: one bounded unit of background cleanup. It expands deleted directories into their children, and releases the
//! extents of deleted files. It also removes abandoned open keys and uploads, and the freed blocks that SCM has
//! accepted.

use ozone_proto::namespace::{
    DeletedRow, DirRef, InodeRow, OpenHolders, PurgeRequest, PurgeResponse,
};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::multipart;
use crate::ops::operation::{LeaseEffects, Operation, RowBound, Space, Visitor, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::block_refs::Referrer;
use crate::state::content::file_map;
use crate::state::namespace::file_id::FileId;
use crate::state::namespace::{self, unlink};
use crate::state::usage;
use crate::store::rows::{Rows, decode};
use crate::tables;

impl Operation for PurgeRequest {
    type Reply = PurgeResponse;

    fn access(&self) -> Access<'_> {
        Access::Internal
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl WriteOperation for PurgeRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects {
            beyond_buckets: !self.deleted_dirs.is_empty(),
            ..LeaseEffects::DEFAULT
        }
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &PurgeRequest, apply: &mut Apply<'_>) -> Result<PurgeResponse> {
    let mut left = request.limit.max(1) as usize;
    let before = left;
    apply.usage.is_exempt = true;
    for key in &request.sent_blocks {
        apply.delete(tables::FREED_BLOCK, key);
    }
    for key in &request.open_keys {
        apply.delete(tables::OPEN_KEY, key);
    }
    for key in &request.uploads {
        multipart::expire(key, apply)?;
    }
    // Reserve half of the budget for files, so that directories cannot starve them.
    let mut for_dirs = match request.deleted_rows.is_empty() {
        true => left,
        false => left.div_ceil(2),
    };
    left -= for_dirs;
    for key in &request.deleted_dirs {
        if for_dirs == 0 {
            break;
        }
        expand(apply, key, &request.holders, &mut for_dirs)?;
    }
    left += for_dirs;
    for key in &request.deleted_rows {
        if left == 0 {
            break;
        }
        purge_file(apply, key, &mut left)?;
    }
    let rows = u32::try_from(before - left).unwrap_or(u32::MAX);
    Ok(PurgeResponse { rows })
}

/// Releases the extents of a deleted file, within the row budget `left`.
fn purge_file(apply: &mut Apply<'_>, key: &[u8], left: &mut usize) -> Result<()> {
    let Some(mut deleted) = apply.get::<DeletedRow>(tables::DELETED, key)? else {
        return Ok(());
    };
    *left = left.saturating_sub(1);
    let mut row = deleted.inode.take().unwrap_or_default();
    let referrer = Referrer {
        file: FileId {
            bucket: deleted.bucket_id,
            object: row.object_id,
        },
        until: death_of(&deleted, apply),
    };
    if file_map::release(apply, referrer, &mut row, (*left).max(1))? {
        apply.delete(tables::DELETED, key);
    } else {
        *left = 0;
        deleted.inode = Some(row);
        apply.put(tables::DELETED, key, &deleted);
    }
    Ok(())
}

/// Returns the log index at which the inode left the tree. Rows that predate snapshot support lack it.
fn death_of(deleted: &DeletedRow, apply: &Apply<'_>) -> u64 {
    match deleted.death {
        0 => apply.index,
        death => death,
    }
}

/// Queues the children of a deleted directory for reclamation, within the row budget `left`.
fn expand(
    apply: &mut Apply<'_>,
    key: &[u8],
    all_holders: &[OpenHolders],
    left: &mut usize,
) -> Result<()> {
    let Some(deleted) = apply.get::<DeletedRow>(tables::DELETED_DIRECTORY, key)? else {
        return Ok(());
    };
    let id = deleted.inode.as_ref().map_or(0, |i| i.object_id);
    let dir = DirRef {
        volume_id: deleted.volume_id,
        bucket_id: deleted.bucket_id,
        parent_id: id,
        snapshot: 0,
    };
    let death = death_of(&deleted, apply);
    apply.removal_index = death;
    let prefix = tables::children_prefix(dir.volume_id, dir.bucket_id, id);
    for (child, value) in apply.scan(tables::DIRECTORY, &prefix, None, *left)? {
        let row: InodeRow = decode(tables::DIRECTORY, &value)?;
        apply.delete(tables::DIRECTORY, &child);
        usage::limits::remove_directory(apply, &dir, row.object_id)?;
        namespace::locations::remove(apply, row.object_id, &dir);
        apply.account(&dir, -usage::of_name(true));
        unlink::reclaim(apply, dir.volume_id, dir.bucket_id, row, death);
        *left = left.saturating_sub(1);
    }
    for (child, _) in apply.scan(tables::FILE, &prefix, None, *left)? {
        let name = child[prefix.len()..].to_vec();
        if let Some(found) = namespace::child(apply, &dir, &name)? {
            let object_id = found.row.object_id;
            let no_sessions = OpenHolders {
                object_id,
                sessions: Vec::new(),
            };
            let keep = all_holders.iter().find(|keep| keep.object_id == object_id);
            unlink::drop_name(
                apply,
                &dir,
                &name,
                found,
                Some(keep.unwrap_or(&no_sessions)),
            )?;
        }
        *left = left.saturating_sub(1);
    }
    apply.removal_index = apply.index;
    if *left > 0 && namespace::is_empty(apply, &dir)? {
        apply.delete(tables::DELETED_DIRECTORY, key);
    }
    Ok(())
}
