//! Link: adds a hard link. With its second name, an inode moves permanently from `fileTable` to `inodeTable`.

use ozone_om_schema::{ChildKey, FileId, InodeKey};
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{DirRef, InodeKind, InodeRef, InodeRow, LinkRequest, LinkResponse};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::grants::Leasable;
use crate::ops::draft;
use crate::ops::operation::{
    ContentAccess, LeaseEffects, Operation, Plan, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::{Apply, without_location};
use crate::state::arrival;
use crate::state::journal;
use crate::state::namespace::{self, ROW_VERSION, Slot, bucket_layout, implied, links};
use crate::state::object_lock;
use crate::state::target::Target;
use crate::state::usage;
use crate::tables;

/// As on ext4.
const MAX_LINKS: u32 = 65_000;

impl Operation for LinkRequest {
    type Reply = LinkResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        effects: LeaseEffects::SYSTEM_CALL,
        ..Verb::write(Access::Right(Right::Create), RowBound::Few, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        // As with Linux's `protected_hardlinks`.
        targets.add_with(Right::Read, Target::Inode(self.source.as_ref()));
        targets.need(Right::Write, Target::Inode(self.source.as_ref()));
        targets.add(Target::EntryInBucket(self.dir.as_ref(), &self.name));
    }

    fn plan(&self) -> Plan {
        Plan {
            // In an object store, the link is a copy.
            content: self
                .dir
                .filter(|dir| dir.is_object_store())
                .map(|_| ContentAccess::All),
            ..Self::VERB.plan()
        }
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(
            reply.inode.iter_mut().chain(&mut reply.parent),
        ))
    }
}

impl WriteOperation for LinkRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &LinkRequest, apply: &mut Apply<'_>) -> Result<LinkResponse> {
    let (source, from) = namespace::ref_of(request.source.as_ref())?;
    let dir = *namespace::dir_of(request.dir.as_ref())?;
    bucket_layout::of(&dir).check_new_name(&dir, &request.name)?;
    if (from.volume_id, from.bucket_id) != (dir.volume_id, dir.bucket_id) || dir.bucket_id == 0 {
        return Err(OmError::refused(
            Status::CrossDevice,
            "cannot create a hard link across buckets",
        ));
    }
    if draft::applies(apply, &dir) {
        return draft::names::link(request, source, &dir, apply);
    }
    let (row, parent) = add_name(apply, source, dir, &request.name, JournalOperation::Link)?;
    Ok(LinkResponse {
        inode: Some(namespace::inode(&dir, &request.name, row)),
        parent: without_location(parent),
    })
}

/// Gives `source` a further name in its filesystem bucket, as `operation` in the journal. Returns its new row, and that of `dir`.
pub(crate) fn add_name(
    apply: &mut Apply<'_>,
    source: &InodeRef,
    dir: DirRef,
    name: &[u8],
    operation: JournalOperation,
) -> Result<(InodeRow, InodeRow)> {
    bucket_layout::of(&dir).check_filesystem()?;
    let parent = namespace::directory(apply, &dir)?.row;
    implied::keep(apply, &dir, &parent)?;
    apply.check_reachable(&dir)?;
    let found = namespace::find(apply, source)?;
    if namespace::is_dir(&found.row) {
        return Err(OmError::refused(
            Status::PermissionDenied,
            "cannot create a hard link to a directory",
        ));
    }
    // The link in a mirror's stage does not count.
    if found.row.nlink >= MAX_LINKS + u32::from(apply.is_mirror) {
        return Err(OmError::refused(
            Status::TooManyLinks,
            format!("too many hard links: the limit is {MAX_LINKS}"),
        ));
    }
    if namespace::child(apply, &dir, name)?.is_some() {
        return Err(refuse::exists(name));
    }
    object_lock::check_not_due(apply, (&dir, &source.name), &found)?;
    usage::boundaries::check_link(apply, source, &found, &dir)?;
    let mut row = found.row;
    let file = FileId::of(&dir, &row);
    let name_row = InodeRow {
        version: ROW_VERSION,
        object_id: row.object_id,
        kind: InodeKind::HardLink.into(),
        ..Default::default()
    };
    row.nlink += 1;
    row.ctime_ns = apply.time_ns;
    arrival::record(apply, &mut row);
    row.update_id = apply.index;
    let shared = InodeKey::of(&dir, row.id());
    match &found.slot {
        Slot::File(key) => {
            apply.put(tables::FILE, key, &name_row);
            links::add(apply, file, &dir.with_parent(key.parent()), key.name())?;
            links::account_nlink(apply, file, &dir, 1)?;
            // Log the first name now: purging its directory later would remove it without a change log entry.
            apply.log_entry_change(key.directory(), key.name());
        }
        Slot::Inode(_) => {}
        Slot::Orphan(key) => return super::tmpfile::link(apply, key, &dir, name),
        _ => return Err(refuse::not_found(&source.name)),
    }
    apply.store(&Slot::Inode(shared), &row)?;
    let key = ChildKey::of(&dir, name);
    apply.put(tables::FILE, &key, &name_row);
    links::account_nlink(apply, file, &dir, 1)?;
    links::add(apply, file, &dir, name)?;
    apply.name_changed(&dir, name);
    apply.account(&dir, usage::of_name(false));
    journal::record(apply, operation, (&dir, name), &row)?;
    let parent = apply.touch_directory(&dir, 0)?;
    Ok((row, parent))
}
