//! Divides the connections, calls and memory of a listener among its clients, before a request is decoded (docs/design/metadata.md).
//!
//! A call counts from its headers until its reply has left the connection's buffers. Nothing waits for a pool: the unread
//! data of a waiting call would fill the window of its connection, and stop the heartbeats on it.
//!
//! For example, Bob announces large requests and never sends them. Bob's further large calls get [`busy`]. Ann's find the
//! part that Bob must leave, and small calls need no memory from the pool. Then the listener closes the connection.

mod layer;
mod stream;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ozone_admission::{Admission, Busy, Limits, Permit};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::metadata::MetadataValue;

pub(crate) use self::layer::AdmissionLayer;
pub use self::stream::{AdmittedStream, StreamMemory};

const CONNECTIONS: usize = 65_536;
/// Idle connections never return their permits, so a client gets far less than the usual part of the pool.
const CONNECTIONS_OF_CLIENT: usize = 4096;
const CALLS: usize = 32_768;
/// The bytes that a call may take without a permit for memory.
const SMALL_CALL: usize = 16 << 10;
/// The bytes of all larger calls. A sole client's part holds the largest request with its decoded form.
const MEMORY: usize = 512 << 20;
/// Deadline for progress: a connection closes if a transfer lasts a whole period in which it moves too few bytes.
const PERIOD: Duration = Duration::from_secs(60);
/// Those bytes. The slowest supported link, with 32 KiB/s, moves nearly twice as many.
const MIN_PROGRESS: usize = 1 << 20;
/// Enough for the largest message on that link. Other traffic cannot keep a stalled transfer beyond these periods.
const MAX_PERIODS: usize = 40;
/// Metadata key in the status of a refused call that had no effect.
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

pub(crate) fn pool(name: &'static str, capacity: usize) -> Admission {
    let limits = Limits {
        capacity,
        queue: 0,
        wait: Duration::ZERO,
    };
    Admission::new(name, limits)
}

/// The pools of one listener.
#[derive(Debug)]
pub(crate) struct Pools {
    connections: Admission,
    calls: Admission,
    memory: Admission,
}

impl Pools {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            connections: pool("rpc_connections", CONNECTIONS),
            calls: pool("rpc_calls", CALLS),
            memory: pool("rpc_memory", MEMORY),
        })
    }

    /// Admits a connection that ends when `abort` is cancelled. Anonymous connections have no `client`. Their probation
    /// bounds their number, and their calls share one account, until [`Connection::identify`].
    pub(crate) fn connect(
        self: &Arc<Self>,
        client: Option<String>,
        abort: CancellationToken,
    ) -> io::Result<Arc<Connection>> {
        let connection = Arc::new(Connection {
            pools: self.clone(),
            client: OnceLock::new(),
            period: Mutex::default(),
            progress: AtomicUsize::new(0),
            abort: abort.clone(),
        });
        if let Some(client) = client {
            connection.identify(&client)?;
        }
        let watch = close_when_stalled(Arc::downgrade(&connection));
        tokio::spawn(abort.run_until_cancelled_owned(watch));
        Ok(connection)
    }

    fn place_for(&self, client: &str) -> io::Result<Permit> {
        let pool = &self.connections;
        let place = pool.try_acquire(client, 1);
        let place = place.filter(|_| pool.held_by(client) <= CONNECTIONS_OF_CLIENT);
        place.ok_or_else(|| {
            pool.refuse();
            io::Error::other(format!("{client} has too many connections: close some"))
        })
    }
}

/// Held while the server waits for a client to send a request or to take a reply.
pub(crate) type Transfer = Arc<()>;

/// The transfers that began before the current period.
#[derive(Default)]
struct Watched {
    transfers: Transfer,
    /// The whole periods that they have lasted.
    periods: usize,
}

/// An admitted connection.
#[derive(Debug)]
pub struct Connection {
    pools: Arc<Pools>,
    /// The name of the account, and its permit for this connection.
    client: OnceLock<(String, Permit)>,
    /// Shared by the transfers that are not [`Watched`] yet, so that a call needs no timer.
    period: Mutex<Transfer>,
    /// The bytes sent and received in the current period. All count, because a transfer may wait behind any of them.
    progress: AtomicUsize,
    abort: CancellationToken,
}

impl Connection {
    /// Counts an anonymous connection for `client` from now on. Fails if that client has too many connections.
    pub fn identify(&self, client: &dyn std::fmt::Display) -> io::Result<()> {
        if self.client.get().is_none() {
            let client = client.to_string();
            let place = self.pools.place_for(&client)?;
            self.client.get_or_init(|| (client, place));
        }
        Ok(())
    }

    /// Returns the name of the client's account, which is empty while the connection is anonymous.
    pub fn client(&self) -> &str {
        self.client.get().map_or("", |(name, _)| name)
    }

    /// Ends all calls, which returns their permits, and logs the reason.
    pub fn close(&self, reason: &str) {
        if !self.abort.is_cancelled() {
            tracing::warn!(client = self.client(), reason, "closed a connection");
            self.abort.cancel();
        }
    }

    pub(crate) fn begin_transfer(&self) -> Transfer {
        self.period.lock().clone()
    }

    pub(crate) fn record_progress(&self, bytes: usize) {
        self.progress.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Ends the connection if the `watched` transfers have stalled. If they have ended, the later ones take their place.
    fn end_period(&self, watched: &mut Watched) {
        let progress = self.progress.swap(0, Ordering::Relaxed);
        watched.periods += 1;
        if Arc::strong_count(&watched.transfers) == 1 {
            watched.transfers = std::mem::take(&mut *self.period.lock());
            watched.periods = 0;
        } else if progress < MIN_PROGRESS || watched.periods >= MAX_PERIODS {
            self.close("a call has stalled");
        }
    }

    fn begin_call(self: &Arc<Self>) -> Result<Arc<Charge>, Busy> {
        let calls = &self.pools.calls;
        let place = calls.try_acquire(self.client(), 1);
        Ok(Arc::new(Charge {
            _place: place.ok_or_else(|| calls.refuse())?,
            connection: self.clone(),
            memory: Mutex::default(),
            is_heartbeat: AtomicBool::new(false),
            reader: OnceLock::new(),
        }))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.abort.cancel();
    }
}

async fn close_when_stalled(connection: Weak<Connection>) {
    let mut watched = Watched::default();
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        connection.end_period(&mut watched);
    }
}

/// The permits of one call. A service finds an `Arc<Charge>` among the extensions of the request.
#[derive(Debug)]
pub struct Charge {
    connection: Arc<Connection>,
    memory: Mutex<Option<Permit>>,
    /// A client's heartbeats have their own account for memory, because they carry its open files and its recalls.
    is_heartbeat: AtomicBool,
    /// The pool and the user for the reply, if they are not those of the connection.
    reader: OnceLock<(Admission, String)>,
    _place: Permit,
}

impl Charge {
    /// Whether the call holds memory from the pool. Work that outlives such a call must keep the charge.
    pub fn is_large(&self) -> bool {
        self.memory.lock().is_some()
    }

    /// Counts a large reply for `user` in `pool`, instead of the listener's pool. The call must have had no effect,
    /// because it is refused as [busy](is_busy) if the reply does not fit.
    pub fn set_reader(&self, pool: &Admission, user: String) {
        self.reader.get_or_init(|| (pool.clone(), user));
    }

    /// Replaces the memory of the request by that of the reply.
    fn hold_reply(&self, bytes: usize) -> Result<(), Status> {
        let Some((pool, user)) = self.reader.get().filter(|_| bytes > SMALL_CALL) else {
            // The call may have had an effect, so the client must treat a refusal like a lost reply.
            let held = self.resize(bytes);
            return held.map_err(|refusal| Status::unavailable(refusal.to_string()));
        };
        let held = pool.try_acquire(user, bytes).ok_or_else(|| pool.refuse());
        *self.memory.lock() = Some(held.map_err(|_| busy())?);
        Ok(())
    }

    /// Sets the bytes that the call holds.
    fn resize(&self, bytes: usize) -> Result<(), Busy> {
        let mut memory = self.memory.lock();
        if bytes <= SMALL_CALL {
            *memory = None;
            return Ok(());
        }
        let (pool, client) = (&self.connection.pools.memory, self.connection.client());
        let permit =
            memory.get_or_insert_with(|| match self.is_heartbeat.load(Ordering::Relaxed) {
                true => pool.empty(&format!("{client}\0")),
                false => pool.empty(client),
            });
        match permit.resize(bytes) {
            true => Ok(()),
            false => Err(pool.refuse()),
        }
    }
}
