//! Listings of directories, volumes and buckets. All are paged, so memory use is bounded.

use ozone_kv::Keys;
use ozone_om_schema::{BucketKey, VolumeKey};
use ozone_proto::ids::VolumeId;
use ozone_proto::namespace::{BucketRow, DirRef, Inode, InodeRow, ReadDirRequest, ReadDirResponse};
use ozone_proto::om::{
    InfoBucketRequest, InfoBucketResponse, InfoVolumeRequest, InfoVolumeResponse,
    ListBucketsRequest, ListBucketsResponse, ListVolumeRequest, ListVolumeResponse,
    list_volume_request::Scope,
};

use super::inode::without_map;
use super::{PAGE_BYTES, reply_size, snapshots};
use crate::error::{OmError, Result, refuse};
use crate::state::content::conversion;
use crate::state::namespace::{self, Level, StoredInode, bucket_layout, prefixes};
use crate::state::reads::key_info;
use crate::state::usage::kept;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of entries in one reply.
const MAX_PAGE: usize = 1000;
/// Entries read at a time.
const SCAN: usize = 256;

fn page_size(requested: usize) -> usize {
    if requested == 0 {
        MAX_PAGE
    } else {
        requested.min(MAX_PAGE)
    }
}

/// ReadDir: the entries after a name, in byte order.
pub fn read_dir(request: &ReadDirRequest, rows: &impl Rows) -> Result<ReadDirResponse> {
    let dir = namespace::dir_of(request.dir.as_ref())?;
    listed_directory(request, rows)?;
    prefixes::check_known(rows, dir, request.prefix(), request.known_dir)?;
    let limit = page_size(request.limit as usize);
    let mut page = ReadDirResponse::default();
    let (mut after, mut bytes) = (request.after.to_vec(), 0);
    loop {
        let wanted = SCAN.min(limit + 1 - page.entries.len());
        let (found, resume) = match request.prefix.as_ref().filter(|_| dir.is_object_store()) {
            Some(prefix) => {
                let found = prefixes::listing::page(
                    rows,
                    dir,
                    prefix,
                    &after,
                    wanted,
                    request.with_all_keys,
                )?;
                page.hides_keys |= found.hides_keys;
                page.shadowed.extend(found.shadowed);
                let inode =
                    |(key, row): (Vec<u8>, _)| namespace::inode(dir, &key, without_map(row));
                (found.entries.into_iter().map(inode).collect(), found.resume)
            }
            None => {
                let found = match namespace::level(dir) {
                    Level::Root => volumes(rows, dir, &after, wanted)?,
                    Level::Volume(id) => buckets(rows, dir, id, &after, wanted)?,
                    Level::Bucket { .. } => children(rows, dir, &after, wanted)?,
                };
                let last = found
                    .get(wanted - 1)
                    .and_then(|entry| Some(entry.r#ref.as_ref()?.name.to_vec()));
                (found, last)
            }
        };
        for entry in found {
            let reply_size = entry.row.as_ref().map_or(0, reply_size);
            let full = page.entries.len() == limit || bytes + reply_size > PAGE_BYTES;
            if full && !page.entries.is_empty() {
                page.more = true;
                return Ok(page);
            }
            bytes += reply_size;
            page.entries.push(entry);
        }
        let Some(last) = resume else { return Ok(page) };
        if page.hides_keys {
            // Hidden keys fill no page, and so would not bound its cost.
            (page.more, page.resume) = (true, last.into());
            return Ok(page);
        }
        after = last;
    }
}

/// Returns the row of the directory that `request` lists. Fails with `DIRECTORY_NOT_FOUND`.
pub fn listed_directory(request: &ReadDirRequest, rows: &impl Rows) -> Result<InodeRow> {
    let dir = namespace::dir_of(request.dir.as_ref())?;
    if !dir.is_object_store() {
        return Ok(namespace::directory(rows, dir)?.row);
    }
    let found = prefixes::directory(rows, dir, request.prefix())?;
    Ok(found
        .ok_or_else(|| refuse::no_directory(dir.bucket_id))?
        .row)
}

/// ReadDir of the directory of snapshots.
pub fn read_snapshots(request: &ReadDirRequest, rows: &impl Rows) -> Result<ReadDirResponse> {
    let dir = namespace::dir_of(request.dir.as_ref())?;
    let limit = page_size(request.limit as usize);
    let mut entries = snapshots::children(dir, &request.after, limit + 1, rows)?;
    let more = entries.len() > limit;
    entries.truncate(limit);
    Ok(ReadDirResponse {
        entries,
        more,
        ..Default::default()
    })
}

fn volumes(rows: &impl Rows, dir: &DirRef, after: &[u8], limit: usize) -> Result<Vec<Inode>> {
    let page = tables::VOLUME.scan(rows, &Keys::all().after(&VolumeKey::new(after)), limit)?;
    let entries = page
        .into_iter()
        .map(|(key, row)| namespace::inode(dir, key.name(), row.inode.unwrap_or_default()));
    Ok(entries.collect())
}

fn buckets(
    rows: &impl Rows,
    dir: &DirRef,
    volume: VolumeId,
    after: &[u8],
    limit: usize,
) -> Result<Vec<Inode>> {
    let volume =
        namespace::volume_by_id(rows, volume)?.ok_or_else(|| refuse::no_directory(volume.0))?;
    let page = visible_buckets(
        rows,
        BucketKey::in_volume(&volume.name).after_name(after),
        limit,
    )?;
    let entries = page
        .into_iter()
        .map(|(key, row)| namespace::inode(dir, key.name(), row.inode.unwrap_or_default()));
    Ok(entries.collect())
}

/// Returns the first `limit` buckets of `keys` that are not hidden.
fn visible_buckets(
    rows: &impl Rows,
    mut keys: Keys<BucketKey>,
    limit: usize,
) -> Result<Vec<(BucketKey, BucketRow)>> {
    let mut found = Vec::new();
    while found.len() < limit {
        let page = tables::BUCKET.scan(rows, &keys, limit - found.len())?;
        let Some((last, _)) = page.last() else { break };
        keys.advance(last);
        found.extend(page.into_iter().filter(|(_, row)| !row.hidden));
    }
    Ok(found)
}

/// Returns up to `limit` entries of a directory inside a bucket, without their extent maps.
pub fn children(rows: &impl Rows, dir: &DirRef, after: &[u8], limit: usize) -> Result<Vec<Inode>> {
    let found = bucket_layout::of(dir).children(rows, dir, after, limit)?;
    let inode = |(name, found): (Vec<u8>, StoredInode)| {
        namespace::inode(dir, &name, without_map(found.row))
    };
    Ok(found.into_iter().map(inode).collect())
}

/// InfoVolume.
pub fn info_volume(request: &InfoVolumeRequest, rows: &impl Rows) -> Result<InfoVolumeResponse> {
    let row = namespace::volume(rows, &request.volume_name)?;
    Ok(InfoVolumeResponse {
        volume_info: Some(key_info::volume(row)),
    })
}

/// ListVolume.
pub fn list_volumes(request: &ListVolumeRequest, rows: &impl Rows) -> Result<ListVolumeResponse> {
    let after = request
        .prev_key
        .as_deref()
        .filter(|k| !k.is_empty())
        .map(VolumeKey::new);
    let mut keys = Keys::starting_with(&VolumeKey::new(request.prefix())).after(&after);
    let owner = match request.scope() {
        Scope::VolumesByCluster => None,
        _ => request.user_name.clone().filter(|u| !u.is_empty()),
    };
    let limit = page_size(request.max_keys() as usize);
    let mut volume_info = Vec::new();
    loop {
        let page = tables::VOLUME.scan_encoded(rows, &keys, MAX_PAGE)?;
        let Some((last, _)) = page.last() else {
            return Ok(ListVolumeResponse { volume_info });
        };
        keys.advance(last);
        for (_, value) in &page {
            let row = tables::VOLUME.decode(value)?;
            if owner.as_ref().is_some_and(|o| *o != row.owner) {
                continue;
            }
            volume_info.push(key_info::volume(row));
            if volume_info.len() == limit {
                return Ok(ListVolumeResponse { volume_info });
            }
        }
    }
}

/// InfoBucket. A link is reported as a link, with the layout, replication, quotas and usage of its source, if that
/// exists.
pub fn info_bucket(request: &InfoBucketRequest, rows: &impl Rows) -> Result<InfoBucketResponse> {
    let (volume, name) = (&request.volume_name, &request.bucket_name);
    let mut row = namespace::bucket_entry(rows, volume, name)?;
    let mut root = Some(namespace::bucket_root(&row));
    if namespace::is_link(&row) {
        match namespace::bucket(rows, volume, name) {
            Ok(source) => {
                root = Some(namespace::bucket_root(&source));
                for value in source.settings() {
                    row.set_setting(value.kind(), Some(&value));
                }
                row.layout = source.layout;
                row.replication = source.replication;
                row.quota_bytes = source.quota_bytes;
                row.quota_namespace = source.quota_namespace;
                row.used_bytes = source.used_bytes;
                row.used_namespace = source.used_namespace;
            }
            // A dangling link.
            Err(refusal) if refusal.is_refusal() => root = None,
            Err(fault) => return Err(fault),
        }
    }
    let mut info = key_info::bucket(row);
    if let Some(root) = root {
        info.kept = Some(kept::of_bucket(rows, root.bucket())?).filter(|it| it.names > 0);
        info.conversion = conversion::progress(rows, root.bucket())?.map(Box::new);
    }
    Ok(InfoBucketResponse {
        bucket_info: Some(info),
        root,
    })
}

/// ListBuckets.
pub fn list_buckets(request: &ListBucketsRequest, rows: &impl Rows) -> Result<ListBucketsResponse> {
    let volume = namespace::volume(rows, &request.volume_name)?;
    let prefix = BucketKey::new(&volume.name, request.prefix());
    let after = request
        .start_key
        .as_deref()
        .filter(|k| !k.is_empty())
        .map(|k| BucketKey::new(&volume.name, k));
    let limit = usize::try_from(request.count()).map_err(|_| {
        OmError::refused(
            ozone_proto::om::Status::InvalidRequest,
            "the number of buckets to list is negative",
        )
    })?;
    let bucket_info = visible_buckets(
        rows,
        Keys::starting_with(&prefix).after(&after),
        page_size(limit),
    )?
    .into_iter()
    .map(|(_, row)| key_info::bucket(row))
    .collect();
    Ok(ListBucketsResponse { bucket_info })
}
