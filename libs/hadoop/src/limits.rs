//! The bounds on the connections, memory and time that clients can take.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::metric;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::error::RpcError;

/// A frame up to this size needs no [`Budget`], so large frames never delay ordinary calls.
pub(crate) const SMALL_FRAME: usize = 16 << 10;

/// The limits of a server. Sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Open connections.
    pub connections: usize,
    /// Open connections from one address.
    pub connections_per_host: usize,
    /// Open connections that have not authenticated. A further one evicts the oldest.
    pub handshakes: usize,
    /// Calls that the service executes at once. Further calls wait.
    pub calls: usize,
    /// Calls of one connection whose replies are not sent yet. Further calls wait.
    pub calls_per_connection: usize,
    /// The largest request.
    pub request: usize,
    /// The largest reply.
    pub reply: usize,
    /// The time for the handshake, and for the transfer of one frame.
    pub transfer: Duration,
    /// The time without a frame after which a connection ends. A waiting client sends a ping every minute.
    pub idle: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 16_384,
            connections_per_host: 2048,
            // More than one address can open.
            handshakes: 4096,
            calls: 2048,
            calls_per_connection: 64,
            request: 8 << 20,
            reply: 64 << 20,
            transfer: Duration::from_secs(60),
            idle: Duration::from_secs(300),
        }
    }
}

/// The memory that all connections share for one kind of frame.
#[derive(Clone)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    max_frame: usize,
}

/// A buffer that returns its share of a [`Budget`] when it is dropped.
pub(crate) struct Buffer {
    pub(crate) bytes: Vec<u8>,
    _share: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Budget {
    /// A budget for `frames` frames of the largest size.
    pub(crate) fn new(frames: usize, max_frame: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(frames * max_frame)),
            max_frame,
        }
    }

    pub(crate) fn max_frame(&self) -> usize {
        self.max_frame
    }

    /// Waits for a zeroed buffer.
    pub(crate) async fn allocate(&self, length: u32) -> Result<Buffer, RpcError> {
        let size = length as usize;
        if size > self.max_frame {
            return Err(RpcError::malformed(format!(
                "the frame has {size} bytes: the limit is {}",
                self.max_frame
            )));
        }
        let share = if size > SMALL_FRAME {
            self.free.clone().acquire_many_owned(length).await.ok()
        } else {
            None
        };
        Ok(Buffer {
            bytes: vec![0; size],
            _share: share,
        })
    }

    /// Counts a frame that exists already. Returns `None` if the budget is used up.
    pub(crate) fn adopt(&self, bytes: Vec<u8>) -> Option<Bytes> {
        if bytes.len() <= SMALL_FRAME {
            return Some(bytes.into());
        }
        let length = u32::try_from(bytes.len()).ok()?;
        let share = self.free.clone().try_acquire_many_owned(length).ok()?;
        Some(Bytes::from_owner(Buffer {
            bytes,
            _share: Some(share),
        }))
    }
}

/// Counts the open connections.
#[derive(Default)]
pub(crate) struct Connections(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    total: usize,
    by_host: HashMap<IpAddr, usize>,
    /// The connections that have not authenticated, by their numbers.
    handshakes: BTreeMap<u64, CancellationToken>,
    last_number: u64,
}

/// Counts as a connection until it is dropped.
pub(crate) struct Admitted<'a> {
    connections: &'a Connections,
    host: IpAddr,
    number: u64,
    evicted: CancellationToken,
}

impl Admitted<'_> {
    /// Runs the handshake. Returns `None` if newer connections evict this one first.
    pub(crate) async fn unless_evicted<T>(&self, handshake: impl Future<Output = T>) -> Option<T> {
        let outcome = self.evicted.run_until_cancelled(handshake).await;
        self.connections.0.lock().handshakes.remove(&self.number);
        outcome
    }
}

impl Connections {
    pub(crate) fn admit(&self, host: IpAddr, limits: &Limits) -> Result<Admitted<'_>, RpcError> {
        let mut counts = self.0.lock();
        let (total, own) = (
            counts.total,
            counts.by_host.get(&host).copied().unwrap_or(0),
        );
        if total >= limits.connections || own >= limits.connections_per_host {
            return Err(RpcError::retriable(format!(
                "too many connections ({total}, of which {own} from {host}): close unused filesystems"
            )));
        }
        if counts.handshakes.len() >= limits.handshakes
            && let Some((_, oldest)) = counts.handshakes.pop_first()
        {
            oldest.cancel();
        }
        counts.last_number += 1;
        let (number, evicted) = (counts.last_number, CancellationToken::new());
        counts.handshakes.insert(number, evicted.clone());
        counts.total += 1;
        counts.by_host.insert(host, own + 1);
        metrics::gauge!(metric::OM_HADOOP_CONNECTIONS).increment(1.0);
        Ok(Admitted {
            connections: self,
            host,
            number,
            evicted,
        })
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut counts = self.connections.0.lock();
        counts.total -= 1;
        counts.handshakes.remove(&self.number);
        if let Some(own) = counts.by_host.remove(&self.host).filter(|own| *own > 1) {
            counts.by_host.insert(self.host, own - 1);
        }
        metrics::gauge!(metric::OM_HADOOP_CONNECTIONS).decrement(1.0);
    }
}
