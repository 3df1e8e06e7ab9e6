//! Charges the messages of a stream to its client: a request while it arrives, and a response until it is sent.
//!
//! Nothing waits here, because the unread data of a waiting stream would fill its window. The service counts each request
//! from its decoding on.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_admission::{Admission, Permit};
use tonic::Status;

use super::{Charge, Connection, SMALL_CALL, busy, pool};

/// The bytes that a response takes beside its encoding: its place in a queue, and the task that puts it there.
const RESPONSE_OVERHEAD: usize = 1 << 10;

/// The memory for the messages of all streams of a service. Cheap to clone.
#[derive(Debug, Clone)]
pub struct StreamMemory {
    requests: Admission,
    /// The requests of anonymous connections, by address. In `requests`, a few addresses would leave nothing to known clients.
    anonymous_requests: Admission,
    responses: Admission,
}

impl StreamMemory {
    /// Takes the sizes of the pools in bytes. Anonymous connections get a further quarter of `requests`.
    pub fn new(requests: usize, responses: usize) -> Self {
        Self {
            requests: pool("stream_requests", requests),
            anonymous_requests: pool("anonymous_requests", requests / 4),
            responses: pool("stream_responses", responses),
        }
    }

    /// Counts a stream among the calls of the listener. Fails as busy if the client has too many.
    pub fn admit(
        &self,
        connection: &Arc<Connection>,
        peer: SocketAddr,
    ) -> Result<Arc<AdmittedStream>, Status> {
        Ok(Arc::new(AdmittedStream {
            call: connection.begin_call().map_err(|_| busy())?,
            peer,
            memory: self.clone(),
            is_refused: AtomicBool::new(false),
        }))
    }
}

/// A stream that counts as a call until its last reference is dropped.
#[derive(Debug)]
pub struct AdmittedStream {
    call: Arc<Charge>,
    peer: SocketAddr,
    memory: StreamMemory,
    is_refused: AtomicBool,
}

impl AdmittedStream {
    /// Returns the other end of the connection.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub fn connection(&self) -> &Connection {
        &self.call.connection
    }

    /// Counts `bytes` for the one request that is arriving or being decoded. A small request needs no permit. After a
    /// failure the service must stop reading, and the stream ends with `UNAVAILABLE`.
    pub fn hold_request(&self, bytes: usize) -> Result<Option<Permit>, Status> {
        if bytes <= SMALL_CALL {
            return Ok(None);
        }
        let (pool, client) = match self.connection().client() {
            "" => (
                &self.memory.anonymous_requests,
                Cow::Owned(self.peer.ip().to_string()),
            ),
            client => (&self.memory.requests, Cow::Borrowed(client)),
        };
        let permit = pool.try_acquire(&client, bytes);
        permit.map(Some).ok_or_else(|| {
            pool.refuse();
            self.is_refused.store(true, Ordering::Relaxed);
            self.status()
        })
    }

    /// Counts `bytes` of a response. Fails if the client has too many unread ones.
    pub(crate) fn hold_response(&self, bytes: usize) -> Result<Permit, Status> {
        let pool = &self.memory.responses;
        let permit = pool.try_acquire(self.connection().client(), bytes + RESPONSE_OVERHEAD);
        permit.ok_or_else(|| {
            pool.refuse();
            Status::unavailable("the client has too many unread responses")
        })
    }

    /// Returns the status with which the stream ends. It is never [`busy`], because earlier requests had an effect.
    pub(crate) fn status(&self) -> Status {
        match self.is_refused.load(Ordering::Relaxed) {
            true => Status::unavailable("too many large requests are arriving: try again"),
            false => Status::ok(""),
        }
    }
}
