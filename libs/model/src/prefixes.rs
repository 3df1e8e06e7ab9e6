//! The directories of an object store (docs/design/metadata.md).
//!
//! A *prefix* is the path of a directory with a trailing slash, or empty for the root. No key has to stand for it, so its id
//! is a hash. Leases, delegations and notices use that id like the object id of any directory.

use md5::{Digest, Md5};
use ozone_proto::namespace::{DirRef, InodeRow, KnownDirectory, ReadDirRequest};

/// Maximum length of a key in bytes, as in Amazon S3.
pub const MAX_KEY: usize = 1024;
/// The name in the notice that a directory is gone. Its id returns with the next directory of that path.
pub const VANISHED: &[u8] = b"/";
/// The name in the notice for a [`rights_id`].
pub const NEW_RIGHTS: &[u8] = b"//";

/// The upper bits of derived ids, above all that the OM allocates.
const DIRECTORY: u64 = 1 << 62;
const DOWNLOAD: u64 = 1 << 61;
const HASH: u64 = DOWNLOAD - 1;
/// The upper bits of a [`number_of`]. It has 48 bits like an object id, and lies above the ids of all object stores.
const NUMBER: u64 = 1 << 47 | 1 << 45;
const NUMBER_HASH: u64 = (1 << 45) - 1;

fn hash(id: u64, bytes: &[u8]) -> u64 {
    let digest = Md5::new()
        .chain_update(id.to_be_bytes())
        .chain_update(bytes)
        .finalize();
    digest[..8]
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
        & HASH
}

/// Whether `id` stands for a prefix other than the root.
pub const fn is_directory_id(id: u64) -> bool {
    id & !HASH == DIRECTORY
}

/// Returns the inode number that mounts give to the directory `id`, unless another directory has it.
pub const fn number_of(id: u64) -> u64 {
    NUMBER | id & NUMBER_HASH
}

/// Whether `id` is the inode number of a prefix.
pub const fn is_number(id: u64) -> bool {
    id & !NUMBER_HASH == NUMBER
}

/// Returns the prefixes of `key` with their ids, from the root downwards. A marker is its own last prefix.
pub fn ancestors(bucket: u64, key: &[u8]) -> impl Iterator<Item = (&[u8], u64)> {
    std::iter::successors(Some((&key[..0], bucket)), move |(prefix, id)| {
        let rest = &key[prefix.len()..];
        let length = rest.iter().position(|byte| *byte == b'/')?;
        Some((
            &key[..=prefix.len() + length],
            DIRECTORY | hash(*id, &rest[..length]),
        ))
    })
}

/// Returns the id of the last of the [`ancestors`].
pub fn directory_id(bucket: u64, key: &[u8]) -> u64 {
    ancestors(bucket, key).last().map_or(bucket, |(_, id)| id)
}

/// Returns the prefix of the directory in which a key or a prefix is an entry, and the name of that entry.
pub fn split(key: &[u8]) -> (&[u8], &[u8]) {
    let path = key.strip_suffix(b"/").unwrap_or(key);
    path.split_at(
        path.iter()
            .rposition(|byte| *byte == b'/')
            .map_or(0, |at| at + 1),
    )
}

/// Returns the directory and the name under which mounts see the entry `name` of `dir`, in any layout.
pub fn entry_of<'n>(dir: &DirRef, name: &'n [u8]) -> (DirRef, &'n [u8]) {
    if !dir.is_object_store() {
        return (*dir, name);
    }
    let (prefix, name) = split(name);
    (
        DirRef {
            parent_id: directory_id(dir.bucket_id, prefix),
            ..*dir
        },
        name,
    )
}

/// Returns the directory that mounts see in a listing, in any layout.
pub fn listed_by(page: &ReadDirRequest) -> Option<DirRef> {
    let mut dir = page.dir?;
    if dir.is_object_store() {
        dir.parent_id = directory_id(dir.bucket_id, page.prefix());
    }
    Some(dir)
}

/// Returns the identity of the directory with this row or marker. An implied directory is only its path, and has none.
pub fn identity(row: &InodeRow) -> Option<u64> {
    row.is_from_mkdir.then_some(row.btime_ns)
}

/// Whether the directory with this row has taken the path of `known`. Mounts and the OM must agree on that, so that the lookup
/// after a refusal finds a new inode.
pub fn replaces(row: &InodeRow, known: &KnownDirectory) -> bool {
    row.is_from_mkdir && identity(row) != known.identity && known.update_id < row.update_id
}

/// Returns the id of the lease on the owner, mode and ACLs that directories take from their bucket.
pub fn rights_id(bucket: u64) -> u64 {
    DIRECTORY | hash(bucket, b"/")
}

/// Returns the id under which the OM keeps the present content of an object for its downloads, once a mount changes it.
pub fn download_id(row: &InodeRow) -> u64 {
    DOWNLOAD | hash(row.object_id, &row.data_version.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_inside_its_own_directory_and_an_entry_of_the_one_above() {
        assert_eq!(directory_id(7, b"a/b/"), directory_id(7, b"a/b/file"));
        assert_eq!(split(b"a/b/"), (&b"a/"[..], &b"b"[..]));
        assert_eq!(directory_id(7, b"file"), 7);
    }

    #[test]
    fn each_prefix_of_each_bucket_has_an_id_of_its_own() {
        let prefixes = [(7, "a/"), (8, "a/"), (7, "a//"), (7, "a/a/"), (7, "/")];
        let ids = prefixes.map(|(bucket, prefix)| directory_id(bucket, prefix.as_bytes()));
        assert!(
            ids.iter()
                .all(|id| is_directory_id(*id) && *id != rights_id(7))
        );
        assert_eq!(std::collections::BTreeSet::from(ids).len(), ids.len());
    }
}
