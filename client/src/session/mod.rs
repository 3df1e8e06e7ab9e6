//! Sessions and their keepalives. The OM keeps the open files and unfinished blocks of a mount or another long-lived
//! client for as long as its session lives.
//!
//! A client learns the id of a new file only from the reply. Suppose that mount A creates a file, and the reply is lost with
//! the leader. If A told the next leader its open files now, the new one would be missing. B could remove it for good, and A's
//! retry would still succeed from the retry cache. So an announcement waits for the creates that began before A heard from
//! that leader, and no other leader accepts it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ozone_common::in_flight::{InFlight, InFlightGuard};
use ozone_common::supervisor;
use ozone_proto::namespace::{
    BlockLocation, BlockSource, CloseSessionRequest, KeepAliveRequest, KeepAliveResponse,
    MountCounts, OpenSessionRequest, OpenSessionResponse, RenewLeasesRequest, RenewLeasesResponse,
    ReturnDelegationRequest, ReturnDelegationResponse, ReturnedLeases,
};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::data::{BlockPool, DataEnv, PoolKey};
use crate::namespace::Namespace;
use crate::om::OmClient;
use crate::{Client, ClientError, Result};

const KEEPALIVES_PER_LEASE: u32 = 3;

/// A session with the OM, renewed in the background until it is closed or dropped.
#[derive(Debug)]
pub struct Session {
    this: Weak<Self>,
    om: OmClient,
    id: u64,
    lease: Duration,
    expired: AtomicBool,
    /// Send time of the last acknowledged keepalive.
    renewed: Mutex<Instant>,
    /// Object ids of open files. Shared with the session that resumes this one.
    /// The value tells whether an announcement has listed the file.
    opens: Arc<Mutex<HashMap<u64, bool>>>,
    /// The requests that open a new file. Shared likewise.
    creates: InFlight,
    /// The tenure for which an announcement waits, and its task.
    delayed: Mutex<Option<(u64, AbortHandle)>>,
    /// The number of downloads of each open key. Locked during a release, which must not overtake the next open.
    readers: tokio::sync::Mutex<HashMap<u64, usize>>,
    keepalive_task: Mutex<Option<AbortHandle>>,
    pools: Mutex<Vec<Arc<BlockPool>>>,
    counts: OnceLock<fn() -> MountCounts>,
    /// The `declined_seq` of each renewal.
    declined: AtomicU64,
    /// Locked during the poll of a resting session, which replaces its keepalives.
    resting: tokio::sync::Mutex<()>,
    /// The `rest_ms` of the last renewal.
    rest_ms: AtomicU64,
}

impl Session {
    /// Opens a session. `description` identifies it to operators, for example `mount /mnt on host7`.
    pub async fn open(client: &Client, description: &str) -> Result<Arc<Self>> {
        let request = OpenSessionRequest {
            description: description.to_owned(),
            ..Default::default()
        };
        Self::start(client.namespace().om().clone(), request, None).await
    }

    /// Continues the session `id` of the process that `client` [succeeds](Client::succeed). Sends no request, so the session
    /// may have expired.
    pub fn adopt(client: &Client, id: u64, lease: Duration) -> Arc<Self> {
        let opened = OpenSessionResponse {
            session: id,
            lease_ms: u64::try_from(lease.as_millis()).unwrap_or(u64::MAX),
            authenticates: true,
        };
        Self::run(
            client.namespace().om().clone(),
            &opened,
            Instant::now(),
            None,
        )
    }

    /// Opens a session that owns blocks and open keys, but caches nothing.
    pub(crate) async fn open_without_leases(namespace: &Namespace) -> Result<Arc<Self>> {
        let request = OpenSessionRequest {
            description: "client".to_owned(),
            without_leases: true,
            ..Default::default()
        };
        Self::start(namespace.om().as_process(), request, None).await
    }

    /// Opens the successor of this expired session. It inherits the open files and reserved object ids, if the OM has
    /// retained them, but no locks and no blocks.
    pub async fn resume(&self, description: &str) -> Result<Arc<Self>> {
        let request = OpenSessionRequest {
            description: description.to_owned(),
            resume: self.id,
            without_leases: false,
        };
        let session = Self::start(self.om.clone(), request, Some(self)).await?;
        session.probe().await;
        Ok(session)
    }

    async fn start(
        om: OmClient,
        request: OpenSessionRequest,
        expired: Option<&Self>,
    ) -> Result<Arc<Self>> {
        let sent = Instant::now();
        let response = match om.call(Request::OpenSession(request)).await? {
            Some(Response::OpenSession(response)) if response.session != 0 => response,
            _ => {
                return Err(ClientError::protocol(
                    "OM",
                    "OpenSession response has no session id",
                ));
            }
        };
        Ok(Self::run(om, &response, sent, expired))
    }

    fn run(
        om: OmClient,
        response: &OpenSessionResponse,
        sent: Instant,
        expired: Option<&Self>,
    ) -> Arc<Self> {
        let session = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            creates: expired.map(|old| old.creates.clone()).unwrap_or_default(),
            delayed: Mutex::default(),
            om: om.pinned(),
            id: response.session,
            lease: Duration::from_millis(response.lease_ms.max(1)),
            expired: AtomicBool::new(false),
            renewed: Mutex::new(sent),
            opens: expired.map(|old| old.opens.clone()).unwrap_or_default(),
            readers: tokio::sync::Mutex::default(),
            keepalive_task: Mutex::default(),
            pools: Mutex::default(),
            declined: AtomicU64::new(0),
            resting: tokio::sync::Mutex::default(),
            rest_ms: AtomicU64::new(0),
            counts: expired.map(|old| old.counts.clone()).unwrap_or_default(),
        });
        let keepalive_task = supervisor::spawn(
            "keepalive",
            keepalive_loop(
                Arc::downgrade(&session),
                session.lease / KEEPALIVES_PER_LEASE,
            ),
        );
        *session.keepalive_task.lock() = Some(keepalive_task.abort_handle());
        session
    }

    /// Returns the session id. It is never 0, which means "no session".
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Adds the result of `counts` to each keepalive of this session and its successors.
    pub fn report(&self, counts: fn() -> MountCounts) {
        self.counts.get_or_init(|| counts);
    }

    /// Returns the silence after which the session may expire.
    pub fn lease(&self) -> Duration {
        self.lease
    }

    /// Records an open file, to be announced to a new OM leader.
    pub fn track_open(&self, object_id: u64) {
        self.opens.lock().entry(object_id).or_default();
    }

    /// Begins a request that opens a new file. The caller keeps the guard until it has [tracked](Self::track_open) the file.
    pub fn begin_create(&self) -> InFlightGuard {
        self.creates.begin()
    }

    /// Waits for the [creates](Self::begin_create) that are in flight now.
    pub async fn wait_earlier_creates(&self) {
        self.creates.earlier().await;
    }

    /// Removes the record of an open file. Returns whether it was announced to the OM.
    pub fn track_close(&self, object_id: u64) -> bool {
        self.opens.lock().remove(&object_id) == Some(true)
    }

    /// Counts a download of a key. The caller then opens the key at the OM.
    pub(crate) async fn add_reader(&self, object_id: u64) {
        let mut readers = self.readers.lock().await;
        *readers.entry(object_id).or_default() += 1;
        self.track_open(object_id);
    }

    /// Ends a download, and releases the key after the last one.
    pub(crate) async fn remove_reader(&self, object_id: u64) {
        let mut readers = self.readers.lock().await;
        if let Some(count @ 2..) = readers.remove(&object_id) {
            readers.insert(object_id, count - 1);
            return;
        }
        self.track_close(object_id);
        let namespace = Namespace::new(self.om.clone());
        // An outage this long ends the session, or a new leader asks for the open files.
        if self.check().is_ok()
            && let Err(error) = namespace.release(self.id, vec![object_id]).await
        {
            tracing::debug!(object_id, %error, "cannot release a downloaded key");
        }
    }

    /// Whether the session may have expired. Either the OM has reported that, which is final, or no renewal has
    /// succeeded for a whole lease period.
    pub fn lost(&self) -> bool {
        self.check().is_err() || self.renewed.lock().elapsed() > self.lease
    }

    /// Fails with `SessionExpired` once the OM has reported the expiry or a restore, or the session is closed.
    pub fn check(&self) -> Result<()> {
        if self.expired.load(Ordering::Acquire) || self.om.is_stale() {
            return Err(ClientError::SessionExpired);
        }
        Ok(())
    }

    /// Renews the session now, so that [`check`](Self::check) is up to date after the OM has rejected a request.
    pub async fn probe(&self) {
        if let Err(error) = self.renew().await {
            tracing::debug!(session = self.id, %error, "session renewal failed");
        }
    }

    /// Closes the session and releases its resources. Does nothing if it has expired.
    pub async fn close(&self) {
        if let Some(keepalive_task) = self.keepalive_task.lock().take() {
            keepalive_task.abort();
        }
        if self.check().is_err() {
            return;
        }
        let request = CloseSessionRequest {
            session: self.id,
            expired: false,
            resumable: None,
        };
        let timeout = self.lease;
        if let Err(error) = self
            .om
            .call_within(Request::CloseSession(request), timeout)
            .await
        {
            tracing::warn!(session = self.id, %error, "cannot close the session: it will expire");
        }
        self.expired.store(true, Ordering::Release);
    }

    /// Returns the block pool for `key`, which all writers of the session share.
    pub(crate) fn pool(&self, key: PoolKey, env: &Arc<DataEnv>) -> Arc<BlockPool> {
        let mut pools = self.pools.lock();
        if let Some(pool) = pools.iter().find(|pool| pool.key() == &key) {
            return pool.clone();
        }
        let pool = BlockPool::new(key, self.id, Namespace::new(self.om.clone()), env.clone());
        pools.push(pool.clone());
        pool
    }

    /// Returns the present location of one of the session's blocks.
    pub(crate) async fn locate_block(&self, block: &BlockSource) -> Result<BlockLocation> {
        self.check()?;
        let namespace = Namespace::new(self.om.clone());
        namespace.locate_block(self.id, block).await
    }

    /// Sends a keepalive, and announces the open files if the OM requests them.
    pub async fn renew(&self) -> Result<()> {
        // The client has abandoned an expired session, so no OM may see it alive.
        self.check()?;
        let reply = self.keep_alive(None).await?;
        if !reply.reannounce {
            return Ok(());
        }
        if !self.creates.is_empty() {
            self.announce_later(reply.tenure);
            return Ok(());
        }
        self.keep_alive(Some(reply.tenure)).await.map(drop)
    }

    /// Announces after the creates in flight, which may themselves wait for the caller.
    fn announce_later(&self, tenure: u64) {
        let mut delayed = self.delayed.lock();
        match &*delayed {
            Some((asking, task)) if *asking == tenure && !task.is_finished() => return,
            Some((_, task)) => task.abort(),
            None => {}
        }
        let (earlier, this) = (self.creates.earlier(), self.this.clone());
        let task = tokio::spawn(async move {
            earlier.await;
            if let Some(session) = this.upgrade().filter(|it| it.check().is_ok()) {
                // After a failure, the next keepalive is asked again.
                let _ = session.keep_alive(Some(tenure)).await;
            }
        });
        *delayed = Some((tenure, task.abort_handle()));
    }

    /// Lists the open files to the OM, which then releases the session's orphans that are not open. Waits for creates.
    pub async fn announce_open_files(&self) -> Result<()> {
        self.check()?;
        let tenure = self.keep_alive(None).await?.tenure;
        self.wait_earlier_creates().await;
        self.keep_alive(Some(tenure)).await.map(drop)
    }

    /// Returns the first files that the OM counts as open in this session, and its first unreleased blocks.
    pub async fn holdings(&self) -> Result<(Vec<u64>, Vec<BlockSource>)> {
        self.check()?;
        let request = KeepAliveRequest {
            session: self.id,
            lists_holdings: true,
            ..Default::default()
        };
        let response = self.send_keep_alive(request).await?;
        Ok((response.open_files, response.open_blocks))
    }

    /// Renews the leases, and acknowledges invalidations up to `seen`.
    /// This is a long poll: the OM replies when it has invalidations, or after a short time.
    pub async fn renew_leases(&self, seen: u64) -> Result<RenewLeasesResponse> {
        self.return_and_renew(seen, Vec::new(), false).await
    }

    /// Like [`Self::renew_leases`], and gives up the `returned` leases. A session that `is_resting` gets no lease, and
    /// the OM may hold its poll for many seconds.
    pub async fn return_and_renew(
        &self,
        seen: u64,
        returned: Vec<ReturnedLeases>,
        is_resting: bool,
    ) -> Result<RenewLeasesResponse> {
        self.send_renewal(RenewLeasesRequest {
            acked_seq: seen,
            returned,
            is_resting,
            ..Default::default()
        })
        .await
    }

    /// Renews the leases, acknowledging all changes up to `seen` and only the revocations up to `revoked`.
    pub async fn acknowledge_revocations(
        &self,
        seen: u64,
        revoked: u64,
    ) -> Result<RenewLeasesResponse> {
        self.send_renewal(RenewLeasesRequest {
            acked_seq: seen,
            revoked_seq: revoked,
            ..Default::default()
        })
        .await
    }

    /// Declines the offers of directories to other sessions, up to the notice `seq`. Must precede its acknowledgement.
    pub fn decline_offers(&self, seq: u64) {
        self.declined.store(seq, Ordering::Release);
    }

    /// Reports that all leases from before the cache reset with the number `reset` have expired.
    pub async fn report_lapsed(&self, seen: u64, reset: u64) -> Result<()> {
        let request = RenewLeasesRequest {
            acked_seq: seen,
            lapsed_seq: reset,
            ..Default::default()
        };
        self.send_renewal(request).await.map(drop)
    }

    /// Answers a recall. `request.session` is filled in.
    pub async fn return_delegations(
        &self,
        request: ReturnDelegationRequest,
    ) -> Result<ReturnDelegationResponse> {
        let request = Request::ReturnDelegation(ReturnDelegationRequest {
            session: self.id,
            ..request
        });
        match self.om.call_within(request, self.lease).await? {
            Some(Response::ReturnDelegation(response)) => Ok(response),
            _ => Ok(ReturnDelegationResponse::default()),
        }
    }

    async fn send_renewal(&self, mut request: RenewLeasesRequest) -> Result<RenewLeasesResponse> {
        request.session = self.id;
        request.declined_seq = self.declined.load(Ordering::Acquire);
        let (is_resting, request) = (request.is_resting, Request::RenewLeases(request));
        let reply = match is_resting {
            true => self.poll_at_rest(request).await,
            false => self.om.call_within(request, self.lease).await,
        };
        match reply? {
            Some(Response::RenewLeases(response)) => {
                self.rest_ms.store(response.rest_ms, Ordering::Relaxed);
                Ok(response)
            }
            _ => Err(ClientError::protocol(
                "OM",
                "missing response body for RenewLeases",
            )),
        }
    }

    /// Looks for a new leader only after a random time, so that thousands of idle sessions do not come at once.
    async fn poll_at_rest(&self, request: Request) -> Result<Option<Response>> {
        let _polling = self.resting.lock().await;
        let rest_ms = self.rest_ms.load(Ordering::Relaxed);
        let deadline = self.lease + Duration::from_millis(rest_ms);
        if let Some(reply) = self.om.poll(request, deadline).await {
            return reply;
        }
        let pause = Duration::from_millis(self.om.rng().below(rest_ms + 1));
        tokio::time::sleep(pause).await;
        self.renew().await?;
        Err(ClientError::protocol("OM", "no reply to a poll"))
    }

    /// With a `tenure`, announces the open files to that leader.
    async fn keep_alive(&self, tenure: Option<u64>) -> Result<KeepAliveResponse> {
        let (mut opens, announcing) = (Vec::new(), tenure.is_some());
        if announcing {
            for (id, is_announced) in &mut *self.opens.lock() {
                *is_announced = true;
                opens.push(*id);
            }
        }
        let request = KeepAliveRequest {
            session: self.id,
            announcing,
            tenure: tenure.unwrap_or(0),
            open_files: opens,
            lists_holdings: false,
            counts: self.counts.get().map(|counts| counts()),
        };
        self.send_keep_alive(request).await
    }

    async fn send_keep_alive(&self, request: KeepAliveRequest) -> Result<KeepAliveResponse> {
        let sent = Instant::now();
        let response = self
            .om
            .call_within(Request::KeepAlive(request), self.lease)
            .await;
        match response {
            Ok(Some(Response::KeepAlive(response))) => {
                *self.renewed.lock() = sent;
                Ok(response)
            }
            Ok(_) => Err(ClientError::protocol(
                "OM",
                "missing response body for KeepAlive",
            )),
            Err(error) => {
                if matches!(error, ClientError::SessionExpired) {
                    self.expired.store(true, Ordering::Release);
                }
                Err(error)
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(keepalive_task) = self.keepalive_task.lock().take() {
            keepalive_task.abort();
        }
    }
}

async fn keepalive_loop(session: Weak<Session>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(session) = session.upgrade() else {
            return;
        };
        // Release blocks in a separate task, so that they never delay a renewal.
        let pools = session.pools.lock().clone();
        tokio::spawn(async move {
            for pool in pools {
                pool.release().await;
            }
        });
        if session.resting.try_lock().is_err() {
            continue;
        }
        match session.renew().await {
            Ok(()) => {}
            Err(ClientError::SessionExpired) => {
                tracing::error!(session = session.id, "session expired");
                return;
            }
            Err(error) => tracing::warn!(session = session.id, %error, "session renewal failed"),
        }
    }
}
