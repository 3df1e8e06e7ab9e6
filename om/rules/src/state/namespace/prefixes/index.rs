//! The rows of the directories of object stores (docs/design/metadata.md). A row holds the times of its directory, and resolves its
//! file handle. It never decides whether a reader sees the directory.
//!
//! Invariant: if a directory has a row, all above it have one, except the root. So a change stops at the first directory that
//! has neither come nor gone.

use std::collections::HashSet;

use bytes::Bytes;
use ozone_model::prefixes::{MAX_KEY, ancestors, directory_id, number_of, split};
use ozone_om_schema::{InodeId, ObjectKey, PrefixKey};
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::namespace::{BucketRow, DirRef, InodeRef, PrefixRow};

use super::{drafts_in, exists_around, notices, past};
use crate::error::{Result, unless_refused};
use crate::state::apply::Apply;
use crate::state::namespace::{self, drafts, flat, locations};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// The keys that one command of the backfill reads.
const PAGE: usize = 500;

fn row_key(bucket: BucketId, id: u64) -> PrefixKey {
    PrefixKey::new(number_of(id), id, bucket)
}

/// Returns the row of a directory. One from layout 17 has none until a change or the backfill reaches it.
pub fn get(rows: &impl Rows, bucket: BucketId, id: u64) -> Result<Option<PrefixRow>> {
    tables::PREFIX.get(rows, &row_key(bucket, id))
}

/// Whether an indexed bucket surely lacks the directory `prefix`. That saves two searches for each file that a mount names.
pub fn rules_out(apply: &Apply<'_>, root: &DirRef, prefix: &[u8]) -> Result<bool> {
    let id = directory_id(root.bucket_id, prefix);
    Ok(apply.unindexed_keys.is_empty() && get(apply, root.bucket(), id)?.is_none())
}

/// One directory above a key.
struct Step<'k> {
    prefix: &'k [u8],
    id: u64,
    parent_id: u64,
    /// The entry that leads to the key. Empty if the key is the marker.
    entry: &'k [u8],
}

/// Returns the directories of `key` without the root, the deepest first.
fn upwards<'k>(root: &DirRef, key: &'k [u8]) -> Vec<Step<'k>> {
    let mut parent_id = root.bucket_id;
    let mut steps =
        Vec::from_iter(
            ancestors(root.bucket_id, key)
                .skip(1)
                .map(|(prefix, id)| Step {
                    prefix,
                    id,
                    parent_id: std::mem::replace(&mut parent_id, id),
                    entry: first_entry(&key[prefix.len()..]),
                }),
        );
    steps.reverse();
    steps
}

/// Returns `path` up to and with its first slash.
fn first_entry(path: &[u8]) -> &[u8] {
    let mut entries = path.split_inclusive(|byte| *byte == b'/');
    entries.next().unwrap_or_default()
}

impl Step<'_> {
    /// Returns a row with the times that the directory shows without one.
    fn new_row(&self, apply: &Apply<'_>, root: &DirRef) -> Result<PrefixRow> {
        let shown = match namespace::child(apply, root, self.prefix)? {
            Some(marker) => marker.row,
            None => namespace::directory(apply, root)?.row,
        };
        Ok(PrefixRow {
            volume_id: root.volume_id,
            parent_id: self.parent_id,
            name: Bytes::copy_from_slice(split(self.prefix).1),
            mtime_ns: shown.mtime_ns,
            ctime_ns: shown.ctime_ns,
            ..Default::default()
        })
    }

    /// Returns an entry that remains after the removal of this one, or `None` if the directory is gone. The marker and the
    /// record of an emptied directory have the empty name.
    ///
    /// Only the removal of the known entry needs a search, which begins there. Deletions in any order thus pass each
    /// tombstone about twice.
    fn other_entry(
        &self,
        apply: &Apply<'_>,
        root: &DirRef,
        row: Option<&PrefixRow>,
    ) -> Result<Option<Bytes>> {
        let known = row.map(|it| it.known_entry.clone()).unwrap_or_default();
        if !known.is_empty() && known != self.entry {
            return Ok(Some(known));
        }
        if namespace::child(apply, root, self.prefix)?.is_some() {
            return Ok(Some(Bytes::new()));
        }
        let entry_of = |key: &[u8]| Bytes::copy_from_slice(first_entry(&key[self.prefix.len()..]));
        let bucket = flat::bucket_key(apply, root)?;
        let wrapped = (!self.entry.is_empty()).then_some(&b""[..]);
        for after in std::iter::once(self.entry).chain(wrapped) {
            let keys = past(bucket.objects(self.prefix), after);
            if let Some(key) = tables::KEY.scan_keys(apply, &keys, 1)?.pop() {
                return Ok(Some(entry_of(key.name())));
            }
        }
        let draft = tables::DRAFT
            .scan_keys(apply, &drafts_in(root, self.prefix), 1)?
            .pop();
        Ok(draft.map(|key| entry_of(&key.name)))
    }
}

/// Updates the directories of the names that have changed since the last call. It runs after each operation, and earlier in one
/// that reads or sets their times.
pub fn settle(apply: &mut Apply<'_>) -> Result<()> {
    let (mut keys, mut gone) = (std::mem::take(&mut apply.unindexed_keys), HashSet::new());
    keys.sort_by(|a, b| (a.0.bucket_id, &a.1).cmp(&(b.0.bucket_id, &b.1)));
    keys.dedup();
    for (root, key) in keys {
        // Most operations have set the time of the root.
        if settle_key(apply, &root, &key, &mut gone)?
            && namespace::directory(apply, &root)?.row.update_id != apply.index
        {
            apply.touch_directory(&root, 0)?;
        }
    }
    Ok(())
}

/// Returns whether an entry of the root has changed. `gone` has the directories that earlier keys have removed.
fn settle_key(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &[u8],
    gone: &mut HashSet<u64>,
) -> Result<bool> {
    let Some(bucket) = unless_refused(flat::bucket_key(&*apply, root))? else {
        // The operation has deleted the bucket too.
        remove_path(apply, root, key);
        return Ok(false);
    };
    let object = bucket.object(key);
    let new = entry_id(apply, root, &object)?;
    // A marker is no entry of its directory, and a published draft is the same entry.
    let mut has_changed = !key.ends_with(b"/")
        && (new.is_none()
            || new != entry_id(&apply.command.begin(apply.rows.base()), root, &object)?);
    let mut exists = new.is_some();
    for step in upwards(root, key) {
        if gone.contains(&step.id) {
            return Ok(false);
        }
        let stored = get(apply, root.bucket(), step.id)?;
        let known_entry = if exists {
            let known = stored.as_ref().map(|it| it.known_entry.clone());
            known
                .filter(|it| !it.is_empty())
                .unwrap_or_else(|| Bytes::copy_from_slice(step.entry))
        } else if let Some(other) = step.other_entry(apply, root, stored.as_ref())? {
            other
        } else {
            apply.delete(tables::PREFIX, &row_key(root.bucket(), step.id));
            gone.insert(step.id);
            has_changed = true;
            continue;
        };
        let is_new = (stored.is_none() && !has_existed(apply, root, step.prefix, key)?)
            || (key == step.prefix && notices::is_replaced(apply, root, key)?);
        let mut row = match stored.clone().filter(|_| !is_new) {
            Some(row) => row,
            None => step.new_row(apply, root)?,
        };
        row.known_entry = known_entry;
        if has_changed {
            (row.mtime_ns, row.ctime_ns, row.update_id) =
                (apply.time_ns, apply.time_ns, apply.index);
        }
        if stored.as_ref() != Some(&row) {
            apply.put(tables::PREFIX, &row_key(root.bucket(), step.id), &row);
        }
        if stored.is_some() && !is_new {
            return Ok(false);
        }
        (exists, has_changed) = (true, is_new);
    }
    Ok(has_changed)
}

/// Returns the object id of a [`namespace::entry`], without decoding its row.
fn entry_id(rows: &impl Rows, root: &DirRef, key: &ObjectKey) -> Result<Option<u64>> {
    match drafts::record(rows, root, key.name())? {
        Some(draft) if draft.object_id != 0 => Ok(Some(draft.object_id)),
        _ => Ok(tables::KEY.get_as(rows, key)?.map(|InodeId { id }| id)),
    }
}

/// Whether a directory without a row was there before the operation.
fn has_existed(apply: &Apply<'_>, root: &DirRef, prefix: &[u8], key: &[u8]) -> Result<bool> {
    let before = apply.command.begin(apply.rows.base());
    let bucket = namespace::bucket_by_id(&before, root.volume(), root.bucket())?;
    Ok(bucket.is_some_and(|it| !it.is_indexed) && exists_around(&before, root, prefix, key)?)
}

/// Returns the modification time in the row of the directory `id`, in ns since the epoch.
pub fn mtime(rows: &impl Rows, root: &DirRef, id: u64) -> Result<Option<u64>> {
    Ok(get(rows, root.bucket(), id)?.map(|it| it.mtime_ns))
}

/// Sets the modification time of the directory `prefix`, if it has a row.
pub fn set_mtime(apply: &mut Apply<'_>, root: &DirRef, prefix: &[u8], mtime_ns: u64) -> Result<()> {
    settle(apply)?;
    let id = directory_id(root.bucket_id, prefix);
    if let Some(mut row) = get(apply, root.bucket(), id)? {
        (row.mtime_ns, row.ctime_ns, row.update_id) = (mtime_ns, apply.time_ns, apply.index);
        apply.put(tables::PREFIX, &row_key(root.bucket(), id), &row);
    }
    Ok(())
}

/// Adds the missing rows above an existing key, and changes no time.
pub fn add_parents(apply: &mut Apply<'_>, root: &DirRef, key: &[u8]) -> Result<()> {
    if !root.is_object_store() || !apply.command.layout.has(Feature::PrefixIndex) {
        return Ok(());
    }
    for step in upwards(root, key) {
        if get(apply, root.bucket(), step.id)?.is_some() {
            break;
        }
        let row = step.new_row(apply, root)?;
        apply.put(tables::PREFIX, &row_key(root.bucket(), step.id), &row);
    }
    Ok(())
}

/// Removes the rows on a path in a deleted bucket. An emptied directory keeps them until its mount ends.
pub fn remove_path(apply: &mut Apply<'_>, root: &DirRef, prefix: &[u8]) {
    if apply.command.layout.has(Feature::PrefixIndex) {
        for step in upwards(root, prefix) {
            apply.delete(tables::PREFIX, &row_key(root.bucket(), step.id));
        }
    }
}

/// Whether the bucket may have keys from layout 17 that no file handle finds.
pub fn needs_backfill(bucket: &BucketRow) -> bool {
    bucket.id().is_object_store() && !bucket.is_indexed && !namespace::is_link(bucket)
}

/// Indexes the next keys of such a bucket.
pub fn backfill(apply: &mut Apply<'_>, root: &DirRef) -> Result<()> {
    let bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?;
    let is_final = apply.command.layout.has(Feature::PrefixIndex);
    let Some(mut bucket) = bucket.filter(|it| is_final && needs_backfill(it)) else {
        return Ok(());
    };
    let root = &namespace::bucket_root(&bucket);
    let rest = flat::bucket_key(&*apply, root)?
        .objects(b"")
        .after_name(&bucket.indexed_key);
    let page = tables::KEY.scan(apply, &rest, PAGE)?;
    for (key, row) in &page {
        locations::set_key(apply, row, root, key.name());
        add_parents(apply, root, key.name())?;
    }
    let last = page
        .get(PAGE - 1)
        .map(|(key, _)| Bytes::copy_from_slice(key.name()));
    (bucket.is_indexed, bucket.indexed_key) = (last.is_none(), last.unwrap_or_default());
    apply.put_bucket(&bucket);
    Ok(())
}

/// Returns the directory with this inode number, unless several have it.
pub(crate) fn locate(rows: &impl Rows, number: u64) -> Result<Option<InodeRef>> {
    let found = tables::PREFIX.scan(rows, &PrefixKey::with_number(number), 2)?;
    let [(key, row)] = &found[..] else {
        return Ok(None);
    };
    Ok(prefix_of(rows, key)?.map(|prefix| InodeRef {
        dir: Some(DirRef::root(VolumeId(row.volume_id), key.bucket)),
        name: prefix.into(),
        object_id: key.id,
    }))
}

/// Returns the path of a directory, unless a row on that path is missing.
pub fn prefix_of(rows: &impl Rows, key: &PrefixKey) -> Result<Option<Vec<u8>>> {
    let (mut prefix, mut id) = (Vec::new(), key.id);
    // Colliding ids could form a cycle.
    while id != key.bucket.0 && prefix.len() < MAX_KEY {
        let Some(above) = get(rows, key.bucket, id)? else {
            return Ok(None);
        };
        (prefix, id) = ([&above.name[..], b"/", &prefix].concat(), above.parent_id);
    }
    Ok(Some(prefix))
}
