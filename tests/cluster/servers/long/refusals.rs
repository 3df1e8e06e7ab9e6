//! The long tests of [`crate::refusals`].

use nix::errno::Errno;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::shell::errno;
use ozone_tests::{DaemonOptions, Daemons};

#[test]
fn a_replication_beyond_the_size_of_the_cluster_is_an_error() {
    let cluster = Daemons::start(DaemonOptions {
        replication: "THREE",
        ..DaemonOptions::single_replica()
    });
    let path = cluster.bucket("vol", "bucket").join("f");
    assert_eq!(
        errno(write_durably(&path, &bytes(1, 100_000))),
        Errno::EINVAL
    );
}
