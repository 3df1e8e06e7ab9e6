//! The series of one data disk. They are found once, because a search by name costs more than a count.

use std::path::Path;

use metrics::{Counter, Histogram};
use ozone_telemetry::metric;

#[derive(Debug)]
pub(crate) struct DiskMetrics {
    pub(crate) read: Counter,
    pub(crate) written: Counter,
    /// By `Lane`.
    pub(super) latencies: [Histogram; 3],
}

impl DiskMetrics {
    /// The directories of a datanode change only with a restart, so no series outlives its disk.
    pub(super) fn new(dir: &Path) -> Self {
        // A series that precedes the recorder would count nothing. The HTTP server reports a failure.
        let _ = ozone_telemetry::metrics_handle();
        let disk = || dir.display().to_string();
        Self {
            read: metrics::counter!(metric::DATANODE_DISK_READ_BYTES, "disk" => disk()),
            written: metrics::counter!(metric::DATANODE_DISK_WRITTEN_BYTES, "disk" => disk()),
            latencies: ["read", "write", "sync"].map(|op| {
                metrics::histogram!(metric::DATANODE_DISK_OPERATION_SECONDS, "disk" => disk(), "op" => op)
            }),
        }
    }
}
