//! Limits the commands of one stream (docs/design/data-path.md).
//!
//! Commands queue for their disk, so a hung disk holds up no other.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, oneshot};

/// Running reads of a stream on each disk, and its running other commands there.
const MAX_RUNNING: usize = 32;
/// The requests of a stream's unfinished commands. Further commands wait in the network.
const MAX_STREAM_BYTES: usize = 256 << 20;
/// A smaller request counts as this many bytes, which bounds the number of tasks.
pub(super) const MIN_REQUEST_BYTES: usize = 16 << 10;

/// A storage id, or `None` for the containers that are not on this datanode.
type Disk = Option<String>;

pub(super) struct Admission {
    room: Arc<Semaphore>,
    /// By disk, and by whether the commands read.
    queues: BTreeMap<(Disk, bool), Queue>,
}

struct Queue {
    running: Arc<Semaphore>,
    /// Closes when the latest command has started.
    last: Option<oneshot::Receiver<()>>,
}

/// The place of a command in its queue.
pub(super) struct Ticket {
    room: OwnedSemaphorePermit,
    running: Arc<Semaphore>,
    before: Option<oneshot::Receiver<()>>,
    started: oneshot::Sender<()>,
}

impl Admission {
    pub(super) fn new() -> Self {
        Self {
            room: Arc::new(Semaphore::new(MAX_STREAM_BYTES)),
            queues: BTreeMap::new(),
        }
    }

    /// Waits for room for a command whose request has so many `bytes`.
    pub(super) async fn admit(
        &mut self,
        disk: Disk,
        is_read: bool,
        bytes: usize,
    ) -> Result<Ticket, AcquireError> {
        let bytes = bytes.clamp(MIN_REQUEST_BYTES, MAX_STREAM_BYTES) as u32;
        let room = self.room.clone().acquire_many_owned(bytes).await?;
        let queue = self.queues.entry((disk, is_read)).or_insert_with(|| Queue {
            running: Arc::new(Semaphore::new(MAX_RUNNING)),
            last: None,
        });
        let (started, last) = oneshot::channel();
        Ok(Ticket {
            room,
            running: queue.running.clone(),
            before: queue.last.replace(last),
            started,
        })
    }
}

impl Ticket {
    /// Waits until the command may run. The command holds the result until its end.
    ///
    /// The commands of a queue start in their order. Otherwise later chunks could take all places, and wait there for the
    /// turn of an earlier one.
    pub(super) async fn start(self) -> Option<[OwnedSemaphorePermit; 2]> {
        if let Some(before) = self.before {
            // The channel signals by closing, so the error is expected.
            let _ = before.await;
        }
        let running = self.running.acquire_owned().await.ok()?;
        drop(self.started);
        Some([self.room, running])
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn admit(admission: &mut Admission, disk: &str, is_read: bool, bytes: usize) -> Option<Ticket> {
        let ticket = admission.admit(Some(disk.to_owned()), is_read, bytes);
        ticket.now_or_never().map(Result::unwrap)
    }

    #[test]
    fn the_commands_of_a_hung_disk_hold_up_others_only_beyond_the_bound_of_their_stream() {
        for (is_read, bytes) in [(true, 300), (false, 1 << 20)] {
            let mut admission = Admission::new();
            let mut next = |disk, is_read| admit(&mut admission, disk, is_read, bytes);
            let places = MAX_STREAM_BYTES / bytes.max(MIN_REQUEST_BYTES);
            let hung = (2..places).map(|_| Box::pin(next("hung", is_read).unwrap().start()));
            let mut hung = Vec::from_iter(hung);
            let running = Vec::from_iter(hung.iter_mut().filter_map(|it| it.now_or_never()));
            assert_eq!(running.len(), MAX_RUNNING);
            let others = [("healthy", is_read), ("hung", !is_read)]
                .map(|(disk, is_read)| next(disk, is_read).unwrap().start().now_or_never());
            assert!(others.iter().all(Option::is_some));
            assert!(next("hung", is_read).is_none());
        }
    }

    #[test]
    fn the_commands_of_a_queue_start_in_their_order() {
        let mut admission = Admission::new();
        let [first, second] = [(); 2].map(|()| admit(&mut admission, "disk", false, 1).unwrap());
        let mut second = Box::pin(second.start());
        assert!(second.as_mut().now_or_never().is_none());
        let _first = first.start().now_or_never().unwrap();
        assert!(second.now_or_never().is_some());
    }
}
