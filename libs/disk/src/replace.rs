//! Crash-safe replacement of small files and creation of directories.

use std::io;
use std::path::Path;

use super::{Disk, OpenMode};

/// Suffix of temporary files. After a crash they can be removed.
pub const TMP_SUFFIX: &str = ".tmp";

/// Replaces the content of `path` atomically and durably: writes and fsyncs a temporary file, renames it, and fsyncs
/// the directory. Concurrent calls for the same path are not allowed.
pub fn replace_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "not the path of a file",
        ));
    };
    let mut tmp_name = name.to_os_string();
    tmp_name.push(TMP_SUFFIX);
    let tmp = dir.join(tmp_name);
    let file = disk.open(&tmp, OpenMode::Truncate)?;
    file.write_at(content, 0)?;
    file.sync_data()?;
    disk.rename(&tmp, path)?;
    disk.sync_dir(dir)
}

/// Durably creates `dir` and its missing ancestors. Fsyncs the parent even if `dir` exists, because its creator may
/// have been killed before that fsync.
pub fn create_dir_durably(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    let exists = disk.exists(dir)?;
    let Some(parent) = parent else {
        return if exists {
            Ok(())
        } else {
            disk.create_dir_all(dir)
        };
    };
    if !exists {
        create_dir_durably(disk, parent)?;
        disk.create_dir_all(dir)?;
        return disk.sync_dir(parent);
    }
    match disk.sync_dir(parent) {
        // A process with these permissions cannot have created the directory.
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}
