//! Reads by inode: Lookup, GetAttr, Open, GetExtents.

use ozone_common::checksum::crc32c;
use ozone_model::prefixes::split;
use ozone_om_schema::FileId;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    DirRef, Extent, FileMap, GetAttrRequest, GetAttrResponse, GetExtentsRequest,
    GetExtentsResponse, InodeRef, InodeRow, LookupRequest, LookupResponse, OpenRequest,
    OpenResponse, extent::Source,
};

use super::snapshots;
use crate::error::{Result, refuse};
use crate::state::content::file_map;
use crate::state::content::write_lease;
use crate::state::encryption;
use crate::state::mirror;
use crate::state::namespace::{self, Slot, links, prefixes, unlink};
use crate::state::object_lock;
use crate::store::rows::Rows;

/// Maximum number of extents in one reply.
const MAX_EXTENTS: u32 = 10_000;
/// Inline bytes after which a reply is truncated.
const MAX_INLINE_BYTES: usize = 4 << 20;
/// The limits of the neighbours in one reply: their number, and the extents and inline bytes of each.
const MAX_NEIGHBOURS: usize = 128;
const MAX_NEIGHBOUR_EXTENTS: usize = 16;
const MAX_NEIGHBOUR_INLINE_BYTES: u64 = 32 << 10;

/// Lookup: a name in a directory.
pub fn lookup(request: &LookupRequest, rows: &impl Rows) -> Result<LookupResponse> {
    let dir = namespace::dir_of(request.dir.as_ref())?;
    if request.name.len() > 255 && !dir.is_object_store() {
        namespace::check_name(&request.name)?;
    }
    if request.as_path && dir.is_object_store() {
        return lookup_path(request, dir, rows);
    }
    let found = namespace::child(rows, dir, &request.name)?;
    if let (true, Some(Slot::Bucket { volume, bucket })) =
        (request.follow, found.as_ref().map(|found| &found.slot))
    {
        return lookup_followed(volume, bucket, rows);
    }
    let Some(found) = found else {
        // A missing directory gives a different error than a missing name.
        namespace::directory(rows, dir)?;
        if request.absent_ok {
            return Ok(LookupResponse::default());
        }
        return Err(refuse::not_found(&request.name));
    };
    Ok(LookupResponse {
        inode: Some(namespace::inode(dir, &request.name, without_map(found.row))),
        ..Default::default()
    })
}

/// Lookup of a path in an object store. A directory is named by its prefix.
fn lookup_path(request: &LookupRequest, root: &DirRef, rows: &impl Rows) -> Result<LookupResponse> {
    let path = &request.name[..];
    if request.only_file && (path.is_empty() || path.ends_with(b"/")) {
        return lookup_marker_content(request, root, rows);
    }
    prefixes::check_known_parent(rows, root, path, request.known_dir)?;
    let found = if path.ends_with(b"/") {
        // Only the slash tells the directory with the empty name from the one above it.
        prefixes::directory(rows, root, path)?
    } else if request.only_file {
        namespace::entry(rows, root, path)?
    } else {
        prefixes::at_path(rows, root, path)?
    };
    let Some(found) = found else {
        prefixes::parent(rows, root, path)?;
        return request
            .absent_ok
            .then(LookupResponse::default)
            .ok_or_else(|| refuse::not_found(path));
    };
    let (name, hides_key) = match &found.slot {
        Slot::Prefix(prefix) => (&prefix[..], namespace::entry(rows, root, path)?.is_some()),
        _ => (path, false),
    };
    Ok(LookupResponse {
        inode: Some(namespace::inode(root, name, without_map(found.row))),
        hides_key: hides_key || namespace::check_name(split(name).1).is_err(),
        absence_leased: false,
    })
}

fn lookup_marker_content(
    request: &LookupRequest,
    root: &DirRef,
    rows: &impl Rows,
) -> Result<LookupResponse> {
    let prefix = &request.name[..];
    prefixes::check_known(rows, root, prefix, request.known_dir)?;
    let found = prefixes::marker_content(rows, root, prefix)?;
    if found.is_none() && !request.absent_ok {
        return Err(refuse::not_found(prefix));
    }
    Ok(LookupResponse {
        inode: found.map(|it| namespace::inode(root, prefix, without_map(it.row))),
        hides_key: true,
        absence_leased: false,
    })
}

/// Follows bucket links, and returns the final bucket with its own location.
fn lookup_followed(volume: &str, bucket: &str, rows: &impl Rows) -> Result<LookupResponse> {
    let row = namespace::bucket(rows, volume, bucket)?;
    let dir = namespace::inside_volume(row.volume_id);
    let inode = row.inode.unwrap_or_default();
    Ok(LookupResponse {
        inode: Some(namespace::inode(&dir, row.name.as_bytes(), inode)),
        ..Default::default()
    })
}

/// Lookup in the directory of snapshots.
pub fn lookup_snapshot(request: &LookupRequest, rows: &impl Rows) -> Result<LookupResponse> {
    let dir = namespace::dir_of(request.dir.as_ref())?;
    let inode = snapshots::child(dir, &request.name, rows)?;
    if inode.is_none() && !request.absent_ok {
        return Err(refuse::not_found(&request.name));
    }
    Ok(LookupResponse {
        inode,
        ..Default::default()
    })
}

/// GetAttr of a snapshot's root, or (without a name) of the directory of snapshots.
pub fn snapshots_attr(request: &GetAttrRequest, rows: &impl Rows) -> Result<GetAttrResponse> {
    let (location, dir) = namespace::ref_of(request.r#ref.as_ref())?;
    let inode = match location.name.is_empty() {
        true => namespace::inode(dir, &location.name, snapshots::directory(dir, rows)?),
        false => snapshots::child(dir, &location.name, rows)?
            .ok_or_else(|| refuse::stale(location.object_id))?,
    };
    Ok(GetAttrResponse {
        inode: Some(inode),
        shows_unsent: false,
    })
}

/// Strips the extent map from a row. Readers fetch it with GetExtents.
pub fn without_map(mut row: InodeRow) -> InodeRow {
    row.extents_in_table |= !row.extents.is_empty();
    row.extents.clear();
    row
}

/// GetAttr: the attributes of an inode. In a snapshot, a request without a name also returns the inode's location.
pub fn get_attr(request: &GetAttrRequest, rows: &impl Rows) -> Result<GetAttrResponse> {
    let (location, dir) = namespace::ref_of(request.r#ref.as_ref())?;
    let found = namespace::find(rows, location)?;
    let named = match dir.snapshot != 0 && location.name.is_empty() {
        true => links::current_name(rows, location, &found)?,
        false => None,
    };
    let row = without_map(found.row);
    let inode = Some(match named {
        Some((parent, name)) => namespace::inode(&dir.with_parent(parent), &name, row),
        None => namespace::inode(dir, &location.name, row),
    });
    Ok(GetAttrResponse {
        inode,
        shows_unsent: false,
    })
}

/// Open: the current attributes. The leader records the open separately.
///
/// An orphan that is kept only for other sessions is stale, because they may release it at any time.
pub fn open(request: &OpenRequest, rows: &impl Rows) -> Result<OpenResponse> {
    let (location, dir) = namespace::ref_of(request.r#ref.as_ref())?;
    let found = namespace::find(rows, location)?;
    if request.write {
        if found.row.is_rewritten && matches!(found.slot, Slot::Orphan(_) | Slot::Version(_)) {
            // The caller has looked up the name just before the rewrite. The kernel then looks it up again.
            return Err(refuse::stale(location.object_id));
        }
        mirror::check_writable(rows, dir)?;
        write_lease::check_absent(&found.row)?;
        if found
            .row
            .encryption
            .as_ref()
            .is_some_and(|it| it.is_customer())
        {
            return Err(encryption::customer_key_needed());
        }
        // In an object store, the writer makes a new version.
        if !dir.is_object_store() {
            object_lock::check_writable(rows, &location.name, &found.row)?;
        }
    }
    mirror::check_received(rows, dir, &found.row)?;
    if matches!(found.slot, Slot::Orphan(_))
        && request.session != 0
        && unlink::session_orphans(rows, request.session, ObjectId(location.object_id))?.is_empty()
    {
        return Err(refuse::stale(location.object_id));
    }
    let inode = Some(namespace::inode(
        dir,
        &location.name,
        without_map(found.row),
    ));
    let encrypts = request.write && encryption::default_in(rows, dir)?.is_some();
    Ok(OpenResponse { inode, encrypts })
}

/// GetExtents: a piece of a file's map, with the bytes of inline extents.
pub fn get_extents(request: &GetExtentsRequest, rows: &impl Rows) -> Result<GetExtentsResponse> {
    let (location, _) = namespace::ref_of(request.r#ref.as_ref())?;
    extents_of(request, namespace::find(rows, location)?.row, rows)
}

/// Like [`get_extents`], for a caller that has the file's `row`.
pub(super) fn extents_of(
    request: &GetExtentsRequest,
    row: InodeRow,
    rows: &impl Rows,
) -> Result<GetExtentsResponse> {
    let (location, dir) = namespace::ref_of(request.r#ref.as_ref())?;
    let to = match request.length {
        0 => u64::MAX,
        length => request.offset.saturating_add(length),
    };
    let limit = match request.limit {
        0 => MAX_EXTENTS,
        limit => limit.min(MAX_EXTENTS),
    };
    let file = FileId::of(dir, &row);
    let (mut extents, mut more) =
        file_map::read(rows, file, &row, request.offset, to, limit as usize)?;
    if let Some(count) = fill_inline(&mut extents, file, rows)? {
        extents.truncate(count);
        more = true;
    }
    Ok(GetExtentsResponse {
        inode: Some(namespace::inode(dir, &location.name, without_map(row))),
        extents,
        more,
        locations: Vec::new(),
        neighbours: neighbours(request)
            .filter_map(|location| whole_map(location, rows).transpose())
            .collect::<Result<_>>()?,
    })
}

/// Returns the neighbours that the OM serves: the first ones, if they are in the file's bucket and snapshot.
pub fn neighbours(request: &GetExtentsRequest) -> impl Iterator<Item = &InodeRef> {
    let tree = |file: &InodeRef| {
        file.dir
            .map(|dir| (dir.volume_id, dir.bucket_id, dir.snapshot))
    };
    let own = request.r#ref.as_ref().and_then(tree);
    let first = request.neighbours.iter().take(MAX_NEIGHBOURS);
    first.filter(move |file| tree(file) == own)
}

/// Returns `None` if the file is gone or its map is too large.
fn whole_map(location: &InodeRef, rows: &impl Rows) -> Result<Option<FileMap>> {
    let (location, dir) = namespace::ref_of(Some(location))?;
    let row = match namespace::find(rows, location) {
        Err(error) if error.is_refusal() => return Ok(None),
        found => found?.row,
    };
    let file = FileId::of(dir, &row);
    let (mut extents, more) = file_map::read(rows, file, &row, 0, u64::MAX, MAX_NEIGHBOUR_EXTENTS)?;
    let inline = extents
        .iter()
        .filter(|extent| matches!(extent.source, Some(Source::Inline(_))));
    let inline_bytes: u64 = inline.map(|extent| extent.length).sum();
    if more || inline_bytes > MAX_NEIGHBOUR_INLINE_BYTES {
        return Ok(None);
    }
    fill_inline(&mut extents, file, rows)?;
    Ok(Some(FileMap {
        object_id: row.object_id,
        data_version: row.data_version,
        size: row.size,
        extents,
    }))
}

/// Loads the data of inline extents. Returns `Some(n)` if only the first `n` extents fit into a reply.
fn fill_inline(extents: &mut [Extent], file: FileId, rows: &impl Rows) -> Result<Option<usize>> {
    let mut bytes = 0;
    for (n, extent) in extents.iter_mut().enumerate() {
        let (content, length) = (extent.length as usize, extent.stored_length() as usize);
        let Some(Source::Inline(inline)) = &mut extent.source else {
            continue;
        };
        if n > 0 && bytes + length > MAX_INLINE_BYTES {
            return Ok(Some(n));
        }
        inline.data = file_map::inline_bytes(rows, file, inline, content)?;
        inline.crc32c = Some(crc32c(&inline.data));
        bytes += length;
    }
    Ok(None)
}
