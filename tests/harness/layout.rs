//! Lets the tests of the mount run in both layouts. With `OBJECT_STORES` set, their buckets are object stores.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

/// Whether the buckets are object stores, which have no symbolic or hard links.
pub fn has_object_stores() -> bool {
    std::env::var_os("OBJECT_STORES").is_some()
}

/// Returns the link count that the layout shows for an inode with so many `links`.
pub fn link_count(links: u64) -> u64 {
    if has_object_stores() { 1 } else { links }
}

/// Creates a bucket and its volume, unless they exist. Returns its path in the mount.
pub(crate) fn create_bucket(
    mountpoint: &Path,
    (volume, bucket): (&str, &str),
    ozone: impl Fn(&[&str]) -> Output,
) -> PathBuf {
    let path = mountpoint.join(volume).join(bucket);
    let create =
        |dir: &Path| fs::create_dir_all(dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    if has_object_stores() && !path.exists() {
        create(&mountpoint.join(volume));
        let created = ozone(&[
            "sh",
            "bucket",
            "create",
            "--layout",
            "obs",
            &format!("{volume}/{bucket}"),
        ]);
        assert!(created.status.success(), "{created:?}");
    }
    create(&path);
    path
}
