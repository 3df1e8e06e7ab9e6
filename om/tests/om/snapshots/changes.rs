//! The paged comparison of two trees equals a comparison of their copies.

use std::collections::{BTreeMap, BTreeSet};

use ozone_om::state::snapshots::changes::Comparison;
use ozone_om::state::{namespace, snapshots};
use ozone_om::store::rows::Rows;
use ozone_proto::namespace::{DirRef, InodeKind, TreeEntry};

use super::model::Model;
use super::oracle::{Tree, tree};
use crate::support::{id, unlink};

fn check(comparison: &Comparison<'_>, limit: usize) {
    let root = comparison.root;
    let old = comparison
        .from
        .map_or_else(Tree::new, |from| tree(&from, root));
    let new = tree(&comparison.to, root);
    let (mut changes, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(cursor) = next {
        let page = comparison.page(&cursor, limit).unwrap();
        assert!(page.changes.len() <= limit);
        changes.extend(page.changes);
        next = page.next;
    }
    let top = namespace::directory(&comparison.to, &root).unwrap().row;
    assert_eq!(changes.remove(0).new.unwrap().row, Some(top));

    let mut known: BTreeSet<_> = old.values().map(|it| it.row.object_id).collect();
    known.insert(root.parent_id);
    let mut found = BTreeMap::new();
    for change in changes {
        assert!(
            known.contains(&change.parent_id),
            "precedes its parent: {change:?}"
        );
        let side = |it: TreeEntry| (it.path.to_vec(), it.row.unwrap());
        let sides = [change.old.map(side), change.new.map(side)];
        known.extend(sides[1].iter().map(|(_, row)| row.object_id));
        assert_eq!(
            found.insert((change.parent_id, change.name.to_vec()), sides),
            None
        );
    }
    for place in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        let sides = [old.get(place), new.get(place)];
        let differs = sides[0].map(|it| &it.row) != sides[1].map(|it| &it.row);
        let sides = sides.map(|side| side.map(|it| (it.path.clone(), it.row.clone())));
        assert_eq!(found.remove(place), differs.then_some(sides));
    }
    assert_eq!(found, BTreeMap::new());
}

/// Compares all pairs of the snapshots, the live tree and the empty tree, from the root and from a common directory.
pub(crate) fn check_all(model: &Model, limit: usize) {
    let store = model.om.state.store().unwrap();
    let open = |(index, _): &(u64, Tree)| {
        let row = snapshots::at(&*store, model.root.bucket(), *index).unwrap();
        model.om.state.checkpoints.open(&row, &*store).unwrap()
    };
    let checkpoints: Vec<_> = model.recorded.values().map(open).collect();
    let mut trees: Vec<&dyn Rows> = vec![&*store];
    trees.extend(checkpoints.iter().map(|it| it as &dyn Rows));
    let directories = |rows: &dyn Rows| -> BTreeSet<u64> {
        let rows = tree(&rows, model.root).into_values().map(|it| it.row);
        rows.filter(namespace::is_dir)
            .map(|it| it.object_id)
            .collect()
    };
    for &to in &trees {
        for from in trees.iter().copied().map(Some).chain([None]) {
            let common = &directories(to) & &directories(from.unwrap_or(to));
            for parent_id in common.into_iter().take(1).chain([model.root.parent_id]) {
                let comparison = Comparison {
                    log: &*store,
                    from,
                    to,
                    root: DirRef {
                        parent_id,
                        ..model.root
                    },
                    lists_removed_trees: true,
                };
                check(&comparison, limit);
            }
        }
    }
}

#[test]
fn a_temporary_file_changes_the_times_of_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 1);
    let parent_id = id(&model.om.create(model.root, "dir", InodeKind::Directory));
    let inner = DirRef {
        parent_id,
        ..model.root
    };
    model.snapshot();
    let before = model.live();
    model.om.create(inner, "temporary", InodeKind::File);
    model.om.call(unlink(inner, "temporary", false, None));
    assert_ne!(model.live(), before);
    check_all(&model, 1);
}
