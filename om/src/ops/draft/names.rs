//! Create, Link, Unlink, Rename and SetAttr of a mount in an object store. A name is a whole key, or the prefix of a directory.

use ozone_model::prefixes::split;
use ozone_model::{CopiedBits, PosixAcl, acl};
use ozone_om_schema::{DraftKey, FileId};
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::{JournalOperation, WriteSource};
use ozone_proto::namespace::{
    CreateRequest, CreateResponse, DirRef, DraftRow, Inode, InodeKind, InodeRef, InodeRow,
    LinkRequest, LinkResponse, OpenHolders, RenameRequest, RenameResponse, SetAttrRequest,
    SetAttrResponse, UnlinkRequest, UnlinkResponse,
};
use ozone_proto::om::Status;

use crate::access::new_objects;
use crate::access::rights::Right;
use crate::error::{OmError, Result, refuse};
use crate::ops::copy::page;
use crate::ops::inode;
use crate::state::apply::{Apply, without_location};
use crate::state::content::etag;
use crate::state::journal;
use crate::state::namespace::markers;
use crate::state::namespace::{
    self, Slot, StoredInode, bucket_layout, drafts, kept_drafts, kept_files, locations, prefixes,
    unlink, versions,
};
use crate::state::target::Target;
use crate::state::unfinished;
use crate::store::layout_version::Feature;
use crate::tables;

/// The digest of no bytes.
const EMPTY_MD5: &str = "d41d8cd98f00b204e9800998ecf8427e";
/// A file records so many of its linked copies, the latest ones.
const MAX_LINKED_COPIES: usize = 16;

/// Returns the file or directory that has the path of `name`. Refuses a name that is no path, or whose directory is gone.
fn occupant(
    apply: &Apply<'_>,
    root: &DirRef,
    name: &[u8],
    is_directory: bool,
) -> Result<Option<StoredInode>> {
    bucket_layout::of(root).check_new_name(root, name)?;
    namespace::check_name(split(name).1)?;
    if name.ends_with(b"/") != is_directory {
        return Err(refuse::invalid(
            "the name of a directory, and no other, ends with a slash",
        ));
    }
    let path = name.strip_suffix(b"/").unwrap_or(name);
    if prefixes::parent(apply, root, name)?.is_indexed
        && !is_directory
        && prefixes::index::rules_out(apply, root, &[path, b"/"].concat())?
    {
        return namespace::entry(apply, root, path);
    }
    prefixes::at_path(apply, root, path)
}

/// Like [`occupant`], for a name that is about to be removed. That may be a key which a mount shows under an escaped name.
fn departing(
    apply: &Apply<'_>,
    root: &DirRef,
    name: &[u8],
    is_directory: bool,
) -> Result<Option<StoredInode>> {
    let found = match (is_directory, name.ends_with(b"/")) {
        _ if !apply.command.layout.has(Feature::EscapedNames) => None,
        (true, true) => prefixes::directory(apply, root, name)?,
        (false, false) => namespace::entry(apply, root, name)?,
        _ => None,
    };
    match found {
        None => occupant(apply, root, name, is_directory),
        found => Ok(found),
    }
}

/// Returns the directory of `name` with its new times. It follows the last change of the operation.
fn parent(apply: &mut Apply<'_>, root: &DirRef, name: &[u8]) -> Result<Option<Inode>> {
    prefixes::index::settle(apply)?;
    prefixes::parent(apply, root, name).map(without_location)
}

fn directory(apply: &mut Apply<'_>, root: &DirRef, prefix: &[u8]) -> Result<InodeRow> {
    prefixes::index::settle(apply)?;
    Ok(prefixes::directory(apply, root, prefix)?
        .ok_or_else(|| refuse::not_found(prefix))?
        .row)
}

/// Creates an empty draft, or the marker of a directory.
pub(crate) fn create(
    request: &CreateRequest,
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<CreateResponse> {
    prefixes::check_known_parent(apply, root, &request.name, request.known_dir)?;
    let (name, is_directory) = (&request.name, request.kind() == InodeKind::Directory);
    if !is_directory && request.kind() != InodeKind::File {
        return Err(OmError::refused(
            Status::PermissionDenied,
            "an object store has only files and directories",
        ));
    }
    if let Some(found) = occupant(apply, root, name, is_directory)? {
        return inode::create::existing(
            request,
            root,
            found.row,
            prefixes::parent(apply, root, name)?,
        );
    }
    let mut row = new_row(request, root, apply)?;
    new_objects::inherit_in_mount(apply, &mut row, root, request)?;
    let row = if is_directory {
        new_objects::settle_owner(apply, &mut row, root, &[])?;
        (row.kept, row.is_from_mkdir) = (true, true);
        put_marker(apply, root, name, row, None)?;
        directory(apply, root, name)?
    } else {
        apply.name_changed(root, name);
        apply.touch_directory(root, 0)?;
        let record = DraftRow {
            has_one_writer: true,
            ..drafts::new_record(apply, 0)
        };
        drafts::insert(apply, root, name, row, record)?.row
    };
    Ok(CreateResponse {
        inode: Some(namespace::inode(root, name, row)),
        existed: false,
        parent: parent(apply, root, name)?,
    })
}

/// Returns an empty object that has inherited nothing.
fn new_row(request: &CreateRequest, root: &DirRef, apply: &mut Apply<'_>) -> Result<InodeRow> {
    let object_id = if request.kind() == InodeKind::File {
        request.object_id
    } else {
        0
    };
    let file = CreateRequest {
        kind: InodeKind::File.into(),
        object_id,
        ..request.clone()
    };
    Ok(InodeRow {
        lock: None,
        ..inode::create::row_in_bucket(&file, apply, root, &InodeRow::default())?
    })
}

fn put_marker(
    apply: &mut Apply<'_>,
    root: &DirRef,
    prefix: &[u8],
    mut row: InodeRow,
    holders: Option<&OpenHolders>,
) -> Result<InodeRow> {
    etag::set(&mut row, EMPTY_MD5);
    forget_emptied(apply, root, prefix)?;
    super::install(apply, root, prefix, &mut row, holders)?;
    journal::record(apply, JournalOperation::Write, (root, prefix), &row)?;
    apply.touch_directory(root, 0)?;
    Ok(row)
}

/// Removes and returns the record that keeps the emptied directory `prefix`.
fn forget_emptied(apply: &mut Apply<'_>, root: &DirRef, prefix: &[u8]) -> Result<Option<DraftRow>> {
    let record = drafts::record(apply, root, prefix)?.filter(|it| it.object_id == 0);
    if record.is_some() {
        apply.delete(tables::DRAFT, &DraftKey::of(root, prefix));
        apply.name_changed(root, prefix);
    }
    Ok(record)
}

/// Changes the marker of a directory. One that has none gets a marker with the attributes that it has shown.
pub(crate) fn set_directory_attr(
    request: &SetAttrRequest,
    root: &DirRef,
    prefix: &[u8],
    apply: &mut Apply<'_>,
) -> Result<SetAttrResponse> {
    if request.set_xattrs.iter().any(|it| acl::is_acl(&it.name)) {
        return Err(OmError::refused(
            Status::NotSupportedOperation,
            "a directory of an object store has no ACL: set one on the prefix",
        ));
    }
    let shown = directory(apply, root, prefix)?;
    if !request.accessed && request.mode.or(request.uid).or(request.gid).is_some() {
        markers::check_new_rights(apply, root, prefix, &shown)?;
    }
    let marker = match namespace::child(apply, root, prefix)? {
        Some(marker) if request.accessed || !shown.follows_parent => marker.row,
        None if request.accessed => {
            return Ok(SetAttrResponse {
                inode: Some(namespace::inode(root, prefix, shown)),
            });
        }
        old => {
            if let Some(principal) = &apply.command.principal {
                principal.check_need(
                    Right::Create,
                    Target::Entry(Some(root), &prefix.to_vec().into()),
                    None,
                    apply,
                )?;
            }
            let row = match &old {
                Some(it) => it.row.clone(),
                None => new_row(&CreateRequest::default(), root, apply)?,
            };
            let mut row = prefixes::with_rights_of(row, &shown);
            // A new time gives the directory no rights of its own.
            row.kept = request.mode.or(request.uid).or(request.gid).is_some();
            if !row.kept {
                let copied = if apply.command.layout.has(Feature::CopiedAclBits) {
                    CopiedBits::Revoked
                } else {
                    CopiedBits::Kept
                };
                row.chmod(row.mode & 0o666, copied);
            }
            markers::check_claim(apply, root, prefix, &row)?;
            match old {
                Some(it) => apply.store_unchanged(&it.slot, &row).map(|()| row)?,
                None => put_marker(apply, root, prefix, row, None)?,
            }
        }
    };
    let mut change = SetAttrRequest {
        r#ref: Some(InodeRef::of(*root, prefix, &marker)),
        expected_uid: None,
        ..request.clone()
    };
    if marker.object_lock().is_active(apply.command.now()) {
        // `tar` and `cp -a` set the time of each directory that they have made, which a default retention has locked.
        (change.mtime_ns, change.mtime_now) = (None, false);
    }
    inode::set_attr::apply(&change, apply)?;
    Ok(SetAttrResponse {
        inode: Some(namespace::inode(
            root,
            prefix,
            directory(apply, root, prefix)?,
        )),
    })
}

/// Publishes a copy that shares the blocks of the source, unless the name exists. Programs commit by such a link.
/// The copy of an abandoned draft is an abandoned draft too.
pub(crate) fn link(
    request: &LinkRequest,
    source: &InodeRef,
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<LinkResponse> {
    prefixes::check_known_parent(apply, root, &request.name, request.known_dir)?;
    let (name, StoredInode { slot, row: source }) =
        (&request.name, namespace::find(apply, source)?);
    page::check_shareable(root.bucket())?;
    page::check_file(&source)?;
    if source.nlink == 0 || source.noncurrent_key().is_some() {
        return Err(refuse::not_found(name));
    }
    if occupant(apply, root, name, false)?.is_some() {
        return Err(refuse::exists(name));
    }
    let source_key = match &slot {
        Slot::Key { name, .. } => &name[..],
        _ => &source.draft_key,
    };
    if split(source_key).0 != split(name).0 {
        // `git clone` copies after this refusal, but aborts if a link is another inode.
        return Err(OmError::refused(
            Status::CrossDevice,
            "an object store links only within a directory: copy the file",
        ));
    }
    let object_id = apply.next_id()?;
    let mut row = InodeRow {
        origin_id: 0,
        first_object_id: 0,
        draft_key: Default::default(),
        has_only_grown: false,
        object_version: None,
        lock: None,
        ctime_ns: apply.time_ns,
        ..super::copy(apply, root, (name, object_id), &source)?
    };
    super::settle_rights(apply, root, name, &mut row, true)?;
    if apply.command.layout.has(Feature::LinkedCopies) {
        row.linked_copies = record_copy(apply, root, &source, object_id)?;
        row.has_moved = true;
    }
    if drafts::is_abandoned(apply, root, &source)? {
        let record = DraftRow {
            abandoned_ms: apply.time_ms().max(1),
            ..drafts::new_record(apply, 0)
        };
        apply.name_changed(root, name);
        row = drafts::insert(apply, root, name, row, record)?.row;
    } else {
        super::install(apply, root, name, &mut row, None)?;
        journal::record_write(apply, (root, name), &row, WriteSource::Copy)?;
    }
    apply.touch_directory(root, 0)?;
    Ok(LinkResponse {
        inode: Some(namespace::inode(root, name, row)),
        parent: parent(apply, root, name)?,
    })
}

/// Adds the new `copy` to the linked copies of `source`, and of the earlier copies that still have a name. Returns those of the new
/// one. Mounts ask for a copy by its id alone, which finds only a key with `has_moved`.
fn record_copy(
    apply: &mut Apply<'_>,
    root: &DirRef,
    source: &InodeRow,
    copy: u64,
) -> Result<Vec<u64>> {
    let mut named = Vec::new();
    let latest = source
        .linked_copies
        .iter()
        .rev()
        .take(MAX_LINKED_COPIES - 1);
    for id in latest.rev().chain([&source.object_id]) {
        let file = FileId::new(root.bucket(), ObjectId(*id));
        let found = locations::find_file_in(apply, root.volume(), file)?;
        named.extend(found.filter(|it| matches!(it.slot, Slot::Key { .. } | Slot::Draft(_))));
    }
    let ids = Vec::from_iter(named.iter().map(|it| it.row.object_id));
    for StoredInode { slot, mut row } in named {
        let others = ids.iter().copied().filter(|id| *id != row.object_id);
        row.linked_copies = others.chain([copy]).collect();
        (row.has_moved, row.update_id) = (true, apply.index);
        apply.store(&slot, &row)?;
    }
    Ok(ids)
}

/// Removes a file with its draft and its object, or an empty directory.
pub(crate) fn unlink(
    request: &UnlinkRequest,
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<UnlinkResponse> {
    let (name, holders) = (&request.name, request.holders.as_ref());
    let has_escapes = apply.command.layout.has(Feature::EscapedNames);
    if has_escapes && !request.directory && name.ends_with(b"/") {
        return empty_marker(request, root, apply);
    }
    prefixes::check_known_parent(apply, root, name, request.known_dir)?;
    let found =
        departing(apply, root, name, request.directory)?.ok_or_else(|| refuse::not_found(name))?;
    if ![0, found.row.object_id].contains(&request.object_id) {
        return Err(refuse::stale(request.object_id));
    }
    inode::unlink::check_kind(request.directory, &found)?;
    if request.directory
        && (prefixes::has_names(apply, root, name, Some(b""))?
            || (has_escapes && prefixes::marker_content(apply, root, name)?.is_some()))
    {
        return Err(OmError::refused(
            Status::DirectoryNotEmpty,
            format!("{} is not empty", String::from_utf8_lossy(name)),
        ));
    }
    forget_emptied(apply, root, name)?;
    keep_draft(apply, root, &found.row, false)?;
    drafts::discard(apply, root, name, holders)?;
    kept_drafts::erase(apply, root, name)?;
    if let Some(object) = namespace::child(apply, root, name)? {
        // A marker is never open.
        let unopened = request.directory.then(|| OpenHolders {
            object_id: object.row.object_id,
            sessions: Vec::new(),
        });
        unlink::drop_name(apply, root, name, object, unopened.as_ref().or(holders))?;
    }
    apply.touch_directory(root, 0)?;
    prefixes::keep_parent(apply, root, name, apply.command.session)?;
    Ok(UnlinkResponse {
        object_id: found.row.object_id,
        nlink: 0,
        parent: parent(apply, root, name)?,
    })
}

/// Removes the content of a marker. An empty marker takes its place, so that the directory stays with its permissions.
fn empty_marker(
    request: &UnlinkRequest,
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<UnlinkResponse> {
    let prefix = &request.name;
    prefixes::check_known(apply, root, prefix, request.known_dir)?;
    let old = prefixes::marker_content(apply, root, prefix)?
        .ok_or_else(|| refuse::not_found(prefix))?
        .row;
    if ![0, old.object_id].contains(&request.object_id) {
        return Err(refuse::stale(request.object_id));
    }
    let row = InodeRow {
        kept: old.kept,
        ..prefixes::with_rights_of(new_row(&CreateRequest::default(), root, apply)?, &old)
    };
    put_marker(apply, root, prefix, row, request.holders.as_ref())?;
    Ok(UnlinkResponse {
        object_id: old.object_id,
        nlink: 0,
        parent: without_location(directory(apply, root, prefix)?),
    })
}

/// Precedes the removal or the replacement of a file. If the bucket keeps it, it must keep the bytes that mounts show, such as
/// the log of a running service. So a draft becomes the object, which no S3 client sees before the same command removes it.
/// If the object of the key `stays`, the draft is abandoned instead, so that it outlasts its writer.
fn keep_draft(apply: &mut Apply<'_>, root: &DirRef, row: &InodeRow, stays: bool) -> Result<()> {
    let is_kept = !row.draft_key.is_empty()
        && versions::setting(apply, root)?.is_none()
        && kept_files::are_kept(apply, root)?;
    // Mounts are about to show the old object instead of a damaged draft.
    if !is_kept || (!row.has_only_grown && drafts::is_abandoned(apply, root, row)?) {
        return Ok(());
    }
    let name = &row.draft_key;
    let mut record =
        drafts::record(apply, root, name)?.ok_or_else(|| refuse::stale(row.object_id))?;
    if stays {
        record.abandoned_ms = apply.time_ms().max(1);
        drafts::put_record(apply, root, name, &record);
        return Ok(());
    }
    if !row.has_only_grown {
        // The writer may have died in the middle of an edit. As after a rewrite, the bucket keeps the old object too.
        record.has_one_writer = true;
        drafts::put_record(apply, root, name, &record);
    }
    let writer = unfinished::writer(apply, record.session, &InodeRef::of(*root, name, row))?;
    let remover = std::mem::replace(&mut apply.acting_user, writer);
    super::publish::publish(apply, root, &mut row.clone(), None, None)?;
    apply.acting_user = remover;
    Ok(())
}

/// Renames a file. A directory takes a RenamePrefix.
pub(crate) fn rename(
    request: &RenameRequest,
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<RenameResponse> {
    let (from, to) = (&request.from_name, &request.to_name);
    prefixes::check_known_parent(apply, root, from, request.known_from_dir)?;
    prefixes::check_known_parent(apply, root, to, request.known_to_dir)?;
    let source = departing(apply, root, from, false)?
        .ok_or_else(|| refuse::not_found(from))?
        .row;
    if namespace::is_dir(&source) {
        return Err(refuse::stale(source.object_id));
    }
    let target = occupant(apply, root, to, false)?;
    let is_draft = |row: &InodeRow| !row.draft_key.is_empty();
    match &target {
        _ if request.whiteout => return Err(refuse::invalid("an object store has no whiteouts")),
        Some(_) if request.no_replace => return Err(refuse::exists(to)),
        None if request.exchange => return Err(refuse::not_found(to)),
        Some(it)
            if request.exchange
                && (is_draft(&source) || is_draft(&it.row) || namespace::is_dir(&it.row)) =>
        {
            return Err(refuse::invalid(
                "an object store exchanges only files that no mount is writing",
            ));
        }
        Some(it) => inode::unlink::check_kind(false, it)?,
        None => {}
    }
    if from != to {
        // An abandoned draft moves unpublished, as in the rotation of a log.
        if is_draft(&source) && !drafts::is_abandoned(apply, root, &source)? {
            // The crash of its writer must not leave the target without an object.
            super::publish::publish(apply, root, &mut source.clone(), None, None)?;
        }
        move_key(request, root, apply)?;
        prefixes::keep_parent(apply, root, from, apply.command.session)?;
    }
    Ok(RenameResponse {
        object_id: source.object_id,
        replaced_id: target.map_or(0, |it| it.row.object_id),
        replaced_nlink: request.exchange.into(),
        from_parent: parent(apply, root, from)?,
        to_parent: parent(apply, root, to)?,
    })
}

/// Moves all that has one name: the object, the draft, or the record of an emptied directory.
pub(crate) fn move_key(
    request: &RenameRequest,
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<()> {
    let (from, to, holders) = (
        &request.from_name,
        &request.to_name,
        request.holders.as_ref(),
    );
    bucket_layout::of(root).check_new_name(root, to)?;
    if request.no_replace && drafts::at(apply, root, to)?.is_some() {
        return Err(refuse::exists(to));
    }
    let moves_object =
        namespace::child(apply, root, from)?.is_some() && !drafts::is_displaced(apply, root, from)?;
    // An abandoned target is set aside, which keeps it for longer.
    if let Some(StoredInode { row, .. }) = drafts::at(apply, root, to)?
        && !drafts::is_abandoned(apply, root, &row)?
    {
        keep_draft(apply, root, &row, !moves_object)?;
    }
    let replaced = drafts::record(apply, root, to)?;
    // Any other writer than the caller may be dead.
    match replaced.is_some_and(|it| it.abandoned_ms == 0 && it.session == apply.command.session) {
        true => drafts::discard(apply, root, to, holders)?,
        false => kept_drafts::set_aside(apply, root, to, holders)?,
    }
    let draft = drafts::at(apply, root, from)?;
    if moves_object {
        inode::rename::move_entry(request, apply)?;
    }
    kept_drafts::on_rename(apply, root, from, to, request.exchange)?;
    if let Some(StoredInode { mut row, .. }) = draft {
        if to.ends_with(b"/") {
            return Err(refuse::invalid(
                "a file that a mount is writing cannot become a marker",
            ));
        }
        let mut record = drafts::take(apply, root, &mut row)?;
        if !moves_object && apply.command.layout.has(Feature::KeptDrafts) {
            record = drafts::displacing(record, displace(request, root, apply)?);
        }
        (row.has_moved, row.ctime_ns) = (true, apply.time_ns);
        drafts::insert(apply, root, to, row, record)?;
        apply.name_changed(root, to);
    } else if let Some(record) = forget_emptied(apply, root, from)?.filter(|_| to.ends_with(b"/")) {
        apply.put(tables::DRAFT, &DraftKey::of(root, to), &record);
        apply.name_changed(root, to);
    }
    Ok(())
}

/// Settles the objects of both keys for a draft that moves alone. Returns the id of the one that it
/// [displaces](drafts::is_displaced), or 0.
fn displace(request: &RenameRequest, root: &DirRef, apply: &mut Apply<'_>) -> Result<u64> {
    let (from, to) = (&request.from_name, &request.to_name);
    if let Some(displaced) = namespace::child(apply, root, from)? {
        unlink::drop_name(apply, root, from, displaced, None)?;
    }
    let Some(target) = namespace::child(apply, root, to)? else {
        return Ok(0);
    };
    // An object whose own draft was just set aside counts again.
    apply.usage.is_exempt = true;
    // Open descriptors keep the target as an unlinked file, and S3 reads a copy.
    super::writable(apply, &InodeRef::of(*root, to, &target.row), true)?;
    drafts::discard(apply, root, to, request.holders.as_ref())?;
    Ok(namespace::child(apply, root, to)?.map_or(0, |it| it.row.object_id))
}
