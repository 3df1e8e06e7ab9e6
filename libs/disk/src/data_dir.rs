//! Facts about a directory that holds a server's data, or will hold it once it is created. All calls block.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::mount_table::pool_of;

/// Returns `dir`, or its nearest ancestor that exists.
pub fn existing(dir: &Path) -> &Path {
    dir.ancestors().find(|it| it.exists()).unwrap_or(dir)
}

/// Returns the same name for all directories that share their free space. `dir` need not exist yet.
pub fn pool(dir: &Path) -> io::Result<String> {
    let found = existing(dir);
    Ok(pool_of(found, found.metadata()?.dev()))
}

/// Whether a datanode has formatted `dir`. This is false for the mount point of a disk that is not mounted.
pub fn is_formatted(dir: &Path) -> bool {
    dir.join("hdds/VERSION").exists()
}
