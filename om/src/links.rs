//! The reverse index of hard links, from an inode to its names.

use crate::apply::Apply;
use crate::file_id::FileId;
use crate::tables;

fn key(file: FileId, directory: u64, name: &[u8]) -> Vec<u8> {
    let mut key = file.key(directory);
    key.extend_from_slice(name);
    key
}

/// Adds a name of the inode.
pub fn add(apply: &mut Apply<'_>, file: FileId, directory: u64, name: &[u8]) {
    apply.put_raw(tables::LINK, &key(file, directory, name), Vec::new());
}

/// Removes a name of the inode.
pub fn remove(apply: &mut Apply<'_>, file: FileId, directory: u64, name: &[u8]) {
    apply.delete(tables::LINK, &key(file, directory, name));
}
