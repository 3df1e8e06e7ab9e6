//! The long tests of [`crate::snapshots::changes`].

use crate::snapshots::model::Model;

use crate::snapshots::changes::check_all;

#[test]
fn each_entry_that_differs_is_listed_once_and_after_its_parent() {
    for (seed, limit) in (1..).zip([1, 3, 1000]) {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(dir.path(), seed);
        (0..170).for_each(|_| model.step());
        check_all(&model, limit);
    }
}
