use std::collections::HashMap;

use ozone_kv::Batch;
use ozone_om_schema::ChildKey;
use ozone_proto::namespace::InodeKind;

use super::*;
use crate::store::memory_rows::MemoryRows;
use crate::tables;

const ROOT: DirRef = DirRef {
    volume_id: 2,
    bucket_id: 3,
    parent_id: 3,
    snapshot: 0,
};
/// In the order of names.
const KEYS: &str = "- a/ a/x/ a/x/y a/x.y a! a-b/ a-b/z a-b-c/ a-b.d a-c a.b/ a0 b/ b/a c";

/// A directory ends with a slash, and precedes its entries.
fn tree(keys: &[&str]) -> MemoryRows {
    let (mut rows, mut batch) = (MemoryRows::default(), Batch::default());
    let mut dirs = HashMap::from([("", ROOT)]);
    for (key, object_id) in keys.iter().zip(10..) {
        let (path, table, kind) = match key.strip_suffix('/') {
            Some(path) => (path, tables::DIRECTORY, InodeKind::Directory),
            None => (*key, tables::FILE, InodeKind::File),
        };
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let row = InodeRow {
            object_id,
            kind: kind.into(),
            ..Default::default()
        };
        table.put(
            &mut batch,
            &ChildKey::of(&dirs[parent], name.as_bytes()),
            &row,
        );
        dirs.insert(path, ROOT.with_parent(row.id()));
    }
    rows.write(batch);
    rows
}

fn walk(rows: &MemoryRows, order: Order, from: &str, scan: usize) -> Vec<String> {
    let mut cursor = TreeCursor::new(rows, ROOT, order, from.as_bytes(), scan);
    let mut keys = Vec::new();
    while let Some((_, row)) = cursor.next_in_tree().unwrap() {
        keys.push(String::from_utf8(cursor.key().to_vec()).unwrap());
        if row.kind() == InodeKind::Directory {
            cursor.descend(row.id(), from.as_bytes());
        }
    }
    keys
}

fn position(key: &str, order: Order) -> Vec<&str> {
    match order {
        Order::Name => key.split_terminator('/').collect(),
        Order::Key => vec![key],
    }
}

/// Compares the walks from each of `starts` with a sorted list of the keys.
fn assert_walks(keys: &[&str], starts: &[&str]) {
    let rows = tree(keys);
    for order in [Order::Name, Order::Key] {
        for from in starts {
            let mut expected = keys.to_vec();
            expected.sort_by_key(|key| position(key, order));
            expected.retain(|key| {
                let is_above = key.ends_with('/') && from.starts_with(key);
                is_above || position(key, order) >= position(from, order)
            });
            for scan in [1, 2, 100] {
                let found = walk(&rows, order, from, scan);
                assert_eq!(found, expected, "{order:?} from {from:?} by {scan}");
            }
        }
    }
}

#[test]
fn a_walk_resumes_at_present_and_missing_keys_in_both_orders() {
    let keys = Vec::from_iter(KEYS.split(' '));
    assert_walks(&keys, &keys);
    assert_walks(&keys, &["", "a", "a-", "a-a/x", "a-b-", "a/x-", "a/z", "d"]);
}

#[test]
fn levels_that_drop_their_prefetched_entries_yield_each_entry_once() {
    let levels = (0..PREFETCH_LEVELS + 3).map(|depth| "a-b/".repeat(depth));
    let names = ["a/", "a-b/", "a-b.c", "a-b0", "a-c/"];
    let keys = Vec::from_iter(levels.flat_map(|dir| names.map(|name| format!("{dir}{name}"))));
    let keys = Vec::from_iter(keys.iter().map(String::as_str));
    assert_walks(&keys, &["", &"a-b/".repeat(PREFETCH_LEVELS + 2)]);
}
