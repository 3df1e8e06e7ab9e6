//! Calls to the OM, with leader failover. A retry keeps its call id, so the OM's retry cache makes it idempotent.

mod attempt;
mod directories;
mod encryption;
mod followers;
mod known_names;
mod position;
mod takeover;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ozone_common::caller::Caller;
use ozone_common::clock::Clock;
use ozone_common::rng::Rng;
use ozone_common::waiting::Wait;
use ozone_proto::encryption::CallerKeys;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{CallContext, OmRequest, OmResponse, Status, UserInfo};
use ozone_rpc::call::{Call, CallIds};
use ozone_rpc::channel::Channels;
use ozone_rpc::failover::{Failover, FailoverError, FailoverPolicy};
use ozone_rpc::server::is_busy;
use ozone_rpc::trust::describe;
use ozone_rpc::{CLUSTER_ID_HEADER, MEMBERS_HEADER, OM_PATH, unary};
use ozone_telemetry::request::{current_context, current_service};
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;

use self::attempt::AttemptError;
pub use self::directories::{Directories, DirectoryStore};
use self::encryption::KnownEncryption;
use self::followers::Followers;
use self::known_names::KnownNames;
use self::position::{Generation, History};
pub use self::takeover::{CallWatcher, PendingCall};
use crate::config::{ClientConfig, LocalOm};
use crate::timesheet::Waiting;
use crate::{ClientError, Result};

/// Timeout for one server before the next is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
/// Initial and maximum backoff between rounds over all servers.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// How long to retry a change whose outcome is unknown. This is safe: the OM's retry cache uses no clock, and keeps the
/// reply while the call is pending.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(300);

/// The claims of a trusted client about its caller, besides the name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Claims {
    /// The kernel has checked the caller's permissions.
    pub kernel_checked: bool,
    /// The caller asks to override governance retention. The OM checks its right.
    pub bypass_governance: bool,
    /// The caller does periodic work, which gives way to a silent mount instead of evicting it.
    pub background: bool,
    /// The caller has not authenticated.
    pub anonymous: bool,
    /// The encryption of new keys, and the keys of a customer.
    pub keys: Option<Box<CallerKeys>>,
    /// The policy of the caller's S3 key, as the OM has returned it.
    pub session_policy: Option<Bytes>,
    /// The caller's key, as the OM has returned it. The OM refuses the request once that key is revoked.
    pub signing_key: Option<Bytes>,
    /// The action in policies, in lower case, of an S3 operation that shares its OM request with others.
    pub s3_action: Option<&'static str>,
    /// The S3 request names a version of its key.
    pub s3_versioned: bool,
    /// The OM must protect owners, modes and set-uid bits from the caller, as on a connection of the caller's own.
    pub unprivileged: bool,
    /// The encoded `RequestFacts` of the request to a gateway.
    pub facts: Option<Bytes>,
}

/// A client of the OM service for one caller. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct OmClient {
    shared: Arc<Shared>,
    caller: Arc<Caller>,
    claims: Claims,
    /// The session that receives leases on responses, or 0 for none.
    session: Arc<AtomicU64>,
    /// If set, calls fail with `STALE` after this generation. Otherwise they continue in the next.
    pin: Option<Generation>,
    /// Set for a mount.
    directories: Option<Arc<Directories>>,
}

#[derive(Debug)]
struct Shared {
    /// The caller that the process itself is.
    process: Arc<Caller>,
    calls: Arc<CallIds>,
    channels: Arc<Channels>,
    local: Option<LocalOm>,
    failover: Failover,
    /// Set if reads go to all OMs in turn.
    followers: Option<Followers>,
    /// The members that an OM has last reported.
    members: Mutex<Option<AsciiMetadataValue>>,
    deadline: Duration,
    first_deadline: Duration,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    /// Whether any OM has ever replied.
    reached: AtomicBool,
    /// The cluster of the first OM that replied. OMs of other clusters refuse this client.
    cluster_id: OnceLock<AsciiMetadataValue>,
    history: History,
    encryption: KnownEncryption,
    names: KnownNames,
    last_transport_error: Mutex<String>,
    watcher: OnceLock<CallWatcher>,
}

impl OmClient {
    pub(crate) fn new(config: &ClientConfig, channels: Arc<Channels>) -> Result<Self> {
        if config.om.is_empty() {
            return Err(ClientError::Config("no OM address is configured".into()));
        }
        for address in &config.om {
            channels
                .get(address)
                .map_err(|error| ClientError::Config(error.to_string()))?;
        }
        let policy = FailoverPolicy {
            deadline: config.om_deadline,
            attempt: ATTEMPT_TIMEOUT.min(config.om_deadline),
            initial_backoff: BACKOFF.0,
            max_backoff: BACKOFF.1,
        };
        let (clock, rng) = (config.clock.clone(), config.rng.clone());
        let shared = Shared {
            process: Arc::new(config.caller.clone()),
            calls: CallIds::new(&*config.rng),
            channels: channels.clone(),
            followers: config.follower_reads.then(|| Followers::new(&*config.rng)),
            members: Mutex::default(),
            local: config.local_om.clone(),
            failover: Failover::new(config.om.clone(), clock.clone(), rng.clone(), policy)
                .with_liveness(channels),
            deadline: config.om_deadline,
            first_deadline: config.first_deadline,
            clock,
            rng,
            reached: AtomicBool::new(false),
            cluster_id: OnceLock::new(),
            history: History::default(),
            encryption: KnownEncryption::default(),
            names: KnownNames::default(),
            last_transport_error: Mutex::default(),
            watcher: OnceLock::new(),
        };
        Ok(Self {
            caller: shared.process.clone(),
            claims: Claims::default(),
            shared: Arc::new(shared),
            session: Arc::default(),
            pin: None,
            directories: None,
        })
    }

    pub(crate) fn client_id(&self) -> [u8; 16] {
        self.shared.calls.client().uuid().into_bytes()
    }

    pub(crate) fn rng(&self) -> &dyn Rng {
        &*self.shared.rng
    }

    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.shared.cluster_id.get()?.to_str().ok()
    }

    /// Returns a client for another caller that shares the connections and call ids.
    pub(crate) fn for_caller(&self, caller: &Caller) -> Self {
        Self {
            shared: self.shared.clone(),
            caller: Arc::new(caller.clone()),
            claims: self.claims.clone(),
            session: self.session.clone(),
            pin: self.pin,
            directories: self.directories.clone(),
        }
    }

    /// Returns a client for state that a restore voids. An existing pin stays.
    pub(crate) fn pinned(self) -> Self {
        let pin = Some(self.generation());
        Self { pin, ..self }
    }

    pub(crate) fn with_directories(self) -> Self {
        Self {
            directories: Some(Arc::default()),
            ..self
        }
    }

    pub(crate) fn directories(&self) -> Option<&Directories> {
        self.directories.as_deref()
    }

    fn generation(&self) -> Generation {
        self.pin.unwrap_or_else(|| self.shared.history.current().0)
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.pin
            .is_some_and(|pin| pin != self.shared.history.current().0)
    }

    pub(crate) async fn stale(&self) {
        self.shared.history.ended(self.generation()).await;
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.shared.history.current().1.epoch
    }

    pub(crate) fn with_claims(self, claims: Claims) -> Self {
        Self { claims, ..self }
    }

    /// Returns a client that acts as the process, for resources that all its callers share.
    pub(crate) fn as_process(&self) -> Self {
        let claims = Claims {
            kernel_checked: self.claims.kernel_checked,
            background: self.claims.background,
            ..Claims::default()
        };
        Self {
            caller: self.shared.process.clone(),
            claims,
            ..self.clone()
        }
    }

    pub(crate) fn encryption(&self) -> &KnownEncryption {
        &self.shared.encryption
    }

    pub(crate) fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Returns a client whose calls carry the current value of `session`.
    pub(crate) fn for_session(&self, session: Arc<AtomicU64>) -> Self {
        Self {
            session,
            ..self.clone()
        }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Makes one call. Every attempt carries the same call id.
    pub(crate) fn call(&self, body: Request) -> BoxFuture<'_, Result<Option<Response>>> {
        self.translated(body, Self::call_once)
    }

    fn translated(
        &self,
        body: Request,
        send: directories::Sender,
    ) -> BoxFuture<'_, Result<Option<Response>>> {
        match &self.directories {
            Some(directories) if directories::concerns(&body) => {
                Box::pin(directories.call(self, body, send))
            }
            _ => send(self, body),
        }
    }

    fn call_once(&self, body: Request) -> BoxFuture<'_, Result<Option<Response>>> {
        let body = Box::new(body);
        Box::pin(async move {
            let call = self.begin(&body);
            let mut request = self.request(&call, body);
            let _waiting = Waiting::for_om();
            loop {
                let response = match self.shared.read_from_any(&request, self.pin).await {
                    Some(response) => response,
                    None => self.send(&call, &request, &AtomicU32::new(0)).await?,
                };
                if !self.shared.names.supply(&mut request, &response) {
                    return self.conclude(&request, response);
                }
            }
        })
    }

    fn conclude(&self, request: &OmRequest, response: Box<OmResponse>) -> Result<Option<Response>> {
        let is_own = Arc::ptr_eq(&self.caller, &self.shared.process);
        self.shared.names.learn(request, &response, is_own);
        outcome(response)
    }

    /// Like [`call`](Self::call), for a change whose outcome must be known. If an OM may have received the call,
    /// retries continue past the deadline, and the retry cache returns the first outcome. Fails with
    /// [`ClientError::Unknown`] after [`OUTCOME_TIMEOUT`].
    pub(crate) fn call_until_resolved(
        &self,
        body: Request,
    ) -> BoxFuture<'_, Result<Option<Response>>> {
        self.translated(body, Self::resolve)
    }

    fn resolve(&self, body: Request) -> BoxFuture<'_, Result<Option<Response>>> {
        let body = Box::new(body);
        Box::pin(async move {
            let call = self.begin(&body);
            let mut request = self.request(&call, body);
            let _waiting = Waiting::for_om();
            let received = AtomicU32::new(0);
            let start = self.shared.clock.monotonic();
            loop {
                let response = self.send(&call, &request, &received).await;
                let unanswered = matches!(
                    response,
                    Err(ClientError::NoOm { .. } | ClientError::Timeout { .. })
                );
                if !unanswered || received.load(Ordering::Relaxed) == 0 {
                    let response = response?;
                    if self.shared.names.supply(&mut request, &response) {
                        continue;
                    }
                    return self.conclude(&request, response);
                }
                let waited = self.shared.clock.monotonic().saturating_sub(start);
                if let Err(error) = response
                    && waited >= OUTCOME_TIMEOUT
                {
                    let reason = error.to_string();
                    return Err(ClientError::Unknown { reason });
                }
            }
        })
    }

    /// Sends a call until there is a reply or the deadline passes, which a busy OM renews. `received` counts the
    /// attempts that may have had an effect.
    async fn send(
        &self,
        call: &Call,
        request: &OmRequest,
        received: &AtomicU32,
    ) -> Result<Box<OmResponse>> {
        let wait =
            &Wait::begin(|| format!("an OM at {}", self.shared.failover.servers().join(", ")));
        let (was_busy, is_overdue) = (&AtomicBool::new(false), &AtomicBool::new(false));
        let try_server = |server: String| {
            let reports_busy = attempt::reports_busy(request, is_overdue.load(Ordering::Relaxed));
            let request = for_attempt(Box::new(request.clone()), call);
            async move {
                // Count it first, because an attempt that times out is cancelled.
                received.fetch_add(1, Ordering::Relaxed);
                let response = self.shared.attempt(server, request, self.pin).await;
                if response.as_ref().is_err_and(AttemptError::had_no_effect) {
                    received.fetch_sub(1, Ordering::Relaxed);
                }
                match response.inspect_err(|error| wait.because(error)) {
                    Err(AttemptError::Deferred(busy)) if busy.status() == Status::Busy => {
                        was_busy.store(true, Ordering::Relaxed);
                        match reports_busy && received.load(Ordering::Relaxed) == 0 {
                            true => Ok(busy),
                            false => Err(AttemptError::Deferred(busy)),
                        }
                    }
                    response => response,
                }
            }
        };
        let response = async {
            loop {
                let response = self.shared.failover.call(try_server).await;
                let is_late = matches!(response, Err(FailoverError::DeadlineExceeded { .. }));
                if !is_late || !was_busy.swap(false, Ordering::Relaxed) {
                    break response;
                }
                is_overdue.store(true, Ordering::Relaxed);
            }
        };
        tokio::select! {
            response = response => response.map_err(|error| self.shared.client_error(error)),
            reason = self.shared.first_contact_timeout() => {
                let servers = self.shared.failover.servers().to_vec();
                Err(ClientError::NoOm { servers, reason })
            }
        }
    }

    /// Like [`call`](Self::call), with an additional timeout.
    pub(crate) async fn call_within(
        &self,
        body: Request,
        timeout: Duration,
    ) -> Result<Option<Response>> {
        match tokio::time::timeout(timeout, self.call(body)).await {
            Ok(response) => response,
            Err(_) => Err(timeout_error(timeout, "no response".into())),
        }
    }

    /// Sends a long poll once, to the last known leader. Returns `None` without its reply within `timeout`.
    ///
    /// Any other call that waits probes the leader twice a second, and also goes to the other OMs while a probe is late.
    pub(crate) async fn poll(
        &self,
        body: Request,
        timeout: Duration,
    ) -> Option<Result<Option<Response>>> {
        let reply = self.translated(body, Self::attempt_once);
        let reply = tokio::time::timeout(timeout, reply).await.ok()?;
        Some(reply).filter(|it| !matches!(it, Err(ClientError::NoOm { .. })))
    }

    /// Fails with [`ClientError::NoOm`] if the call would need another attempt.
    fn attempt_once(&self, body: Request) -> BoxFuture<'_, Result<Option<Response>>> {
        Box::pin(async move {
            let (call, leader) = (self.begin(&body), self.shared.failover.leader());
            let request = for_attempt(self.request(&call, Box::new(body)), &call);
            match self.shared.attempt(leader.clone(), request, self.pin).await {
                Ok(response) => outcome(response),
                Err(error) => Err(ClientError::NoOm {
                    servers: vec![leader],
                    reason: error.to_string(),
                }),
            }
        })
    }

    /// Requests and responses take about 2 KiB each, so they pass through the futures of a call in boxes.
    fn request(&self, call: &Call, body: Box<Request>) -> Box<OmRequest> {
        let caller = &self.caller;
        let client = call.client().uuid();
        let session = Some(self.session.load(Ordering::Acquire)).filter(|session| *session != 0);
        let context = CallContext {
            interface: session
                .map(|_| "mount")
                .or_else(current_service)
                .map(str::to_owned),
            client_id: Some(Bytes::copy_from_slice(client.as_bytes())),
            call_id: Some(call.id().get()),
            lowest_pending_call: None,
            uid: Some(caller.uid),
            gid: Some(caller.gid),
            gids: caller.gids.clone(),
            groups: caller.groups.clone(),
            session,
            follower_read: None,
            background: self.claims.background.then_some(true),
            bypass_governance: self.claims.bypass_governance.then_some(true),
            subtree: None,
            unnamed_uid: None,
            keys: self.claims.keys.clone(),
            facts: self.claims.facts.clone(),
            kernel_checked: self.claims.kernel_checked.then_some(true),
            anonymous: self.claims.anonymous.then_some(true),
            session_policy: self.claims.session_policy.clone(),
            signing_key: self.claims.signing_key.clone(),
            attached_policies: None,
            known_names: self.shared.names.offer(),
            s3_action: self.claims.s3_action.map(str::to_owned),
            s3_versioned: self.claims.s3_versioned.then_some(true),
            unprivileged: self.claims.unprivileged.then_some(true),
        };
        let user = UserInfo {
            user_name: Some(caller.user.clone()),
            remote_address: caller.remote.map(|ip| ip.to_string()),
            host_name: None,
        };
        Box::new(OmRequest {
            cmd_type: body.cmd_type().into(),
            trace_id: Some(current_context().unwrap_or_else(|| call.request_id())),
            client_id: client.to_string(),
            user_info: Some(user),
            version: Some(ozone_proto::CLIENT_VERSION),
            context: Some(context),
            body: Some(*body),
            ..Default::default()
        })
    }
}

impl Shared {
    async fn attempt(
        &self,
        server: String,
        mut request: Box<OmRequest>,
        pin: Option<Generation>,
    ) -> Result<Box<OmResponse>, AttemptError> {
        let (generation, seen) = self.history.current();
        if pin.is_some_and(|pin| pin != generation) {
            // A caller that retries must not keep its thread.
            tokio::task::yield_now().await;
            return Ok(Box::new(OmResponse {
                status: Status::Stale.into(),
                message: Some("the namespace was restored to an earlier state".to_owned()),
                ..Default::default()
            }));
        }
        request.seen = Some(seen);
        let mut request = tonic::Request::new(request);
        if let Some(id) = self.cluster_id.get() {
            request.metadata_mut().insert(CLUSTER_ID_HEADER, id.clone());
        }
        let response = self.submit(&server, request).await;
        let response = response.map_err(|status| self.transport_error(&server, status))?;
        if let Some(id) = response.metadata().get(CLUSTER_ID_HEADER) {
            self.cluster_id.get_or_init(|| id.clone());
        }
        if let Some(members) = response.metadata().get(MEMBERS_HEADER) {
            self.learn(members);
        }
        let response = response.into_inner();
        self.reached.store(true, Ordering::Relaxed);
        match response.status() {
            Status::NotLeader
            | Status::Busy
            | Status::OmNotInitialized
            | Status::RatisError
            | Status::Timeout
            | Status::ScmInSafeMode => Err(AttemptError::Deferred(response)),
            _ => {
                self.history.observe(generation, &response);
                match response.diverged() && pin.is_none() {
                    true => Err(AttemptError::Deferred(response)),
                    false => Ok(response),
                }
            }
        }
    }

    fn learn(&self, members: &AsciiMetadataValue) {
        let mut known = self.members.lock();
        if known.as_ref() != Some(members)
            && let Ok(list) = members.to_str()
        {
            self.failover.learn(list.split(','));
            *known = Some(members.clone());
        }
    }

    async fn submit(
        &self,
        server: &str,
        request: tonic::Request<Box<OmRequest>>,
    ) -> Result<tonic::Response<Box<OmResponse>>, tonic::Status> {
        if let Some(LocalOm(service)) = &self.local {
            let reply = service.submit_request(request.map(|it| *it));
            return Ok(reply.await?.map(Box::new));
        }
        let channel = self.channels.get(server);
        let channel = channel.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
        let (metadata, _, message) = request.into_parts();
        let message = unary::encode(&{ message })?;
        Box::pin(unary::call(channel, OM_PATH, metadata, message)).await
    }

    fn transport_error(&self, server: &str, status: tonic::Status) -> AttemptError {
        if is_busy(&status) {
            self.reached.store(true, Ordering::Relaxed);
            return AttemptError::Deferred(Box::new(OmResponse {
                status: Status::Busy.into(),
                message: Some(status.message().to_owned()),
                ..Default::default()
            }));
        }
        let reason = describe(&status);
        let previous = std::mem::replace(&mut *self.last_transport_error.lock(), reason.clone());
        if previous != reason && status.metadata().contains_key(CLUSTER_ID_HEADER) {
            tracing::error!(server, "{reason}");
        }
        AttemptError::Transport(status)
    }

    /// Completes with the last error if no OM has ever replied by `first_deadline`. Otherwise it never completes.
    async fn first_contact_timeout(&self) -> String {
        if !self.reached.load(Ordering::Relaxed) && self.first_deadline < self.deadline {
            self.clock.sleep(self.first_deadline).await;
            if !self.reached.load(Ordering::Relaxed) {
                let last = self.last_transport_error.lock().clone();
                // An OM that hangs causes no error.
                return if last.is_empty() {
                    "no answer".to_owned()
                } else {
                    last
                };
            }
        }
        std::future::pending().await
    }

    fn client_error(&self, error: FailoverError<AttemptError>) -> ClientError {
        let reason = error.to_string();
        match error {
            // Only a server that is not an OM fails in this way.
            FailoverError::Refused(AttemptError::Transport(status)) => {
                let addresses = self.failover.servers().join(", ");
                ClientError::protocol(
                    format!("the server at {addresses}"),
                    describe_wrong_server(&status),
                )
            }
            FailoverError::Refused(_) => ClientError::protocol("OM", reason),
            // The safe mode error is more useful than a timeout.
            FailoverError::DeadlineExceeded {
                last: Some(AttemptError::Deferred(response)),
                ..
            } if response.status() == Status::ScmInSafeMode => {
                ClientError::om(response.status(), response.message.unwrap_or_default())
            }
            FailoverError::DeadlineExceeded {
                servers,
                last: Some(AttemptError::Transport(status)),
                ..
            } => ClientError::NoOm {
                servers,
                reason: describe(&status),
            },
            FailoverError::DeadlineExceeded { .. } => timeout_error(self.deadline, reason),
        }
    }
}

/// Tells the OM's retry cache which replies the client no longer needs.
fn for_attempt(mut request: Box<OmRequest>, call: &Call) -> Box<OmRequest> {
    if let Some(context) = &mut request.context {
        context.lowest_pending_call = Some(call.lowest_pending().get());
    }
    request
}

/// Returns the reply in a final response, or its refusal.
fn outcome(response: Box<OmResponse>) -> Result<Option<Response>> {
    // The generated accessor reads the status of a newer release as `Ok`.
    match Status::try_from(response.status).unwrap_or(Status::InternalError) {
        Status::Ok => Ok(response.body),
        Status::SessionExpired => Err(ClientError::SessionExpired),
        status => Err(ClientError::om(
            status,
            response.message.unwrap_or_default(),
        )),
    }
}

/// Describes the error from a server that is not an OM.
fn describe_wrong_server(status: &tonic::Status) -> String {
    match (status.code(), describe(status)) {
        (tonic::Code::Unimplemented, _) => "not an OM: check ozone.om.address".to_owned(),
        (code, text) if text.is_empty() => format!("gRPC status {code:?}: {code}"),
        (_, text) => text,
    }
}

fn timeout_error(timeout: Duration, reason: String) -> ClientError {
    ClientError::Timeout {
        what: "OM".into(),
        after_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
        reason,
    }
}
