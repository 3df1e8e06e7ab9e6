//! The three tables of names, behind one key.

use ozone_kv::{RowSource, WriteTarget};
use ozone_proto::namespace::InodeRow;

use crate::keys::decimal::ChildKey;
use crate::keys::named::ObjectKey;
use crate::schema::{DIRECTORY, FILE, KEY};

/// The table and the key of a name in a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKey {
    /// In [`DIRECTORY`].
    Directory(ChildKey),
    /// In [`FILE`].
    File(ChildKey),
    /// In [`KEY`].
    Object(ObjectKey),
}

impl EntryKey {
    /// Returns the row of the name.
    pub fn get<S: RowSource + ?Sized>(&self, rows: &S) -> Result<Option<InodeRow>, S::Error> {
        match self {
            Self::Directory(key) => DIRECTORY.get(rows, key),
            Self::File(key) => FILE.get(rows, key),
            Self::Object(key) => KEY.get(rows, key),
        }
    }

    /// Sets the row of the name.
    pub fn put(&self, target: &mut impl WriteTarget, row: &InodeRow) {
        match self {
            Self::Directory(key) => DIRECTORY.put(target, key, row),
            Self::File(key) => FILE.put(target, key, row),
            Self::Object(key) => KEY.put(target, key, row),
        }
    }

    /// Removes the row of the name.
    pub fn delete(&self, target: &mut impl WriteTarget) {
        match self {
            Self::Directory(key) => DIRECTORY.delete(target, key),
            Self::File(key) => FILE.delete(target, key),
            Self::Object(key) => KEY.delete(target, key),
        }
    }
}
