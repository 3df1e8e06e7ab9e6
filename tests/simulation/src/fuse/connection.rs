//! `/dev/fuse`: the queue of requests, and the threads that wait for replies.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use nix::errno::Errno;
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::Result;
use super::messages::Request;
use crate::kernel::{Device, one_in, pick, up_to_ms};

/// `FUSE_UNIQUE_RESEND`.
const RESENT: u64 = 1 << 63;
/// The number of a request in its header.
const UNIQUE: std::ops::Range<usize> = 8..16;

#[derive(Default)]
pub(super) struct Connection {
    queues: Mutex<Queues>,
}

#[derive(Default)]
struct Queues {
    /// Each with its number, if it takes a reply.
    unread: VecDeque<(Option<u64>, Vec<u8>)>,
    /// The requests that the server has read and not answered.
    processing: BTreeMap<u64, Vec<u8>>,
    /// Each server has its own, because a dead thread would swallow a notification.
    readable: Arc<Condvar>,
    /// The next server reads nothing before its INIT.
    awaits_init: bool,
    unanswered: BTreeMap<u64, oneshot::Sender<Result<Bytes>>>,
    last_unique: u64,
    is_aborted: bool,
}

/// Sometimes takes the CPU from a thread in the kernel. Mounts assume that it runs again within 250 ms.
pub(super) async fn preempt() {
    if one_in(25) {
        tokio::time::sleep(up_to_ms(pick(&[3, 15, 60]))).await;
    }
}

impl Connection {
    /// Sends a request. Notifications and other replies can overtake its reply.
    pub(super) async fn call(&self, thread: u32, node: u64, request: Request<'_>) -> Result<Bytes> {
        let reply = self.call_promptly(thread, node, request).await;
        preempt().await;
        reply
    }

    /// Sends a request whose reply takes effect at once.
    pub(super) async fn call_promptly(
        &self,
        thread: u32,
        node: u64,
        request: Request<'_>,
    ) -> Result<Bytes> {
        preempt().await;
        let (sender, reply) = oneshot::channel();
        let unique = self.send(thread, node, request)?;
        self.queues.lock().unanswered.insert(unique, sender);
        let reply = reply.await.unwrap_or(Err(Errno::ENOTCONN));
        tracing::debug!(
            thread,
            node,
            "{request:?} -> {:?}",
            reply.as_ref().map(Bytes::len)
        );
        reply
    }

    /// Queues a request, and returns its number.
    pub(super) fn send(&self, thread: u32, node: u64, request: Request<'_>) -> Result<u64> {
        let mut queues = self.queues.lock();
        if queues.is_aborted {
            return Err(Errno::ENOTCONN);
        }
        tracing::debug!(thread, node, "{request:?}");
        // Odd numbers belong to interrupts.
        queues.last_unique += 2;
        let unique = queues.last_unique;
        let takes_reply = !matches!(request, Request::Forget(_));
        let entry = (
            takes_reply.then_some(unique),
            request.encode(unique, thread, node),
        );
        if matches!(request, Request::Init) {
            queues.awaits_init = false;
            queues.unread.push_front(entry);
        } else {
            queues.unread.push_back(entry);
        }
        let readable = queues.readable.clone();
        drop(queues);
        readable.notify_one();
        Ok(unique)
    }

    /// `fuse_resend`: queues the requests of a dead server again, before all others. Returns their count.
    pub(super) fn resend(&self) -> usize {
        let mut queues = self.queues.lock();
        (queues.readable, queues.awaits_init) = (Arc::default(), true);
        let processing = std::mem::take(&mut queues.processing);
        let count = processing.len();
        for (unique, mut request) in processing.into_iter().rev() {
            request[UNIQUE].copy_from_slice(&(unique | RESENT).to_ne_bytes());
            queues.unread.push_front((Some(unique), request));
        }
        count
    }

    pub(super) fn abort(&self) {
        let aborted = Queues {
            is_aborted: true,
            ..Queues::default()
        };
        let before = std::mem::replace(&mut *self.queues.lock(), aborted);
        before.readable.notify_all();
    }
}

impl Device for Connection {
    fn read(&self) -> Option<Vec<u8>> {
        let mut queues = self.queues.lock();
        let readable = queues.readable.clone();
        while (queues.unread.is_empty() || queues.awaits_init) && !queues.is_aborted {
            readable.wait(&mut queues);
        }
        let (unique, request) = queues.unread.pop_front()?;
        if let Some(unique) = unique {
            queues.processing.insert(unique, request.clone());
        }
        Some(request)
    }

    fn write(&self, message: Vec<u8>) {
        ozone_common::preemption::point();
        let mut reply = Bytes::from(message);
        let (_length, error, unique) = (reply.get_u32_ne(), reply.get_i32_ne(), reply.get_u64_ne());
        let result = match error {
            0 => Ok(reply),
            _ => Err(Errno::from_raw(-error)),
        };
        let mut queues = self.queues.lock();
        let unique = unique & !RESENT;
        queues.processing.remove(&unique);
        match queues.unanswered.remove(&unique) {
            Some(caller) => drop(caller.send(result)),
            None => assert!(queues.is_aborted, "request {unique} expects no reply"),
        }
    }
}
