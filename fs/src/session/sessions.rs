//! The mount's session with the OM. After an expiry the mount resumes it under a new id and announces its open files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_client::{Client, ClientError, Namespace, Session};
use parking_lot::RwLock;

use crate::cache::leases::Leases;
use crate::errno::Result;
use crate::session::lock_table::Locks;
use crate::write_back_queue::WriteBackQueue;

/// Timeout of a check whether the session still exists.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The current session, and the clients that follow it.
pub(crate) struct Sessions {
    client: Client,
    namespace: Namespace,
    leases: Arc<Leases>,
    locks: Arc<Locks>,
    queue: Arc<WriteBackQueue>,
    description: String,
    current: RwLock<Arc<Session>>,
    /// The id of the current session, shared with the namespace clients.
    number: Arc<AtomicU64>,
    renewing: tokio::sync::Mutex<()>,
}

impl Sessions {
    /// Opens the first session. An expiry voids `leases`, `locks` and the delegations of `queue`.
    pub(crate) async fn open(
        client: &Client,
        description: String,
        leases: &Arc<Leases>,
        locks: &Arc<Locks>,
        queue: &Arc<WriteBackQueue>,
    ) -> Result<Self, ClientError> {
        let session = Session::open(client, &description).await?;
        let number = Arc::new(AtomicU64::new(session.id()));
        Ok(Self {
            client: client.clone(),
            namespace: client.namespace().for_session(number.clone()),
            leases: leases.clone(),
            locks: locks.clone(),
            queue: queue.clone(),
            description,
            number,
            current: RwLock::new(session),
            renewing: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the client for the mount's own requests. Their replies grant leases to the current session.
    pub(crate) fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    pub(crate) fn number(&self) -> Arc<AtomicU64> {
        self.number.clone()
    }

    pub(crate) async fn close(&self) {
        self.current().close().await;
    }

    /// Returns the session, after replacing it if it has expired.
    pub(crate) async fn ensure_open(&self) -> Result<Arc<Session>> {
        let session = self.current();
        if session.lost() && session.check().is_ok() {
            self.probe().await;
        }
        if session.check().is_ok() {
            return Ok(session);
        }
        let _renewing = self.renewing.lock().await;
        let session = self.current();
        if session.check().is_ok() {
            return Ok(session);
        }
        tracing::warn!(
            session = session.id(),
            "the session with the OM was lost: opening a new one"
        );
        self.locks.lose();
        let session = session.resume(&self.description).await?;
        self.leases.invalidate_all();
        self.queue.session_expired();
        self.number.store(session.id(), Ordering::Release);
        *self.current.write() = session.clone();
        Ok(session)
    }

    /// Renews the session now, and announces the open files if the OM requests them.
    pub(crate) async fn probe(&self) {
        // After a timeout, the next request detects an expiry.
        let _ = tokio::time::timeout(PROBE_TIMEOUT, self.current().probe()).await;
    }

    /// Returns the session even if it has expired, for requests about state that ends with it.
    pub(crate) fn current(&self) -> Arc<Session> {
        self.current.read().clone()
    }
}
