//! Runs the programs in `client/examples` against `ozone up`.

use std::fs;

use ozone_tests::cluster::binary;
use ozone_tests::{Cluster, ClusterOptions, shell};

/// Runs an example with the OM's address and `args`, and returns its output.
fn run_example(cluster: &Cluster, name: &str, args: &[&str]) -> String {
    let path = binary().with_file_name("examples").join(name);
    assert!(
        path.exists(),
        "{path:?} is missing: run `make test-binaries`"
    );
    let args = [&[cluster.om_address()], args].concat();
    shell::run(cluster.scratch(), path.to_str().unwrap(), &args)
}

#[test]
fn put_and_get_writes_a_key_that_the_mount_reads() {
    let cluster = Cluster::start(ClusterOptions::default());
    let file = cluster.mountpoint().join("examples/demo/hello.txt");
    for _ in 0..2 {
        let output = run_example(&cluster, "put_and_get", &[]);
        assert_eq!(output, "wrote 13 bytes to hello.txt\nread: Hello, Ozone!\n");
        assert_eq!(fs::read_to_string(&file).unwrap(), "Hello, Ozone!");
    }
}

#[test]
fn list_prints_all_pages_of_the_files_that_the_mount_wrote() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    assert_eq!(run_example(&cluster, "list", &[&vol, "bucket"]), "");
    let mut expected = String::new();
    // A page of the example has 100 keys.
    for size in 0..120 {
        let name = format!("file-{size:03}");
        fs::write(bucket.join(&name), "x".repeat(size)).unwrap();
        expected += &format!("{size}\t{name}\n");
    }
    assert_eq!(run_example(&cluster, "list", &[&vol, "bucket"]), expected);
}

#[test]
fn snapshot_and_diff_prints_the_changes_between_its_snapshots() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.mountpoint().join("examples/history");
    let read = |name| fs::read_to_string(bucket.join(name)).unwrap();
    for _ in 0..2 {
        let output = run_example(&cluster, "snapshot_and_diff", &[]);
        assert_eq!(
            output,
            "Delete ./draft.txt\nCreate ./final.txt\nrecovered: first draft\n"
        );
    }
    assert_eq!(read(".snapshot/before/draft.txt"), "first draft");
    assert_eq!(read(".snapshot/after/final.txt"), "final text");
    assert_eq!(read("final.txt"), "final text");
    assert!(!bucket.join("draft.txt").exists());
    assert!(!bucket.join(".snapshot/before/final.txt").exists());
}
