//! Lets the tests of the mount run in both layouts. With `OBJECT_STORES` set, their buckets are object stores.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

/// Creates a bucket and its volume, unless they exist. Returns its path in the mount.
pub(crate) fn create_bucket(
    mountpoint: &Path,
    (volume, bucket): (&str, &str),
    ozone: impl Fn(&[&str]) -> Output,
) -> PathBuf {
    let path = mountpoint.join(volume).join(bucket);
    let create =
        |dir: &Path| fs::create_dir_all(dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    if std::env::var_os("OBJECT_STORES").is_some() && !path.exists() {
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
