//! The log of the names and hard-linked inodes that have changed since each snapshot of a bucket. It makes the cost
//! of a diff proportional to the number of changes.
//!
//! An entry only identifies the name or inode. The checkpoints hold the old and new values. All changes after a
//! snapshot have the index that follows it, so each name has one entry. A name that has come and gone has none,
//! but its directory has one, because it has new times.

use ozone_om_schema::{ChangeLogEntry, ChangeLogKey, InodeKey};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::DirRef;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::snapshots::departures;
use crate::state::snapshots::span::SnapshotSpan;
use crate::state::{namespace, snapshots};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// A name or a hard-linked inode that an operation has changed.
pub struct Changed {
    /// The directory of the name, or the hard-linked inode.
    pub inode: InodeKey,
    pub name: Option<Vec<u8>>,
    /// Whether this is a removal that needs no entry, because that of an ancestor or of the last name shows it.
    pub is_implied: bool,
}

impl Changed {
    fn subject(&self) -> (u64, u64, Option<&[u8]>) {
        (
            self.inode.bucket.0,
            self.inode.object.0,
            self.name.as_deref(),
        )
    }

    fn key(&self, index: u64) -> ChangeLogKey {
        let entry = match self.name.clone() {
            Some(name) => ChangeLogEntry::Name {
                directory: self.inode.object,
                name,
            },
            None => ChangeLogEntry::Inode(self.inode.object),
        };
        ChangeLogKey::new(self.inode.bucket, index, entry)
    }

    /// Returns the change of the name's directory, unless that is the root or is deleted.
    fn directory(&self, rows: &impl Rows) -> Result<Option<Self>> {
        if self.is_implied || self.name.is_none() {
            return Ok(None);
        }
        let location = tables::DIRECTORY_ID.get(rows, &self.inode)?;
        Ok(location.map(|location| Self {
            inode: InodeKey {
                object: ObjectId(location.parent_id),
                ..self.inode
            },
            name: Some(location.name.to_vec()),
            is_implied: false,
        }))
    }

    fn exists(&self, rows: &impl Rows) -> Result<bool> {
        let Some(name) = &self.name else {
            return tables::INODE.contains(rows, &self.inode);
        };
        Ok(namespace::child(rows, &self.dir(), name)?.is_some())
    }

    fn dir(&self) -> DirRef {
        DirRef {
            volume_id: self.inode.volume.0,
            bucket_id: self.inode.bucket.0,
            parent_id: self.inode.object.0,
            snapshot: 0,
        }
    }
}

/// Logs the operation's changes in the buckets that have snapshots. `before` has the rows without those changes.
pub fn write(apply: &mut Apply<'_>, before: &impl Rows) -> Result<()> {
    if apply.is_trial() {
        return Ok(());
    }
    let mut known: Option<(BucketId, Option<u64>)> = None;
    let mut changes = std::mem::take(&mut apply.changed);
    // An operation can name one change twice. It is implied only if all its copies are.
    changes.sort_unstable_by(|a, b| (a.subject(), a.is_implied).cmp(&(b.subject(), b.is_implied)));
    changes.dedup_by(|a, b| a.subject() == b.subject());
    for changed in changes {
        let bucket = changed.inode.bucket;
        let newest = match known {
            Some((last, newest)) if last == bucket => newest,
            _ => snapshots::newest_before(apply, bucket, u64::MAX)?,
        };
        known = Some((bucket, newest));
        let Some(newest) = newest else { continue };
        merge(apply, before, &changed, &changed.key(newest + 1))?;
    }
    Ok(())
}

fn merge(
    apply: &mut Apply<'_>,
    before: &impl Rows,
    changed: &Changed,
    key: &ChangeLogKey,
) -> Result<()> {
    let logged = tables::CHANGE_LOG.get(apply, key)?;
    if let Some(name) = &changed.name
        && apply.command.layout.has(Feature::KeptDates)
    {
        departures::record(apply, before, (&changed.dir(), name), logged == Some(true))?;
    }
    match logged {
        Some(is_new) if is_new && !changed.exists(apply)? => {
            apply.delete(tables::CHANGE_LOG, key);
            if let Some(directory) = changed.directory(apply)? {
                merge(apply, before, &directory, &directory.key(key.index))?;
            }
        }
        None if !changed.is_implied => {
            apply.put(tables::CHANGE_LOG, key, &!changed.exists(before)?);
        }
        _ => {}
    }
    Ok(())
}

/// Moves up to `limit` entries that follow a deleted snapshot to the next older one, and returns their number. Without an
/// older snapshot, no comparison needs them.
pub fn fold(apply: &mut Apply<'_>, span: &SnapshotSpan, limit: usize) -> Result<usize> {
    let heir = (span.older != 0).then_some(span.older + 1);
    let keys = ChangeLogKey::since(span.bucket, heir.map_or(0, |index| index + 1));
    let mut keys = tables::CHANGE_LOG.scan_keys(apply, &keys, limit)?;
    keys.retain(|key| span.newer.is_none_or(|newer| key.index < newer));
    let folded = keys.len();
    for mut key in keys {
        apply.delete(tables::CHANGE_LOG, &key);
        if let Some(index) = heir {
            key.index = index;
            // The name may have existed in the older snapshot, even if a later entry has it as new.
            apply.put(tables::CHANGE_LOG, &key, &false);
        }
    }
    Ok(folded)
}
