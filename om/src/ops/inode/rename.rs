//! Rename: moves an entry within a bucket, replacing the target where POSIX allows it. A directory of any size moves as
//! one row, because its children are keyed by its id.

use ozone_model::ContentUsage;
use ozone_om_schema::{ChildKey, EntryKey, FileId, InodeKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    CreateRequest, DirRef, InodeKind, InodeRow, LocationRow, OpenHolders, RenameRequest,
    RenameResponse, Usage,
};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{OmError, Result, refuse, unless_refused};
use crate::leader::Leader;
use crate::leader::grants::Leasable;
use crate::ops::copy;
use crate::ops::draft;
use crate::ops::operation::{
    ContentAccess, LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::{Apply, without_location};
use crate::state::arrival;
use crate::state::content::packing_queue;
use crate::state::namespace::kept_files::{self, Removal};
use crate::state::namespace::{
    self, ROW_VERSION, StoredInode, bucket_layout, implied, links, markers, unlink, versions,
};
use crate::state::object_lock;
use crate::state::target::Target;
use crate::state::{journal, limits, unfinished, usage};
use crate::tables;

impl Operation for RenameRequest {
    type Reply = RenameResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        effects: LeaseEffects::SYSTEM_CALL,
        // A rename replaces a file, moves it to the trash, or empties a directory.
        ..Verb::write(Access::Right(Right::Move), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        let from = Target::EntryInBucket(self.from_dir.as_ref(), &self.from_name);
        let to = Target::EntryInBucket(self.to_dir.as_ref(), &self.to_name);
        targets.add_with(Right::Move, from);
        targets.add_with(Right::Create, to);
        if self.exchange {
            targets.need(Right::Move, to);
        } else if !self.no_replace {
            targets.need(Right::Replace, to);
        }
        if self.exchange || self.whiteout {
            targets.need(Right::Create, from);
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            // In an object store, a rename publishes.
            content: self
                .from_dir
                .filter(DirRef::is_object_store)
                .map(|_| ContentAccess::All),
            ..Self::VERB.plan()
        }
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        let parents = reply.from_parent.iter_mut().chain(&mut reply.to_parent);
        Some(Leasable::inodes(parents))
    }
}

impl WriteOperation for RenameRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let replaced = ctx.leader.child(self.to_dir, self.to_name.to_vec()).await?;
        self.holders = ctx.begin_unlink(replaced);
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        let Some(reply) = reply else { return Ok(()) };
        let opens = &leader.open_files;
        if let Some(dir) = self.to_dir {
            opens.record_rename(reply.object_id, dir, &self.to_name);
        }
        if let (true, Some(dir)) = (self.exchange, self.from_dir) {
            opens.record_rename(reply.replaced_id, dir, &self.from_name);
        }
        Ok(())
    }
}

pub fn apply(request: &RenameRequest, apply: &mut Apply<'_>) -> Result<RenameResponse> {
    for (dir, name, id) in [
        (request.to_dir, &request.to_name, request.finished_to_id),
        (
            request.from_dir,
            &request.from_name,
            request.finished_from_id,
        ),
    ] {
        unfinished::finish_at(apply, dir, name, id)?;
    }
    check_markers(request, apply)?;
    match request
        .from_dir
        .filter(|dir| request.to_dir == Some(*dir) && draft::applies(apply, dir))
    {
        Some(root) => draft::names::rename(request, &root, apply),
        None => move_entry(request, apply),
    }
}

/// Refuses to move a marker away from the keys of others, or above them.
pub(crate) fn check_markers(request: &RenameRequest, apply: &Apply<'_>) -> Result<()> {
    if let Some(root) = request.from_dir.filter(DirRef::is_object_store) {
        let (from, to) = (&request.from_name, &request.to_name);
        for (old, new) in [(from, Some(to)), (to, request.exchange.then_some(from))] {
            if let Some(found) = unless_refused(namespace::child(apply, &root, old))?.flatten() {
                markers::check_removal(apply, &root, old, &found.row)?;
                new.map_or(Ok(()), |new| {
                    markers::check_claim(apply, &root, new, &found.row)
                })?;
            }
        }
    }
    Ok(())
}

/// Moves the row of a name, whatever a mount shows there.
pub(crate) fn move_entry(request: &RenameRequest, apply: &mut Apply<'_>) -> Result<RenameResponse> {
    let from = *namespace::dir_of(request.from_dir.as_ref())?;
    let to = *namespace::dir_of(request.to_dir.as_ref())?;
    bucket_layout::of(&to).check_new_name(&to, &request.to_name)?;
    if (from.volume_id, from.bucket_id) != (to.volume_id, to.bucket_id) {
        return Err(OmError::refused(
            Status::CrossDevice,
            "cannot rename across buckets",
        ));
    }
    if from.bucket_id == 0 {
        return Err(OmError::refused(
            Status::NotSupportedOperation,
            "volumes and buckets cannot be renamed",
        ));
    }
    let mut new_parent = namespace::directory(apply, &from)?.row;
    if from != to {
        new_parent = namespace::directory(apply, &to)?.row;
        apply.check_reachable(&to)?;
    }
    implied::keep(apply, &to, &new_parent)?;
    if request.exchange {
        apply.check_reachable(&from)?;
    }
    let source = namespace::child(apply, &from, &request.from_name)?
        .ok_or_else(|| refuse::not_found(&request.from_name))?;
    let target = namespace::child(apply, &to, &request.to_name)?;
    if versions::setting(apply, &to)?.is_some() {
        return copy::rename::apply(request, &to, (source, target), apply);
    }
    let moves = Move {
        from,
        from_name: &request.from_name,
        to,
        to_name: &request.to_name,
    };
    if request.exchange {
        return exchange(apply, &moves, source, target);
    }
    check_loop(apply, &moves.to, &source)?;
    let replaced = target.as_ref().map(|it| it.row.clone());
    let (replaced_id, replaced_nlink) = match target {
        None => (0, 0),
        Some(_) if request.no_replace => return Err(refuse::exists(&request.to_name)),
        Some(target) if target.row.object_id == source.row.object_id => {
            // Two names of one inode: POSIX says that nothing happens.
            return Ok(RenameResponse {
                object_id: source.row.object_id,
                ..Default::default()
            });
        }
        Some(target) => replace(apply, &moves, &source, target, request.holders.as_ref())?,
    };
    let id = source.row.object_id;
    let directory = namespace::is_dir(&source.row);
    usage::boundaries::check_move(apply, &source.row, &from, &to)?;
    let mut row = detach(apply, &moves.from, moves.from_name, &source)?;
    object_lock::on_rename(apply, moves.from_name, &to, &mut row)?;
    attach(apply, &moves.to, moves.to_name, id, row)?;
    let names = ((&from, moves.from_name), (&to, moves.to_name));
    journal::record_rename(apply, names.0, names.1, &source.row, replaced.as_ref())?;
    if request.whiteout {
        leave_whiteout(apply, &from, moves.from_name)?;
    }
    let across = directory && from.parent_id != to.parent_id;
    let from_parent = apply.touch_directory(&from, -i32::from(across))?;
    let to_parent = match from == to {
        true => from_parent.clone(),
        false => apply.touch_directory(&to, i32::from(across))?,
    };
    touch_ctime(apply, &moves.to, moves.to_name)?;
    Ok(RenameResponse {
        object_id: id,
        replaced_id,
        replaced_nlink,
        from_parent: without_location(from_parent),
        to_parent: without_location(to_parent),
    })
}

/// Creates the marker by which an overlay hides a name of its lower layers: a character device 0:0.
fn leave_whiteout(apply: &mut Apply<'_>, dir: &DirRef, name: &[u8]) -> Result<()> {
    let request = CreateRequest {
        dir: Some(*dir),
        name: name.to_vec().into(),
        kind: InodeKind::CharDevice.into(),
        uid: apply.command.caller.uid,
        gid: apply.command.caller.gid,
        exclusive: true,
        ..Default::default()
    };
    super::create::apply(&request, apply).map(drop)
}

struct Move<'a> {
    from: DirRef,
    from_name: &'a [u8],
    to: DirRef,
    to_name: &'a [u8],
}

/// Refuses to move a directory into itself or below.
fn check_loop(apply: &Apply<'_>, to: &DirRef, source: &StoredInode) -> Result<()> {
    if !namespace::is_dir(&source.row) {
        return Ok(());
    }
    let mut id = to.parent_id;
    for _ in 0..=limits::MAX_DEPTH {
        if id == source.row.object_id {
            return Err(OmError::refused(
                Status::InvalidLoop,
                "a directory cannot move into itself",
            ));
        }
        if id == to.bucket_id {
            return Ok(());
        }
        apply.command.count_items_read(1);
        match namespace::directory_location(apply, to.volume(), to.bucket(), ObjectId(id))? {
            Some(location) => id = location.parent_id,
            None => return Err(refuse::no_directory(id)),
        }
    }
    Err(namespace::too_deep())
}

/// Removes the existing target. Returns its object id and its remaining link count.
fn replace(
    apply: &mut Apply<'_>,
    moves: &Move<'_>,
    source: &StoredInode,
    target: StoredInode,
    keep: Option<&OpenHolders>,
) -> Result<(u64, u32)> {
    let id = target.row.object_id;
    let left = match (
        namespace::is_dir(&source.row),
        namespace::is_dir(&target.row),
    ) {
        (true, false) => {
            return Err(OmError::refused(
                Status::NotADirectory,
                "cannot replace a file with a directory",
            ));
        }
        (false, true) => {
            return Err(OmError::refused(
                Status::IsADirectory,
                "cannot replace a directory with a file",
            ));
        }
        (true, true) => {
            let inside = DirRef {
                parent_id: id,
                ..moves.to
            };
            if !namespace::is_empty(apply, &inside)? {
                let message = format!("{} is not empty", String::from_utf8_lossy(moves.to_name));
                return Err(OmError::refused(Status::DirectoryNotEmpty, message));
            }
            super::unlink::detach_directory(apply, &moves.to, moves.to_name, ObjectId(id))?;
            0
        }
        (false, false) => {
            kept_files::add(
                apply,
                (&moves.to, moves.to_name),
                &target.row,
                Removal::Replaced,
            )?;
            unlink::remove_name(apply, &moves.to, moves.to_name, target, keep)?.nlink
        }
    };
    Ok((id, left))
}

fn is_link(row: &InodeRow) -> bool {
    namespace::kind(row) == InodeKind::HardLink
}

/// Returns the table and key of an entry.
fn row_key(apply: &Apply<'_>, dir: &DirRef, name: &[u8], directory: bool) -> Result<EntryKey> {
    if directory {
        return Ok(EntryKey::Directory(ChildKey::of(dir, name)));
    }
    bucket_layout::of(dir).row_key(apply, dir, name)
}

/// Returns the usage that moves with the row of an entry. [`links`] accounts for the content of a hard link.
fn usage_of(apply: &Apply<'_>, dir: &DirRef, row: &InodeRow) -> Result<Usage> {
    Ok(match namespace::is_dir(row) {
        true => usage::of_name(true) + usage::below(apply, dir, row.id())?,
        false => usage::of_name(false) + row.content_usage(),
    })
}

/// Removes and returns the row of an entry: the inode itself, or a hard link to it.
fn detach(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    found: &StoredInode,
) -> Result<InodeRow> {
    let key = row_key(apply, dir, name, namespace::is_dir(&found.row))?;
    let row = key.get(apply)?.ok_or_else(|| refuse::not_found(name))?;
    key.delete(&mut apply.rows);
    if is_link(&row) {
        links::remove(apply, FileId::of(dir, &row), dir, name)?;
    }
    apply.account(dir, -usage_of(apply, dir, &row)?);
    apply.name_changed(dir, name);
    Ok(row)
}

/// Inserts a detached row under a new name.
fn attach(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    id: u64,
    mut row: InodeRow,
) -> Result<()> {
    row.has_moved = dir.is_object_store();
    apply.name_changed(dir, name);
    let directory = namespace::is_dir(&row);
    row_key(apply, dir, name, directory)?.put(&mut apply.rows, &row);
    namespace::locations::set(apply, ObjectId(id), dir, name);
    namespace::locations::set_key(apply, &row, dir, name);
    apply.account(dir, usage_of(apply, dir, &row)?);
    if directory {
        let old = namespace::directory_location(apply, dir.volume(), dir.bucket(), ObjectId(id))?;
        let location = LocationRow {
            version: ROW_VERSION,
            parent_id: dir.parent_id,
            name: name.to_vec().into(),
            ..old.unwrap_or_default()
        };
        apply.paths.clear();
        apply.put(
            tables::DIRECTORY_ID,
            &InodeKey::of(dir, ObjectId(id)),
            &location,
        );
    } else {
        if is_link(&row) {
            links::add(apply, FileId::of(dir, &row), dir, name)?;
        }
        packing_queue::update_location(apply, dir, name, &row)?;
    }
    Ok(())
}

/// Updates the ctime and the arrival of the renamed inode.
fn touch_ctime(apply: &mut Apply<'_>, dir: &DirRef, name: &[u8]) -> Result<()> {
    if let Some(StoredInode { slot, mut row }) = namespace::child(apply, dir, name)? {
        row.ctime_ns = apply.time_ns;
        arrival::record(apply, &mut row);
        apply.store(&slot, &row)?;
    }
    Ok(())
}

fn exchange(
    apply: &mut Apply<'_>,
    moves: &Move<'_>,
    source: StoredInode,
    target: Option<StoredInode>,
) -> Result<RenameResponse> {
    let target = target.ok_or_else(|| refuse::not_found(moves.to_name))?;
    check_loop(apply, &moves.to, &source)?;
    check_loop(apply, &moves.from, &target)?;
    usage::boundaries::check_move(apply, &source.row, &moves.from, &moves.to)?;
    usage::boundaries::check_move(apply, &target.row, &moves.to, &moves.from)?;
    let (a, b) = (source.row.object_id, target.row.object_id);
    let shift =
        i32::from(namespace::is_dir(&source.row)) - i32::from(namespace::is_dir(&target.row));
    let row_a = detach(apply, &moves.from, moves.from_name, &source)?;
    let row_b = detach(apply, &moves.to, moves.to_name, &target)?;
    attach(apply, &moves.to, moves.to_name, a, row_a)?;
    attach(apply, &moves.from, moves.from_name, b, row_b)?;
    // A name that is exchanged with itself or with another link still has its inode.
    if a != b {
        journal::record_exchange(
            apply,
            ((&moves.from, moves.from_name), &source.row),
            ((&moves.to, moves.to_name), &target.row),
        )?;
    }
    let shift = if moves.from.parent_id == moves.to.parent_id {
        0
    } else {
        shift
    };
    let from_parent = apply.touch_directory(&moves.from, -shift)?;
    let to_parent = apply.touch_directory(&moves.to, shift)?;
    touch_ctime(apply, &moves.to, moves.to_name)?;
    touch_ctime(apply, &moves.from, moves.from_name)?;
    Ok(RenameResponse {
        object_id: a,
        replaced_id: b,
        replaced_nlink: target.row.nlink,
        from_parent: without_location(from_parent),
        to_parent: without_location(to_parent),
    })
}
