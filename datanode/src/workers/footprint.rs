//! Measures the disk space that a datanode takes beyond its block data, for accounting (docs/operations/monitoring.md).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_disk::Disk;
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::storage::Storage;
use crate::storage_dirs::{CHUNKS, HDDS};
use crate::volume::{Footprint, Slot};

const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a walk, in multiples of its duration.
const PAUSE_FACTOR: u32 = 500;

/// Leaves out the directories that cannot be listed: containers and logs come and go meanwhile. Blocking.
fn measure(disk: &dyn Disk, tops: &[PathBuf], stop: &CancellationToken) -> Footprint {
    let own = |top: &PathBuf| disk.metadata(top).map_or(0, |info| info.allocated);
    let mut sum = Footprint {
        metadata: tops.iter().map(own).sum(),
        slack: 0,
    };
    let mut dirs = tops.to_vec();
    while let Some(dir) = dirs.pop().filter(|_| !stop.is_cancelled()) {
        for entry in disk.list(&dir).unwrap_or_default() {
            match !entry.info.is_dir && dir.ends_with(Path::new(CHUNKS)) {
                true => {
                    sum.slack += entry.info.allocated.cast_signed() - entry.info.len.cast_signed()
                }
                false => sum.metadata += entry.info.allocated,
            }
            dirs.extend(entry.info.is_dir.then_some(entry.path));
        }
    }
    sum
}

/// The part of a datanode that one worker measures, so that a disk that hangs delays no other.
pub(crate) enum Part {
    Volume(Arc<Slot>),
    /// The directories of the pipelines' logs, of their database, and of the certificates.
    Logs(Arc<dyn Disk>, Vec<PathBuf>),
}

/// The worker for one [`Part`].
pub(crate) struct FootprintMeter {
    part: Part,
    storage: Arc<Storage>,
    clock: Arc<dyn Clock>,
}

impl FootprintMeter {
    pub(crate) fn new(part: Part, storage: Arc<Storage>, clock: Arc<dyn Clock>) -> Self {
        Self {
            part,
            storage,
            clock,
        }
    }
}

#[boxed_async]
impl Worker for FootprintMeter {
    fn name(&self) -> String {
        match &self.part {
            Part::Volume(slot) => format!("footprint of {}", slot.dir().display()),
            Part::Logs(..) => "footprint-logs".to_owned(),
        }
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let (disk, tops) = match &self.part {
            Part::Volume(slot) => match slot.volume() {
                Some(volume) => (volume.disk().clone(), vec![volume.dir().join(HDDS)]),
                None => return Ok(Next::After(MIN_INTERVAL)),
            },
            Part::Logs(disk, dirs) => (disk.clone(), dirs.clone()),
        };
        let stop = gate.clone();
        // The time of the thread's start does not count: on a busy host it would delay the next walk for minutes.
        let clock = self.clock.clone();
        let walk = ozone_kv::blocking(move || {
            let started = clock.monotonic();
            (
                measure(&*disk, &tops, &stop),
                clock.monotonic().saturating_sub(started),
            )
        });
        let Some(walked) = gate.run_until_cancelled(walk).await else {
            return Ok(Next::Done);
        };
        let (footprint, took) = walked?;
        match &self.part {
            Part::Volume(slot) => {
                if let Some(volume) = slot.volume() {
                    let containers = self.storage.containers().list_on(&volume);
                    let holes: u64 = containers.iter().map(|it| it.counters().trimmed).sum();
                    volume.set_footprint(Footprint {
                        slack: footprint.slack + holes.cast_signed(),
                        ..footprint
                    });
                }
            }
            Part::Logs(..) => self.storage.traffic().set_log_bytes(footprint.metadata),
        }
        Ok(match took.checked_sub(Duration::from_millis(100)) {
            Some(excess) => Next::After(MIN_INTERVAL + excess * PAUSE_FACTOR),
            None => Next::Tick(MIN_INTERVAL),
        })
    }
}
