//! Purge: one bounded unit of background cleanup. It expands deleted directories into their children, and releases the
//! extents of deleted files. It also removes abandoned open keys and uploads, and the freed blocks that SCM has
//! accepted.

use ozone_kv::KeyCodec;
use ozone_om_schema::{ChildKey, FileId, FreedBlockKey, FreedRangesKey, InodeKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{DeletedRow, DirRef, OpenHolders, PurgeRequest, PurgeResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::multipart;
use crate::ops::operation::{
    LeaseEffects, Operation, Plan, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::block_refs::Referrer;
use crate::state::content::{block_usage, file_map};
use crate::state::journal::tree::purged;
use crate::state::namespace::{self, kept_files, unlink};
use crate::state::{journal, open_keys, usage};
use crate::tables;

impl Operation for PurgeRequest {
    type Reply = PurgeResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}

    fn plan(&self) -> Plan {
        Plan {
            effects: LeaseEffects {
                beyond_buckets: !self.deleted_dirs.is_empty(),
                ..LeaseEffects::DEFAULT
            },
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for PurgeRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &PurgeRequest, apply: &mut Apply<'_>) -> Result<PurgeResponse> {
    let mut left = request.limit.max(1) as usize;
    let before = left;
    apply.usage.is_exempt = true;
    for key in decoded::<FreedBlockKey>(&request.sent_blocks) {
        let row = tables::FREED_BLOCK.get(apply, &key)?.unwrap_or_default();
        apply.delete(tables::FREED_BLOCK, &key);
        block_usage::sent(apply, row.bytes)?;
    }
    for key in decoded::<FreedRangesKey>(&request.sent_trims) {
        let row = tables::FREED_RANGES.get(apply, &key)?.unwrap_or_default();
        apply.delete(tables::FREED_RANGES, &key);
        block_usage::sent(apply, row.bytes)?;
    }
    if request.freed_move > 0 {
        block_usage::update_totals(apply, |totals| {
            totals.freed_move = totals.freed_move.max(request.freed_move);
        })?;
    }
    if request.freed_deletion > 0 {
        block_usage::update_totals(apply, |totals| {
            totals.freed_deletion = totals.freed_deletion.max(request.freed_deletion);
        })?;
    }
    if let Some(surplus) = &request.kept_files {
        kept_files::surplus::remove(apply, surplus)?;
    }
    open_keys::expire(apply, decoded(&request.open_keys))?;
    for key in decoded(&request.uploads) {
        multipart::expire(&key, apply)?;
    }
    for it in &request.journals {
        journal::trim(apply, BucketId(it.bucket_id), it.cutoff_ms, &mut left)?;
    }
    // Reserve half of the budget for files, so that directories cannot starve them.
    let mut for_dirs = match request.deleted_rows.is_empty() {
        true => left,
        false => left.div_ceil(2),
    };
    left -= for_dirs;
    for key in decoded(&request.deleted_dirs) {
        if for_dirs == 0 {
            break;
        }
        expand(apply, &key, &request.holders, &mut for_dirs)?;
    }
    left += for_dirs;
    for key in decoded(&request.deleted_rows) {
        if left == 0 {
            break;
        }
        purge_file(apply, &key, &mut left)?;
    }
    let rows = u32::try_from(before - left).unwrap_or(u32::MAX);
    Ok(PurgeResponse { rows })
}

/// Skips malformed keys, which no row has.
fn decoded<K: KeyCodec>(keys: &[bytes::Bytes]) -> impl Iterator<Item = K> {
    keys.iter().filter_map(|key| K::decode(key).ok())
}

/// Releases the extents of a deleted file, within the row budget `left`.
fn purge_file(apply: &mut Apply<'_>, key: &InodeKey, left: &mut usize) -> Result<()> {
    let Some(mut deleted) = tables::DELETED.get(apply, key)? else {
        return Ok(());
    };
    *left = left.saturating_sub(1);
    let mut row = deleted.inode.take().unwrap_or_default();
    let referrer = Referrer {
        file: FileId {
            bucket: BucketId(deleted.bucket_id),
            object: row.id(),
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
    key: &InodeKey,
    all_holders: &[OpenHolders],
    left: &mut usize,
) -> Result<()> {
    let Some(deleted) = tables::DELETED_DIRECTORY.get(apply, key)? else {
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
    apply.usage.tree_quotas = deleted.quotas;
    let entries = ChildKey::in_directory(&dir);
    for (child, row) in tables::DIRECTORY.scan(apply, &entries, *left)? {
        purged::remember(apply, &dir, child.name(), &row)?;
        let has_entries =
            |apply: &Apply<'_>| Ok(!namespace::is_empty(apply, &dir.with_parent(row.id()))?);
        kept_files::add_directory(apply, (&dir, child.name()), &row, has_entries)?;
        apply.delete(tables::DIRECTORY, &child);
        apply.log_entry_change(*key, child.name());
        usage::limits::remove_directory(apply, &dir, row.id())?;
        namespace::locations::remove(apply, row.id(), &dir);
        apply.account(&dir, -usage::of_name(true));
        unlink::reclaim(apply, dir.volume(), dir.bucket(), row, death);
        *left = left.saturating_sub(1);
    }
    for child in tables::FILE.scan_keys(apply, &entries, *left)? {
        if let Some(found) = namespace::child(apply, &dir, child.name())? {
            purged::remember(apply, &dir, child.name(), &found.row)?;
            let object_id = found.row.object_id;
            let no_sessions = OpenHolders {
                object_id,
                sessions: Vec::new(),
            };
            let keep = all_holders.iter().find(|keep| keep.object_id == object_id);
            unlink::drop_name(
                apply,
                &dir,
                child.name(),
                found,
                Some(keep.unwrap_or(&no_sessions)),
            )?;
        }
        *left = left.saturating_sub(1);
    }
    apply.removal_index = apply.index;
    apply.usage.tree_quotas.clear();
    if *left > 0 && namespace::is_empty(apply, &dir)? {
        apply.delete(tables::DELETED_DIRECTORY, key);
        usage::deleted_trees::release(apply, &dir)?;
    }
    Ok(())
}
