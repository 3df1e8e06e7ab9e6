//! The long tests of [`crate::shared_content`].

use crate::shared_content::{APPENDS, PAUSES, run};

#[test]
fn appends_from_two_mounts_and_the_command_line_are_whole_and_in_order() {
    run(APPENDS, "records");
}

#[test]
fn appends_that_the_kernel_splits_are_not_interleaved() {
    run(APPENDS, "large_records");
}

#[test]
fn appends_from_many_buffers_are_not_interleaved() {
    run(APPENDS, "gathered_records");
}

#[test]
fn two_mounts_that_write_one_page_keep_each_others_bytes() {
    run(APPENDS, "one_page");
}

#[test]
fn two_mounts_buffer_disjoint_ranges_and_keep_the_order_of_overlapping_writes() {
    run(APPENDS, "ranges");
}

#[test]
fn a_descriptor_that_has_just_written_sees_the_size_that_another_mount_has_set() {
    run(APPENDS, "size_after_own_write");
}

#[test]
fn random_calls_that_alternate_between_two_mounts_have_the_results_of_a_local_file() {
    run(APPENDS, "exerciser");
}

#[test]
fn a_reader_sees_no_zeros_during_concurrent_truncation() {
    run(APPENDS, "truncation");
}

#[test]
fn a_reader_sees_no_zeros_during_a_truncation_on_its_own_mount() {
    run(APPENDS, "local_truncation");
}

#[test]
fn a_mount_whose_lease_has_expired_reads_the_current_content_of_an_open_file() {
    run(PAUSES, "read_after_pause");
}

#[test]
fn a_write_waits_until_the_guard_of_a_stopped_server_has_dropped_the_old_pages() {
    run(PAUSES, "cached_read_during_pause");
}
