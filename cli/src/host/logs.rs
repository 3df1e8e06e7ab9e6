//! Reads log files. The user of a service owns their directories, and must not make root read another file.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, readlinkat};
use nix::sys::stat::Mode;
use nix::unistd::geteuid;

/// Maximum depth of symbolic links.
const MAX_LINKS: u32 = 8;

/// Returns the lines within the last `limit` bytes, and the unused part of the limit.
pub(crate) fn last_lines(path: &Path, limit: u64) -> io::Result<(Vec<u8>, u64)> {
    let mut file = open(path, &[0, geteuid().as_raw()])?;
    let (length, mut bytes) = (file.metadata()?.len(), Vec::new());
    file.seek(SeekFrom::Start(length.saturating_sub(limit)))?;
    file.take(length.min(limit)).read_to_end(&mut bytes)?;
    if length > limit {
        let first = bytes.iter().position(|it| *it == b'\n');
        bytes.drain(..first.map_or(bytes.len(), |at| at + 1));
    }
    Ok((bytes, limit.saturating_sub(length)))
}

/// Opens a regular file that has no other name. Follows only those links to directories that a `trusted` uid owns.
fn open(path: &Path, trusted: &[u32]) -> io::Result<File> {
    let path = std::path::absolute(path)?;
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EISDIR)?;
    let dir = walk(File::open("/")?, parent, trusted, MAX_LINKS)?;
    let file = open_entry(&dir, Path::new(name), OFlag::O_NONBLOCK)?;
    let found = file.metadata()?;
    if !found.is_file() || found.nlink() != 1 {
        return Err(io::Error::other(
            "the log is no regular file, or has hard links",
        ));
    }
    Ok(file)
}

fn open_entry(dir: &File, name: &Path, flags: OFlag) -> io::Result<File> {
    let flags = flags | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(openat(dir, name, flags, Mode::empty())?.into())
}

/// Resolves `path` by descriptors, so that no name can change between its check and its use.
fn walk(mut dir: File, path: &Path, trusted: &[u32], links: u32) -> io::Result<File> {
    for name in path {
        let entry = open_entry(&dir, Path::new(name), OFlag::O_PATH)?;
        let found = entry.metadata()?;
        dir = if !found.is_symlink() {
            entry
        } else if trusted.contains(&found.uid()) {
            let links = links.checked_sub(1).ok_or(Errno::ELOOP)?;
            walk(dir, Path::new(&readlinkat(&entry, "")?), trusted, links)?
        } else {
            return Err(io::Error::other(format!(
                "the link {name:?} belongs to uid {}: check its target, and run `chown -h root` on it",
                found.uid()
            )));
        };
    }
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_link_of_another_user_leads_to_a_log() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name);
        let own = [geteuid().as_raw()];
        fs::create_dir_all(at("real/log")).unwrap();
        let log = at("real/log/om.log");
        fs::write(&log, "line\n").unwrap();
        open(&log, &[]).unwrap();
        symlink("real/log", at("log")).unwrap();
        symlink(at("real"), at("above")).unwrap();
        for linked in ["log/om.log", "above/log/om.log"] {
            open(&at(linked), &own).unwrap();
            open(&at(linked), &[]).unwrap_err();
        }
        symlink(&log, at("soft.log")).unwrap();
        open(&at("soft.log"), &own).unwrap_err();
        fs::hard_link(&log, at("hard.log")).unwrap();
        open(&at("hard.log"), &own).unwrap_err();
    }
}
