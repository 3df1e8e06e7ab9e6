//! Keeps changes of a key from losing the writes of mounts (docs/guide/consistency.md).
//!
//! A *rewrite* stores the content of a key again in a new inode, for another redundancy, encryption or version. Unlike a
//! PUT, it does not mean to replace the file. A program with the old inode would write to an orphan, so it is refused then.

use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_proto::om::{KeyArgs, Status};
use ozone_proto::version;

use crate::error::{OmError, Result};
use crate::ops::operation::Prepare;
use crate::state::apply::Apply;
use crate::state::content::{etag, write_lease};
use crate::state::namespace::{Slot, drafts, key_path};
use crate::store::layout_version::Feature;

/// Records the sessions that hold the file which `args` replaces. Further opens wait until the command is applied.
pub(crate) async fn prepare(args: &mut KeyArgs, ctx: &mut Prepare<'_>) -> Result<()> {
    let replaced = ctx.leader.key(args).await?;
    args.holders = ctx.begin_unlink(replaced);
    let (opens, holders) = (&ctx.leader.open_files, args.holders.as_ref());
    args.has_writer = holders.map(|it| opens.may_have_writer(it.object_id, &it.sessions));
    Ok(())
}

pub(crate) fn are_guarded(apply: &Apply<'_>) -> bool {
    apply.command.layout.has(Feature::GuardedRewrites)
}

/// Returns the ETag that the key in the bucket of `root` had, if `args` has a copy of its own content.
pub(crate) fn rewritten_etag<'a>(args: &'a KeyArgs, root: &DirRef) -> Option<&'a str> {
    let source = args.copy_of.as_deref()?;
    (source.bucket_id == root.bucket_id).then_some(source.etag.as_str())
}

/// Returns whether `args` is a rewrite of `old`, the file `name` in `dir`. Refuses one that would lose a write.
pub(crate) fn check_rewrite(
    apply: &Apply<'_>,
    args: &KeyArgs,
    (dir, name): (&DirRef, &[u8]),
    old: &InodeRow,
) -> Result<bool> {
    let (copied, key) = (rewritten_etag(args, dir), &args.key_name);
    if !are_guarded(apply) || (copied.is_none() && etag::expected_generation(args).is_none()) {
        return Ok(false);
    }
    write_lease::check_absent(old)?;
    // Among uploads the last one wins, as in S3.
    let is_from_mount = is_from_mount(apply, old);
    let is_unchecked = args
        .holders
        .as_ref()
        .is_some_and(|it| it.object_id != old.object_id);
    let status = Status::KeyUnderLeaseSoftLimitPeriod;
    if args.has_writer() || (is_unchecked && is_from_mount) || drafts::is_written(apply, dir, name)?
    {
        return Err(OmError::StillOpen(status, still_written(key)));
    }
    let message = if drafts::at(apply, dir, name)?.is_some() {
        format!("{key} has an abandoned draft: run `ozone sh draft recover` or `delete` first")
    } else if is_from_mount && copied.is_some_and(|it| it != etag::shown(old)) {
        format!("{key} has changed during the copy onto itself: start the copy again")
    } else {
        return Ok(true);
    };
    Err(OmError::refused(status, message))
}

/// Whether a mount has created or written the file. A new, empty file has no stamp yet, and unlike an upload no digest.
fn is_from_mount(apply: &Apply<'_>, row: &InodeRow) -> bool {
    let is_upload = apply.command.layout.has(Feature::StampedEmptyObjects)
        && row.metadata.iter().any(|pair| pair.key == etag::KEY);
    row.content_stamp.is_some() || (row.size == 0 && !is_upload)
}

fn still_written(key: &str) -> String {
    format!("a mount is writing {key}: try again after it has closed the file")
}

/// Refuses a change that has a condition on the object `name`, which cannot see the unpublished changes of a mount.
pub(super) fn check_published(apply: &Apply<'_>, root: &DirRef, name: &[u8]) -> Result<()> {
    if !drafts::is_written(apply, root, name)? {
        return Ok(());
    }
    let message = still_written(&String::from_utf8_lossy(name));
    Err(OmError::refused(Status::AtomicWriteConflict, message))
}

/// Like [`check_published`], for a deletion. That of an older version leaves the file of the mount.
pub(super) fn check_deletion(apply: &Apply<'_>, root: &DirRef, args: &KeyArgs) -> Result<()> {
    if args.expected_e_tag.is_some()
        && are_guarded(apply)
        && let Some((.., found)) = key_path::resolve_with_markers(apply, root, &args.key_name)?
        && matches!(found.slot, Slot::Key { .. })
    {
        etag::check_conditions(args, Some(&found.row))?;
        check_published(apply, root, version::split(&args.key_name).0.as_bytes())?;
    }
    Ok(())
}
