//! Communication with SCM: registration, heartbeats, and the commands in their responses.
//!
//! One task per SCM (or other heartbeat receiver) sends the same reports, periodically and immediately after a change.
//! These reports are SCM's only source of datanode state.

mod commands;
mod report;
mod witness;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::backoff::Backoff;
use ozone_common::clock::Clock;
use ozone_common::latency::Latency;
use ozone_common::rng::Rng;
use ozone_common::supervisor;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::monitor::Timing;
use ozone_proto::scm::scm_datanode_service_client::ScmDatanodeServiceClient;
use ozone_proto::scm::{HeartbeatRequest, HeartbeatResponse, RegisterRequest};
use ozone_rpc::channel::Channels;
use ozone_rpc::trust::describe;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use self::commands::Commands;
pub(crate) use self::commands::Executor;
pub(crate) use self::report::Reporter;
use self::report::StorageReporter;
pub(crate) use self::witness::{Witness, WitnessWriter};
use crate::error::StartError;
use crate::join::Join;
use crate::options::Settings;
use crate::pipeline::Pipelines;
use crate::storage::Storage;
use crate::storage_dirs::{LAYOUT_VERSION, MAX_SCM_LAYOUT};
use crate::tokens::Tokens;
use crate::trigger::Trigger;

const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// Initial backoff after a failed call; doubles with each failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// Short, because a restarted SCM may become the leader and then needs all registrations.
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// Retry delay after an SCM rejected this datanode.
const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Minimum time between warnings about an unreachable SCM.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Rate limit for heartbeats that changes trigger.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

/// The registration state of this datanode.
#[derive(Debug, Clone, Default)]
pub(crate) enum Membership {
    /// No SCM has responded yet.
    #[default]
    Unknown,
    Registered,
    /// The SCMs have rejected this datanode, or its data cannot be used in that cluster.
    Refused {
        /// Address of the SCM.
        scm: String,
        reason: String,
    },
}

/// All that the heartbeats may use.
pub(crate) struct HeartbeatParts {
    pub(crate) machine: String,
    pub(crate) storage: Arc<Storage>,
    pub(crate) pipelines: Arc<Pipelines>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) executor: Arc<Executor>,
    pub(crate) join: Arc<Join>,
    pub(crate) witness: Arc<Witness>,
    pub(crate) channels: Channels,
    pub(crate) trigger: Trigger,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) rng: Arc<dyn Rng>,
    pub(crate) shutdown: CancellationToken,
}

/// State shared by all heartbeat tasks.
pub(crate) struct Heartbeats {
    parts: HeartbeatParts,
    details: DatanodeDetailsProto,
    interval: Duration,
    fill_rate_window: Duration,
    full_report_interval: Duration,
    replication_limit: usize,
    membership: watch::Sender<Membership>,
    /// The addresses of the SCMs that have not refused this datanode.
    candidates: Mutex<BTreeSet<String>>,
}

impl Heartbeats {
    /// The heartbeats advertise `details`, and publish the result of the registration to `membership`.
    pub(crate) fn new(
        parts: HeartbeatParts,
        settings: &Settings,
        details: DatanodeDetailsProto,
        membership: watch::Sender<Membership>,
    ) -> Arc<Self> {
        Arc::new(Self {
            parts,
            details,
            interval: settings.heartbeat,
            fill_rate_window: settings.fill_rate_window,
            full_report_interval: settings.full_report,
            replication_limit: settings.replication_limit,
            membership,
            candidates: Mutex::new(settings.scm.iter().cloned().collect()),
        })
    }

    /// Starts the heartbeats to the `known` SCMs, and to each that joins later.
    pub(crate) fn start(self: Arc<Self>, mut known: Vec<String>) {
        for address in &known {
            supervisor::spawn("heartbeat", self.clone().run(address.clone()));
        }
        supervisor::spawn("SCM discovery", async move {
            loop {
                let joined = ozone_rpc::discovery::wait_beyond(&known);
                let Some(joined) = self.parts.shutdown.run_until_cancelled(joined).await else {
                    return;
                };
                for address in joined {
                    supervisor::spawn("heartbeat", self.clone().run(address.clone()));
                    known.push(address);
                }
            }
        });
    }

    /// Sends heartbeats to the SCM at `address` until shutdown.
    async fn run(self: Arc<Self>, address: String) {
        let commands = Commands::new(
            self.parts.executor.clone(),
            self.parts.trigger.clone(),
            self.replication_limit,
        );
        let mut endpoint = Endpoint {
            shared: self.clone(),
            address,
            commands,
            disks: StorageReporter::new(self.fill_rate_window),
            registered: false,
            accepted: false,
            keys_version: 0,
            seen_changes: 0,
            seen_failures: 0,
            full_report_at: None,
            warned_at: None,
            incarnation: self.parts.rng.u64() | 1,
            sent: 0,
            round_trip: Latency::default(),
        };
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut heartbeat_trigger = self.parts.trigger.subscribe();
        let mut containers = self.parts.storage.containers().watch();
        loop {
            heartbeat_trigger.borrow_and_update();
            containers.borrow_and_update();
            let next = match endpoint.run_once().await {
                Ok(next) => {
                    endpoint.warned_at = None;
                    backoff.reset();
                    next
                }
                Err(Failure::Refused(reason)) => {
                    endpoint.record_refusal(reason);
                    self.sleep(REFUSED_RETRY_DELAY).await;
                    Duration::ZERO
                }
                Err(Failure::Unreachable(cause)) => {
                    endpoint.warn_unreachable(&cause);
                    self.sleep(backoff.next_delay()).await;
                    continue;
                }
            };
            let earliest = self.parts.clock.monotonic() + MIN_INTERVAL.min(next);
            tokio::select! {
                () = self.parts.shutdown.cancelled() => return,
                _ = heartbeat_trigger.changed() => {}
                _ = containers.changed() => {}
                () = self.parts.clock.sleep(next) => continue,
            }
            if let Some(rest) = earliest.checked_sub(self.parts.clock.monotonic()) {
                self.sleep(rest).await;
            }
            if self.parts.shutdown.is_cancelled() {
                return;
            }
        }
    }

    async fn sleep(&self, pause: Duration) {
        tokio::select! {
            () = self.parts.shutdown.cancelled() => {}
            () = self.parts.clock.sleep(pause) => {}
        }
    }
}

enum Failure {
    Unreachable(String),
    Refused(String),
}

impl From<tonic::Status> for Failure {
    fn from(status: tonic::Status) -> Self {
        Self::Unreachable(describe(&status))
    }
}

/// The heartbeat state for one SCM.
struct Endpoint {
    shared: Arc<Heartbeats>,
    address: String,
    commands: Commands,
    disks: StorageReporter,
    registered: bool,
    /// Whether this SCM has ever accepted the datanode.
    accepted: bool,
    keys_version: u64,
    seen_changes: u64,
    seen_failures: usize,
    /// When the next full report is due, in monotonic time.
    full_report_at: Option<Duration>,
    /// Time of the last warning that this SCM is unreachable; `None` while it responds.
    warned_at: Option<Duration>,
    /// Distinguishes this process from earlier runs of the datanode.
    incarnation: u64,
    /// Number of registrations and heartbeats sent.
    sent: u64,
    round_trip: Latency,
}

impl Endpoint {
    /// Registers if needed and sends a heartbeat. Returns the maximum delay until the next heartbeat.
    async fn run_once(&mut self) -> Result<Duration, Failure> {
        if self.shared.parts.shutdown.is_cancelled() {
            return Ok(Duration::ZERO);
        }
        if !self.registered {
            self.register().await?;
        }
        self.heartbeat().await
    }

    fn next_number(&mut self) -> u64 {
        self.sent += 1;
        self.sent
    }

    fn client(&self) -> Result<ScmDatanodeServiceClient<Channel>, Failure> {
        let channel = self.shared.parts.channels.get(&self.address);
        let channel = channel.map_err(|error| Failure::Unreachable(error.to_string()))?;
        Ok(ScmDatanodeServiceClient::new(channel)
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
            .max_encoding_message_size(ozone_rpc::MAX_MESSAGE))
    }

    async fn register(&mut self) -> Result<(), Failure> {
        let shared = self.shared.clone();
        let parts = &shared.parts;
        let cluster = parts.join.cluster();
        let failed = parts.storage.volume_failures();
        let (changes, containers) = report::all_containers(&parts.storage);
        let request = RegisterRequest {
            witnessed: Some(parts.witness.newest()),
            datanode: Some(shared.details.clone()),
            machine: parts.machine.clone(),
            cluster_id: cluster
                .as_ref()
                .map_or_else(String::new, |c| c.cluster_id.clone()),
            c_time: cluster.map_or(0, |c| i64::try_from(c.c_time).unwrap_or(0)),
            layout_version: LAYOUT_VERSION,
            max_layout_version: MAX_SCM_LAYOUT,
            storage: self
                .disks
                .report(&parts.storage, &*parts.clock, failed)
                .await,
            containers,
            pipelines: parts.pipelines.report(),
            incarnation: self.incarnation,
            sequence: self.next_number(),
        };
        let mut client = self.client()?;
        let response = with_timeout(client.register(request)).await?;
        if !response.accepted {
            return Err(Failure::Refused(response.error));
        }
        let c_time = u64::try_from(response.c_time).unwrap_or(0);
        let joined = parts.join.join(&response.cluster_id, c_time).await;
        joined.map_err(|error: StartError| Failure::Refused(error.to_string()))?;
        // Only now: an SCM of another cluster accepts a new datanode too.
        parts.tokens.update_keys(&response.secret_keys);
        (self.registered, self.accepted) = (true, true);
        self.keys_version = 0;
        self.seen_changes = changes;
        tracing::info!(
            scm = self.address,
            cluster = response.cluster_id,
            "registered with SCM"
        );
        shared.membership.send_replace(Membership::Registered);
        Ok(())
    }

    async fn heartbeat(&mut self) -> Result<Duration, Failure> {
        let shared = self.shared.clone();
        let parts = &shared.parts;
        let ticket = parts.trigger.count();
        let now = parts.clock.monotonic();
        // A volume failure affects all containers on the volume, so it triggers a full report.
        let failed = parts.storage.volume_failures();
        let failures = failed.len();
        let full_report =
            failures != self.seen_failures || self.full_report_at.is_none_or(|at| now >= at);
        // Taken first, so that the reports show the effects of these commands.
        let statuses = self.commands.take_statuses();
        let (changes, containers) = match full_report {
            true => report::all_containers(&parts.storage),
            false => report::changed_containers(&parts.storage, self.seen_changes),
        };
        let cluster = parts.join.cluster();
        let storage = self
            .disks
            .report(&parts.storage, &*parts.clock, failed)
            .await;
        let close_containers = report::full_containers(&parts.storage, &storage);
        let mut report = parts.reporter.report(ticket, self.commands.repairing());
        report.fsyncs.extend(parts.pipelines.fsync_time());
        report.round_trips = parts.pipelines.round_trips();
        let to_scm = self.round_trip.sustained(now);
        report
            .round_trips
            .extend(to_scm.map(|time| Timing::new("", time)));
        let request = HeartbeatRequest {
            witnessed: Some(parts.witness.newest()),
            datanode_uuid: parts.storage.datanode().to_string(),
            cluster_id: cluster.map_or_else(String::new, |cluster| cluster.cluster_id),
            storage,
            full_report,
            containers,
            pipelines: parts.pipelines.report(),
            command_status: statuses.clone(),
            pipeline_actions: parts.pipelines.actions(),
            close_containers,
            known_secret_keys_version: self.keys_version,
            report: Some(report),
            incarnation: self.incarnation,
            sequence: self.next_number(),
        };
        let mut client = self.client()?;
        let sent_at = parts.clock.monotonic();
        let response = match with_timeout(client.heartbeat(request)).await {
            Ok(response) => response,
            Err(status) => {
                self.commands.requeue_statuses(statuses);
                return Err(status.into());
            }
        };
        let took = parts.clock.monotonic().saturating_sub(sent_at);
        let at_scm = Duration::from_micros(response.handling_us);
        self.round_trip.record(sent_at, took.saturating_sub(at_scm));
        metrics::counter!(metric::DATANODE_HEARTBEATS).increment(1);
        if parts
            .storage
            .containers()
            .has_forgotten_changes(self.seen_changes)
        {
            self.full_report_at = None;
        }
        self.seen_changes = changes;
        self.seen_failures = failures;
        if full_report {
            self.full_report_at = Some(now + shared.full_report_interval);
        }
        Ok(self.handle_response(response))
    }

    fn handle_response(&mut self, response: HeartbeatResponse) -> Duration {
        let shared = self.shared.clone();
        if response.reregister {
            self.registered = false;
            return Duration::ZERO;
        }
        shared.parts.tokens.update_keys(&response.secret_keys);
        self.keys_version = response.secret_keys_version;
        // Followers send neither a position nor commands.
        let witness = &shared.parts.witness;
        let is_leader = response.position.is_some_and(|it| witness.observe(it));
        if is_leader {
            let storage = &shared.parts.storage;
            storage.set_may_balance(!response.balancer_paused);
        }
        if !is_leader && !response.commands.is_empty() {
            tracing::warn!(
                scm = self.address,
                term = response.term,
                "ignoring commands from a stale SCM leader"
            );
        } else {
            self.commands.start(response.commands);
        }
        match response.next_heartbeat_ms {
            0 => shared.interval,
            ms => shared.interval.min(Duration::from_millis(ms)),
        }
    }

    /// Logs a rate-limited warning that the SCM is unreachable.
    fn warn_unreachable(&mut self, cause: &str) {
        let now = self.shared.parts.clock.monotonic();
        let is_recent = |at| now < at + WARNING_INTERVAL;
        if self.warned_at.is_some_and(is_recent) {
            return;
        }
        self.warned_at = Some(now);
        tracing::warn!(
            scm = self.address,
            cause,
            "no response from SCM: check that it is running and that ozone.scm.datanode.address is correct"
        );
    }

    fn record_refusal(&mut self, reason: String) {
        tracing::error!(scm = self.address, reason, "SCM refused this datanode");
        let (scm, accepted) = (self.address.clone(), self.accepted);
        let mut candidates = self.shared.candidates.lock();
        candidates.remove(&scm);
        self.shared.membership.send_if_modified(|membership| {
            // One SCM may belong to another cluster by mistake, while the others accept the datanode.
            let counts = accepted
                || (candidates.is_empty() && !matches!(membership, Membership::Registered));
            if counts {
                *membership = Membership::Refused { scm, reason };
            }
            counts
        });
    }
}

async fn with_timeout<T>(
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, tonic::Status> {
    match tokio::time::timeout(RPC_TIMEOUT, call).await {
        Ok(response) => response.map(tonic::Response::into_inner),
        Err(_) => Err(tonic::Status::deadline_exceeded(
            "the call to SCM timed out",
        )),
    }
}
