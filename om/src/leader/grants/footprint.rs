//! The directories on which the outcome of a request depends.

use std::collections::BTreeMap;

use ozone_proto::namespace::DirRef;

/// A directory of a filesystem bucket, or all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DirectoryId {
    pub(crate) bucket: u64,
    pub(crate) object: u64,
}

impl DirectoryId {
    pub(crate) const fn new(bucket: u64, object: u64) -> Self {
        Self { bucket, object }
    }

    pub(crate) fn of(dir: &DirRef) -> Self {
        Self::new(dir.bucket_id, dir.parent_id)
    }

    pub(crate) fn root(bucket: u64) -> Self {
        Self::new(bucket, bucket)
    }

    /// Stands for every directory of the bucket.
    pub(crate) fn all(bucket: u64) -> Self {
        Self::new(bucket, 0)
    }

    pub(super) fn is_all(self) -> bool {
        self.object == 0
    }
}

/// Directories, each with the number of changes that the request makes in it.
#[derive(Debug, Default, Clone)]
pub(crate) struct Footprint(BTreeMap<DirectoryId, u32>);

impl Footprint {
    pub(crate) fn read(&mut self, dir: DirectoryId) {
        self.0.entry(dir).or_default();
    }

    pub(crate) fn change(&mut self, dir: DirectoryId) {
        *self.0.entry(dir).or_default() += 1;
    }

    pub(crate) fn contains(&self, dir: DirectoryId) -> bool {
        self.0.contains_key(&dir)
    }

    pub(crate) fn directories(&self) -> impl Iterator<Item = DirectoryId> {
        self.0.keys().copied()
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = (DirectoryId, u32)> {
        self.0.iter().map(|(dir, changes)| (*dir, *changes))
    }

    pub(super) fn changes_in(&self, dir: DirectoryId) -> u32 {
        self.0.get(&dir).copied().unwrap_or(0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the directories of `other` that are in `buckets`. Returns the new ones.
    pub(super) fn merge(&mut self, other: &Self, buckets: &[u64]) -> Vec<DirectoryId> {
        let mut new = Vec::new();
        for (dir, changes) in other.changes() {
            if buckets.contains(&dir.bucket) {
                new.extend((!self.contains(dir)).then_some(dir));
                let known = self.0.entry(dir).or_default();
                *known = changes.max(*known);
            }
        }
        new
    }
}

/// Collects directories that are only read.
impl FromIterator<DirectoryId> for Footprint {
    fn from_iter<T: IntoIterator<Item = DirectoryId>>(directories: T) -> Self {
        Self(directories.into_iter().map(|dir| (dir, 0)).collect())
    }
}
