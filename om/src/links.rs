//! The reverse index of hard links, from an inode to its names. The content of such an inode counts for the directory
//! of its first name in this index.

use ozone_proto::namespace::{DirRef, InodeRow};

use crate::apply::Apply;
use crate::error::Result;
use crate::file_id::FileId;
use crate::rows::Rows;
use crate::tables;

fn key(file: FileId, directory: u64, name: &[u8]) -> Vec<u8> {
    let mut key = file.key(directory);
    key.extend_from_slice(name);
    key
}

/// Returns the directory id and the name of the inode's first link.
pub fn first(rows: &impl Rows, file: FileId) -> Result<Option<(u64, Vec<u8>)>> {
    let prefix = file.prefix();
    let found = rows.scan(tables::LINK, &prefix, None, 1)?.pop();
    Ok(found.and_then(|(key, _)| {
        let (directory, name) = key[prefix.len()..].split_first_chunk()?;
        Some((u64::from_be_bytes(*directory), name.to_vec()))
    }))
}

/// Adds a name of the inode in `dir`.
pub fn add(apply: &mut Apply<'_>, file: FileId, dir: &DirRef, name: &[u8]) -> Result<()> {
    let before = first(apply, file)?.map(|(directory, _)| directory);
    apply.put_raw(tables::LINK, &key(file, dir.parent_id, name), Vec::new());
    let after = before.map_or(dir.parent_id, |first| first.min(dir.parent_id));
    move_content(apply, file, dir, [before, Some(after)])
}

/// Removes a name of the inode in `dir`.
pub fn remove(apply: &mut Apply<'_>, file: FileId, dir: &DirRef, name: &[u8]) -> Result<()> {
    apply.delete(tables::LINK, &key(file, dir.parent_id, name));
    let after = first(apply, file)?.map(|(directory, _)| directory);
    let before = after.map_or(dir.parent_id, |first| first.min(dir.parent_id));
    move_content(apply, file, dir, [Some(before), after])
}

/// Moves the usage of the content between two directories in the bucket of `dir`. Does nothing for an inode that is not in
/// `inodeTable` yet: its only name has the content already.
fn move_content(
    apply: &mut Apply<'_>,
    file: FileId,
    dir: &DirRef,
    [from, to]: [Option<u64>; 2],
) -> Result<()> {
    if from == to {
        return Ok(());
    }
    let key = tables::id_key(dir.volume_id, dir.bucket_id, file.object);
    let row: Option<InodeRow> = apply.get(tables::INODE, &key)?;
    let content = row
        .as_ref()
        .map(InodeRow::content_usage)
        .unwrap_or_default();
    for (directory, change) in [(from, -content), (to, content)] {
        if let Some(parent_id) = directory {
            apply.account(&DirRef { parent_id, ..*dir }, change);
        }
    }
    Ok(())
}
