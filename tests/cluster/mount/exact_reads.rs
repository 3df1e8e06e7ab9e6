//! Reads of a file that another mount resizes. The programs are in `exact_reads.py`.

use std::path::{Path, PathBuf};

use ozone_tests::Cluster;
use ozone_tests::shell::run;

/// Runs `program` on one directory, seen through the first mount and one more for each of `options`.
pub(crate) fn run_on_mounts(program: &str, options: &[&str]) {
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
fn a_descriptor_that_was_opened_beside_another_writer_can_be_mapped_and_written() {
    run_on_mounts("map_shared_file", &["rw"]);
}
