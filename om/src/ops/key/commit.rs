//! CommitKey: atomically publishes a key that CreateKey opened, replacing any existing key. Creates missing parent
//! directories.

use ozone_model::{PosixAcl, acl};
use ozone_om_schema::FileId;
use ozone_proto::journal::{JournalOperation, WriteSource};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{AclEntry, BlockSource, DirRef, Extent, InodeKind, InodeRow};
use ozone_proto::om::{CommitKeyRequest, CommitKeyResponse, KeyArgs, KeyLocation, Status};

use super::create::check_path;
use super::{file, writers};
use crate::access::new_objects;
use crate::access::privileged_attributes::PRIVILEGED;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::inode;
use crate::ops::inode::create::{Attributes, initial_row, insert_entry};
use crate::ops::operation::{
    ContentAccess, Facts, Inputs, Operation, Plan, Prepare, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::assignment;
use crate::state::content::block_refs::Referrer;
use crate::state::content::file_map::{self, Change};
use crate::state::content::{etag, extents, packing_queue, write_lease};
use crate::state::journal;
use crate::state::limits;
use crate::state::namespace::{self, key_path, markers, versions};
use crate::state::object_lock;
use crate::state::open_keys::OpenedKey;
use crate::state::redundancy;
use crate::state::target::Target;
use crate::tables;

impl Operation for CommitKeyRequest {
    type Reply = CommitKeyResponse;
    const VERB: Verb = Verb {
        facts: Facts::ContinuesUpload,
        ..Verb::write(
            Access::Right(Right::Put),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args)),
            needs_early_check: ContentAccess::of_condition(&self.key_args).is_some(),
            content: ContentAccess::of_condition(&self.key_args),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::OpenKey(&mut self.key_args, self.client_id)
    }
}

impl WriteOperation for CommitKeyRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        writers::prepare(&mut self.key_args, ctx).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }

    fn register_opens(&self, reply: &Self::Reply, leader: &Leader) {
        if let Some(bucket) = reply.leased_bucket {
            leader.write_lease_buckets.add(bucket);
        }
    }
}

pub fn apply(request: &CommitKeyRequest, apply: &mut Apply<'_>) -> Result<CommitKeyResponse> {
    let args = &request.key_args;
    inode::commit::check_session(apply, args.session.unwrap_or(0))?;
    let opened = own_key(apply, args, request.client_id)?;
    if opened.row.writer.is_some() || request.abandon() {
        return file::commit::apply(request, opened, apply);
    }
    let root = opened.root;
    if let Some(expected) = etag::expected_generation(args) {
        let old = key_path::resolve(apply, &root, &args.key_name)?;
        if let Some((_, _, old)) = &old {
            // Such a file grows without a new generation.
            write_lease::check_absent(&old.row)?;
        }
        if old.is_none_or(|(_, _, old)| {
            old.row.update_id != expected
                || args
                    .expected_object_id
                    .is_some_and(|id| id != old.row.object_id)
        }) {
            return Err(OmError::refused(
                Status::KeyNotFound,
                "Generation mismatch during expected rewrite",
            ));
        }
    }
    store_key(args, &root, opened.row.inode.unwrap_or_default(), apply)?;
    apply.delete(tables::OPEN_KEY, &opened.key);
    Ok(CommitKeyResponse::default())
}

/// Returns the key that `client` has opened, if the caller may continue it.
pub(crate) fn own_key(apply: &Apply<'_>, args: &KeyArgs, client: u64) -> Result<OpenedKey> {
    let opened = OpenedKey::find(apply, args, client)?;
    if let (Some(principal), Some(inode)) = (&apply.command.principal, &opened.row.inode) {
        let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
        principal.check_uploader(apply, &bucket, &inode.owner)?;
    }
    Ok(opened)
}

/// Stores a key with the request's content in the bucket of `root`, replacing any existing key.
pub fn store_key(
    args: &KeyArgs,
    root: &DirRef,
    new: InodeRow,
    apply: &mut Apply<'_>,
) -> Result<InodeRow> {
    let key = key_path::stored(apply, root, &args.key_name);
    let path = key_path::split(root, &key)?;
    check_path(apply, root, &path)?;
    let row = committed_inode(args, new, root, apply)?;
    put(args, root, &path, (row, WriteSource::Put), apply)
}

/// Inserts a file at `path`, replacing any existing file, and returns its row. The caller must have called [`check_path`].
pub fn put(
    args: &KeyArgs,
    root: &DirRef,
    path: &[&[u8]],
    new: (InodeRow, WriteSource),
    apply: &mut Apply<'_>,
) -> Result<InodeRow> {
    let (dir, row) = publish(args, root, path, new, apply)?;
    let name = path[path.len() - 1];
    // This command has written the whole map, so its own limits bound the read.
    let file = FileId::of(&dir, &row);
    let (extents, _) = file_map::read(apply, file, &row, 0, u64::MAX, usize::MAX)?;
    packing_queue::add(apply, &dir, name, &row, &extents)?;
    Ok(row)
}

/// Like [`put`], but does not queue the file for packing. Returns its directory and its final row.
pub(crate) fn publish(
    args: &KeyArgs,
    root: &DirRef,
    path: &[&[u8]],
    (mut row, source): (InodeRow, WriteSource),
    apply: &mut Apply<'_>,
) -> Result<(DirRef, InodeRow)> {
    let dir = create_parents(apply, root, path, args)?;
    let name = path[path.len() - 1];
    let mut old = namespace::child(apply, &dir, name)?;
    etag::check_conditions(args, old.as_ref().map(|old| &old.row))?;
    if let Some(old) = &mut old {
        old.row.is_rewritten = writers::check_rewrite(apply, args, (&dir, name), &old.row)?;
    }
    if args.expected_e_tag.is_some() || args.expected_data_generation.is_some() {
        writers::check_published(apply, &dir, name)?;
    }
    apply.usage.is_upload = true;
    // A copy may have begun as the row of its source.
    (row.origin_id, row.has_moved) = (0, false);
    let requested = std::mem::take(&mut row.acls);
    let principal = apply
        .command
        .principal
        .as_ref()
        .filter(|principal| principal.is_bound_by_acls());
    if let Some(principal) = principal.filter(|_| !requested.iter().all(AclEntry::is_nominal)) {
        // The key may have appeared since the upload began.
        principal.check_need(Right::Grant, Target::key(args), None, apply)?;
    }
    let key = String::from_utf8_lossy(&path.join(&b'/')).into_owned();
    let inherit = |row: &mut InodeRow| {
        new_objects::inherit(apply, row, (&dir, &key), args.mode.unwrap_or(0o777))
    };
    let is_exact = args.exact_acl();
    match old
        .as_ref()
        .filter(|old| principal.is_none_or(|principal| principal.may_write(&old.row)))
    {
        Some(old) if is_exact && apply.command.private => {
            if old.row.owner != row.owner {
                new_objects::check_takeover(apply, args)?;
            }
            inherit(&mut row)?;
        }
        Some(old) => {
            let keeps_owner =
                principal.is_some() || old.row.owner == row.owner || apply.command.caller.is_root();
            if !keeps_owner {
                new_objects::inherit_group(&mut row, &namespace::directory(apply, &dir)?.row);
            }
            keep_rights(&mut row, &old.row, keeps_owner);
            new_objects::unpublish(&mut row, inherit)?;
        }
        None => inherit(&mut row)?,
    }
    new_objects::settle_owner(apply, &mut row, root, &requested)?;
    new_objects::narrow_copy(apply, &mut row, args);
    settle_marker(
        args,
        (root, name),
        old.as_ref().map(|it| &it.row),
        &mut row,
        apply,
    )?;
    if is_exact {
        new_objects::set_exact(apply, &mut row, &requested)?;
    } else {
        new_objects::add_requested(&mut row, &requested)?;
    }
    row.first_object_id = old.as_ref().map_or(0, |old| old.row.first_id());
    object_lock::on_upload(apply, &dir, name, &mut row)?;
    let replaced_id = old.as_ref().map_or(0, |it| it.row.object_id);
    versions::supersede(apply, (&dir, name), old, &mut row, args.holders.as_ref())?;
    insert_entry(apply, &dir, name, &mut row)?;
    journal::record_upload(apply, (&dir, name), (&row, source), replaced_id)?;
    Ok((dir, row))
}

/// A marker with a mode makes a directory, whose rights a later PUT keeps.
fn settle_marker(
    args: &KeyArgs,
    (root, name): (&DirRef, &[u8]),
    old: Option<&InodeRow>,
    row: &mut InodeRow,
    apply: &Apply<'_>,
) -> Result<()> {
    if let Some(old) = old.filter(|old| markers::is_directory(name, old)) {
        keep_rights(row, old, true);
        (row.mode, row.kept) = (old.mode, old.kept);
        return Ok(());
    }
    if args.mode.is_some() {
        markers::adopt(name, row);
    }
    markers::check_claim(apply, root, name, row)
}

/// Keeps the rights of an overwritten key, except set-uid and set-gid, which were granted to the old content.
fn keep_rights(row: &mut InodeRow, old: &InodeRow, keeps_owner: bool) {
    row.mode = old.mode & !PRIVILEGED;
    if let Some(acl) = old.acl(acl::ACCESS) {
        row.set_access_acl(&acl);
    }
    row.acls.clone_from(&old.acls);
    if keeps_owner {
        (row.uid, row.gid) = (old.uid, old.gid);
        row.owner.clone_from(&old.owner);
    }
}

/// The inode of the committed key.
fn committed_inode(
    args: &KeyArgs,
    mut opened: InodeRow,
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<InodeRow> {
    let requested = if args.extents.is_empty() {
        from_locations(&args.key_locations)
    } else {
        args.extents.clone()
    };
    let extents =
        inode::commit::store_extents(apply, FileId::of(root, &opened), &requested, args.session())?;
    let reach = extents.iter().map(extents::end).max().unwrap_or(0);
    let size = args.data_size.unwrap_or(reach);
    if !args.parts.is_empty() {
        limits::check_parts(&args.parts, size)?;
        opened
            .uploaded
            .get_or_insert_default()
            .runs
            .clone_from(&args.parts);
    }
    with_content(args, opened, (size, extents), root, apply)
}

/// Builds the inode of a new file and references its extents. Their inline data must already be stored.
pub fn with_content(
    args: &KeyArgs,
    new: InodeRow,
    (size, extents): (u64, Vec<Extent>),
    root: &DirRef,
    apply: &mut Apply<'_>,
) -> Result<InodeRow> {
    let mut row = InodeRow {
        version: namespace::ROW_VERSION,
        update_id: apply.index,
        kind: InodeKind::File.into(),
        mode: args.mode.unwrap_or(0o666 & !apply.command.umask()),
        uid: args.uid.unwrap_or(apply.command.caller.uid),
        gid: args.gid.unwrap_or(apply.command.caller.gid),
        nlink: 1,
        atime_ns: apply.time_ns,
        mtime_ns: arrival::uploaded_mtime_ns(apply, &args.key_name, &new),
        ctime_ns: apply.time_ns,
        size: limits::file_size(size)?,
        replication: assignment::changed_during(apply, root, &new)?.or(new.replication),
        ..new
    };
    let reach = extents.iter().map(extents::end).max().unwrap_or(0);
    if reach > row.size {
        return Err(refuse::invalid(format!(
            "the key's size is {} bytes, but its extents end at {reach}",
            row.size
        )));
    }
    let holes = Vec::new();
    let referrer = Referrer {
        file: FileId::of(root, &row),
        until: apply.index,
    };
    file_map::change(apply, referrer, &mut row, Change { holes, extents })?;
    etag::bind(&mut row);
    Ok(row)
}

/// Converts Apache Ozone's list of consecutive blocks to extents. Offsets saturate, so the later range check refuses an
/// oversized key.
pub(crate) fn from_locations(locations: &[KeyLocation]) -> Vec<Extent> {
    let mut at: u64 = 0;
    locations
        .iter()
        .filter(|l| l.length > 0)
        .map(|location| {
            let id = &location.block_id;
            let source = Source::Block(BlockSource {
                container: id.container_block_id.container_id as u64,
                local: id.container_block_id.local_id as u64,
                offset: location.offset,
                bcsid: id.block_commit_sequence_id(),
                secret: None,
            });
            let extent = Extent {
                file_offset: at,
                length: location.length,
                source: Some(source),
            };
            at = at.saturating_add(location.length);
            extent
        })
        .collect()
}

/// Creates the missing parent directories of `path`, and returns the innermost one.
pub fn create_parents(
    apply: &mut Apply<'_>,
    root: &DirRef,
    path: &[&[u8]],
    args: &KeyArgs,
) -> Result<DirRef> {
    let mut dir = *root;
    for name in &path[..path.len() - 1] {
        dir.parent_id = match namespace::subdirectory_id(apply, &dir, name)? {
            Some(id) => id,
            None => create_directory(apply, &dir, name, args)?,
        };
    }
    Ok(dir)
}

fn create_directory(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    args: &KeyArgs,
) -> Result<u64> {
    let parent = namespace::directory(apply, dir)?.row;
    let bucket = namespace::bucket_by_id(apply, dir.volume(), dir.bucket())?
        .ok_or_else(|| refuse::no_directory(dir.bucket_id))?;
    let attributes = Attributes {
        object_id: apply.next_id()?,
        kind: InodeKind::Directory,
        mode: 0o777,
        uid: args.uid.unwrap_or(apply.command.caller.uid),
        gid: args.gid.unwrap_or(apply.command.caller.gid),
        replication: redundancy::of_new_file(&bucket, apply.command.default_replication),
        owner: apply.command.caller.user.clone(),
    };
    let mut row = InodeRow {
        implied: true,
        ..initial_row(apply, attributes, &parent)?
    };
    let is_shared = !new_objects::follows_default_acl(&parent);
    if is_shared && apply.command.private && parent.owner != row.owner {
        new_objects::give_to_bucket_owner(&mut row, &bucket);
    }
    row.inherit_permissions(&parent, apply.command.umask());
    if is_shared {
        new_objects::follow_parent(apply, &mut row);
    }
    insert_entry(apply, dir, name, &mut row)?;
    journal::record(apply, JournalOperation::Create, (dir, name), &row)?;
    Ok(row.object_id)
}
