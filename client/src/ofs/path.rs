//! The paths of `ofs`: `/volume/bucket/key`, where `/tmp` stands for the caller's own bucket.

use bytes::Bytes;
use ozone_common::escape;

use super::error::{OfsError, Result};

/// The directory in a bucket's root that lists its snapshots.
pub const SNAPSHOTS: &str = ".snapshot";
/// Name of both the volume and the top-level directory for temporary files.
const TMP: &str = "tmp";

/// A normalized path. No component is empty, `.` or `..`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OfsPath {
    /// The volume, the bucket, and the names below.
    names: Vec<String>,
    /// Whether the path was given as `/tmp`, without the bucket name.
    tmp: bool,
}

/// The depth of a path in the hierarchy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// The directory of volumes.
    Root,
    /// A volume, the directory of its buckets.
    Volume,
    /// A bucket.
    Bucket,
    /// A file or directory of a bucket.
    Key,
}

impl OfsPath {
    /// Parses and normalizes a path. `/tmp` maps to `tmp_bucket`. Fails if `..` leads above the root.
    pub fn parse(text: &str, tmp_bucket: &str) -> Result<Self> {
        let mut names = components(text)?;
        let tmp = names.first().is_some_and(|first| first == TMP);
        if tmp {
            names.insert(1, tmp_bucket.to_owned());
        }
        Ok(Self { names, tmp })
    }

    /// Parses a path relative to a bucket, as in `o3fs`.
    pub fn in_bucket(volume: &str, bucket: &str, text: &str) -> Result<Self> {
        let mut names = vec![volume.to_owned(), bucket.to_owned()];
        names.append(&mut components(text)?);
        Ok(Self { names, tmp: false })
    }

    fn with(&self, names: Vec<String>) -> Self {
        Self {
            tmp: self.tmp && names.len() > 1,
            names,
        }
    }

    /// Returns the depth in the hierarchy.
    pub fn level(&self) -> Level {
        match self.names.len() {
            0 => Level::Root,
            1 => Level::Volume,
            2 => Level::Bucket,
            _ => Level::Key,
        }
    }

    /// The volume; empty for the root.
    pub fn volume(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    /// The bucket; empty above buckets.
    pub fn bucket(&self) -> &str {
        self.names.get(1).map_or("", String::as_str)
    }

    /// The key within the bucket; empty for the bucket itself.
    pub fn key(&self) -> String {
        self.names.get(2..).unwrap_or_default().join("/")
    }

    /// The last component; empty for the root.
    pub fn name(&self) -> &str {
        self.names.last().map_or("", String::as_str)
    }

    /// The last component as the OM stores it, without [escapes](escape).
    pub(super) fn stored_name(&self) -> Bytes {
        escape::from_text(self.name().as_bytes())
            .into_owned()
            .into()
    }

    /// Returns the parent directory. The root is its own parent.
    pub fn parent(&self) -> Self {
        let names = &self.names[..self.names.len().saturating_sub(1)];
        self.with(names.to_vec())
    }

    /// The path of a name in this directory.
    pub fn child(&self, name: &str) -> Self {
        let mut names = self.names.clone();
        names.push(name.to_owned());
        self.with(names)
    }

    /// Returns the path of the containing bucket.
    pub fn bucket_path(&self) -> Self {
        self.with(self.names.iter().take(2).cloned().collect())
    }

    /// Returns the path of another key in this bucket.
    pub(super) fn with_key(&self, key: &str) -> Self {
        let names = [self.volume(), self.bucket()].into_iter();
        let below = key.split_terminator('/');
        self.with(names.chain(below).map(str::to_owned).collect())
    }

    /// Returns all prefixes of the path, from the volume down to the path itself.
    pub fn prefixes(&self) -> impl Iterator<Item = Self> {
        (1..=self.names.len()).map(|depth| self.with(self.names[..depth].to_vec()))
    }

    /// Whether this path is `above` or one of its descendants.
    pub fn is_within(&self, above: &Self) -> bool {
        self.names.starts_with(&above.names)
    }

    /// Whether both paths are keys in the same bucket.
    pub fn same_bucket(&self, other: &Self) -> bool {
        self.names.len() > 2 && other.names.len() > 2 && self.names[..2] == other.names[..2]
    }

    /// Whether this is a bucket's `.snapshot` directory.
    pub fn is_snapshot_dir(&self) -> bool {
        self.names.len() == 3 && self.names[2] == SNAPSHOTS
    }

    /// Whether this path is at or below `.snapshot`, and therefore read-only.
    pub fn is_snapshot_path(&self) -> bool {
        self.names.get(2).is_some_and(|name| name == SNAPSHOTS)
    }
}

/// Splits a path into normalized components.
fn components(text: &str) -> Result<Vec<String>> {
    let mut names: Vec<String> = Vec::new();
    for name in text.split('/') {
        match name {
            "" | "." => {}
            ".." if names.pop().is_none() => {
                return Err(OfsError::Refused("Path leads above the root"));
            }
            ".." => {}
            name => names.push(name.to_owned()),
        }
    }
    Ok(names)
}

impl std::fmt::Display for OfsPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let hidden = |at: usize| self.tmp && at == 1;
        let names = self.names.iter().enumerate();
        let shown = names.filter(|(at, _)| !hidden(*at)).map(|(_, name)| name);
        if self.names.is_empty() {
            return f.write_str("/");
        }
        shown.into_iter().try_for_each(|name| write!(f, "/{name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> OfsPath {
        OfsPath::parse(text, "mine").unwrap()
    }

    #[test]
    fn a_path_is_a_volume_a_bucket_and_a_key() {
        let whole = path("//vol/bucket/./a/x/../b/");
        assert_eq!((whole.volume(), whole.bucket()), ("vol", "bucket"));
        assert_eq!((whole.key().as_str(), whole.name()), ("a/b", "b"));
        assert_eq!(whole.to_string(), "/vol/bucket/a/b");
        assert_eq!(whole.parent(), path("/vol/bucket/a"));
        for (text, level) in [
            ("/", Level::Root),
            ("/vol", Level::Volume),
            ("/vol/bucket/", Level::Bucket),
            ("/vol/bucket/key", Level::Key),
        ] {
            assert_eq!(path(text).level(), level, "{text}");
        }
        assert!(OfsPath::parse("/a/../..", "mine").is_err());
    }

    #[test]
    fn tmp_is_a_bucket_of_the_caller() {
        assert_eq!(path("/tmp").level(), Level::Bucket);
        let inside = path("/tmp/a/b");
        assert_eq!((inside.volume(), inside.bucket()), ("tmp", "mine"));
        assert_eq!(inside.key(), "a/b");
        assert_eq!(inside.parent().to_string(), "/tmp/a");
        assert_eq!(inside.with_key("c/d"), path("/tmp/c/d"));
        let named = OfsPath::in_bucket("tmp", "other", "/a").unwrap();
        assert_eq!(named.to_string(), "/tmp/other/a");
        assert_eq!(path("/tmpx").level(), Level::Volume);
    }

    #[test]
    fn snapshots_are_only_in_the_root_of_a_bucket() {
        assert!(path("/vol/bucket/.snapshot").is_snapshot_dir());
        assert!(path("/vol/bucket/.snapshot/s/a").is_snapshot_path());
        assert!(!path("/vol/bucket/a/.snapshot").is_snapshot_path());
        assert!(!path("/vol/.snapshot").is_snapshot_path());
    }

    #[test]
    fn containment_compares_whole_components() {
        assert!(path("/vol/bucket/ab").is_within(&path("/vol/bucket")));
        assert!(!path("/vol/bucket/ab").is_within(&path("/vol/bucket/a")));
        assert!(path("/vol/bucket/a").same_bucket(&path("/vol/bucket/b/c")));
        assert!(!path("/vol/bucket").same_bucket(&path("/vol/bucket")));
    }
}
