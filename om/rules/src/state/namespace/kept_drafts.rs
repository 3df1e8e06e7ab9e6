//! The drafts that their writers have not published (docs/design/metadata.md). [`tables::KEPT_DRAFT`] lists them.
//!
//! One that has only grown stays under its name. Any other is *set aside*: it becomes an orphan that outlasts its sessions.

use ozone_common::ids::SessionId;
use ozone_kv::Keys;
use ozone_om_schema::{InodeKey, KeptDraftKey};
use ozone_proto::namespace::{DirRef, InodeRow, KeptDraftRow, OpenHolders, OrphanRow};

use super::{drafts, unlink};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Most drafts that one command visits.
const MAX_PER_COMMAND: usize = 4096;

/// Returns the inode of a listed draft.
pub fn inode(rows: &impl Rows, root: &DirRef, key: &KeptDraftKey) -> Result<InodeRow> {
    match tables::INODE.get(rows, &InodeKey::of(root, key.object))? {
        Some(row) => Ok(row),
        None => Ok(orphan(rows, root, key)?.1.inode.unwrap_or_default()),
    }
}

fn orphan(rows: &impl Rows, root: &DirRef, key: &KeptDraftKey) -> Result<(InodeKey, OrphanRow)> {
    let id = InodeKey::of(root, key.object);
    let found = tables::ORPHAN.get(rows, &id)?;
    Ok((id, found.ok_or_else(|| refuse::stale(key.object.0))?))
}

/// Returns the selected drafts. Refuses more than a command may change.
pub fn select(
    apply: &Apply<'_>,
    keys: &Keys<KeptDraftKey>,
) -> Result<Vec<(KeptDraftKey, KeptDraftRow)>> {
    let found = tables::KEPT_DRAFT.scan(apply, keys, MAX_PER_COMMAND + 1)?;
    apply.command.count_items_read(found.len());
    apply.kept_drafts.update(|seen| seen + found.len());
    if apply.kept_drafts.get() > MAX_PER_COMMAND {
        return Err(refuse::invalid(format!(
            "the request concerns over {MAX_PER_COMMAND} abandoned drafts: remove some with `ozone sh draft delete`"
        )));
    }
    Ok(found)
}

/// Like [`drafts::discard`], but keeps the bytes that a mount has written.
pub fn set_aside(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    holders: Option<&OpenHolders>,
) -> Result<()> {
    let Some(mut found) = drafts::at(apply, root, name)? else {
        return Ok(());
    };
    let record = drafts::take(apply, root, &mut found.row)?;
    let is_kept = apply.command.layout.has(Feature::KeptDrafts)
        && record.session != drafts::MIRROR
        && found.row.size > 0;
    if is_kept {
        let kept = KeptDraftRow {
            volume_id: root.volume_id,
            is_set_aside: true,
            since_ms: apply.time_ms(),
            writer: if record.abandoned_ms == 0 {
                record.session
            } else {
                0
            },
        };
        apply.put(
            tables::KEPT_DRAFT,
            &KeptDraftKey::of(root, name, found.row.id()),
            &kept,
        );
    }
    (found.row.nlink, found.row.update_id) = (0, apply.index);
    unlink::dispose_or_keep(apply, root, name, found, holders, is_kept).map(drop)
}

/// Sets aside the abandoned drafts that would hide the result of a restore of `path`: a key, a prefix or the bucket.
pub fn set_aside_below(apply: &mut Apply<'_>, root: &DirRef, path: &[u8]) -> Result<()> {
    let keys = match path.last() {
        None | Some(b'/') => KeptDraftKey::with_prefix(root, path),
        Some(_) => KeptDraftKey::of_key(root, path),
    };
    for (key, kept) in select(apply, &keys)? {
        if !kept.is_set_aside {
            apply.usage.is_exempt = true;
            set_aside(apply, root, &key.name.0, None)?;
        }
    }
    Ok(())
}

/// Follows each release of an orphan.
///
/// Suppose that a PUT or a rename replaces a file that mount A is writing. The OM cannot know whether A still lives, and keeps the draft.
/// If A then closes the file, there was no fault, and the draft ends like any replaced file.
pub(super) fn on_release(
    apply: &mut Apply<'_>,
    id: &InodeKey,
    orphan: &mut OrphanRow,
    session: u64,
) -> Result<()> {
    if orphan.is_kept && tables::SESSION.contains(apply, &SessionId(session))? {
        let key = KeptDraftKey::of(
            &DirRef::root(id.volume, id.bucket),
            &orphan.last_name,
            id.object,
        );
        if tables::KEPT_DRAFT
            .get(apply, &key)?
            .is_some_and(|it| it.writer == session)
        {
            apply.delete(tables::KEPT_DRAFT, &key);
            orphan.is_kept = false;
        }
    }
    Ok(())
}

/// Removes a draft from the list and from its table. The caller must give its inode a name.
pub fn take(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &KeptDraftKey,
    kept: &KeptDraftRow,
) -> Result<InodeRow> {
    if !kept.is_set_aside {
        let mut row = inode(apply, root, key)?;
        drafts::take(apply, root, &mut row)?;
        return Ok(row);
    }
    apply.delete(tables::KEPT_DRAFT, key);
    let (id, orphan) = orphan(apply, root, key)?;
    unlink::revive(apply, &id, orphan)
}

/// Deletes a draft. Open descriptors keep it, like any unlinked file.
pub fn delete(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &KeptDraftKey,
    kept: &KeptDraftRow,
) -> Result<()> {
    if !kept.is_set_aside {
        return drafts::discard(apply, root, &key.name.0, None);
    }
    apply.delete(tables::KEPT_DRAFT, key);
    let (id, mut orphan) = orphan(apply, root, key)?;
    orphan.is_kept = false;
    unlink::store_orphan(apply, &id, orphan);
    Ok(())
}

/// Deletes the selected drafts.
pub fn delete_all(apply: &mut Apply<'_>, root: &DirRef, keys: &Keys<KeptDraftKey>) -> Result<()> {
    select(apply, keys)?
        .iter()
        .try_for_each(|(key, kept)| delete(apply, root, key, kept))
}

/// Whether the deletion of a key in the bucket of `dir` erases its drafts.
pub fn are_erased(apply: &Apply<'_>, dir: &DirRef) -> bool {
    dir.is_object_store() && dir.bucket().is_gdpr() && apply.command.layout.has(Feature::KeptDrafts)
}

/// Accompanies the deletion of `name`, in any bucket.
pub fn erase(apply: &mut Apply<'_>, dir: &DirRef, name: &[u8]) -> Result<()> {
    match are_erased(apply, dir) {
        true => delete_all(apply, dir, &KeptDraftKey::of_key(dir, name)),
        false => Ok(()),
    }
}

/// Follows a rename, so that [`erase`] finds the drafts under the new key.
pub fn on_rename(
    apply: &mut Apply<'_>,
    root: &DirRef,
    from: &[u8],
    to: &[u8],
    exchanges: bool,
) -> Result<()> {
    if !are_erased(apply, root) {
        return Ok(());
    }
    let mut moved = select(apply, &KeptDraftKey::of_key(root, from))?;
    if exchanges {
        moved.extend(select(apply, &KeptDraftKey::of_key(root, to))?);
    }
    for (key, kept) in moved.into_iter().filter(|(_, it)| it.is_set_aside) {
        let name = if key.name.0 == from { to } else { from };
        let (id, mut orphan) = orphan(apply, root, &key)?;
        orphan.last_name = name.to_vec().into();
        apply.put(tables::ORPHAN, &id, &orphan);
        apply.delete(tables::KEPT_DRAFT, &key);
        apply.put(
            tables::KEPT_DRAFT,
            &KeptDraftKey::of(root, name, key.object),
            &kept,
        );
    }
    Ok(())
}
