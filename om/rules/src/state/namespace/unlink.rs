//! Removal of a name from an inode. Shared by unlink, rename over a file, and the overwriting and deletion of keys.

use ozone_common::ids::SessionId;
use ozone_kv::Keys;
use ozone_model::ContentUsage;
use ozone_om_schema::{FileId, InodeKey, SessionOrphanKey};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{
    Change, DeletedRow, DirRef, InodeKind, InodeRow, OpenHolders, OrphanRow,
};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::block_refs::Referrer;
use crate::state::content::file_map::loans;
use crate::state::namespace::kept_files::Removal;
use crate::state::namespace::{
    self, Level, ROW_VERSION, Slot, StoredInode, bucket_layout, kept_drafts, kept_files, links,
    versions,
};
use crate::state::snapshots::change_log::Changed;
use crate::state::{journal, object_lock, retained_sessions, usage};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::store::secrets;
use crate::tables;

/// Holds an orphan in the place of sessions that may have it open, if they are more than [`MAX_GUESSED_HOLDERS`]. No session
/// has this id. The leader hands the orphan over (`Orphans::hand_over`) when it knows them.
pub const UNKNOWN_HOLDERS: u64 = u64::MAX - 1;
/// Most mounts for which an orphan is kept by name although they are not known to use it.
pub const MAX_GUESSED_HOLDERS: usize = 16;

/// Deletes the entry `name` of `dir`, whose inode `found` is not a directory. Returns the updated row. A bucket with
/// versioning gets a delete marker.
pub fn drop_name(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    found: StoredInode,
    keep: Option<&OpenHolders>,
) -> Result<InodeRow> {
    kept_drafts::erase(apply, dir, name)?;
    if versions::setting(apply, dir)?.is_none() {
        // The entry of a deleted directory stands for all that the purge finds below it.
        if apply.removal_index == apply.index {
            journal::record(apply, JournalOperation::Delete, (dir, name), &found.row)?;
        }
        kept_files::add(apply, (dir, name), &found.row, Removal::Deleted)?;
        return remove_name(apply, dir, name, found, keep);
    }
    let row = InodeRow {
        nlink: 0,
        ..found.row.clone()
    };
    versions::add_marker(apply, dir, name, Some(found), keep)?;
    Ok(row)
}

/// Like [`drop_name`], but keeps no version, adds no [entry](kept_files) and erases no draft.
///
/// After its last name, the inode is queued for reclamation, or becomes an orphan of the sessions in `keep`. If `keep`
/// does not refer to this inode, the name changed after the leader prepared the command. The inode then becomes an
/// orphan of all sessions.
pub fn remove_name(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    found: StoredInode,
    keep: Option<&OpenHolders>,
) -> Result<InodeRow> {
    if !matches!(namespace::level(dir), Level::Bucket { .. }) {
        return Ok(found.row);
    }
    // Programs delete their temporary files and lock files before they write anything.
    if found.row.size > 0 {
        object_lock::check_not_due(apply, (dir, name), &found)?;
    }
    let key = bucket_layout::of(dir).row_key(apply, dir, name)?;
    key.delete(&mut apply.rows);
    apply.name_changed(dir, name);
    let mut row = found.row;
    let file = FileId::of(dir, &row);
    if is_shared(&found.slot) {
        links::remove(apply, file, dir, name)?;
        links::account_nlink(apply, file, dir, -1)?;
    } else {
        apply.account(dir, -row.content_usage());
    }
    apply.account(dir, -usage::of_name(false));
    apply.inode_changed(row.object_id);
    apply.adjust_nlink(&mut row, -1);
    debug_assert!(
        row.nlink == 0 || is_shared(&found.slot),
        "{file:?} has several names but is not in inodeTable"
    );
    row.ctime_ns = apply.time_ns;
    if row.nlink > 0 {
        apply.store(&found.slot, &row)?;
        return Ok(row);
    }
    dispose(
        apply,
        dir,
        name,
        StoredInode {
            slot: found.slot,
            row,
        },
        keep,
    )
}

/// Queues an inode that has lost its last name for reclamation, or makes it an orphan; see [`remove_name`].
pub fn dispose(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    found: StoredInode,
    keep: Option<&OpenHolders>,
) -> Result<InodeRow> {
    dispose_or_keep(apply, dir, name, found, keep, false)
}

/// Like [`dispose`]. A draft that `is_kept` becomes an orphan even without a session, like a kept file.
pub(super) fn dispose_or_keep(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    found: StoredInode,
    keep: Option<&OpenHolders>,
    is_kept: bool,
) -> Result<InodeRow> {
    let (volume, bucket, row) = (dir.volume(), dir.bucket(), found.row);
    let file = FileId::of(dir, &row);
    namespace::locations::remove(apply, row.id(), dir);
    namespace::locations::remove_key(apply, file)?;
    usage::held::on_removal(apply, file)?;
    let mut death = apply.removal_index;
    if let Slot::Inode(key) = &found.slot {
        apply.delete(tables::INODE, key);
        apply.changed.push(Changed {
            inode: *key,
            name: None,
            is_implied: true,
        });
        // Another hard link may have been removed after this entry's directory was deleted.
        death = death.max(row.update_id);
    }
    let keep_for = match keep.filter(|keep| keep.object_id == row.object_id) {
        Some(keep) => existing_sessions(apply, &keep.sessions)?,
        None => all_sessions(apply)?,
    };
    let kept_in = kept_files::scopes_of(apply, dir, file)?;
    let is_gone = keep_for.is_empty() && !is_kept;
    if is_gone && kept_in.is_empty() {
        reclaim(apply, volume, bucket, row.clone(), death);
        return Ok(row);
    }
    if !is_gone {
        apply.inode_gone(row.object_id);
    }
    let orphan = OrphanRow {
        last_parent: dir.parent_id,
        last_name: name.to_vec().into(),
        version: ROW_VERSION,
        volume_id: volume.0,
        bucket_id: bucket.0,
        inode: Some(row.clone()),
        sessions: keep_for.clone(),
        is_kept,
        kept_in,
        linkable: false,
        copy_of: None,
        charge: usage::unlinked::placed(apply, &apply.usage.tree_quotas),
        death,
    };
    let key = InodeKey::new(volume, bucket, row.id());
    apply.put(tables::ORPHAN, &key, &orphan);
    for session in keep_for {
        apply.put(
            tables::SESSION_ORPHAN,
            &SessionOrphanKey::of(SessionId(session), file),
            &key,
        );
    }
    Ok(row)
}

/// Returns the notice that an inode has become an orphan.
pub fn notice(object_id: u64) -> Change {
    Change {
        object_id,
        unlinked: true,
        ..Default::default()
    }
}

/// Filters out the sessions that ended after the command was prepared: they would never release the orphan.
fn existing_sessions(apply: &Apply<'_>, sessions: &[u64]) -> Result<Vec<u64>> {
    let mut left = Vec::with_capacity(sessions.len());
    for session in sessions {
        if may_hold(apply, *session)? {
            left.push(*session);
        }
    }
    Ok(left)
}

/// Whether a client or the leader will release the orphans of `session`.
pub fn may_hold(rows: &impl Rows, session: u64) -> Result<bool> {
    Ok(session == UNKNOWN_HOLDERS || retained_sessions::exists(rows, session)?)
}

fn all_sessions(apply: &Apply<'_>) -> Result<Vec<u64>> {
    let limit = match apply.command.layout.has(Feature::UnknownHolders) {
        true => MAX_GUESSED_HOLDERS + 1,
        false => usize::MAX,
    };
    let ids = tables::SESSION.scan_keys(apply, &Keys::all(), limit)?;
    Ok(match ids.len() == limit {
        true => vec![UNKNOWN_HOLDERS],
        false => ids.into_iter().map(SessionId::get).collect(),
    })
}

/// Makes the `heirs` hold the orphans of `session` with this object id too.
pub fn share_orphans(
    apply: &mut Apply<'_>,
    session: u64,
    object: ObjectId,
    heirs: &[u64],
) -> Result<()> {
    let held = SessionOrphanKey::of_object(SessionId(session), object);
    for (held, key) in tables::SESSION_ORPHAN.scan(apply, &held, usize::MAX)? {
        let Some(mut orphan) = tables::ORPHAN.get(apply, &key)? else {
            continue;
        };
        for heir in existing_sessions(apply, heirs)? {
            let shared = SessionOrphanKey::of(SessionId(heir), held.file());
            if !tables::SESSION_ORPHAN.contains(apply, &shared)? {
                orphan.sessions.push(heir);
                apply.put(tables::SESSION_ORPHAN, &shared, &key);
            }
        }
        apply.put(tables::ORPHAN, &key, &orphan);
    }
    Ok(())
}

/// Returns the session's orphans with this object id, at most one for each bucket.
pub fn session_orphans(rows: &impl Rows, session: u64, object: ObjectId) -> Result<Vec<FileId>> {
    let held = SessionOrphanKey::of_object(SessionId(session), object);
    let found = tables::SESSION_ORPHAN.scan_keys(rows, &held, usize::MAX)?;
    Ok(found.iter().map(SessionOrphanKey::file).collect())
}

/// Returns whether the inode is stored in `inodeTable`, apart from its names.
pub(crate) fn is_shared(slot: &Slot) -> bool {
    matches!(slot, Slot::Inode(_))
}

/// Returns the file with the log index up to which snapshots contain it. For an orphan, that is its unlink or the end
/// of its last loan.
pub fn referrer(apply: &Apply<'_>, file: FileId, slot: &Slot) -> Result<Referrer> {
    let until = match slot {
        Slot::Orphan(key) => {
            let orphan = tables::ORPHAN.get(apply, key)?;
            let death = orphan.map_or(apply.index, |orphan| orphan.death);
            death.max(loans::lent_until(apply, file)?)
        }
        _ => apply.index,
    };
    Ok(Referrer { file, until })
}

/// The death index of an inode that was never in the tree. It precedes every snapshot.
pub const NEVER_LINKED: u64 = 1;

/// Queues an unlinked inode for the background purge. Snapshots created after the log index `death` do not contain it.
pub fn reclaim(
    apply: &mut Apply<'_>,
    volume: VolumeId,
    bucket: BucketId,
    mut row: InodeRow,
    death: u64,
) {
    secrets::drop_keys(&mut row);
    let key = InodeKey::new(volume, bucket, row.id());
    let table = match namespace::kind(&row) {
        InodeKind::Directory => tables::DELETED_DIRECTORY,
        _ => tables::DELETED,
    };
    let deleted = DeletedRow {
        version: ROW_VERSION,
        volume_id: volume.0,
        bucket_id: bucket.0,
        inode: Some(row),
        deleted_ms: apply.time_ms(),
        quotas: apply.usage.tree_quotas.clone(),
        death,
    };
    apply.put(table, &key, &deleted);
}

/// Releases the session's hold on an orphan, if any. The last release queues the inode for reclamation.
pub fn release_orphan(apply: &mut Apply<'_>, session: u64, file: FileId) -> Result<()> {
    let held = SessionOrphanKey::of(SessionId(session), file);
    let Some(key) = tables::SESSION_ORPHAN.get(apply, &held)? else {
        return Ok(());
    };
    apply.delete(tables::SESSION_ORPHAN, &held);
    let Some(mut orphan) = tables::ORPHAN.get(apply, &key)? else {
        return Ok(());
    };
    debug_assert!(
        apply.is_trial() || orphan.sessions.contains(&session),
        "orphan {file:?} does not list its session {session}"
    );
    orphan.sessions.retain(|s| *s != session);
    kept_drafts::on_release(apply, &key, &mut orphan, session)?;
    store_orphan(apply, &key, orphan);
    Ok(())
}

/// Stores an orphan that has lost a holder, or queues it for reclamation after the last.
pub(super) fn store_orphan(apply: &mut Apply<'_>, key: &InodeKey, orphan: OrphanRow) {
    if orphan.is_kept || !orphan.kept_in.is_empty() || !orphan.sessions.is_empty() {
        return apply.put(tables::ORPHAN, key, &orphan);
    }
    apply.delete(tables::ORPHAN, key);
    if let Some(row) = orphan.inode {
        reclaim(apply, key.volume, key.bucket, row, orphan.death);
    }
}

/// Ends all holds on an orphan, and returns its inode. The caller must give that a name.
pub fn revive(apply: &mut Apply<'_>, key: &InodeKey, orphan: OrphanRow) -> Result<InodeRow> {
    let (file, mut row) = (
        FileId::new(key.bucket, key.object),
        orphan.inode.unwrap_or_default(),
    );
    apply.delete(tables::ORPHAN, key);
    for session in orphan.sessions {
        apply.delete(
            tables::SESSION_ORPHAN,
            &SessionOrphanKey::of(SessionId(session), file),
        );
    }
    // No snapshot has had its content.
    usage::held::on_write(apply, file, &row, row.allocated)?;
    (row.nlink, row.ctime_ns, row.update_id) = (1, apply.time_ns, apply.index);
    apply.inode_changed(row.object_id);
    Ok(row)
}
