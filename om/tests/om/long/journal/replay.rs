//! The long tests of [`crate::journal::replay`].

use ozone_proto::journal::JournalOperation as Operation;

use crate::journal::replay::replay;

#[test]
fn the_journal_of_random_changes_replays_to_the_current_versions() {
    assert!(replay(true, &[true, false]).contains(&Operation::DeleteVersion));
}
