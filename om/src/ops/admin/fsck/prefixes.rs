//! Compares the index of object stores with their keys (docs/design/metadata.md). A wrong row endangers no data, only the times of
//! directories and file handles.

use ozone_model::prefixes::{ancestors, directory_id, is_number, number_of};
use ozone_om_schema::PrefixKey;
use ozone_proto::ids::{ObjectId, VolumeId};
use ozone_proto::namespace::{DirRef, PrefixRow};

use super::page::Page;
use crate::error::Result;
use crate::state::namespace::prefixes::{self, index};
use crate::state::namespace::{self, locations};
use crate::store::rows::Rows;
use crate::tables;

/// Returns the fault in the rows that lead to a key of an indexed bucket. [`check_next_row`] covers the directories further up.
pub(super) fn check_key(
    rows: &impl Rows,
    root: &DirRef,
    key: &[u8],
    object: ObjectId,
) -> Result<Option<&'static str>> {
    let directory = directory_id(root.bucket_id, key);
    if directory != root.bucket_id && index::get(rows, root.bucket(), directory)?.is_none() {
        return Ok(Some("its directory has no row"));
    }
    let location = locations::get(rows, object, root.bucket())?;
    Ok(location
        .is_none_or(|it| it.name != key)
        .then_some("its file handle does not lead to it"))
}

/// Checks the first row of a directory after the cursor, in any bucket. Returns the next cursor, or `None` at the end.
pub(super) fn check_next_row(
    rows: &impl Rows,
    cursor: &[u8],
    page: &mut Page<'_>,
) -> Result<Option<Vec<u8>>> {
    // The locations of inodes surround these rows.
    let first = PrefixKey::with_number(number_of(0));
    let found = rows
        .scan_raw(
            tables::PREFIX.spec(),
            &[],
            Some(cursor.max(first.prefix())),
            1,
        )?
        .pop();
    let is_directory = |key: &[u8]| {
        key.first_chunk()
            .is_some_and(|it| is_number(u64::from_be_bytes(*it)))
    };
    let Some((cursor, value)) = found.filter(|(key, _)| is_directory(key)) else {
        return Ok(None);
    };
    let (key, row) = (
        tables::PREFIX.decode_key(&cursor)?,
        tables::PREFIX.decode_value(&value)?,
    );
    let root = DirRef::root(VolumeId(row.volume_id), key.bucket);
    let bucket = namespace::bucket_by_id(rows, root.volume(), key.bucket)?;
    let prefix =
        index::prefix_of(rows, &key)?.filter(|it| directory_id(root.bucket_id, it) == key.id);
    page.charge(ancestors(root.bucket_id, prefix.as_deref().unwrap_or_default()).count());
    let fault = match (&bucket, &prefix) {
        // An emptied directory keeps its rows until its mount ends.
        (None, _) => (!tables::DRAFT.any(rows, &prefixes::drafts_in(&root, b""))?)
            .then_some("the row has outlasted its bucket"),
        (_, None) => Some("the rows above this directory do not lead to it"),
        (_, Some(prefix)) => check_entry(rows, &root, prefix, &row)?,
    };
    if let Some(fault) = fault {
        let bucket = bucket.map_or_else(
            || format!("#{}", root.bucket_id),
            |it| format!("/{}/{}", it.volume, it.name),
        );
        let prefix = prefix.unwrap_or_else(|| [b".../", &row.name[..], b"/"].concat());
        page.add_miscount(
            &format!("{bucket}/{}", String::from_utf8_lossy(&prefix)),
            fault,
        );
    }
    Ok(Some(cursor))
}

fn check_entry(
    rows: &impl Rows,
    root: &DirRef,
    prefix: &[u8],
    row: &PrefixRow,
) -> Result<Option<&'static str>> {
    let entry = [prefix, &row.known_entry[..]].concat();
    let exists = match entry.ends_with(b"/") {
        true => prefixes::has_names(rows, root, &entry, None)?,
        false => namespace::entry(rows, root, &entry)?.is_some(),
    };
    Ok((!exists).then_some(match row.known_entry.is_empty() {
        true => "the row has outlasted its directory",
        false => "the row of this directory names a missing entry",
    }))
}
