//! Servers as processes, on the disk that is measured.

use std::path::Path;

use ozone_tests::{DaemonOptions, Daemons};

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
