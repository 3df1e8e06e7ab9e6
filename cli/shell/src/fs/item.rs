//! Resolved path arguments, like Hadoop's `PathData`.

use std::sync::Arc;

use ozone_client::ofs::{FileStatus, Ofs, OfsError, OfsPath};

use super::error::{BackendError, FsError, Result};
use super::filesystem::FileSystem;
use super::location::{join, name_of, parent_of};

/// A path with its filesystem and status.
#[derive(Debug, Clone)]
pub(super) struct Item {
    /// The path in the user's notation, for output and errors.
    pub text: String,
    pub system: Arc<FileSystem>,
    /// The normalized absolute path within `system`.
    pub path: String,
    /// `None` if the path does not exist or has not been looked up.
    pub status: Option<FileStatus>,
}

impl Item {
    pub(super) fn exists(&self) -> bool {
        self.status.is_some()
    }

    pub(super) fn is_directory(&self) -> bool {
        self.status.as_ref().is_some_and(FileStatus::is_directory)
    }

    /// Returns the status, or a not-found error.
    pub(super) fn status(&self) -> Result<&FileStatus> {
        self.status.as_ref().ok_or_else(|| self.missing())
    }

    /// Returns the filesystem and the path in it, for an operation that local files lack.
    pub(super) fn in_cluster(&self) -> Result<(&Ofs, OfsPath)> {
        let FileSystem::Cluster(cluster) = &*self.system else {
            return Err(FsError::path(
                &self.text,
                "Not supported on the local filesystem",
            ));
        };
        Ok((
            &cluster.ofs,
            cluster
                .path(&self.path)
                .map_err(|error| self.failed(error))?,
        ))
    }

    /// Converts `error` into an error about this item.
    pub(super) fn failed(&self, error: OfsError) -> FsError {
        BackendError::from(error).at(&self.text)
    }

    /// Builds a not-found error.
    pub(super) fn missing(&self) -> FsError {
        FsError::missing(&self.text)
    }

    /// Builds a not-found error that also shows the full URI, if the user wrote a shorter form.
    pub(super) fn missing_with_uri(&self) -> FsError {
        let full = self.full();
        let mut reason = "No such file or directory".to_owned();
        if full != self.text {
            reason = format!("{reason}: `{full}'");
        }
        FsError::path(&self.text, reason)
    }

    /// Returns the fully qualified URI.
    pub(super) fn full(&self) -> String {
        format!("{}{}", self.system.uri(), self.path)
    }

    /// Returns the last path component.
    pub(super) fn name(&self) -> &str {
        name_of(&self.path)
    }

    /// Returns the item for an entry of this directory.
    pub(super) fn child(&self, name: &str, status: Option<FileStatus>) -> Self {
        let text = match self.text.as_str() {
            "." => name.to_owned(),
            text if text.ends_with('/') => format!("{text}{name}"),
            text => format!("{text}/{name}"),
        };
        Self {
            text,
            system: self.system.clone(),
            path: join(&self.path, name),
            status,
        }
    }

    /// Looks up the current status.
    pub(super) async fn refresh(&mut self) -> Result<()> {
        let found = self.system.lookup(&self.path).await;
        self.status = found.map_err(|error| error.at(&self.text))?;
        Ok(())
    }

    /// Whether the last component, as the user wrote it, is empty, `.` or `..`.
    pub(super) fn looks_like_directory(&self) -> bool {
        matches!(
            self.text.rsplit('/').next().unwrap_or_default(),
            "" | "." | ".."
        )
    }

    /// Whether the parent exists. For a path written as a directory, checks the path itself.
    pub(super) async fn parent_exists(&self) -> Result<bool> {
        let parent = match self.looks_like_directory() {
            true => Some(self.path.as_str()),
            false => parent_of(&self.path),
        };
        let Some(parent) = parent else {
            return Ok(true);
        };
        let found = self.system.lookup(parent).await;
        Ok(found.map_err(|error| error.at(&self.text))?.is_some())
    }

    pub(super) fn same_system(&self, other: &Self) -> bool {
        self.system.uri() == other.system.uri()
    }

    pub(super) fn check_not_directory(&self) -> Result<()> {
        match self.is_directory() {
            true => Err(FsError::path(&self.text, "Is a directory")),
            false => Ok(()),
        }
    }

    pub(super) fn check_directory(&self) -> Result<()> {
        match self.is_directory() {
            false => Err(FsError::path(&self.text, "Is not a directory")),
            true => Ok(()),
        }
    }
}
