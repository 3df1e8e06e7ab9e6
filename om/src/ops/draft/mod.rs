//! The changes of mounts in object stores (docs/design/metadata.md).
//!
//! Suppose that mount A appends to the object `log`. Its first commit turns that inode into a draft, and leaves a copy under
//! the key. S3 goes on reading the copy. All mounts see the draft under the old id, so their caches, locks and delegations work
//! as in a filesystem bucket. When A closes the file, the draft replaces the copy.

pub(crate) mod abandon;
pub(crate) mod downloads;
pub(crate) mod kept;
pub(crate) mod names;
pub(crate) mod publish;

use ozone_model::ContentUsage;
use ozone_om_schema::FileId;
use ozone_proto::namespace::{DirRef, DraftRow, InodeRef, InodeRow, OpenHolders};
use ozone_proto::om::Status;

use crate::access::{new_objects, privileged_attributes};
use crate::error::{OmError, Result, refuse};
use crate::ops::copy::page;
use crate::ops::inode::create::store_entry;
use crate::state::apply::Apply;
use crate::state::content::block_refs::Referrer;
use crate::state::content::file_map::inline::BYTES_PER_ITEM;
use crate::state::content::file_map::{self, Change, loans};
use crate::state::content::{etag, extents, packing_queue};
use crate::state::namespace::{
    self, Slot, StoredInode, bucket_layout, drafts, locations, versions,
};
use crate::state::{object_lock, usage};

/// Whether the command treats the bucket of `dir` as a tree with drafts. Other clients than mounts write whole keys.
pub(crate) fn applies(apply: &Apply<'_>, dir: &DirRef) -> bool {
    dir.is_object_store() && dir.parent_id == dir.bucket_id && apply.command.session != 0
}

/// Returns the inode whose content the command may change in place. `empties` is whether it will remove all content.
pub(crate) fn writable(
    apply: &mut Apply<'_>,
    location: &InodeRef,
    empties: bool,
) -> Result<StoredInode> {
    let (root, found) = (
        namespace::dir_of(location.dir.as_ref())?,
        namespace::find(apply, location)?,
    );
    if !applies(apply, root) {
        return Ok(found);
    }
    let session = apply.command.session;
    match found.slot.clone() {
        Slot::Key { name, .. } => {
            if name.ends_with(b"/") || drafts::record(apply, root, &name)?.is_some() {
                return Err(refuse::stale(location.object_id));
            }
            let mut row = found.row;
            if !empties {
                loans::prepare(apply, FileId::of(root, &row), &mut row)?;
            }
            let base = leave_copy(apply, root, &name, &mut row)?.row;
            let stays = versions::keeps(versions::setting(apply, root)?, &base)
                || usage::unlinked::is_overdrawn_by_drafts(apply, root)?;
            let record = DraftRow {
                has_one_writer: empties,
                base_id: base.object_id,
                began: apply.index,
                credit: (!stays).then(|| usage::of_name(false) + base.content_usage()),
                ..drafts::new_record(apply, row.size)
            };
            // The data version would not show a change by the command that has set the digest.
            row.metadata.retain(|pair| pair.key != etag::KEY);
            drafts::insert(apply, root, &name, row, record)
        }
        Slot::Draft(_) => {
            let name = &found.row.draft_key;
            if let Some(old) = drafts::record(apply, root, name)?
                && (empties || old.session != session || old.abandoned_ms != 0)
            {
                drafts::delete_record(apply, root, name, &old);
                let new = DraftRow {
                    session,
                    has_one_writer: empties,
                    abandoned_ms: 0,
                    ..old
                };
                drafts::put_record(apply, root, name, &new);
            }
            Ok(found)
        }
        // The file is open, and was deleted or replaced.
        Slot::Version(_) => {
            let copy = stand_in(apply, root, b"", &found.row)?;
            versions::detach(apply, root, found, copy)?;
            namespace::find(apply, location)
        }
        _ => Ok(found),
    }
}

/// Fails unless the command may change a part of a file in the bucket of `dir`.
pub(crate) fn check_editable(apply: &Apply<'_>, dir: &DirRef) -> Result<()> {
    if applies(apply, dir) {
        Ok(())
    } else {
        bucket_layout::of(dir).check_filesystem()
    }
}

/// Gives the key `name` to a copy of its object `row`, and returns that. `row` is no version then, and the caller must store it.
pub(crate) fn leave_copy(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    row: &mut InodeRow,
) -> Result<StoredInode> {
    let (copy, slot) = (
        stand_in(apply, root, name, row)?,
        Slot::Key {
            dir: *root,
            name: name.to_vec(),
        },
    );
    locations::set_key(apply, &copy, root, name);
    apply.log_entry_change(ozone_om_schema::InodeKey::of(root, root.parent()), name);
    apply.store_unchanged(&slot, &copy)?;
    (row.origin_id, row.object_version, row.lock) = (0, None, None);
    Ok(StoredInode { slot, row: copy })
}

/// Returns a copy that no client of S3 can tell from the object `source`.
fn stand_in(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    source: &InodeRow,
) -> Result<InodeRow> {
    let object_id = apply.next_id()?;
    let row = borrow(apply, root, (name, object_id), source)?;
    usage::held::on_stand_in(apply, FileId::of(root, source), FileId::of(root, &row))?;
    Ok(InodeRow {
        origin_id: source.public_id(),
        first_object_id: source.first_id(),
        ..row
    })
}

/// Like [`copy`], for an earlier state of the same file. It borrows a long map instead of copying it.
fn borrow(
    apply: &mut Apply<'_>,
    root: &DirRef,
    (name, object_id): (&[u8], u64),
    source: &InodeRow,
) -> Result<InodeRow> {
    match loans::lend(apply, root, source, object_id)? {
        Some(row) => Ok(row),
        None => copy(apply, root, (name, object_id), source),
    }
}

/// Returns `source` with another id. The copy shares its blocks, and is not stored yet.
pub(crate) fn copy(
    apply: &mut Apply<'_>,
    root: &DirRef,
    (name, object_id): (&[u8], u64),
    source: &InodeRow,
) -> Result<InodeRow> {
    let mut row = InodeRow {
        object_id,
        extents: Vec::new(),
        extents_in_table: false,
        allocated: 0,
        ..source.clone()
    };
    let file = FileId::of(root, &row);
    let shared = page::share_all(
        apply,
        (FileId::of(root, source), source),
        (0, source.size),
        (file, 0),
    );
    let extents = shared.map_err(|error| match error.status() {
        Status::InvalidRequest => OmError::refused(
            Status::CrossDevice,
            format!(
                "{}: replace the object by a copy of its data",
                error.message()
            ),
        ),
        _ => error,
    })?;
    let inline: u64 = extents.iter().map(extents::inline_length).sum();
    apply
        .command
        .count_items_read(extents.len() + (inline / BYTES_PER_ITEM) as usize);
    packing_queue::add(apply, root, name, &row, &extents)?;
    let referrer = Referrer {
        file,
        until: apply.index,
    };
    file_map::change(
        apply,
        referrer,
        &mut row,
        Change {
            holes: Vec::new(),
            extents,
        },
    )?;
    Ok(InodeRow {
        data_version: source.data_version,
        ..row
    })
}

/// Gives `row` the owner of an upload. As in a PUT, one that `is_derived` from an object loses its grants from S3.
fn settle_rights(
    apply: &Apply<'_>,
    root: &DirRef,
    name: &[u8],
    row: &mut InodeRow,
    is_derived: bool,
) -> Result<()> {
    let (key, ids) = (String::from_utf8_lossy(name), (row.uid, row.gid));
    if is_derived {
        new_objects::unpublish(row, |new| {
            new_objects::inherit(apply, new, (root, &key), 0o777)
        })?;
    }
    new_objects::settle_owner(apply, row, root, &[])?;
    if ids != (row.uid, row.gid) {
        privileged_attributes::drop_privileges(row);
    }
    Ok(())
}

/// Makes `row` the current version of the key `name`. `holders` are those of the object that it replaces.
pub(crate) fn install(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    row: &mut InodeRow,
    holders: Option<&OpenHolders>,
) -> Result<()> {
    let (old, mtime_ns) = (namespace::child(apply, root, name)?, row.mtime_ns);
    object_lock::on_upload(apply, root, name, row)?;
    versions::supersede(apply, (root, name), old, row, holders)?;
    (row.update_id, row.mtime_ns) = (apply.index, mtime_ns);
    apply.inode_changed(row.object_id);
    store_entry(apply, root, name, row)
}
