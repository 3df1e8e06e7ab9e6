//! Divides the connections, calls and memory of a listener among its clients, before a request is decoded (ADR 87).
//!
//! A call counts from its headers until its reply has left the connection's buffers. Nothing waits for a pool: the unread
//! data of a waiting call would fill the window of its connection, and stop the heartbeats on it.
//!
//! For example, Bob announces large requests and never sends them. Bob's further large calls get [`busy`]. Ann's find the
//! part that Bob must leave, and small calls need no memory from the pool. Then the listener closes the connection.

mod layer;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ozone_common::admission::{Admission, Busy, Limits, Permit};
use ozone_common::metric;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::metadata::MetadataValue;

pub(crate) use self::layer::AdmissionLayer;

const CONNECTIONS: usize = 65_536;
/// Idle connections never return their permits, so a client gets far less than the usual part of the pool.
const CONNECTIONS_OF_CLIENT: usize = 4096;
const CALLS: usize = 32_768;
/// The bytes that a call may take without a permit for memory.
const SMALL_CALL: usize = 16 << 10;
/// The bytes of all larger calls. A sole client's part holds the largest request with its decoded form.
const MEMORY: usize = 512 << 20;
/// Deadline for sending a request or taking a reply. The connection closes after one to two times this.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
/// Metadata key in the status of a call that no service has seen.
const BUSY_KEY: &str = "ozone-busy";

/// Whether the server has refused a call for lack of room. The call had no effect.
pub fn is_busy(status: &Status) -> bool {
    status.metadata().contains_key(BUSY_KEY)
}

/// Clients that do not know the key retry because of the code.
fn busy() -> Status {
    let mut status = Status::unavailable(Busy.to_string());
    let metadata = status.metadata_mut();
    metadata.insert(BUSY_KEY, MetadataValue::from_static("1"));
    status
}

#[derive(Debug)]
struct Pool {
    name: &'static str,
    admission: Admission,
}

impl Pool {
    fn new(name: &'static str, capacity: usize) -> Self {
        let limits = Limits {
            capacity,
            queue: 0,
            wait: Duration::ZERO,
        };
        let admission = Admission::new(name, limits);
        Self { name, admission }
    }

    /// Counts a refusal.
    fn refuse(&self) -> Busy {
        metrics::counter!(metric::ADMISSION_REFUSALS, "pool" => self.name).increment(1);
        Busy
    }
}

/// The pools of one listener.
#[derive(Debug)]
pub(crate) struct Pools {
    connections: Pool,
    calls: Pool,
    memory: Pool,
}

impl Pools {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            connections: Pool::new("rpc_connections", CONNECTIONS),
            calls: Pool::new("rpc_calls", CALLS),
            memory: Pool::new("rpc_memory", MEMORY),
        })
    }

    /// Admits a connection that ends when `abort` is cancelled. Anonymous connections have no `client`. Their probation
    /// bounds their number, and their calls share one account.
    pub(crate) fn connect(
        self: &Arc<Self>,
        client: Option<String>,
        abort: CancellationToken,
    ) -> io::Result<Arc<Connection>> {
        let place = client.as_deref().map(|it| self.place_for(it)).transpose()?;
        let connection = Arc::new(Connection {
            pools: self.clone(),
            client: client.unwrap_or_default(),
            period: Mutex::default(),
            abort: abort.clone(),
            _place: place,
        });
        let watch = close_when_stalled(Arc::downgrade(&connection));
        tokio::spawn(abort.run_until_cancelled_owned(watch));
        Ok(connection)
    }

    fn place_for(&self, client: &str) -> io::Result<Permit> {
        let pool = &self.connections.admission;
        let place = pool.try_acquire(client, 1);
        let place = place.filter(|_| pool.held_by(client) <= CONNECTIONS_OF_CLIENT);
        place.ok_or_else(|| {
            self.connections.refuse();
            io::Error::other(format!("{client} has too many connections: close some"))
        })
    }
}

/// Held while the server waits for a client to send a request or to take a reply.
type Transfer = Arc<()>;

/// An admitted connection.
#[derive(Debug)]
pub struct Connection {
    pools: Arc<Pools>,
    client: String,
    /// Shared by the transfers that began in the current period, so that a call needs no timer.
    period: Mutex<Transfer>,
    abort: CancellationToken,
    _place: Option<Permit>,
}

impl Connection {
    fn begin_transfer(&self) -> Transfer {
        self.period.lock().clone()
    }

    /// Ends the connection if a transfer of the `previous` period still lasts. The current period then takes its place.
    fn end_period(&self, previous: &mut Transfer) {
        if Arc::strong_count(previous) > 1 {
            let client = self.client.as_str();
            tracing::warn!(client, "closed a connection with a stalled call");
            self.abort.cancel();
        }
        *previous = std::mem::take(&mut *self.period.lock());
    }

    fn begin_call(self: &Arc<Self>) -> Result<Arc<Charge>, Busy> {
        let calls = &self.pools.calls;
        let place = calls.admission.try_acquire(&self.client, 1);
        Ok(Arc::new(Charge {
            _place: place.ok_or_else(|| calls.refuse())?,
            connection: self.clone(),
            memory: Mutex::default(),
            is_heartbeat: AtomicBool::new(false),
        }))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.abort.cancel();
    }
}

async fn close_when_stalled(connection: Weak<Connection>) {
    let mut previous = Transfer::default();
    loop {
        tokio::time::sleep(TRANSFER_TIMEOUT).await;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        connection.end_period(&mut previous);
    }
}

/// The permits of one call. A service finds an `Arc<Charge>` among the extensions of the request.
#[derive(Debug)]
pub struct Charge {
    connection: Arc<Connection>,
    memory: Mutex<Option<Permit>>,
    /// A client's heartbeats have their own account for memory, because they carry its open files and its recalls.
    is_heartbeat: AtomicBool,
    _place: Permit,
}

impl Charge {
    /// Whether the call holds memory from the pool. Work that outlives such a call must keep the charge.
    pub fn is_large(&self) -> bool {
        self.memory.lock().is_some()
    }

    /// Sets the bytes that the call holds.
    fn resize(&self, bytes: usize) -> Result<(), Busy> {
        let mut memory = self.memory.lock();
        if bytes <= SMALL_CALL {
            *memory = None;
            return Ok(());
        }
        let (pool, client) = (&self.connection.pools.memory, &self.connection.client);
        let permit =
            memory.get_or_insert_with(|| match self.is_heartbeat.load(Ordering::Relaxed) {
                true => pool.admission.empty(&format!("{client}\0")),
                false => pool.admission.empty(client),
            });
        match permit.resize(bytes) {
            true => Ok(()),
            false => Err(pool.refuse()),
        }
    }
}
