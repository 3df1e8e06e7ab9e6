//! The bounds on the connections, memory and time that clients can take.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::error::RpcError;

/// A frame up to this size needs no [`Budget`], so large frames never delay ordinary calls.
pub(crate) const SMALL_FRAME: usize = 16 << 10;
/// The largest frame before authentication, in bytes. A Kerberos ticket with many groups has up to 64 KiB.
const MAX_HANDSHAKE_FRAME: usize = 128 << 10;
/// It takes this many addresses to use up a [`Budget`].
const HOSTS_PER_BUDGET: usize = 4;

/// The limits of a server. Sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Open connections.
    pub connections: usize,
    /// Open connections from one address.
    pub connections_per_host: usize,
    /// Open connections that have not authenticated. A further one evicts the oldest.
    pub handshakes: usize,
    /// Calls that the service executes at once, divided among users. Further calls wait.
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

/// Separate budgets, because a connection holds memory of one kind while it waits for the next.
#[derive(Clone)]
pub(crate) struct Budgets {
    pub(crate) handshakes: Budget,
    pub(crate) packets: Budget,
    pub(crate) requests: Budget,
    pub(crate) replies: Budget,
}

impl Budgets {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            handshakes: Budget::new(64, MAX_HANDSHAKE_FRAME),
            packets: Budget::new(2, limits.request + SMALL_FRAME),
            requests: Budget::new(4, limits.request),
            replies: Budget::new(1, limits.reply + SMALL_FRAME),
        }
    }

    fn for_another_host(&self) -> Self {
        Self {
            handshakes: self.handshakes.for_another_host(),
            packets: self.packets.for_another_host(),
            requests: self.requests.for_another_host(),
            replies: self.replies.for_another_host(),
        }
    }
}

/// The memory for one kind of frame: that of all connections, and the part that one address may take.
#[derive(Clone)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    free_for_host: Arc<Semaphore>,
    bytes_per_host: usize,
    max_frame: usize,
}

/// A buffer that returns its share of a [`Budget`] when it is dropped.
pub(crate) struct Buffer {
    pub(crate) bytes: Vec<u8>,
    _share: Option<(OwnedSemaphorePermit, OwnedSemaphorePermit)>,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Budget {
    /// Each address may hold `frames` frames of the largest size.
    fn new(frames: usize, max_frame: usize) -> Self {
        let bytes_per_host = frames * max_frame;
        Self {
            free: Arc::new(Semaphore::new(HOSTS_PER_BUDGET * bytes_per_host)),
            free_for_host: Arc::new(Semaphore::new(bytes_per_host)),
            bytes_per_host,
            max_frame,
        }
    }

    fn for_another_host(&self) -> Self {
        Self {
            free_for_host: Arc::new(Semaphore::new(self.bytes_per_host)),
            ..self.clone()
        }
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
            // In this order, an address that has used up its part does not queue before others.
            let own = self.free_for_host.clone().acquire_many_owned(length).await;
            let shared = self.free.clone().acquire_many_owned(length).await;
            own.ok().zip(shared.ok())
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
        let own = self
            .free_for_host
            .clone()
            .try_acquire_many_owned(length)
            .ok()?;
        let shared = self.free.clone().try_acquire_many_owned(length).ok()?;
        Some(Bytes::from_owner(Buffer {
            bytes,
            _share: Some((own, shared)),
        }))
    }
}

/// Counts the open connections.
#[derive(Default)]
pub(crate) struct Connections(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    total: usize,
    by_host: HashMap<IpAddr, Host>,
    /// The connections that have not authenticated, by their numbers.
    handshakes: BTreeMap<u64, CancellationToken>,
    last_number: u64,
}

struct Host {
    connections: usize,
    budgets: Arc<Budgets>,
}

/// Counts as a connection until it is dropped.
pub(crate) struct Admitted<'a> {
    connections: &'a Connections,
    host: IpAddr,
    number: u64,
    evicted: CancellationToken,
    pub(crate) budgets: Arc<Budgets>,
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
    pub(crate) fn admit(
        &self,
        host: IpAddr,
        limits: &Limits,
        budgets: &Budgets,
    ) -> Result<Admitted<'_>, RpcError> {
        let mut counts = self.0.lock();
        let (total, own) = (
            counts.total,
            counts.by_host.get(&host).map_or(0, |it| it.connections),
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
        let entry = counts.by_host.entry(host).or_insert_with(|| Host {
            connections: 0,
            budgets: Arc::new(budgets.for_another_host()),
        });
        entry.connections += 1;
        metrics::gauge!(metric::OM_HADOOP_CONNECTIONS).increment(1.0);
        Ok(Admitted {
            connections: self,
            host,
            budgets: entry.budgets.clone(),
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
        if let Some(mut own) = counts
            .by_host
            .remove(&self.host)
            .filter(|own| own.connections > 1)
        {
            own.connections -= 1;
            counts.by_host.insert(self.host, own);
        }
        metrics::gauge!(metric::OM_HADOOP_CONNECTIONS).decrement(1.0);
    }
}
