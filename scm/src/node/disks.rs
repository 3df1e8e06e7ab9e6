//! The disks of one datanode, as it has last reported them.

use ozone_model::DiskClass;
use ozone_proto::scm::StorageReport;
use ozone_proto::space::{Room, Space};

#[derive(Debug, Default)]
pub(super) struct Disks {
    reports: Vec<StorageReport>,
    /// The sum of `reports`.
    space: Space,
    /// By class, the free bytes of the disks that are not full.
    free: [u64; 2],
    /// Whether SCM knows the replicas on all disks. One that is out of service may only be unmounted.
    is_complete: bool,
}

impl Disks {
    /// Precedes the replicas of the same report, so that a failed disk counts before its replicas go.
    pub(super) fn set(&mut self, reports: Vec<StorageReport>) {
        self.space = Space::of(reports.iter());
        let roomy = |ssd| {
            reports
                .iter()
                .filter(move |it| it.ssd == ssd && Room::of(it) != Room::Full)
        };
        self.free = [false, true].map(|ssd| Space::of(roomy(ssd)).remaining);
        self.reports = reports;
        self.is_complete &= self.are_in_service();
    }

    /// Follows the replicas of that report, so that a returning disk counts only with them.
    pub(super) fn record_replicas(&mut self) {
        self.is_complete = self.are_in_service();
    }

    /// A datanode that was silent may have replicas that only its next report names.
    pub(super) fn await_replicas(&mut self) {
        self.is_complete = false;
    }

    fn are_in_service(&self) -> bool {
        !self.reports.is_empty() && self.working() == self.reports.len()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn reports(&self) -> &[StorageReport] {
        &self.reports
    }

    /// Returns the free bytes of all disks.
    pub(super) fn remaining(&self) -> u64 {
        self.space.remaining
    }

    /// Returns the free bytes of the disks of one class that are not full.
    pub(super) fn free(&self, class: DiskClass) -> u64 {
        self.free[class as usize]
    }

    /// Returns the number of disks that have not failed.
    pub(super) fn working(&self) -> usize {
        self.reports.iter().filter(|disk| !disk.failed).count()
    }

    /// Returns the room on the best disk, if there is one.
    pub(super) fn room(&self) -> Option<Room> {
        self.reports.iter().map(Room::of).max()
    }

    /// Returns the free bytes of the best disk that accepts replicas, if there is one.
    pub(super) fn largest_free(&self) -> Option<u64> {
        let accepts = |disk: &&StorageReport| !disk.failed && disk.drain.is_none();
        let disks = self.reports.iter().filter(accepts);
        disks.map(|disk| disk.remaining).max()
    }
}
