//! The long tests of [`crate::snapshots::changes`].

use ozone_proto::namespace::InodeKind;

use crate::old_rows;
use crate::snapshots::changes::check_all;
use crate::snapshots::model::Model;
use crate::support::unlink;

#[test]
fn each_entry_that_differs_is_listed_once_and_after_its_parent() {
    for (seed, limit) in (1..).zip([1, 3, 1000]) {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(dir.path(), seed);
        (0..170).for_each(|_| model.step());
        check_all(&model, limit);
    }
}

#[test]
fn long_runs_and_too_many_runs_of_the_log_are_compared_in_full() {
    for (is_old, files) in [(false, 600), (true, 4100)] {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(dir.path(), 1);
        for name in ["kept", "gone", "0"] {
            model.om.create(model.root, name, InodeKind::File);
        }
        model.snapshot();
        for name in ["gone", "0"] {
            model.om.call(unlink(model.root, name, false, None));
        }
        for n in 0..files {
            model.om.create(model.root, &n.to_string(), InodeKind::File);
        }
        if is_old {
            old_rows::split_change_log(&model.om);
        }
        check_all(&model, 500);
    }
}
