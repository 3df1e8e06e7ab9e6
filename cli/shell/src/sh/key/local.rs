//! Writes a download to a local file atomically.

use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

use tokio::fs::{self, File, OpenOptions};
use uuid::Uuid;

use crate::error::{CliError, Result};

/// The destination of a download.
#[derive(Debug)]
pub(super) struct LocalTarget {
    path: PathBuf,
    /// The metadata of the existing file, if any.
    existing: Option<Metadata>,
}

impl LocalTarget {
    /// Resolves the destination: `path`, or the key's last component inside `path` if that is a directory. Rejects an
    /// existing file unless `force` is set.
    pub(super) async fn find(path: PathBuf, key: &str, force: bool) -> Result<Self> {
        let mut target = Self::stat(path).await?;
        if target.existing.as_ref().is_some_and(Metadata::is_dir) {
            let name = key.trim_end_matches('/').rsplit('/').next();
            target = Self::stat(target.path.join(name.unwrap_or(key))).await?;
        }
        match &target.existing {
            Some(existing) if existing.is_dir() => {
                let error = io::Error::from(io::ErrorKind::IsADirectory);
                Err(CliError::local(&target.path)(error))
            }
            Some(_) if !force => Err(CliError::Exists(target.path)),
            _ => Ok(target),
        }
    }

    async fn stat(path: PathBuf) -> Result<Self> {
        let existing = match fs::metadata(&path).await {
            Ok(existing) => Some(existing),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(CliError::local(&path)(error)),
        };
        Ok(Self { path, existing })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Calls `write` on a temporary file and renames it into place, so a failure leaves an existing file intact.
    /// Devices and pipes are written directly.
    pub(super) async fn fill(
        &self,
        write: impl AsyncFnOnce(&mut File) -> Result<()>,
    ) -> Result<()> {
        if self
            .existing
            .as_ref()
            .is_some_and(|existing| !existing.is_file())
        {
            let mut options = OpenOptions::new();
            let opened = options.write(true).open(&self.path).await;
            return write(&mut opened.map_err(|e| self.failed(e))?).await;
        }
        let final_path = self.final_path().await.map_err(|e| self.failed(e))?;
        // The target name may already have the maximum length, so a suffix cannot be added to it.
        let part = final_path.with_file_name(format!(".ozone-{}.part", Uuid::new_v4()));
        let created = File::create_new(&part).await;
        let mut file = created.map_err(|e| self.failed(e))?;
        let written = match write(&mut file).await {
            Ok(()) => self.complete(&file, &part, &final_path).await,
            Err(error) => Err(error),
        };
        if written.is_err() {
            // Best effort: report the original error.
            let _ = fs::remove_file(&part).await;
        }
        written
    }

    /// Returns the target path with symlinks resolved.
    async fn final_path(&self) -> io::Result<PathBuf> {
        match self.existing {
            Some(_) => fs::canonicalize(&self.path).await,
            None => Ok(self.path.clone()),
        }
    }

    /// Renames the finished file into place, with the permissions of the file that it replaces.
    async fn complete(&self, file: &File, part: &Path, final_path: &Path) -> Result<()> {
        if let Some(existing) = &self.existing {
            let preserved = file.set_permissions(existing.permissions()).await;
            preserved.map_err(|e| self.failed(e))?;
        }
        let renamed = fs::rename(part, final_path).await;
        renamed.map_err(|e| self.failed(e))
    }

    fn failed(&self, error: io::Error) -> CliError {
        CliError::local(&self.path)(error)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use tempfile::TempDir;
    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn download(path: &Path, force: bool, fails: bool) -> Result<()> {
        let target = LocalTarget::find(path.to_owned(), "dir/key1", force).await?;
        let write = async |file: &mut File| {
            file.write_all(b"new").await.unwrap();
            file.flush().await.unwrap();
            match fails {
                true => Err(CliError::Argument("lost".to_owned())),
                false => Ok(()),
            }
        };
        target.fill(write).await
    }

    fn names(dir: &TempDir) -> Vec<String> {
        let entries = std::fs::read_dir(dir.path()).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect()
    }

    #[tokio::test]
    async fn a_download_into_a_directory_uses_the_keys_basename() {
        let dir = TempDir::new().unwrap();
        download(dir.path(), false, false).await.unwrap();
        assert_eq!(std::fs::read(dir.path().join("key1")).unwrap(), b"new");
        let error = download(dir.path(), false, false).await.unwrap_err();
        let path = dir.path().join("key1");
        assert_eq!(
            error.to_string(),
            format!(
                "{} exists. Download would overwrite an existing file. Aborting.",
                path.display()
            )
        );
    }

    #[tokio::test]
    async fn a_key_with_the_longest_name_is_downloaded() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("n".repeat(255));
        download(&path, false, false).await.unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
    }

    #[tokio::test]
    async fn a_failed_download_leaves_the_directory_unchanged() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("file");
        download(&path, false, true).await.unwrap_err();
        assert!(names(&dir).is_empty());
        std::fs::write(&path, b"old").unwrap();
        download(&path, true, true).await.unwrap_err();
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        assert_eq!(names(&dir), ["file"]);
    }

    #[tokio::test]
    async fn a_forced_download_keeps_links_and_permissions() {
        let dir = TempDir::new().unwrap();
        let (path, link) = (dir.path().join("file"), dir.path().join("link"));
        std::fs::write(&path, b"old").unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        symlink(&path, &link).unwrap();
        download(&link, true, false).await.unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[tokio::test]
    async fn a_device_is_written_directly() {
        download(Path::new("/dev/null"), true, false).await.unwrap();
        let existing = std::fs::metadata("/dev/null").unwrap();
        assert!(!existing.is_file());
    }

    #[tokio::test]
    async fn a_missing_directory_error_shows_the_given_path() {
        let path = Path::new("/no/such/dir/file");
        let error = download(path, false, false).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "Error: File not found: /no/such/dir/file"
        );
    }
}
