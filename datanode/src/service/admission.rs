//! Limits the commands of one stream, and the chunks that all streams hold in memory (docs/adr/0065-flow-control.md).
//!
//! Commands queue for their disk, so a hung disk holds up no other.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dashmap::DashMap;
use ozone_common::admission::counted;
use ozone_proto::hdds::datanode::Result as Code;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::error::{OpError, OpResult};

/// Running reads of a stream on each disk, and its running other commands there.
const MAX_RUNNING: usize = 32;
/// The requests of a stream's unfinished commands. Further commands wait in the network.
const MAX_STREAM_BYTES: usize = 256 << 20;
/// A smaller request counts as this many bytes, which bounds the number of tasks.
const MIN_REQUEST_BYTES: usize = 16 << 10;
/// The chunks of all streams for one disk. This is the full credit of 64 senders.
const MAX_DISK_BYTES: usize = 1 << 30;

/// A storage id, or `None` for the containers that are not on this datanode.
type Disk = Option<String>;

/// The memory for received chunks. No chunk waits for it, so it can cause no deadlock between pipelines.
#[derive(Default)]
pub(super) struct ChunkMemory(DashMap<Disk, Arc<Semaphore>>);

impl ChunkMemory {
    /// Counts `data` until its last reference is dropped. Fails if the share of `disk` is used up.
    pub(super) fn count(&self, disk: &Disk, data: &mut Bytes) -> OpResult<()> {
        let share = || Arc::new(Semaphore::new(MAX_DISK_BYTES));
        let free = self.0.entry(disk.clone()).or_insert_with(share).clone();
        let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
        let permit = free.try_acquire_many_owned(length).map_err(|_| {
            let disk = disk.as_deref().unwrap_or("of a new container");
            let mib = MAX_DISK_BYTES >> 20;
            let text = format!("{mib} MiB of chunks wait for the disk {disk}: retry later");
            OpError::new(Code::IoException, text)
        })?;
        *data = counted(std::mem::take(data), permit);
        Ok(())
    }
}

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

    #[test]
    fn a_disk_refuses_chunks_beyond_its_share_until_their_data_is_dropped() {
        let (memory, chunk) = (ChunkMemory::default(), Bytes::from(vec![0; 1 << 20]));
        let receive = |disk: &str| {
            let mut data = chunk.clone();
            let outcome = memory.count(&Some(disk.to_owned()), &mut data);
            outcome.map(|()| data).map_err(|error| error.code)
        };
        let mut held = Vec::from_iter(std::iter::from_fn(|| receive("hung").ok()));
        assert_eq!(held.len(), MAX_DISK_BYTES / chunk.len());
        assert!(receive("healthy").is_ok());
        let forwarded = held[0].clone();
        drop(held.swap_remove(0));
        assert_eq!(receive("hung").err(), Some(Code::IoException));
        drop(forwarded);
        assert!(receive("hung").is_ok());
    }
}
