//! The newest position that an SCM leader has announced. It fences earlier leaders, and shows an SCM that it has gone
//! back in time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::checksum::crc32c;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_disk::{Disk, replace_file};
use ozone_macros::boxed_async;
use ozone_proto::scm::ScmPosition;
use parking_lot::Mutex;
use prost::Message;
use tokio_util::sync::CancellationToken;

/// The encoded position, after its CRC-32C.
const FILE_NAME: &str = "datanode.witness";
/// Heartbeats never wait for a disk, so the file may lag by this time.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Witness {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    newest: Mutex<ScmPosition>,
}

impl Witness {
    /// Reads the position in `dir`. Ignores a damaged file, because there are other witnesses. Blocking.
    pub(crate) fn load(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        let path = dir.join(FILE_NAME);
        let found = disk.read(&path).ok().and_then(|bytes| {
            let (checksum, body) = bytes.split_first_chunk::<4>()?;
            let is_intact = u32::from_be_bytes(*checksum) == crc32c(body);
            ScmPosition::decode(body).ok().filter(|_| is_intact)
        });
        Self {
            disk,
            path,
            newest: Mutex::new(found.unwrap_or_default()),
        }
    }

    pub(super) fn newest(&self) -> ScmPosition {
        self.newest.lock().clone()
    }

    /// Records a leader's position. Returns false if a later leader is known.
    pub(super) fn observe(&self, seen: ScmPosition) -> bool {
        let mut newest = self.newest.lock();
        let order = |it: &ScmPosition| (it.epoch, it.term, it.index);
        let leader = (seen.epoch, seen.term);
        if seen.cluster_id != newest.cluster_id || order(&seen) > order(&newest) {
            *newest = seen;
        }
        leader == (newest.epoch, newest.term)
    }

    /// Blocking.
    fn save(&self, position: &ScmPosition) -> io::Result<()> {
        let body = position.encode_to_vec();
        let bytes = [&crc32c(&body).to_be_bytes()[..], &body[..]].concat();
        replace_file(&*self.disk, &self.path, &bytes)
    }
}

/// Saves the position after it has changed.
pub(crate) struct WitnessWriter {
    witness: Arc<Witness>,
    saved: ScmPosition,
}

impl WitnessWriter {
    pub(crate) fn new(witness: Arc<Witness>) -> Self {
        Self {
            saved: witness.newest(),
            witness,
        }
    }
}

#[boxed_async]
impl Worker for WitnessWriter {
    fn name(&self) -> String {
        "SCM position".to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        let (witness, newest) = (self.witness.clone(), self.witness.newest());
        if newest != self.saved {
            self.saved =
                ozone_kv::blocking(move || witness.save(&newest).map(|()| newest)).await??;
        }
        Ok(Next::Tick(SAVE_INTERVAL))
    }
}
