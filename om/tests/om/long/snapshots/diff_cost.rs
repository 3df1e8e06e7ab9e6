//! The long tests of [`crate::snapshots::diff_cost`].

use std::cell::Cell;

use ozone_om::state::snapshots::diff::store::ReportStore;
use ozone_om::state::{namespace, snapshots};
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;

use crate::snapshots::model::Model;
use crate::snapshots::oracle::Entry;
use crate::support::{CountingRows, id, rename, unlink};

/// Returns the rows read and the entries of a diff. The bucket has `names` files, and gets `changes` writes, renames
/// and deletions each.
fn diff_cost(names: usize, changes: usize) -> (usize, u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 1);
    let mut dirs = Vec::new();
    for n in 0..names {
        if n % 100 == 0 {
            let name = format!("d{n}");
            let created = model.om.create(model.root, &name, InodeKind::Directory);
            dirs.push(DirRef {
                parent_id: id(&created),
                ..model.root
            });
        }
        let dir = *dirs.last().unwrap();
        model.om.create(dir, &format!("f{n}"), InodeKind::File);
    }
    model.snapshot();
    let dir = dirs[0];
    for n in 0..changes {
        let [written, renamed, deleted] = [3 * n, 3 * n + 1, 3 * n + 2].map(|n| format!("f{n}"));
        let store = model.om.state.store().unwrap();
        let found = namespace::child(&*store, &dir, written.as_bytes()).unwrap();
        drop(store);
        let location = (dir.parent_id, written.into_bytes());
        let entry = Entry {
            path: Vec::new(),
            row: found.unwrap().row,
            map: Vec::new(),
        };
        model.write(&location, &entry);
        let to = format!("{renamed}x");
        model.om.call(Body::Rename(rename(dir, &renamed, dir, &to)));
        model.om.call(unlink(dir, &deleted, false, None));
    }
    model.snapshot();
    let store = model.om.state.store().unwrap();
    let opened = model.recorded.values().map(|(index, _)| {
        let row = snapshots::at(&*store, model.root.bucket(), *index).unwrap();
        let rows = CountingRows {
            rows: model.om.state.checkpoints.open(&row, &*store).unwrap(),
            rows_read: Cell::new(0),
        };
        (*index, rows)
    });
    let mut opened: Vec<_> = opened.collect();
    opened.sort_by_key(|(index, _)| *index);
    let [(_, from), (_, to)] = &opened[..] else {
        panic!("two snapshots were made");
    };
    let scratch = tempfile::tempdir().unwrap();
    let reports = ReportStore::new(scratch.path()).unwrap();
    let report = model.diff(&reports, from, to);
    (from.rows_read.get() + to.rows_read.get(), report.len())
}

#[test]
fn the_cost_of_a_diff_depends_on_the_changes_and_not_on_the_bucket_size() {
    let (few, entries) = diff_cost(100, 5);
    let (many, same) = diff_cost(5000, 5);
    assert_eq!((entries, same), (15, 15));
    assert_eq!(few, many, "rows read");
    let (more, entries) = diff_cost(5000, 30);
    assert_eq!(entries, 90);
    assert!(
        more <= 6 * many,
        "six times the changes read {more} rows instead of at most 6 x {many}"
    );
}
