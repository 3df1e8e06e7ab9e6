//! The counts of bytes that a datanode reports.

use std::sync::atomic::{AtomicU64, Ordering};

use ozone_proto::monitor::DatanodeReport;
use ozone_rpc::load::{LoadCounter, Source, Work};
use ozone_telemetry::metric;

use crate::volume::Volume;

/// The figures in the report of a datanode, in bytes.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    read: AtomicU64,
    written: AtomicU64,
    log_bytes: AtomicU64,
    pub(crate) load: LoadCounter,
}

impl Traffic {
    pub(crate) fn count_read(&self, bytes: u64) {
        self.read.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn count_written(&self, bytes: u64) {
        metrics::counter!(metric::DATANODE_WRITE_BYTES).increment(bytes);
        self.written.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts one read or write on `volume`.
    pub(crate) fn count_on_disk(&self, volume: &Volume, bytes: Work) {
        volume.spare_time().note_use();
        match bytes {
            Work::Request => {}
            Work::Read(bytes) => volume.io().metrics.read.increment(bytes),
            Work::Written(bytes) => volume.io().metrics.written.increment(bytes),
        }
        let dir = volume.dir().to_string_lossy();
        for work in [Work::Request, bytes] {
            self.load.count([Source::Disk(&dir)], work);
        }
    }

    pub(crate) fn set_log_bytes(&self, bytes: u64) {
        self.log_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns a report with only these figures.
    pub(crate) fn report(&self) -> DatanodeReport {
        DatanodeReport {
            read_bytes: self.read.load(Ordering::Relaxed),
            written_bytes: self.written.load(Ordering::Relaxed),
            log_bytes: self.log_bytes.load(Ordering::Relaxed),
            load: self.load.report(),
            ..DatanodeReport::default()
        }
    }
}
