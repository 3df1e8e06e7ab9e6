//! Produces garbage in a multi-process cluster, and measures it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use rand::RngExt;
use serde_json::Value;

use crate::cluster::SecondMount;
use crate::content::{bytes, rng, write_unsplit};
use crate::wait::wait_for;
use crate::{Daemon, Daemons, blocks, erasure, metrics};

/// Properties with which garbage leaves the disks within seconds.
pub const EAGER: [(&str, &str); 4] = [
    ("ozone.om.freed.block.grace", "1s"),
    ("ozone.block.deleting.service.interval", "500ms"),
    ("ozone.snapshot.deleting.service.interval", "500ms"),
    ("ozone.om.compaction.delay", "1s"),
];
/// The size of a random write.
pub const PAGE: usize = 4096;
const WRITES_PER_FSYNC: usize = 256;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(240);

/// Returns the most that `live` bytes may take after compaction, as [`Daemons::stored_bytes`] counts.
pub fn aged_size(live: usize) -> usize {
    if erasure::is_default() {
        live * 2
    } else {
        live * 3 / 2
    }
}

/// Overwrites random pages of a file and of its `model` durably, `bytes` in all.
pub fn overwrite(file: &File, model: &mut [u8], bytes: usize, rng: &mut impl RngExt) {
    for n in 1..=bytes / PAGE {
        let at = rng.random_range(0..model.len() / PAGE) * PAGE;
        let page = &mut model[at..at + PAGE];
        rng.fill_bytes(&mut page[..8]);
        file.write_all_at(page, at as u64).expect("overwrite");
        if n % WRITES_PER_FSYNC == 0 {
            file.sync_data().expect("fsync");
        }
    }
    file.sync_data().expect("fsync");
}

/// Punches a hole.
pub fn punch(file: &File, at: usize, length: usize) {
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    fallocate(file, mode, at as i64, length as i64).expect("punch a hole");
}

impl Daemons {
    /// Creates a bucket with a file that compaction moves, and returns its content. Starts and stops the mount.
    pub fn write_fragmented(&mut self, volume: &str, bucket: &str, name: &str) -> Vec<u8> {
        self.start_one(Daemon::Mount);
        let mut model = bytes(1, 3 << 20);
        let file = write_unsplit(&self.bucket(volume, bucket).join(name), &model).expect("a file");
        overwrite(&file, &mut model, 2 << 20, &mut rng());
        drop(file);
        self.stop(Daemon::Mount);
        model
    }

    /// Starts another mount, whose caches are empty.
    pub fn mount_again(&self) -> SecondMount {
        let dir = tempfile::tempdir().expect("a mount point");
        let mut command = self.command(&["mount", self.property("ozone.om.address")]);
        command.arg(dir.path());
        SecondMount::spawn(command, dir)
    }

    /// Returns the bytes that are allocated to block files on the fullest datanode. If stripes are the default, returns
    /// the data that the block files of all datanodes would hold as full stripes.
    pub fn stored_bytes(&self) -> u64 {
        let dirs = self
            .datanode_numbers()
            .map(|n| self.datanode_property(n, "hdds.datanode.dir"));
        let used = dirs.map(|dir| blocks::used(Path::new(dir)));
        match self.property("ozone.server.default.replication") {
            erasure::SCHEME => used.sum::<u64>() * 3 / 5,
            _ => used.max().unwrap_or(0),
        }
    }

    /// Waits until no datanode stores more than `limit` bytes, and returns [`stored_bytes`](Self::stored_bytes).
    pub fn await_stored_at_most(&self, limit: u64) -> u64 {
        wait_for(SETTLE_TIMEOUT, || match self.stored_bytes() {
            stored if stored <= limit => Ok(stored),
            stored => Err(format!(
                "a datanode stores {stored} bytes, the limit is {limit}"
            )),
        })
    }

    /// Returns the sum of a counter over all its labels and all datanodes, since their last start.
    pub fn datanode_metric(&self, name: &str) -> u64 {
        self.datanode_numbers()
            .flat_map(|n| metrics::values(self.http_port(Daemon::Datanode(n)), name, &[]))
            .map(|value| value.parse::<u64>().expect("a counter"))
            .sum()
    }

    /// Returns figures of `ozone admin compact --status`.
    pub fn garbage_totals<const N: usize>(&self, names: [&str; N]) -> [u64; N] {
        let printed = self.succeed(&["admin", "compact", "--status", "--json"]);
        let totals: Value = serde_json::from_str(&printed).expect("JSON");
        names.map(|name| totals[name].as_u64().expect("a number"))
    }
}
