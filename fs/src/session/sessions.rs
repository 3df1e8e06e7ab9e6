//! The mount's session with the OM. After an expiry the mount resumes it under a new id and announces its open files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_client::{Client, ClientError, Session};
use parking_lot::RwLock;

use crate::errno::Result;
use crate::vfs::Vfs;

/// Timeout of a check whether the session still exists.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Sessions {
    description: String,
    current: RwLock<Arc<Session>>,
    /// The id of the current session, shared with the namespace clients.
    number: Arc<AtomicU64>,
    renewing: tokio::sync::Mutex<()>,
}

impl Sessions {
    pub(crate) async fn open(client: &Client, description: String) -> Result<Self, ClientError> {
        let session = Session::open(client, &description).await?;
        Ok(Self {
            description,
            number: Arc::new(AtomicU64::new(session.id())),
            current: RwLock::new(session),
            renewing: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn number(&self) -> Arc<AtomicU64> {
        self.number.clone()
    }

    fn current(&self) -> Arc<Session> {
        self.current.read().clone()
    }

    pub(crate) async fn close(&self) {
        self.current().close().await;
    }
}

impl Vfs {
    /// Returns the session, after replacing it if it has expired.
    pub(crate) async fn session(&self) -> Result<Arc<Session>> {
        let session = self.sessions.current();
        if session.lost() && session.check().is_ok() {
            self.probe_session().await;
        }
        if session.check().is_ok() {
            return Ok(session);
        }
        let _renewing = self.sessions.renewing.lock().await;
        let session = self.sessions.current();
        if session.check().is_ok() {
            return Ok(session);
        }
        tracing::warn!(
            session = session.id(),
            "the session with the OM was lost: opening a new one"
        );
        self.locks.lose();
        let session = session.resume(&self.sessions.description).await?;
        self.leases.invalidate_all();
        self.write_back.session_expired();
        self.sessions.number.store(session.id(), Ordering::Release);
        *self.sessions.current.write() = session.clone();
        Ok(session)
    }

    /// Renews the session now, and announces the open files if the OM requests them.
    pub(crate) async fn probe_session(&self) {
        // After a timeout, the next request detects an expiry.
        let _ = tokio::time::timeout(PROBE_TIMEOUT, self.sessions.current().probe()).await;
    }

    /// Returns the session even if it has expired, for requests about state that ends with it.
    pub(crate) fn current_session(&self) -> Arc<Session> {
        self.sessions.current()
    }
}
