//! DeleteBucket. Deleting a link does not affect its source.

use ozone_om_schema::{BucketIdKey, BucketKey, HeldKey, KeptDraftKey, RestoreKey, RulesKey};
use ozone_proto::namespace::BucketRow;
use ozone_proto::om::{DeleteBucketRequest, DeleteBucketResponse, Status};

use super::create::adjust_bucket_count;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::ops::inode::unlink::detach_directory;
use crate::ops::operation::{
    LeaseEffects, Operation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::snapshot::restore::clone;
use crate::state::apply::Apply;
use crate::state::namespace::cursor::{Order, TreeCursor};
use crate::state::namespace::{self, implied, kept_drafts, kept_files};
use crate::state::snapshots;
use crate::state::target::Target;
use crate::state::usage::{unlinked, users};
use crate::state::{assignment, bucket_settings, gdpr, journal, webhooks};
use crate::tables;

/// The most emptied directories that are deleted with their bucket.
const MAX_EMPTIED: usize = 1000;

impl Operation for DeleteBucketRequest {
    type Reply = DeleteBucketResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::GLOBAL,
        ..Verb::write(
            Access::Right(Right::Delete),
            RowBound::Limited,
            Space::Frees,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Bucket(&self.volume_name, &self.bucket_name));
    }
}

impl WriteOperation for DeleteBucketRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &DeleteBucketRequest, apply: &mut Apply<'_>) -> Result<DeleteBucketResponse> {
    if clone::outcome::cancel(apply, &request.volume_name, &request.bucket_name)? {
        return Ok(DeleteBucketResponse {});
    }
    let bucket = namespace::bucket_entry(apply, &request.volume_name, &request.bucket_name)?;
    if !namespace::is_link(&bucket) {
        remove_emptied(apply, &bucket)?;
    }
    delete(apply, &request.volume_name, &request.bucket_name)?;
    Ok(DeleteBucketResponse {})
}

/// Removes the directories that have outlasted their keys only for their settings, if the bucket has nothing else.
fn remove_emptied(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<()> {
    let root = namespace::bucket_root(bucket);
    let mut cursor = TreeCursor::new(&*apply, root, Order::Name, b"", MAX_EMPTIED);
    let mut emptied = Vec::new();
    while let Some((name, row)) = cursor.next_in_tree()? {
        if !implied::is_transient(&row) || emptied.len() == MAX_EMPTIED {
            return Ok(());
        }
        emptied.push((cursor.dir(), name, row.id()));
        cursor.descend(row.id(), b"");
        let dir = cursor.dir();
        if namespace::is_empty(apply, &dir)?
            && let Some(location) =
                namespace::directory_location(apply, dir.volume(), dir.bucket(), dir.parent())?
            && !implied::has_settings(apply, &dir, &location)?
        {
            return Ok(());
        }
    }
    for (dir, name, id) in emptied.into_iter().rev() {
        detach_directory(apply, &dir, &name, id)?;
    }
    Ok(())
}

/// Deletes an empty bucket, or a link regardless of its source's content.
pub fn delete(apply: &mut Apply<'_>, volume_name: &str, name: &str) -> Result<()> {
    let bucket = namespace::bucket_entry(apply, volume_name, name)?;
    if !namespace::is_link(&bucket) {
        check_empty(apply, &bucket)?;
        let root = namespace::bucket_root(&bucket);
        kept_drafts::delete_all(apply, &root, &KeptDraftKey::with_prefix(&root, b""))?;
        unlinked::check_closed(apply, &bucket)?;
    }
    remove(apply, &bucket)
}

/// Removes the rows of the bucket itself.
pub(crate) fn remove(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<()> {
    let (id, volume_name, name) = (bucket.id(), &bucket.volume, &bucket.name);
    assignment::forget(apply, id);
    gdpr::record_deletion(apply, id);
    webhooks::update_deliveries(apply, bucket, None)?;
    bucket_settings::forget(apply, bucket);
    journal::forget(apply, id)?;
    kept_files::losses::forget(apply, id)?;
    if tables::RESTORE.contains(apply, &RestoreKey::new(id))? {
        apply.delete(tables::RESTORE, &RestoreKey::new(id));
    }
    users::remove(apply, bucket)?;
    if tables::HELD.contains(apply, &HeldKey::new(id))? {
        apply.delete(tables::HELD, &HeldKey::new(id));
    }
    if bucket.has_rules {
        apply.delete(tables::RULES, &RulesKey(id));
    }
    apply.delete(tables::BUCKET, &BucketKey::new(volume_name, name));
    apply.delete(tables::BUCKET_ID, &BucketIdKey::of_row(bucket));
    let dir = namespace::inside_volume(bucket.volume_id);
    namespace::locations::remove(apply, id.root(), &dir);
    apply.name_changed(&dir, name.as_bytes());
    apply.inode_changed(id.0);
    let volume = namespace::volume(apply, volume_name)?;
    adjust_bucket_count(apply, volume, bucket, -1)
}

/// Refuses a bucket that has entries, unfinished uploads or snapshots.
fn check_empty(apply: &Apply<'_>, bucket: &BucketRow) -> Result<()> {
    let (volume_name, name) = (&bucket.volume, &bucket.name);
    if !namespace::is_empty(apply, &namespace::bucket_root(bucket))? {
        let hint = bucket
            .versioning
            .map_or("", |_| ": delete all versions and delete markers too");
        let kept = KeptDraftKey::with_prefix(&namespace::bucket_root(bucket), b"");
        let drafts = match tables::KEPT_DRAFT.any(apply, &kept)? {
            true => "; `ozone sh draft list` shows the files that only mounts see",
            false => "",
        };
        return Err(OmError::refused(
            Status::BucketNotEmpty,
            format!("Bucket {name} is not empty{hint}{drafts}"),
        ));
    }
    if tables::MULTIPART_INFO.any(apply, &BucketKey::new(volume_name, name).uploads(""))? {
        let message = format!("Bucket {name} has multipart uploads that are not completed");
        return Err(OmError::refused(Status::BucketNotEmpty, message));
    }
    if snapshots::any(apply, bucket.id())? {
        return Err(OmError::refused(
            Status::ContainsSnapshot,
            format!("Bucket {name} can't be deleted when it has snapshots: delete them first"),
        ));
    }
    Ok(())
}
