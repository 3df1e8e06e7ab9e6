//! The mount's session with the OM. After an eviction the mount resumes it under a new id and announces its open files.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ozone_client::data::Data;
use ozone_client::{Client, ClientError, Namespace, Session};
use ozone_macros::boxed_async;
use parking_lot::RwLock;
use prost::Message;

use crate::cache::inode::Inode;
use crate::counts;
use crate::errno::Result;
use crate::ledger::{Kind, Ledger};
use crate::session::bucket_lock;
use crate::session::eviction::Eviction;

/// Timeout of a check whether the session still exists.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pacing of the empty commands that end the doubt about an earlier one.
pub(crate) const BARRIER_INTERVAL: Duration = Duration::from_secs(1);

/// The id of the ledger's record of [`Sessions::bucket_holder`]. That of the current session is 0.
const BUCKET_HOLDER: u64 = 1;

/// The record of the current session.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SessionRecord {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    lease_ms: u64,
    /// The records of queued changes with lower ids belong to earlier sessions.
    #[prost(uint64, tag = "3")]
    pub(crate) first_part: u64,
}

fn record(ledger: &Ledger, session: &Session) {
    ledger.put(Kind::Session, 0, || SessionRecord {
        id: session.id(),
        lease_ms: u64::try_from(session.lease().as_millis()).unwrap_or(u64::MAX),
        first_part: ledger.next_id(),
    });
}

/// Whether the session in the ledger still exists at the OM.
pub(crate) async fn is_alive(client: &Client, ledger: &Ledger) -> Result<bool, ClientError> {
    // With the real lease, this copy could renew the session meanwhile, and announce that no file is open.
    const LEASE: Duration = Duration::from_secs(365 * 86_400);
    let Some(last) = ledger.get::<SessionRecord>(Kind::Session, 0) else {
        return Ok(false);
    };
    let session = Session::adopt(client, last.id, LEASE);
    match session.holdings().await {
        Err(ClientError::SessionExpired) => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

/// The current session, and the clients that follow it.
pub(crate) struct Sessions {
    client: Client,
    namespace: Namespace,
    eviction: Eviction,
    description: String,
    current: RwLock<Arc<Session>>,
    /// The id of the current session, shared with the namespace clients.
    number: Arc<AtomicU64>,
    renewing: tokio::sync::Mutex<()>,
    /// For an exclusive mount, the session that has taken the lock on the bucket.
    bucket_holder: OnceLock<u64>,
    ledger: Ledger,
}

#[boxed_async]
impl Sessions {
    /// Continues the session in the ledger, or else opens the first.
    pub(crate) async fn open(
        client: &Client,
        description: String,
        eviction: Eviction,
        ledger: Ledger,
    ) -> Result<Self, ClientError> {
        let session = if let Some(last) = ledger.get::<SessionRecord>(Kind::Session, 0) {
            Session::adopt(client, last.id, Duration::from_millis(last.lease_ms))
        } else {
            let session = Session::open(client, &description).await?;
            record(&ledger, &session);
            session
        };
        session.report(counts::report);
        let number = eviction.leases.begin_session(session.id());
        Ok(Self {
            client: client.clone(),
            namespace: client.namespace().for_session(number.clone()),
            eviction,
            description,
            number,
            current: RwLock::new(session),
            renewing: tokio::sync::Mutex::default(),
            bucket_holder: OnceLock::new(),
            ledger,
        })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the client for the mount's own requests. Their replies grant leases to the current session.
    pub(crate) fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Returns the access to blocks whose load counts for this mount and `user`.
    pub(crate) fn data_for(&self, user: Option<Arc<str>>) -> Data {
        let session = self.number.load(Ordering::Relaxed);
        self.client.data().of_mount(session, user)
    }

    /// Returns the access to the blocks of `file`.
    pub(crate) fn data_of(&self, file: &Inode) -> Data {
        let user = file.data_if_any().and_then(|it| it.user.lock().clone());
        // Without the session, the OM would take a reader for another client.
        self.data_for(user).with(self.namespace.clone())
    }

    pub(crate) fn number(&self) -> Arc<AtomicU64> {
        self.number.clone()
    }

    pub(crate) async fn close(&self) {
        self.current().close().await;
    }

    /// Makes a new mount exclusive. Returns false if another one has the [lock on the bucket](bucket_lock).
    pub(crate) async fn lock_bucket(&self, bucket: u64) -> Result<bool> {
        let session = self.current().id();
        if !bucket_lock::take(&self.namespace, session, bucket).await? {
            return Ok(false);
        }
        self.ledger.put(Kind::Session, BUCKET_HOLDER, || session);
        Ok(self.bucket_holder.set(session).is_ok())
    }

    /// Continues the exclusive mount of the last server.
    pub(crate) fn inherit_bucket_lock(&self) {
        let holder = self.ledger.get(Kind::Session, BUCKET_HOLDER);
        self.bucket_holder.get_or_init(|| holder.unwrap_or(0));
    }

    /// Whether the mount is exclusive, and does not know that it still has its lock.
    pub(crate) fn may_have_lost_bucket(&self) -> bool {
        // A live lease proves that the session has not expired.
        self.bucket_holder.get().is_some()
            && (!self.eviction.leases.alive() || self.has_lost_bucket())
    }

    /// Whether the mount is exclusive, and must make no further change.
    pub(crate) fn has_lost_bucket(&self) -> bool {
        let session = self.number.load(Ordering::Acquire);
        self.bucket_holder.get().is_some_and(|it| *it != session)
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
            "the OM has ended the session: locks and the unsent writes of open files are lost, and a new session begins"
        );
        if self.bucket_holder.get().is_some() {
            tracing::error!(
                "the exclusive mount has lost the lock on its bucket: all changes fail until it is mounted again"
            );
        }
        self.eviction.drop_unsent();
        let session = Box::pin(session.resume(&self.description)).await?;
        // Late replies may have brought object ids meanwhile.
        self.eviction.drop_unsent();
        record(&self.ledger, &session);
        self.number.store(session.id(), Ordering::Release);
        *self.current.write() = session.clone();
        Ok(session)
    }

    /// Returns when no abandoned commit of the file can be applied any more. Must precede the end of its delegation, or
    /// the commit could undo another mount's write. Each command raises the low-water mark.
    pub(crate) async fn exclude_late_commits(&self, file: &Inode) {
        let Some(flag) = file.data_if_any().map(|data| &data.may_commit_late) else {
            return;
        };
        while flag.load(Ordering::Acquire) {
            match self.namespace.batch(Vec::new()).await {
                Ok(_) => flag.store(false, Ordering::Release),
                Err(_) => tokio::time::sleep(BARRIER_INTERVAL).await,
            }
        }
    }

    /// Renews the session now, and announces the open files if the OM requests them.
    pub(crate) async fn probe(&self) {
        // After a timeout, the next request detects an expiry.
        let _ = tokio::time::timeout(PROBE_TIMEOUT, Box::pin(self.current().probe())).await;
    }

    /// Returns the session even if it has expired, for requests about state that ends with it.
    pub(crate) fn current(&self) -> Arc<Session> {
        self.current.read().clone()
    }
}
