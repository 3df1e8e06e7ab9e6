//! CopyKey: creates a key that shares the source's blocks. Only inline data is copied. A copy onto itself keeps the
//! content and updates the metadata.

use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{Extent, InodeKind, InodeRow};
use ozone_proto::om::{CopyKeyRequest, CopyKeyResponse, KeyArgs, OzoneAclInfo, Status};
use ozone_tables::FileId;

use super::commit::{put, with_content};
use super::create::{check_path, new_inode};
use crate::access::new_objects;
use crate::access::privileged_attributes::Owner;
use crate::access::rights::{Access, NeedVisitor, Right};
use crate::error::{OmError, Result, refuse};
use crate::ops::inode::commit::store_copied_extents;
use crate::ops::multipart;
use crate::ops::operation::{
    ContentAccess, LeaseEffects, Operation, Prepare, RowBound, Space, Visitor, WriteOperation,
    visit_key,
};
use crate::state::apply::Apply;
use crate::state::content::{etag, extents, fencing, file_map};
use crate::state::limits;
use crate::state::namespace::{self, StoredInode, key_path};
use crate::state::target::Target;
use crate::store::layout_version::LayoutVersion;
use crate::store::rows::Rows;

/// Maximum number of extents that one command copies.
pub const MAX_EXTENTS: usize = 50_000;
/// Maximum inline bytes that one command copies. Packing soon moves a file's inline data to blocks.
const MAX_COPIED: usize = 64 << 20;

impl Operation for CopyKeyRequest {
    type Reply = CopyKeyResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Put)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit_key(&self.source, visit);
        visit_key(&self.key_args, visit);
    }

    fn needs(&self, visit: NeedVisitor<'_>) {
        visit(Right::Read, Target::key(&self.source));
        new_objects::key_needs(&self.key_args, visit);
    }

    fn row_bound(&self) -> RowBound {
        // `apply` also limits the source to `MAX_EXTENTS`.
        RowBound::PerItem(limits::key_pieces(&self.key_args))
    }

    fn content_access(&self) -> Option<ContentAccess<'_>> {
        Some(ContentAccess::ReadKey(&self.source))
    }
}

impl WriteOperation for CopyKeyRequest {
    fn space(&self) -> Space {
        Space::Takes
    }

    fn acls_mut(&mut self) -> &mut [OzoneAclInfo] {
        &mut self.key_args.acls
    }

    fn since_layout(&self) -> LayoutVersion {
        new_objects::key_layout(&self.key_args)
    }

    fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
        owner.restrict_key(&mut self.key_args);
        Ok(())
    }

    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let replaced = ctx.leader.key(&self.key_args).await?;
        self.key_args.holders = ctx.begin_unlink(replaced);
        Ok(())
    }

    fn lease_effects(&self) -> LeaseEffects {
        LeaseEffects {
            acl: self.key_args.exact_acl() && self.source.key_name == self.key_args.key_name,
            ..LeaseEffects::DEFAULT
        }
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &CopyKeyRequest, apply: &mut Apply<'_>) -> Result<CopyKeyResponse> {
    let (from, to) = (&request.source, &request.key_args);
    let (file, source) = source(from, apply)?;
    let modification_time = u64::try_from(apply.time_ms()).ok();
    if to.multipart_upload_id.is_some() {
        let range = (request.offset(), request.length);
        multipart::put_copy(to, (file, &source.row), range, apply)?;
        return Ok(CopyKeyResponse {
            modification_time,
            etag: None,
        });
    }
    // An ACL for another user's key makes the copy a new key of the caller.
    let takes_over =
        to.exact_acl() && apply.command.private && source.row.owner != apply.command.caller.user;
    let etag = if is_same(from, to, apply)? && !takes_over {
        update_metadata(request, source, apply)?
    } else {
        copy(request, (file, &source.row), apply)?
    };
    Ok(CopyKeyResponse {
        modification_time,
        etag: Some(etag),
    })
}

fn is_same(a: &KeyArgs, b: &KeyArgs, rows: &impl Rows) -> Result<bool> {
    let bucket = |args: &KeyArgs| -> Result<_> {
        let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
        Ok(namespace::bucket_root(&bucket))
    };
    Ok(a.key_name == b.key_name && bucket(a)? == bucket(b)?)
}

/// Resolves the source file and checks its preconditions.
fn source(args: &KeyArgs, rows: &Apply<'_>) -> Result<(FileId, StoredInode)> {
    let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let found = key_path::resolve(rows, &root, &args.key_name)?;
    let (_, _, found) = found.ok_or_else(|| key_path::not_found(&args.key_name))?;
    if namespace::kind(&found.row) != InodeKind::File {
        let message = "only a file can be copied";
        return Err(OmError::refused(Status::NotAFile, message));
    }
    etag::check_conditions(args, Some(&found.row))?;
    Ok((FileId::of(&root, &found.row), found))
}

/// Sets the metadata and tags of the copy, from the source or from the request.
fn attributes(request: &CopyKeyRequest, source: &InodeRow, row: &mut InodeRow) {
    let digest = etag::metadata(source);
    let digest = digest.into_iter().filter(|pair| pair.key == etag::KEY);
    if request.replace_metadata() {
        row.metadata = request.key_args.metadata.clone();
        row.metadata.extend(digest);
    } else {
        row.metadata = etag::metadata(source);
    }
    row.tags = match request.replace_tags() {
        true => request.key_args.tags.clone(),
        false => source.tags.clone(),
    };
}

/// Updates the metadata of a key in place, and returns its ETag.
fn update_metadata(
    request: &CopyKeyRequest,
    found: StoredInode,
    apply: &mut Apply<'_>,
) -> Result<String> {
    etag::check_conditions(&request.key_args, Some(&found.row))?;
    let mut row = found.row;
    let source = row.clone();
    attributes(request, &source, &mut row);
    if row.tags != source.tags {
        new_objects::check_tagging(apply, &request.key_args)?;
    }
    if request.key_args.exact_acl() {
        new_objects::set_exact(
            apply,
            &mut row,
            &new_objects::entries(&request.key_args.acls),
        )?;
        fencing::check_and_stamp(&mut row.attribute_stamp, None, apply.command)?;
    }
    etag::bind(&mut row);
    row.mtime_ns = apply.time_ns;
    row.ctime_ns = apply.time_ns;
    apply.store(&found.slot, &row)?;
    Ok(etag::of(&row))
}

fn copy(
    request: &CopyKeyRequest,
    (file, source): (FileId, &InodeRow),
    apply: &mut Apply<'_>,
) -> Result<String> {
    let args = &request.key_args;
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let path = key_path::split(&root, &args.key_name)?;
    check_path(apply, &root, &path)?;
    if !request.replace_tags() && !source.tags.is_empty() {
        new_objects::check_tag_source(apply, &request.source)?;
        new_objects::check_tagging(apply, args)?;
    }
    let mut new = new_inode(args, &bucket, apply)?;
    // Shared blocks keep their replication.
    new.replication = source.replication;
    attributes(request, source, &mut new);
    new.uploaded = etag::parts(source);
    let target = FileId::of(&root, &new);
    let extents = share_extents(apply, (file, source), (0, source.size), (target, 0))?;
    let row = with_content(args, new, (source.size, extents), &root, apply)?;
    let etag = etag::of(&row);
    put(args, &root, &path, row, apply)?;
    Ok(etag)
}

/// Returns the source's extents in `[from, to)`, shifted to offset `at`. Copies their inline data to `target`.
pub fn share_extents(
    apply: &mut Apply<'_>,
    (file, source): (FileId, &InodeRow),
    (from, to): (u64, u64),
    (target, at): (FileId, u64),
) -> Result<Vec<Extent>> {
    let (found, more) = file_map::read(apply, file, source, from, to, MAX_EXTENTS)?;
    if more {
        let message = format!("cannot copy a key with more than {MAX_EXTENTS} extents");
        return Err(refuse::invalid(message));
    }
    let mut copied = Vec::with_capacity(found.len());
    for extent in &found {
        let Some(mut extent) = extents::clip(extent, from, to) else {
            continue;
        };
        let length = usize::try_from(extent.length).unwrap_or(usize::MAX);
        if let Some(Source::Inline(inline)) = &mut extent.source {
            let total = &apply.command.copied_bytes;
            total.update(|bytes| bytes.saturating_add(length));
            if total.get() > MAX_COPIED {
                return Err(refuse::invalid(format!(
                    "cannot copy over {MAX_COPIED} bytes of inline data: store the data in blocks, or retry after packing"
                )));
            }
            inline.data = file_map::inline_bytes(&*apply, file, inline, length)?;
            inline.offset = 0;
        }
        extent.file_offset = (extent.file_offset - from).saturating_add(at);
        copied.push(extent);
    }
    store_copied_extents(apply, target, &copied)
}
