//! The directories and files on which the outcome of a request depends.

use std::collections::BTreeMap;
use std::ops::Range;

use ozone_model::grants::NO_BYTES;
use ozone_model::prefixes;
use ozone_proto::namespace::DirRef;

/// A directory or a file of a bucket, or all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Scope {
    pub(crate) bucket: u64,
    pub(crate) object: u64,
}

impl Scope {
    pub(crate) const fn new(bucket: u64, object: u64) -> Self {
        Self { bucket, object }
    }

    pub(crate) fn of(dir: &DirRef) -> Self {
        Self::new(dir.bucket_id, dir.parent_id)
    }

    /// The directory in which mounts see the entry `name` of `dir`.
    pub(crate) fn of_entry(dir: &DirRef, name: &[u8]) -> Self {
        Self::of(&prefixes::entry_of(dir, name).0)
    }

    /// The directory whose delegation covers the row of `key` in an object store.
    pub(crate) fn of_key(bucket: u64, key: &[u8]) -> Self {
        Self::new(bucket, prefixes::directory_id(bucket, key))
    }

    pub(crate) fn root(bucket: u64) -> Self {
        Self::new(bucket, bucket)
    }

    /// Stands for everything in the bucket.
    pub(crate) fn all(bucket: u64) -> Self {
        Self::new(bucket, 0)
    }

    pub(super) fn is_all(self) -> bool {
        self.object == 0
    }
}

/// How a request uses one scope.
#[derive(Debug, Default, Clone)]
pub(super) struct Use {
    /// The number of changes in a directory.
    pub(super) changes: u32,
    /// The bytes of the file, or of all files.
    pub(super) bytes: Range<u64>,
    pub(super) is_file: bool,
}

/// Returns the smallest range that includes both.
pub(super) fn hull(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    match (a.is_empty(), b.is_empty()) {
        (true, _) => b.clone(),
        (_, true) => a.clone(),
        _ => a.start.min(b.start)..a.end.max(b.end),
    }
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Footprint {
    /// No other session gets a conflicting delegation of these while the request is active.
    pub(super) uses: BTreeMap<Scope, Use>,
    /// The files that a read shows. It becomes active only in those whose bytes it must recall. Attributes that are
    /// buffered under a later delegation are concurrent with it, so a listing ends although a mount keeps creating files.
    pub(super) shown: BTreeMap<Scope, Range<u64>>,
}

impl Footprint {
    pub(crate) fn read(&mut self, dir: Scope) {
        self.uses.entry(dir).or_default().is_file = false;
    }

    pub(crate) fn change(&mut self, dir: Scope) {
        let used = self.uses.entry(dir).or_default();
        (used.changes, used.is_file) = (used.changes + 1, false);
    }

    /// Adds a file that the request changes or copies, or all files of a bucket.
    pub(crate) fn access(&mut self, file: Scope, bytes: &Range<u64>) {
        let used = self.uses.entry(file).or_insert(Use {
            changes: 0,
            bytes: NO_BYTES,
            is_file: !file.is_all(),
        });
        used.bytes = hull(&used.bytes, bytes);
    }

    pub(crate) fn show(&mut self, file: Scope, bytes: &Range<u64>) {
        self.shown.insert(file, bytes.clone());
    }

    pub(crate) fn contains(&self, scope: Scope) -> bool {
        self.uses.contains_key(&scope)
    }

    /// Returns the directories, each with the number of changes that the request makes in it.
    pub(crate) fn directories(&self) -> impl Iterator<Item = (Scope, u32)> {
        let directories = self.uses.iter().filter(|(_, used)| !used.is_file);
        directories.map(|(dir, used)| (*dir, used.changes))
    }

    pub(crate) fn changes_in(&self, dir: Scope) -> u32 {
        self.uses.get(&dir).map_or(0, |used| used.changes)
    }
}

/// Collects directories that are only read.
impl FromIterator<Scope> for Footprint {
    fn from_iter<T: IntoIterator<Item = Scope>>(directories: T) -> Self {
        let mut footprint = Self::default();
        directories.into_iter().for_each(|dir| footprint.read(dir));
        footprint
    }
}
