//! Files that are created without a name (`O_TMPFILE`). Such a file is an orphan of its session, and so is reclaimed
//! when the session releases it or ends, unless Link names it first.

use ozone_common::ids::SessionId;
use ozone_om_schema::{FileId, InodeKey, SessionOrphanKey};
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{
    CreateRequest, CreateResponse, DirRef, InodeKind, InodeRef, InodeRow, OrphanRow,
};

use super::{commit, create};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::packing_queue;
use crate::state::journal;
use crate::state::namespace::unlink::{self, NEVER_LINKED};
use crate::state::namespace::{self, ROW_VERSION};
use crate::state::unfinished;
use crate::state::usage::unlinked;
use crate::tables;

/// Creates the file. It inherits group and ACL from `dir`, which does not change.
pub(super) fn create(
    request: &CreateRequest,
    apply: &mut Apply<'_>,
    dir: &DirRef,
) -> Result<CreateResponse> {
    if request.session == 0 || request.kind() != InodeKind::File {
        return Err(refuse::invalid(
            "only a regular file of a session can be created without a name",
        ));
    }
    commit::check_session(apply, request.session)?;
    let parent = namespace::directory(apply, dir)?.row;
    let mut row = create::new_row(request, apply, dir, &parent)?;
    row.nlink = 0;
    let orphan = OrphanRow {
        version: ROW_VERSION,
        volume_id: dir.volume_id,
        bucket_id: dir.bucket_id,
        inode: Some(row.clone()),
        sessions: vec![request.session],
        death: NEVER_LINKED,
        linkable: true,
        charge: unlinked::placed(apply, &[dir.parent_id]),
        ..Default::default()
    };
    let key = InodeKey::of(dir, row.id());
    apply.put(tables::ORPHAN, &key, &orphan);
    let held = SessionOrphanKey::of(SessionId(request.session), FileId::of(dir, &row));
    apply.put(tables::SESSION_ORPHAN, &held, &key);
    Ok(CreateResponse {
        inode: Some(namespace::inode(dir, b"", row)),
        ..Default::default()
    })
}

/// Gives the orphan at `key` the free name `name`. Refuses a file that had a name before, as linkat(2) does.
/// Returns its row, and that of `dir`.
pub(super) fn link(
    apply: &mut Apply<'_>,
    key: &InodeKey,
    dir: &DirRef,
    name: &[u8],
) -> Result<(InodeRow, InodeRow)> {
    let orphan = tables::ORPHAN.get(apply, key)?;
    let Some(orphan) = orphan.filter(|orphan| orphan.linkable) else {
        return Err(refuse::not_found(name));
    };
    let mut row = unlink::revive(apply, key, orphan)?;
    // Its writer may have closed it already, while it had no name to announce.
    unfinished::on_change(apply, &InodeRef::of(*dir, name, &row), "")?;
    packing_queue::update_location(apply, dir, name, &row)?;
    let parent = create::insert_entry(apply, dir, name, &mut row)?;
    journal::record(apply, JournalOperation::Link, (dir, name), &row)?;
    Ok((row, parent))
}
