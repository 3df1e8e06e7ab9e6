//! The long tests of [`crate::journal::replay`].

use ozone_proto::journal::JournalOperation as Operation;

use crate::journal::replay::replay;

#[test]
fn the_journal_of_random_changes_replays_to_the_current_versions() {
    assert!(replay(true, &[true, false]).contains(&Operation::DeleteVersion));
}

#[test]
fn the_journal_of_random_changes_replays_to_the_keys_of_an_object_store() {
    use Operation::*;
    assert_eq!(replay(true, &[]), [Create, Write, Delete, Rename, Rights]);
}

#[test]
fn the_journal_of_random_changes_replays_to_the_tree_of_a_filesystem_bucket() {
    use Operation::*;
    assert_eq!(
        replay(false, &[]),
        [Create, Write, Delete, Rename, Link, Rights]
    );
}
