//! Keeps the files that a destructive command replaces. Only the operator removes them.

use std::io;
use std::path::{Path, PathBuf};

use super::{Disk, OpenMode};

/// Returns where a command that runs at `now_ms`, in ms since the epoch, keeps `path`.
pub fn kept_path(path: &Path, now_ms: u64) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".replaced-{now_ms}"));
    path.with_file_name(name)
}

/// Durably renames a file or directory to its [`kept_path`], and returns that. Returns `None` if it does not exist.
pub fn set_aside(disk: &dyn Disk, path: &Path, now_ms: u64) -> io::Result<Option<PathBuf>> {
    keep(disk, path, now_ms, |kept| disk.rename(path, kept))
}

/// Like [`set_aside`], but leaves the directory in place. The copy shares SST files, which never change.
pub fn keep_copy(disk: &dyn Disk, dir: &Path, now_ms: u64) -> io::Result<Option<PathBuf>> {
    keep(disk, dir, now_ms, |kept| {
        // A partial copy must not pass for a complete one.
        let partial = dir.with_added_extension("partial");
        disk.remove_dir_all(&partial)?;
        copy_tree(disk, dir, &partial)?;
        disk.rename(&partial, kept)
    })
}

fn keep(
    disk: &dyn Disk,
    path: &Path,
    now_ms: u64,
    create: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<Option<PathBuf>> {
    if !disk.exists(path)? {
        return Ok(None);
    }
    let kept = kept_path(path, now_ms);
    if disk.exists(&kept)? {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    create(&kept)?;
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    disk.sync_dir(parent.unwrap_or(Path::new(".")))?;
    Ok(Some(kept))
}

fn copy_tree(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    disk.create_dir(to)?;
    for entry in disk.list(from)? {
        let target = to.join(&entry.name);
        let is_table = entry.path.extension().is_some_and(|end| end == "sst");
        if entry.info.is_dir {
            copy_tree(disk, &entry.path, &target)?;
        } else if !is_table || disk.hard_link(&entry.path, &target).is_err() {
            disk.copy(&entry.path, &target)?;
            disk.open(&target, OpenMode::Write)?.sync_data()?;
        }
    }
    disk.sync_dir(to)
}
