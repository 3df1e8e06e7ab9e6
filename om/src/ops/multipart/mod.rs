//! Multipart uploads. Parts arrive in any order, each with its own blocks. Completion concatenates their extents
//! without moving block data.
//!
//! A part is an inode without a name. It references its blocks until the upload is completed or aborted, and is then
//! reclaimed like a deleted file.

pub(crate) mod list;
pub(crate) mod write;

use std::borrow::Cow;

use ozone_model::{CopyLimit, Redundancy};
use ozone_om_schema::{FileId, PartKey, UploadKey};
use ozone_proto::hdds::KeyValue;
use ozone_proto::journal::WriteSource;
use ozone_proto::namespace::{
    DirRef, Extent, InodeKind, InodeRow, MultipartRow, PartRow, PartRun, UploadedParts,
};
use ozone_proto::om::{
    CopiedKey, CopyKeyRequest, KeyArgs, MultipartCommitUploadPartRequest,
    MultipartCommitUploadPartResponse, MultipartInfoInitiateRequest, MultipartInfoInitiateResponse,
    MultipartUploadAbortRequest, MultipartUploadAbortResponse, MultipartUploadCompleteRequest,
    MultipartUploadCompleteResponse, Part, Status,
};

use super::copy::key::with_source_mode;
use super::copy::page::{self, MAX_EXTENTS};
use super::inode::commit::{check_session, store_extents};
use super::key::commit::{put, with_content};
use super::key::create::{check_path, new_inode};
use super::key::writers;
use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::assignment;
use crate::state::content::extents::{in_block, inline_length};
use crate::state::content::{conversion, etag};
use crate::state::encryption;
use crate::state::lifecycle;
use crate::state::limits::MAX_PARTS;
use crate::state::namespace::{self, ROW_VERSION, key_path, unlink, versions};
use crate::state::reads::uploads::find;
use crate::state::{limits, usage};
use crate::store::layout_version::Feature;
use crate::tables;

/// Minimum size in bytes of every part except the last.
pub const MIN_PART: u64 = 5 << 20;
/// Maximum bytes of a part's ETag, and of its checksum. The end of an upload reads the rows of all its parts.
const MAX_ETAG: usize = 128;
/// The weight, in extents and inline KiB, up to which a copied part is no more fragmented than an uploaded one.
const LIGHT_PART: u64 = 2;
/// Maximum weight of all heavier copied parts of an upload. One command must be able to complete it.
const MAX_COPIED_WEIGHT: u64 = MAX_EXTENTS as u64 / 2;

/// An upload with its table key and the root of its bucket.
struct Upload {
    key: UploadKey,
    row: MultipartRow,
    root: DirRef,
}

/// Begins an upload.
pub fn initiate(
    request: &MultipartInfoInitiateRequest,
    apply: &mut Apply<'_>,
) -> Result<MultipartInfoInitiateResponse> {
    let args = &request.key_args;
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let key = key_path::stored(apply, &root, &args.key_name);
    check_path(apply, &root, &key_path::split(&root, &key)?)?;
    let inode = new_inode(args, &bucket, apply)?;
    let id = format!("{}-{}", args.multipart_upload_id(), inode.object_id);
    let id = Redundancy::of_row(inode.replication).mark_upload_id(id);
    let row = MultipartRow {
        version: ROW_VERSION,
        upload_id: id.clone(),
        key_name: args.key_name.clone(),
        created_ms: apply.time_ms(),
        inode: Some(inode),
        volume: bucket.volume.clone(),
        bucket: bucket.name.clone(),
        exact_acl: args.exact_acl(),
        copied_weight: 0,
        rewritten_etag: None,
        source_mode: None,
    };
    let key = UploadKey::new(&bucket.volume, &bucket.name, &args.key_name, &id);
    apply.put(tables::MULTIPART_INFO, &key, &row);
    Ok(MultipartInfoInitiateResponse {
        volume_name: args.volume_name.clone(),
        bucket_name: args.bucket_name.clone(),
        key_name: args.key_name.clone(),
        multipart_upload_id: id,
    })
}

fn upload(args: &KeyArgs, apply: &Apply<'_>) -> Result<Upload> {
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let row = find(args, &bucket, apply)?;
    if let (Some(principal), Some(inode)) = (&apply.command.principal, &row.inode) {
        principal.check_uploader(apply, &bucket, &inode.owner)?;
    }
    let (volume, name) = (&bucket.volume, &bucket.name);
    Ok(Upload {
        key: UploadKey::new(volume, name, &args.key_name, &row.upload_id),
        row,
        root: namespace::bucket_root(&bucket),
    })
}

/// Stores a part, replacing any part with the same number.
pub fn commit_part(
    request: &MultipartCommitUploadPartRequest,
    apply: &mut Apply<'_>,
) -> Result<MultipartCommitUploadPartResponse> {
    let args = &request.key_args;
    check_session(apply, args.session.unwrap_or(0))?;
    let upload = upload(args, apply)?;
    let inode = part_inode(&upload, apply)?;
    let extents = store_extents(
        apply,
        FileId::of(&upload.root, &inode),
        &args.extents,
        args.session(),
    )?;
    put_part(&upload, args, (inode, args.data_size(), extents), apply)?;
    Ok(MultipartCommitUploadPartResponse {
        e_tag: Some(digest(args)),
        ..Default::default()
    })
}

/// Stores a range of `source` as a part. Without a length, the range extends to the end of the file. `share` returns the
/// stored extents of the range for the part.
pub(crate) fn put_copy(
    request: &CopyKeyRequest,
    source: &InodeRow,
    apply: &mut Apply<'_>,
    share: impl FnOnce(&mut Apply<'_>, (u64, u64), FileId) -> Result<Vec<Extent>>,
) -> Result<()> {
    let (args, from, length) = (&request.key_args, request.offset(), request.length);
    let mut upload = upload(args, apply)?;
    let to = length.map_or(source.size, |length| from.saturating_add(length));
    if from > to || to > source.size {
        return Err(refuse::invalid("the range is not within the source"));
    }
    let inode = part_inode(&upload, apply)?;
    let extents = share(apply, (from, to), FileId::of(&upload.root, &inode))?;
    page::check_same_storage(source, &inode, &extents)?;
    add_weight(&mut upload, &extents, apply)?;
    let args = &with_source_mode(args, source);
    put_part(&upload, args, (inode, to - from, extents), apply)
}

/// Refuses to share the extents of a part if the upload could then not be completed.
fn add_weight(upload: &mut Upload, extents: &[Extent], apply: &mut Apply<'_>) -> Result<()> {
    let inline: u64 = extents.iter().map(inline_length).sum();
    let weight = extents.len() as u64 + inline.div_ceil(1024);
    if weight <= LIGHT_PART {
        return Ok(());
    }
    upload.row.copied_weight += weight;
    if upload.row.copied_weight > MAX_COPIED_WEIGHT {
        return Err(page::cannot_share("the upload has too many extents"));
    }
    apply.put(tables::MULTIPART_INFO, &upload.key, &upload.row);
    Ok(())
}

fn part_inode(upload: &Upload, apply: &mut Apply<'_>) -> Result<InodeRow> {
    let of_upload = upload.row.inode.clone().unwrap_or_default();
    Ok(InodeRow {
        object_id: apply.next_id()?,
        kind: InodeKind::File.into(),
        nlink: 0,
        metadata: Vec::new(),
        tags: Vec::new(),
        acls: Vec::new(),
        ..of_upload
    })
}

/// The digest that a request stores.
fn digest(args: &KeyArgs) -> String {
    stored_digest(&args.metadata)
}

fn stored_digest(metadata: &[KeyValue]) -> String {
    let pair = metadata.iter().find(|pair| pair.key == etag::KEY);
    pair.and_then(|pair| pair.value.clone()).unwrap_or_default()
}

fn put_part(
    upload: &Upload,
    args: &KeyArgs,
    (inode, size, extents): (InodeRow, u64, Vec<Extent>),
    apply: &mut Apply<'_>,
) -> Result<()> {
    let number = args.multipart_number();
    if !(1..=MAX_PARTS).contains(&number) {
        let message = format!("Part number must be between 1 and {MAX_PARTS}, not {number}");
        return Err(refuse::invalid(message));
    }
    let etag = digest(args);
    if etag.len() > MAX_ETAG {
        let message = format!("an ETag of {} bytes: the limit is {MAX_ETAG}", etag.len());
        return Err(refuse::invalid(message));
    }
    let checksum = args.checksum.clone();
    if checksum
        .as_ref()
        .is_some_and(|it| it.digest.len() + it.part_digests.len() > MAX_ETAG)
    {
        return Err(refuse::invalid(format!(
            "the limit of a part's checksum is {MAX_ETAG} bytes"
        )));
    }
    record_source(upload, args, apply);
    let blocks = extents
        .iter()
        .filter_map(in_block)
        .map(|(block, _)| block)
        .collect();
    let inode = with_content(args, inode, (size, extents), &upload.root, apply)?;
    conversion::exempt_part(apply, FileId::of(&upload.root, &inode), blocks)?;
    let inode = InodeRow {
        nlink: 0,
        checksum,
        ..inode
    };
    apply.account(&upload.root, usage::of_part(&inode));
    let key = PartKey::new(&upload.row.upload_id, number);
    if let Some(old) = tables::MULTIPART_PARTS.get(apply, &key)? {
        release_part(upload, old, apply)?;
    }
    let row = PartRow {
        version: ROW_VERSION,
        number,
        etag,
        modified_ms: apply.time_ms(),
        inode: Some(inode),
    };
    apply.put(tables::MULTIPART_PARTS, &key, &row);
    Ok(())
}

/// Records the source of a copied part in the upload, for its completion.
fn record_source(upload: &Upload, args: &KeyArgs, apply: &mut Apply<'_>) {
    let mut row = Cow::Borrowed(&upload.row);
    if let Some(etag) = writers::rewritten_etag(args, &upload.root)
        && row.rewritten_etag.is_none()
        && writers::are_guarded(apply)
    {
        row.to_mut().rewritten_etag = Some(etag.chars().take(MAX_ETAG).collect());
    }
    if let Some(source) = args.source_mode
        && apply.command.layout.has(Feature::NarrowCopies)
    {
        let limit = row.source_mode.map_or(source, |it| it.and(source));
        row.to_mut().source_mode = Some(limit);
    }
    if let Cow::Owned(row) = row {
        apply.put(tables::MULTIPART_INFO, &upload.key, &row);
    }
}

/// Queues a part for reclamation, and subtracts it from the bucket's usage.
fn release_part(upload: &Upload, part: PartRow, apply: &mut Apply<'_>) -> Result<()> {
    let inode = part.inode.unwrap_or_default();
    apply.account(&upload.root, -usage::of_part(&inode));
    let (volume, bucket) = (upload.root.volume(), upload.root.bucket());
    unlink::reclaim(apply, volume, bucket, inode, unlink::NEVER_LINKED);
    Ok(())
}

/// Assembles the key from the listed parts, and ends the upload.
pub fn complete(
    request: &MultipartUploadCompleteRequest,
    apply: &mut Apply<'_>,
) -> Result<MultipartUploadCompleteResponse> {
    let args = &request.key_args;
    let upload = match upload(args, apply) {
        Err(missing) => return already_completed(args, apply)?.ok_or(missing),
        Ok(upload) => upload,
    };
    let key = key_path::stored(apply, &upload.root, &args.key_name);
    let path = key_path::split(&upload.root, &key)?;
    check_path(apply, &upload.root, &path)?;
    let parts = load_listed_parts(&upload, &request.parts_list, apply)?;
    let mut new = InodeRow {
        object_id: apply.next_id()?,
        btime_ns: apply.time_ns,
        checksum: args.checksum.clone(),
        uploaded: Some(Box::new(UploadedParts {
            upload_id: upload.row.upload_id.clone(),
            runs: runs(&parts),
        })),
        ..upload.row.inode.clone().unwrap_or_default()
    };
    encryption::check_allowed(apply, args, new.encryption.as_deref())?;
    new.metadata.extend(args.metadata.iter().cloned());
    let (mut size, mut extents) = (0u64, Vec::new());
    for part in &parts {
        let inode = part.inode.clone().unwrap_or_default();
        // Parts that were copied under an older layout have the replication of their source.
        new.replication = inode.replication;
        extents.extend(page::share_all(
            apply,
            (FileId::of(&upload.root, &inode), &inode),
            (0, inode.size),
            (FileId::of(&upload.root, &new), size),
        )?);
        size = limits::file_size(size.saturating_add(inode.size))?;
        if extents.len() > MAX_EXTENTS {
            let message = format!("cannot complete an upload with more than {MAX_EXTENTS} extents");
            return Err(refuse::invalid(message));
        }
    }
    if let Some(begun) = &upload.row.inode {
        new.replication =
            assignment::changed_during(apply, &upload.root, begun)?.or(new.replication);
    }
    let row = with_content(args, new, (size, extents), &upload.root, apply)?;
    let (bucket_id, rewritten) = (upload.root.bucket_id, upload.row.rewritten_etag.clone());
    let args = &KeyArgs {
        exact_acl: Some(upload.row.exact_acl),
        source_mode: upload.row.source_mode,
        copy_of: rewritten.map(|etag| Box::new(CopiedKey { bucket_id, etag })),
        ..args.clone()
    };
    let row = put(
        args,
        &upload.root,
        &path,
        (row, WriteSource::Multipart),
        apply,
    )?;
    end(&upload, apply)?;
    Ok(MultipartUploadCompleteResponse {
        expiry: lifecycle::expiry(apply, &upload.root, &args.key_name, &row)?,
        ..completed(args, &row)
    })
}

fn completed(args: &KeyArgs, row: &InodeRow) -> MultipartUploadCompleteResponse {
    MultipartUploadCompleteResponse {
        volume: Some(args.volume_name.clone()),
        bucket: Some(args.bucket_name.clone()),
        key: Some(args.key_name.clone()),
        hash: Some(etag::shown(row)),
        version_id: versions::id_in_reply(row),
        expiry: None,
    }
}

/// Makes completion idempotent, because clients retry it after a lost response. Returns the reply if the key is still
/// the result of this upload.
fn already_completed(
    args: &KeyArgs,
    rows: &Apply<'_>,
) -> Result<Option<MultipartUploadCompleteResponse>> {
    let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let found = key_path::resolve(rows, &root, &args.key_name)?;
    let id = args.multipart_upload_id();
    let created = found.map(|(_, _, found)| found.row).filter(|row| {
        let uploaded = row.uploaded.as_ref();
        let same = uploaded.is_some_and(|uploaded| uploaded.upload_id == id);
        same && !id.is_empty() && stored_digest(&row.metadata) == digest(args)
    });
    Ok(created.map(|row| completed(args, &row)))
}

/// Returns the part sizes, run-length encoded.
fn runs(parts: &[PartRow]) -> Vec<PartRun> {
    let mut runs: Vec<PartRun> = Vec::new();
    for part in parts {
        let size = part.inode.as_ref().map_or(0, |inode| inode.size);
        match runs.last_mut() {
            Some(last) if last.size == size => last.count += 1,
            _ => runs.push(PartRun { size, count: 1 }),
        }
    }
    runs
}

/// Loads the listed parts, and validates their order, ETags and sizes.
fn load_listed_parts(upload: &Upload, list: &[Part], apply: &Apply<'_>) -> Result<Vec<PartRow>> {
    let mut found: Vec<PartRow> = Vec::with_capacity(list.len());
    for wanted in list {
        let number = wanted.part_number;
        if found.last().is_some_and(|last| last.number >= number) {
            let message = "The list of parts was not in ascending order";
            return Err(OmError::refused(Status::InvalidPartOrder, message));
        }
        let key = PartKey::new(&upload.row.upload_id, number);
        let part = tables::MULTIPART_PARTS.get(apply, &key)?;
        let part = part.filter(|part| part.etag == wanted.e_tag());
        found.push(part.ok_or_else(|| {
            let message = format!("Part {number} was not uploaded, or has a different ETag");
            OmError::refused(Status::InvalidPart, message)
        })?);
    }
    let size = |part: &PartRow| part.inode.as_ref().map_or(0, |inode| inode.size);
    let small = found
        .iter()
        .rev()
        .skip(1)
        .find(|part| size(part) < MIN_PART);
    if let Some(part) = small {
        let message = format!(
            "Part {} has {} bytes: every part but the last must have at least {MIN_PART}",
            part.number,
            size(part)
        );
        return Err(OmError::refused(Status::EntityTooSmall, message));
    }
    match found.is_empty() {
        true => Err(refuse::invalid("the list of parts is empty")),
        false => Ok(found),
    }
}

/// Aborts an upload.
pub fn abort(
    request: &MultipartUploadAbortRequest,
    apply: &mut Apply<'_>,
) -> Result<MultipartUploadAbortResponse> {
    let upload = upload(&request.key_args, apply)?;
    end(&upload, apply)?;
    Ok(MultipartUploadAbortResponse {})
}

/// Aborts the abandoned upload with this table key, if it still exists.
pub fn expire(key: &UploadKey, apply: &mut Apply<'_>) -> Result<()> {
    let Some(row) = tables::MULTIPART_INFO.get(apply, key)? else {
        return Ok(());
    };
    let bucket = namespace::bucket(apply, &row.volume, &row.bucket)?;
    let upload = Upload {
        key: key.clone(),
        row,
        root: namespace::bucket_root(&bucket),
    };
    end(&upload, apply)
}

/// Removes the upload and releases all its parts.
fn end(upload: &Upload, apply: &mut Apply<'_>) -> Result<()> {
    let parts = PartKey::of_upload(&upload.row.upload_id);
    for (key, part) in tables::MULTIPART_PARTS.scan(apply, &parts, usize::MAX)? {
        apply.delete(tables::MULTIPART_PARTS, &key);
        release_part(upload, part, apply)?;
    }
    apply.delete(tables::MULTIPART_INFO, &upload.key);
    Ok(())
}
