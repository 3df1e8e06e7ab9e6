//! Limits the running commands of one stream.
//!
//! Reads queue for their disk, so a hung disk holds up no other. Other commands wait in the network: chunks are large,
//! and must start in their order.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// Running reads of each disk, and running other commands.
const MAX_RUNNING: usize = 32;
/// The requests of unfinished reads, each rounded up to a KiB. Further commands wait in the network.
const MAX_READS_KIB: usize = 16 << 10;

pub(super) struct Admission {
    reads: Arc<Semaphore>,
    /// By storage id.
    disks: BTreeMap<String, Arc<Semaphore>>,
    others: Arc<Semaphore>,
}

/// The place of a command in its stream, until it is dropped.
pub(super) struct Ticket {
    _place: OwnedSemaphorePermit,
    disk: Option<Arc<Semaphore>>,
}

impl Admission {
    pub(super) fn new() -> Self {
        Self {
            reads: Arc::new(Semaphore::new(MAX_READS_KIB)),
            disks: BTreeMap::new(),
            others: Arc::new(Semaphore::new(MAX_RUNNING)),
        }
    }

    /// Waits for room for a command. A `read` has a storage id, and the size of its request in bytes.
    pub(super) async fn admit(
        &mut self,
        read: Option<(String, usize)>,
    ) -> Result<Ticket, AcquireError> {
        let Some((disk, bytes)) = read else {
            let _place = self.others.clone().acquire_owned().await?;
            return Ok(Ticket { _place, disk: None });
        };
        let kib = bytes.div_ceil(1024).clamp(1, MAX_READS_KIB) as u32;
        let _place = self.reads.clone().acquire_many_owned(kib).await?;
        let disk = self
            .disks
            .entry(disk)
            .or_insert_with(|| Arc::new(Semaphore::new(MAX_RUNNING)));
        Ok(Ticket {
            _place,
            disk: Some(disk.clone()),
        })
    }
}

impl Ticket {
    /// Waits until the command may run. The command holds the result until its end.
    pub(super) async fn start(&self) -> Option<OwnedSemaphorePermit> {
        self.disk.clone()?.acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_reads_of_a_hung_disk_hold_up_other_commands_only_beyond_their_bound() {
        let mut admission = Admission::new();
        let mut admit = |disk: Option<&str>| {
            let read = disk.map(|it| (it.to_owned(), 300));
            admission.admit(read).now_or_never().map(Result::unwrap)
        };
        let hung = Vec::from_iter((1..MAX_READS_KIB).map(|_| admit(Some("hung")).unwrap()));
        let running = Vec::from_iter(hung.iter().filter_map(|it| it.start().now_or_never()));
        assert_eq!(running.len(), MAX_RUNNING);
        let others = [Some("healthy"), None].map(|disk| admit(disk).unwrap());
        assert!(others.iter().all(|it| it.start().now_or_never().is_some()));
        assert!(admit(Some("hung")).is_none());
    }
}
