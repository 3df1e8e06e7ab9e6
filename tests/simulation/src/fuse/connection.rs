//! `/dev/fuse`: the queue of requests, and the threads that wait for replies.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, Bytes};
use nix::errno::Errno;
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::Result;
use super::messages::Request;
use crate::kernel::{Device, one_in, pick, up_to_ms};

#[derive(Default)]
pub(super) struct Connection {
    queues: Mutex<Queues>,
    readable: Condvar,
}

#[derive(Default)]
struct Queues {
    unread: VecDeque<Vec<u8>>,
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
        queues
            .unread
            .push_back(request.encode(unique, thread, node));
        drop(queues);
        self.readable.notify_one();
        Ok(unique)
    }

    pub(super) fn abort(&self) {
        *self.queues.lock() = Queues {
            is_aborted: true,
            ..Queues::default()
        };
        self.readable.notify_all();
    }
}

impl Device for Connection {
    fn read(&self) -> Option<Vec<u8>> {
        let mut queues = self.queues.lock();
        while queues.unread.is_empty() && !queues.is_aborted {
            self.readable.wait(&mut queues);
        }
        queues.unread.pop_front()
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
        match queues.unanswered.remove(&unique) {
            Some(caller) => drop(caller.send(result)),
            None => assert!(queues.is_aborted, "request {unique} expects no reply"),
        }
    }
}
