//! The long tests of [`crate::exact_reads`].

use crate::exact_reads::run_on_mounts;

#[test]
fn three_mounts_lose_no_update_of_locked_records_in_growing_files() {
    run_on_mounts("update_records", &["rw", "rw"]);
}

#[test]
fn an_older_cached_descriptor_reads_what_another_mount_has_appended_and_synced() {
    run_on_mounts("follow_growth", &["rw"]);
}

#[test]
fn direct_reads_return_no_zeros_while_another_mount_truncates() {
    run_on_mounts("read_during_truncations", &["rw", "direct_io"]);
}

#[test]
fn a_seek_finds_the_end_after_another_mount_has_truncated_the_file_and_buffered_a_write() {
    run_on_mounts("seek_after_truncations", &["rw", "direct_io"]);
}
