//! Paged listings of unfinished multipart uploads and their parts.

use ozone_proto::namespace::{BucketRow, MultipartRow, PartRow};
use ozone_proto::om::{
    KeyArgs, ListMultipartUploadsRequest, ListMultipartUploadsResponse, MultipartUploadInfo,
    MultipartUploadListPartsRequest, MultipartUploadListPartsResponse, PartInfo, Status,
};

use crate::error::{OmError, Result};
use crate::state::namespace;
use crate::store::rows::{Rows, decode};
use crate::tables;

/// Maximum number of entries in one reply.
const MAX_PAGE: usize = 1000;

fn page_size(requested: Option<u32>) -> usize {
    requested.map_or(MAX_PAGE, |requested| {
        (requested as usize).clamp(1, MAX_PAGE)
    })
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
    let prefix = tables::parts_prefix(&upload.upload_id);
    let after = tables::part_key(&upload.upload_id, request.part_number_marker());
    let limit = page_size(request.max_parts);
    let mut page = rows.scan(tables::MULTIPART_PARTS, &prefix, Some(&after), limit + 1)?;
    let more = page.len() > limit;
    page.truncate(limit);
    let parts: Vec<PartInfo> = page
        .iter()
        .map(|(_, value)| {
            let part: PartRow = decode(tables::MULTIPART_PARTS, value)?;
            Ok(PartInfo {
                part_number: part.number,
                part_name: String::new(),
                modification_time: u64::try_from(part.modified_ms).unwrap_or_default(),
                size: part.inode.map_or(0, |inode| inode.size),
                e_tag: Some(part.etag),
            })
        })
        .collect::<Result<_>>()?;
    Ok(MultipartUploadListPartsResponse {
        next_part_number_marker: parts.last().map(|part| part.part_number),
        is_truncated: Some(more),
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
    let bucket = tables::multipart_prefix(&bucket.volume, &bucket.name);
    let prefix = [bucket.as_slice(), request.prefix.as_bytes()].concat();
    let (mut after, skip_through) = match (request.key_marker(), request.upload_id_marker()) {
        ("", _) => (None, ""),
        // All greater names follow this table key.
        (key, "") => (Some([bucket.as_slice(), key.as_bytes()].concat()), key),
        (key, id) => {
            let table_key = [bucket.as_slice(), key.as_bytes(), b"/", id.as_bytes()].concat();
            (Some(table_key), "")
        }
    };
    let limit = page_size(request.max_uploads);
    let mut uploads_list = Vec::new();
    loop {
        let page = rows.scan(tables::MULTIPART_INFO, &prefix, after.as_deref(), limit + 1)?;
        let ended = page.len() <= limit;
        for (table_key, value) in page {
            let row: MultipartRow = decode(tables::MULTIPART_INFO, &value)?;
            // The rows of `a` also match the prefix `a/`, because their table keys end with `/<upload id>`.
            let inside = row.key_name.starts_with(request.prefix.as_str());
            if inside && (skip_through.is_empty() || row.key_name.as_str() > skip_through) {
                uploads_list.push(info(row));
            }
            after = Some(table_key);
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
    let key = tables::multipart_key(&bucket.volume, &bucket.name, &args.key_name, id);
    let row = rows.get(tables::MULTIPART_INFO, &key)?;
    row.filter(|_| !id.is_empty() && !id.contains('/'))
        .ok_or_else(|| {
            let message = format!("No such multipart upload: {id} of {}", args.key_name);
            OmError::refused(Status::NoSuchMultipartUploadError, message)
        })
}
