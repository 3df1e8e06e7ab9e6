//! Keeps the files that a destructive command replaces. Only the operator removes them.

use std::io;
use std::path::{Path, PathBuf};

use super::Disk;
use super::links::{Linker, copy_durably};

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

/// Like [`set_aside`], but leaves the directory in place. The copy shares SST files, which never change. It
/// omits symbolic links to directories, which an OM makes again when it starts.
pub fn keep_copy(disk: &dyn Disk, dir: &Path, now_ms: u64) -> io::Result<Option<PathBuf>> {
    keep(disk, dir, now_ms, |kept| {
        // A partial copy must not pass for a complete one.
        let partial = dir.with_added_extension("partial");
        disk.remove_dir_all(&partial)?;
        copy_tree(disk, dir, &partial, &mut Linker::default())?;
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

fn copy_tree(disk: &dyn Disk, from: &Path, to: &Path, linker: &mut Linker) -> io::Result<()> {
    disk.create_dir(to)?;
    for entry in disk.list(from)? {
        let target = to.join(&entry.name);
        let is_table = entry.path.extension().is_some_and(|end| end == "sst");
        if entry.info.is_dir {
            copy_tree(disk, &entry.path, &target, linker)?;
        } else if is_table {
            linker.link(disk, &entry, &target)?;
        } else if !entry.path.is_symlink() || entry.path.is_file() {
            copy_durably(disk, &entry.path, &target)?;
        }
    }
    disk.sync_dir(to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealDisk;

    #[test]
    fn a_database_with_a_shared_checkpoint_is_kept_with_one_copy_of_that() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("om.db");
        std::fs::create_dir_all(dir.join("shared")).unwrap();
        std::fs::write(dir.join("1.sst"), "rows").unwrap();
        std::fs::hard_link(dir.join("1.sst"), dir.join("shared/1.sst")).unwrap();
        std::os::unix::fs::symlink("shared", dir.join("name")).unwrap();
        let kept = keep_copy(&RealDisk, &dir, 1).unwrap().unwrap();
        let table = RealDisk.metadata(&kept.join("shared/1.sst")).unwrap();
        assert_eq!(table.links, 4);
        assert!(!kept.join("name").exists());
    }
}
