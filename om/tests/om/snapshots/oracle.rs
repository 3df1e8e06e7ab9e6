//! In-memory copies of a bucket's tree, and the expected diff of two such trees.

use std::collections::{BTreeMap, BTreeSet};

use ozone_om::state::content::file_map;
use ozone_om::state::snapshots::diff::entry::DiffEntry;
use ozone_om::state::{namespace, reads};
use ozone_om::store::rows::Rows;
use ozone_om_schema::FileId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::*;

/// One entry of a tree.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub(crate) path: Vec<u8>,
    pub(crate) row: InodeRow,
    /// File offset, length, block and block offset of each extent.
    pub(crate) map: Vec<(u64, u64, u64, u64)>,
}

/// Directory id and name.
pub(super) type EntryLocation = (u64, Vec<u8>);
pub(super) type Tree = BTreeMap<EntryLocation, Entry>;

/// The tree of the bucket in `rows`.
pub(crate) fn tree(rows: &impl Rows, root: DirRef) -> Tree {
    let mut found = Tree::new();
    let mut left = vec![(root.parent_id, Vec::new())];
    while let Some((parent_id, path)) = left.pop() {
        let dir = DirRef { parent_id, ..root };
        for inode in reads::listing::children(rows, &dir, b"", usize::MAX).unwrap() {
            let name = inode.r#ref.unwrap().name.to_vec();
            let row = namespace::child(rows, &dir, &name).unwrap().unwrap().row;
            let path = [path.as_slice(), &name].concat();
            if namespace::is_dir(&row) {
                left.push((row.object_id, [path.as_slice(), b"/"].concat()));
            }
            let file = FileId::of(&dir, &row);
            let (extents, _) = file_map::read(rows, file, &row, 0, u64::MAX, usize::MAX).unwrap();
            let map = extents.iter().map(|e| match &e.source {
                Some(Source::Block(b)) => (e.file_offset, e.length, b.local, b.offset),
                other => panic!("only blocks were written: {other:?}"),
            });
            let map = map.collect();
            found.insert((parent_id, name), Entry { path, row, map });
        }
    }
    found
}

pub(super) fn blocks(tree: &Tree) -> BTreeSet<u64> {
    let maps = tree.values().flat_map(|entry| &entry.map);
    maps.map(|(_, _, local, _)| *local).collect()
}

/// Computes the expected diff by comparing the two trees in full.
pub(super) fn oracle(from: &Tree, to: &Tree, root: u64) -> Vec<DiffEntry> {
    let by_object = |tree: &Tree| {
        let mut locations = BTreeMap::<u64, Vec<EntryLocation>>::new();
        for (location, entry) in tree {
            locations
                .entry(entry.row.first_id())
                .or_default()
                .push(location.clone());
        }
        locations
    };
    let (before, after) = (by_object(from), by_object(to));
    let seen = |row: &InodeRow| {
        let attributes = (row.mode, row.uid, row.gid);
        let content = (row.size, row.data_version, row.mtime_ns);
        (attributes, (!namespace::is_dir(row)).then_some(content))
    };
    let mut found = Vec::new();
    let objects: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    for object in objects {
        let (old, new) = (before.get(object), after.get(object));
        let (old, new) = (
            old.cloned().unwrap_or_default(),
            new.cloned().unwrap_or_default(),
        );
        let stayed: Vec<_> = old
            .iter()
            .filter(|location| new.contains(location))
            .collect();
        let lost: Vec<_> = old
            .iter()
            .filter(|location| !new.contains(location))
            .collect();
        let gained: Vec<_> = new
            .iter()
            .filter(|location| !old.contains(location))
            .collect();
        let pairs = lost.len().min(gained.len());
        for location in stayed {
            if seen(&from[location].row) != seen(&to[location].row) {
                found.push(DiffEntry::Modified(from[location].path.clone()));
            }
        }
        for (lost, gained) in lost.iter().zip(&gained) {
            let (old, new) = (&from[*lost], &to[*gained]);
            found.push(DiffEntry::Renamed(old.path.clone(), new.path.clone()));
            if seen(&old.row) != seen(&new.row) {
                found.push(DiffEntry::Modified(old.path.clone()));
            }
        }
        for location in &lost[pairs..] {
            if location.0 == root || after.contains_key(&location.0) {
                found.push(DiffEntry::Deleted(from[*location].path.clone()));
            }
        }
        for location in &gained[pairs..] {
            found.push(DiffEntry::Created(to[*location].path.clone()));
        }
    }
    found.sort();
    found
}
