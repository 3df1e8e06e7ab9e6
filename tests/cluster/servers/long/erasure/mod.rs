//! Erasure-coded buckets on seven datanodes in separate processes.

mod conversion;
mod deletion;
mod racks;
mod reads;
mod reconstruction;
mod schedules;
mod writes;

use ozone_tests::erasure::{DATANODES, SCHEME};
use ozone_tests::{DaemonOptions, Daemons};

/// The address of an RS 3-2 bucket in each cluster.
const BUCKET: &str = "vol/striped";

/// Starts and mounts a cluster that has [`BUCKET`]. Other buckets get three copies.
fn start(properties: &[(&'static str, &'static str)]) -> Daemons {
    let cluster = Daemons::start(DaemonOptions {
        datanodes: DATANODES.into(),
        properties: properties.to_vec(),
        ..DaemonOptions::default()
    });
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&[
        "sh",
        "bucket",
        "create",
        "--type",
        "EC",
        "--replication",
        SCHEME,
        BUCKET,
    ]);
    cluster
}
