//! The places that hold the objects of a repository.

mod directory;
mod s3;

pub(crate) use self::directory::{Directory, create_private_dir};
pub(crate) use self::s3::S3;
use crate::error::Result;

/// Objects with names like relative paths. All calls block.
pub(crate) trait Store: Send + Sync {
    /// Creates or replaces an object, atomically and durably.
    fn put(&self, name: &str, content: Vec<u8>) -> Result<()>;

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>>;

    fn delete(&self, name: &str) -> Result<()>;

    /// Tries to delete a folder, in a store that keeps empty ones.
    fn delete_empty_folder(&self, _folder: &str) {}

    /// Returns the names of the objects and folders in `folder`, which is empty or ends with a slash.
    fn list(&self, folder: &str) -> Result<Vec<String>>;
}
