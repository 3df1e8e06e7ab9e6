//! Reads of a file that another mount resizes. The programs are in `exact_reads.py`.

use std::path::{Path, PathBuf};

use ozone_tests::Cluster;
use ozone_tests::shell::run;

/// Runs `program` on one directory, seen through the first mount and one more for each of `options`.
fn run_on_mounts(program: &str, options: &[&str]) {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let first = cluster.bucket(&vol, "bucket");
    let mounts = Vec::from_iter(options.iter().map(|it| cluster.mount_again_with(it)));
    let mut dirs: Vec<PathBuf> = vec![first];
    dirs.extend(
        mounts
            .iter()
            .map(|it| it.path().join(format!("{vol}/bucket"))),
    );
    let mut args = vec!["-c", include_str!("exact_reads.py"), program];
    args.extend(dirs.iter().map(|dir| dir.to_str().unwrap()));
    run(Path::new("/"), "python3", &args);
}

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
fn a_descriptor_that_was_opened_beside_another_writer_can_be_mapped_and_written() {
    run_on_mounts("map_shared_file", &["rw"]);
}

#[test]
fn a_seek_finds_the_end_after_another_mount_has_truncated_the_file_and_buffered_a_write() {
    run_on_mounts("seek_after_truncations", &["rw", "direct_io"]);
}
