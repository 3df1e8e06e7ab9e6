//! The directories that the paths of old entries have led through.
//!
//! The rights of those directories decide about an entry, not the rights of later ones with the same names. So a name
//! that a directory leaves gets a row with its rights, for as long as the journal has earlier entries. In an object store,
//! where keys need no directory, a name that gets its first one has an empty row.

use std::collections::HashMap;

use ozone_kv::{EncodeKey, Raw};
use ozone_model::acl;
use ozone_om_schema::{FormerDirectoryKey, FormerDirectoryOrderKey, InodeKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::JournalPosition;
use ozone_proto::namespace::{DirRef, InodeRow};
use prost::Message;

use super::head::Head;
use crate::error::{Result, unless_refused};
use crate::state::apply::Apply;
use crate::state::namespace::{self, markers};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// The position of the present directories.
pub const NOW: JournalPosition = JournalPosition {
    index: u64::MAX,
    ordinal: u32::MAX,
};

/// Returns the directory `name` of `dir`. In an object store, `name` is its whole prefix.
fn present(rows: &impl Rows, dir: &DirRef, name: &[u8]) -> Result<Option<InodeRow>> {
    match dir.is_object_store() {
        true => markers::directory(rows, dir, name),
        false => namespace::subdirectory(rows, dir, name),
    }
}

fn root_of(inode: InodeKey) -> DirRef {
    DirRef::root(inode.volume, inode.bucket)
}

/// Records the directories that the operation has taken from their names. `before` has the rows without its changes.
pub(crate) fn record(apply: &mut Apply<'_>, before: &impl Rows) -> Result<()> {
    if apply.is_trial() || !apply.command.layout.has(Feature::Journal) {
        return Ok(());
    }
    let mut names = Vec::new();
    let table = tables::DIRECTORY_ID;
    for (key, _) in apply.rows.changed_rows(table.name()) {
        let key = table.decode_key(key)?;
        if let Some(old) = table.get(before, &key)? {
            let dir = root_of(key).with_parent(ObjectId(old.parent_id));
            names.push((dir, old.name.to_vec()));
        }
    }
    for changed in &apply.changed {
        let marker = changed.name.as_ref().filter(|it| it.ends_with(b"/"));
        names.extend(marker.map(|name| (root_of(changed.inode), name.clone())));
    }
    for (dir, name) in names {
        let (old, new) = (present(before, &dir, &name)?, present(apply, &dir, &name)?);
        if old.as_ref().map(InodeRow::id) != new.as_ref().map(InodeRow::id) {
            add(apply, (&dir, &name), old.unwrap_or_default())?;
        }
    }
    Ok(())
}

fn add(apply: &mut Apply<'_>, (dir, name): (&DirRef, &[u8]), mut row: InodeRow) -> Result<()> {
    let Some(mut head) = Head::find(apply, dir.bucket())?.filter(|it| it.last() > it.lost()) else {
        return Ok(());
    };
    let order = FormerDirectoryOrderKey::new(dir.bucket(), head.last(), dir.parent(), name.into());
    // Without an entry in between, no entry is from the time of the second directory.
    if head.row.is_deleted || tables::FORMER_DIRECTORY_ORDER.contains(apply, &order)? {
        return Ok(());
    }
    row.xattrs.retain(|it| it.name == acl::ACCESS);
    row.acls.retain(|it| !it.is_default);
    let rights = InodeRow {
        object_id: row.object_id,
        kind: row.kind,
        mode: row.mode,
        uid: row.uid,
        gid: row.gid,
        owner: row.owner,
        xattrs: row.xattrs,
        acls: row.acls,
        follows_parent: row.follows_parent,
        kept: row.kept,
        ..InodeRow::default()
    };
    apply.put(tables::FORMER_DIRECTORY, &order.by_name(), &rights);
    apply.put(tables::FORMER_DIRECTORY_ORDER, &order, &());
    head.row.former_bytes += bytes_of(&order, rights.encoded_len());
    head.row.oldest_former.get_or_insert(order.until);
    head.store(apply);
    Ok(())
}

fn bytes_of(key: &FormerDirectoryOrderKey, value: usize) -> u64 {
    (2 * key.encode().len() + value) as u64
}

impl Head {
    /// Whether no entry needs the oldest former directory.
    fn has_unused_directories(&self) -> bool {
        self.row.oldest_former.is_some_and(|it| it <= self.lost())
    }

    /// Whether entries must go, so that their directories can.
    pub(super) fn pins_too_many_directories(&self) -> bool {
        self.row.former_bytes > self.row.max_bytes && !self.has_unused_directories()
    }

    pub(super) fn has_surplus_directories(&self) -> bool {
        self.has_unused_directories() || self.pins_too_many_directories()
    }
}

/// Removes up to `limit` rows that no entry needs any more, and returns their number.
pub(super) fn sweep(apply: &mut Apply<'_>, head: &mut Head, limit: usize) -> Result<usize> {
    let Some(oldest) = head.row.oldest_former.filter(|it| *it <= head.lost()) else {
        return Ok(0);
    };
    let rest = FormerDirectoryOrderKey::since(head.bucket, oldest);
    let keys = tables::FORMER_DIRECTORY_ORDER.scan_keys(apply, &rest, limit.saturating_add(1))?;
    let due = keys
        .partition_point(|it| it.until <= head.lost())
        .min(limit);
    for order in &keys[..due] {
        let key = order.by_name();
        let row = tables::FORMER_DIRECTORY.raw().get(apply, &key)?;
        let bytes = bytes_of(order, row.map_or(0, |Raw(value)| value.len()));
        head.row.former_bytes = head.row.former_bytes.saturating_sub(bytes);
        apply.delete(tables::FORMER_DIRECTORY, &key);
        apply.delete(tables::FORMER_DIRECTORY_ORDER, order);
    }
    head.row.oldest_former = keys.get(due).map(|it| it.until);
    Ok(due)
}

/// A directory that [`Directories`] has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Directory(usize);

/// The directory at each slash of a path, where there is one.
pub type Chain = Vec<Option<Directory>>;

/// The directory that has had a name from one position to another.
struct Holder {
    from: JournalPosition,
    until: JournalPosition,
    directory: Option<Directory>,
}

/// Finds the directories of one bucket as they were at positions of its journal, and remembers them for one request.
pub struct Directories<'a, R> {
    rows: &'a R,
    root: DirRef,
    found: Vec<InodeRow>,
    holders: HashMap<(ObjectId, Vec<u8>), Vec<Holder>>,
}

impl<'a, R: Rows> Directories<'a, R> {
    pub fn new(rows: &'a R, root: DirRef) -> Self {
        Self {
            rows,
            root,
            found: Vec::new(),
            holders: HashMap::new(),
        }
    }

    /// Returns the present rights of a directory, also under another name, or else its rights when it lost the name.
    pub fn row(&self, directory: Directory) -> &InodeRow {
        &self.found[directory.0]
    }

    /// Returns the directories of `path` before the operation of the entry at the position `at`.
    pub fn along(&mut self, path: &[u8], at: JournalPosition) -> Result<Chain> {
        self.walk(path, |this, dir, name| this.holder(dir, name, at))
    }

    /// Returns the present directories of `path`, and for a name without one its last.
    pub fn last_along(&mut self, path: &[u8]) -> Result<Chain> {
        self.walk(path, |this, dir, name| {
            if let Some(directory) = this.holder(dir, name, NOW)? {
                return Ok(Some(directory));
            }
            let end = FormerDirectoryKey::of(dir, name, NOW);
            let last = tables::FORMER_DIRECTORY.scan_back(this.rows, &end.of_name(), &end, 1)?;
            let until = last.first().map(|(key, _)| key.until);
            until.map_or(Ok(None), |until| this.holder(dir, name, until))
        })
    }

    fn walk(
        &mut self,
        path: &[u8],
        find: impl Fn(&mut Self, &DirRef, &[u8]) -> Result<Option<Directory>>,
    ) -> Result<Chain> {
        let (mut chain, mut parent, mut start) = (Chain::new(), Some(self.root), 0);
        for prefix in markers::prefixes(path) {
            let found = match parent {
                None => None,
                Some(root) if root.is_object_store() => find(self, &root, prefix)?,
                Some(dir) => {
                    let found = find(self, &dir, &prefix[start..prefix.len() - 1])?;
                    parent = found.map(|it| dir.with_parent(self.row(it).id()));
                    found
                }
            };
            chain.push(found);
            start = prefix.len();
        }
        Ok(chain)
    }

    fn holder(
        &mut self,
        dir: &DirRef,
        name: &[u8],
        at: JournalPosition,
    ) -> Result<Option<Directory>> {
        let cached = (dir.parent(), name.to_vec());
        let mut known = self.holders.get(&cached).into_iter().flatten().rev();
        if let Some(holder) = known.find(|it| (it.from..=it.until).contains(&at)) {
            return Ok(holder.directory);
        }
        let later = FormerDirectoryKey::of(dir, name, at).onwards();
        let (until, row) = match tables::FORMER_DIRECTORY.scan(self.rows, &later, 1)?.pop() {
            None => (NOW, present(self.rows, dir, name)?),
            Some((key, row)) if row.object_id == 0 => (key.until, None),
            Some((key, row)) if dir.is_object_store() => (key.until, Some(row)),
            Some((key, row)) => {
                let moved = namespace::directory(self.rows, &dir.with_parent(row.id()));
                (
                    key.until,
                    Some(unless_refused(moved)?.map_or(row, |it| it.row)),
                )
            }
        };
        let directory = row.map(|row| {
            self.found.push(row);
            Directory(self.found.len() - 1)
        });
        self.holders.entry(cached).or_default().push(Holder {
            from: at,
            until,
            directory,
        });
        Ok(directory)
    }
}
