//! Files and directories with fixed modes.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;

use anyhow::{Context, Result};
use nix::unistd::Uid;
use tempfile::NamedTempFile;

use super::account::Account;

/// Creates a directory with this mode, whatever the umask. Leaves an existing one unchanged.
pub(super) fn create_dir(dir: &Path, mode: u32) -> Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    if let Some(parent) = dir.parent() {
        create_dir(parent, 0o755)?;
    }
    fs::create_dir(dir)
        .and_then(|()| fs::set_permissions(dir, Permissions::from_mode(mode)))
        .with_context(|| format!("cannot create {}", dir.display()))
}

/// Replaces a file atomically and durably, unless it has this content. Processes of several users may do so at once.
pub(super) fn publish(path: &Path, text: &str) -> Result<()> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    replace(path, text, None)
}

/// Replaces a file atomically and durably. All users may read it, unless it is `private` to one.
pub(super) fn replace(path: &Path, text: &str, private: Option<Account>) -> Result<()> {
    let dir = path.parent().unwrap_or(path);
    create_dir(dir, 0o755)?;
    let write = || -> io::Result<()> {
        let mut file = NamedTempFile::new_in(dir)?;
        file.write_all(text.as_bytes())?;
        let mode = if private.is_some() { 0o600 } else { 0o644 };
        file.as_file()
            .set_permissions(Permissions::from_mode(mode))?;
        if let Some(Account { uid, gid }) = private.filter(|_| Uid::effective().is_root()) {
            fchown(file.as_file(), Some(uid), Some(gid))?;
        }
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(dir)?.sync_all()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
