//! Paged listings of unfinished multipart uploads and their parts.

use ozone_om_schema::{BucketKey, PartKey, UploadKey};
use ozone_proto::namespace::{BucketRow, InodeRow, MultipartRow, ObjectChecksum};
use ozone_proto::om::{
    KeyArgs, ListMultipartUploadsRequest, ListMultipartUploadsResponse, MultipartUploadInfo,
    MultipartUploadListPartsRequest, MultipartUploadListPartsResponse, PartInfo, Status,
};

use crate::error::{OmError, Result};
use crate::state::bucket_settings::owner_takes_key;
use crate::state::{lifecycle, namespace};
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of entries in one reply.
const MAX_PAGE: usize = 1000;

fn page_size(requested: Option<u32>) -> usize {
    requested.map_or(MAX_PAGE, |requested| {
        (requested as usize).clamp(1, MAX_PAGE)
    })
}

fn checksum(inode: Option<&InodeRow>) -> Option<ObjectChecksum> {
    inode?.checksum.as_deref().cloned()
}

/// ListMultiPartUploadParts.
pub fn parts(
    request: &MultipartUploadListPartsRequest,
    rows: &impl Rows,
) -> Result<MultipartUploadListPartsResponse> {
    let bucket = namespace::bucket(rows, &request.volume, &request.bucket)?;
    let args = KeyArgs {
        volume_name: request.volume.clone(),
        bucket_name: request.bucket.clone(),
        key_name: request.key.clone(),
        multipart_upload_id: Some(request.upload_id.clone()),
        ..Default::default()
    };
    let upload = find(&args, &bucket, rows)?;
    let after = PartKey::new(&upload.upload_id, request.part_number_marker());
    let keys = PartKey::of_upload(&upload.upload_id).after(&after);
    let limit = page_size(request.max_parts);
    let mut page = tables::MULTIPART_PARTS.scan(rows, &keys, limit + 1)?;
    let more = page.len() > limit;
    page.truncate(limit);
    let parts: Vec<PartInfo> = page
        .into_iter()
        .map(|(_, part)| PartInfo {
            part_number: part.number,
            part_name: String::new(),
            modification_time: u64::try_from(part.modified_ms).unwrap_or_default(),
            checksum: checksum(part.inode.as_ref()),
            size: part.inode.map_or(0, |inode| inode.size),
            e_tag: Some(part.etag),
        })
        .collect();
    let is_taken = upload
        .inode
        .as_ref()
        .is_some_and(|it| owner_takes_key(&bucket, &it.acls));
    Ok(MultipartUploadListPartsResponse {
        expiry: lifecycle::upload_expiry(rows, &bucket, &upload)?,
        next_part_number_marker: parts.last().map(|part| part.part_number),
        is_truncated: Some(more),
        encryption: upload
            .inode
            .as_ref()
            .and_then(|it| it.encryption.as_deref().cloned()),
        checksum: checksum(upload.inode.as_ref()),
        key_owner: is_taken.then(|| bucket.owner.clone()),
        owner: upload.inode.map(|inode| inode.owner),
        parts_list: parts,
    })
}

/// ListMultipartUploads, in table order. The table interleaves the uploads of `a/b` with those of `a`, so a key marker
/// without an upload id defines no position. Such a marker filters by name instead.
pub fn uploads(
    request: &ListMultipartUploadsRequest,
    rows: &impl Rows,
) -> Result<ListMultipartUploadsResponse> {
    let bucket = namespace::bucket(rows, &request.volume, &request.bucket)?;
    let (volume, name) = (&bucket.volume, &bucket.name);
    let (after, skip_through) = match (request.key_marker(), request.upload_id_marker()) {
        ("", _) => (None, ""),
        (key, "") => (Some(UploadKey::before(volume, name, key)), key),
        (key, id) => (Some(UploadKey::new(volume, name, key, id)), ""),
    };
    let mut keys = BucketKey::new(volume, name)
        .uploads(&request.prefix)
        .after(&after);
    let limit = page_size(request.max_uploads);
    let mut uploads_list = Vec::new();
    loop {
        let page = tables::MULTIPART_INFO.scan(rows, &keys, limit + 1)?;
        let ended = page.len() <= limit;
        if let Some((last, _)) = page.last() {
            keys.advance(last);
        }
        for (_, row) in page {
            // The rows of `a` also match the prefix `a/`, because their table keys end with `/<upload id>`.
            let inside = row.key_name.starts_with(request.prefix.as_str());
            if inside && (skip_through.is_empty() || row.key_name.as_str() > skip_through) {
                uploads_list.push(info(row));
            }
        }
        if ended || uploads_list.len() > limit {
            break;
        }
    }
    let more = uploads_list.len() > limit;
    uploads_list.truncate(limit);
    Ok(ListMultipartUploadsResponse {
        is_truncated: Some(more),
        uploads_list,
    })
}

fn info(row: MultipartRow) -> MultipartUploadInfo {
    MultipartUploadInfo {
        volume_name: row.volume,
        bucket_name: row.bucket,
        key_name: row.key_name,
        upload_id: row.upload_id,
        creation_time: u64::try_from(row.created_ms).unwrap_or_default(),
        owner: row.inode.map(|inode| inode.owner),
    }
}

/// Finds the upload to `bucket` that a request names.
pub fn find(args: &KeyArgs, bucket: &BucketRow, rows: &impl Rows) -> Result<MultipartRow> {
    let id = args.multipart_upload_id();
    let key = UploadKey::new(&bucket.volume, &bucket.name, &args.key_name, id);
    let row = tables::MULTIPART_INFO.get(rows, &key)?;
    row.filter(|_| !id.is_empty() && !id.contains('/'))
        .ok_or_else(|| {
            let message = format!("No such multipart upload: {id} of {}", args.key_name);
            OmError::refused(Status::NoSuchMultipartUploadError, message)
        })
}
