//! Servers as processes, on the disk that is measured.

use std::path::Path;

use ozone_tests::{DaemonOptions, Daemons};

/// Settings with which SCM starts no repair during a measurement.
pub(crate) const NO_REPAIRS: [(&str, &str); 2] = [
    ("ozone.scm.stale.node.interval", "30m"),
    ("ozone.scm.dead.node.interval", "60m"),
];

/// Returns a cluster that keeps its blocks and its metadata in `dir`. No server runs yet.
pub(crate) fn daemons_in(dir: &Path, options: DaemonOptions) -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes_in: Some(dir.to_owned()),
        ..options
    });
    let metadata = dir.join("metadata");
    cluster.set("ozone.metadata.dirs", &metadata.to_string_lossy());
    cluster
}
