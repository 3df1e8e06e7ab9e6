//! The state of a running Recon, and the loops that keep it current. Each source has a loop of its own, so that one that
//! hangs delays no other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ozone_client::{Client, ClientConfig, ClientError};
use ozone_common::clock::tick;
use ozone_common::supervisor;
use ozone_proto::monitor::{FollowRequest, FollowResponse};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{sleep, timeout};

use crate::cluster::{Freshness, Meter, Observation, Probe, Rates, Service};
use crate::events::EventLog;
use crate::namespace_copy::{self, NamespaceCopy};
use crate::time_series::History;

/// With the time of a round, this keeps Recon within a second of the servers.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Pacing. Recon is idle after this time without a request of its API and without a change of the namespace.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// Pacing of the polls of an idle Recon.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// Deadline: how long a request waits for new reports and changes.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// A survey calls every datanode, so it is rare unless the findings are requested.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How current the copy of the namespace is.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopyStatus {
    /// The next request to the OM.
    pub(crate) next: FollowRequest,
    /// When the copy last equalled the OM's tables, in ms since the epoch; 0 for not in this process.
    pub(crate) current_at_ms: u64,
    /// When the last full copy began; likewise.
    pub(crate) copied_at_ms: u64,
    /// Why the last attempt failed.
    pub(crate) error: Option<String>,
    /// The rows that the latest comparison has fetched.
    fetched_rows: usize,
}

impl CopyStatus {
    pub(crate) fn is_complete(&self) -> bool {
        self.next.position.is_some() && self.next.cursor.is_none()
    }

    /// Whether the copy may lack some earlier changes. It still receives the new ones.
    pub(crate) fn is_comparing(&self) -> bool {
        self.next.comparison.is_some()
    }
}

pub(crate) struct Recon {
    pub(crate) probe: Probe,
    pub(crate) copy: NamespaceCopy,
    pub(crate) client_config: ClientConfig,
    client: OnceCell<Client>,
    seen: Mutex<Observation>,
    copy_status: Mutex<CopyStatus>,
    /// Held from a request for changes until they are stored.
    following: tokio::sync::Mutex<()>,
    /// The time of the last request of the API, or change of the namespace.
    active_at: Mutex<Instant>,
    /// Ends the pauses of an idle Recon.
    activated: Notify,
    /// Held while a request ends the idle state.
    waking: tokio::sync::Mutex<()>,
    pub(crate) rates: Mutex<Rates>,
    pub(crate) history: Mutex<History>,
    pub(crate) events: EventLog,
    started_ms: u64,
}

impl Recon {
    /// Takes the first observation. `next` is the position of the copy.
    pub(crate) async fn new(
        probe: Probe,
        (copy, next): (NamespaceCopy, FollowRequest),
        client_config: ClientConfig,
        events: EventLog,
    ) -> Self {
        Self {
            seen: Mutex::new(probe.observe().await),
            probe,
            copy,
            started_ms: client_config.clock.wall_ms(),
            client_config,
            client: OnceCell::new(),
            copy_status: Mutex::new(CopyStatus {
                next,
                ..CopyStatus::default()
            }),
            following: tokio::sync::Mutex::default(),
            active_at: Mutex::new(Instant::now()),
            activated: Notify::new(),
            waking: tokio::sync::Mutex::default(),
            rates: Mutex::default(),
            history: Mutex::default(),
            events,
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.client_config.clock.wall_ms()
    }

    /// Returns the latest observation.
    pub(crate) fn seen(&self) -> Observation {
        self.seen.lock().clone()
    }

    pub(crate) fn copy_status(&self) -> CopyStatus {
        self.copy_status.lock().clone()
    }

    /// Returns the age of the copy of the namespace, or of this process if that is less.
    pub(crate) fn lag(&self) -> Duration {
        Duration::from_millis(
            self.now_ms()
                .saturating_sub(self.copy_status.lock().current_at_ms.max(self.started_ms)),
        )
    }

    /// Returns the client of this process. It connects on first use, so that Recon starts while no OM runs.
    pub(crate) async fn client(&self) -> Result<&Client, ClientError> {
        self.client
            .get_or_try_init(|| Client::connect(self.client_config.clone()))
            .await
    }

    /// Keeps the state current. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let oms = async {
            loop {
                self.observe_oms().await;
                self.pause(POLL_INTERVAL).await;
            }
        };
        let scms = async {
            loop {
                self.observe_scms().await;
                self.pause(POLL_INTERVAL).await;
            }
        };
        let copy = async {
            loop {
                self.catch_up().await;
                self.pause(POLL_INTERVAL).await;
            }
        };
        let surveys = async {
            loop {
                self.survey().await;
                let has_survey = self.seen().survey().is_some();
                sleep(if has_survey {
                    SURVEY_INTERVAL
                } else {
                    POLL_INTERVAL
                })
                .await;
            }
        };
        let events = async {
            let mut saved_id = 0;
            loop {
                saved_id = self
                    .events
                    .record(self.now_ms(), &self.seen(), saved_id)
                    .await;
                self.pause(SAMPLE_INTERVAL).await;
            }
        };
        tokio::join!(oms, scms, copy, surveys, events, self.sample());
    }

    fn is_idle(&self) -> bool {
        self.active_at.lock().elapsed() >= IDLE_AFTER
    }

    fn mark_active(&self) {
        *self.active_at.lock() = Instant::now();
        self.activated.notify_waiters();
    }

    /// Waits for the next round of a loop that has this `interval` unless Recon is idle.
    async fn pause(&self, interval: Duration) {
        let activated = self.activated.notified();
        if self.is_idle() {
            tokio::select! {
                () = tick(IDLE_INTERVAL) => {}
                () = activated => {}
            }
        } else {
            sleep(interval).await;
        }
    }

    /// Precedes each request of the API, so that the rare polls of an idle Recon make no reply older.
    pub(crate) async fn wake(self: &Arc<Self>) {
        let _waking = self.waking.lock().await;
        if self.is_idle() {
            self.refresh().await;
        }
        self.mark_active();
    }

    /// Polls all sources once, within [`REFRESH_TIMEOUT`].
    pub(crate) async fn refresh(self: &Arc<Self>) {
        let polls =
            async { tokio::join!(self.observe_oms(), self.observe_scms(), self.catch_up()) };
        // The loops follow anyway.
        let _ = timeout(REFRESH_TIMEOUT, polls).await;
    }

    async fn observe_oms(&self) {
        let oms = self.probe.oms().await;
        self.seen.lock().oms = Arc::new(oms);
    }

    async fn observe_scms(&self) {
        let scms = self.probe.scms().await;
        self.seen.lock().scms = Arc::new(scms);
    }

    /// Renews the count of copies, and the reports that the datanodes have sent for it.
    pub(crate) async fn survey(&self) {
        let survey = self.probe.survey(&self.seen(), Freshness::Recent).await;
        if survey.is_ok() {
            self.observe_scms().await;
        }
        let https = self.probe.https().await;
        let mut seen = self.seen.lock();
        (seen.survey, seen.https) = (Some(survey), https);
    }

    /// Brings the copy of the namespace up to date, or records why it cannot.
    pub(crate) async fn catch_up(self: &Arc<Self>) {
        loop {
            // A task of its own, so that a caller that gives up cannot separate the copy from its position.
            let step = supervisor::spawn("recon-follower", self.clone().follow())
                .await
                .unwrap_or_else(|error| Err(error.to_string()));
            let before = std::mem::replace(&mut self.copy_status.lock().error, step.clone().err());
            match step {
                Ok(true) => continue,
                Err(error) if before.is_none() => {
                    tracing::info!(error, "Recon cannot follow the OM at the moment")
                }
                _ => {}
            }
            return;
        }
    }

    /// Gives up on a leader that hangs as soon as another is known.
    async fn ask_leader(&self, request: FollowRequest) -> Result<FollowResponse, String> {
        let address = |seen: &Observation| {
            seen.leader(Service::Om)
                .map(|leader| leader.address.clone())
        };
        let seen = self.seen();
        let call = async { self.probe.om_leader(&seen)?.follow(request).await };
        let replaced = async {
            while address(&self.seen()).is_none_or(|now| Some(now) == address(&seen)) {
                sleep(LEADER_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            response = timeout(FOLLOW_TIMEOUT, call) => match response {
                Ok(response) => Ok(response.map_err(|status| ozone_rpc::trust::describe(&status))?.into_inner()),
                Err(_) => Err("the OM does not answer".to_owned()),
            },
            () = replaced => Err("another OM leads now".to_owned()),
        }
    }

    /// Stores one reply of the OM. Returns whether more follow.
    async fn follow(self: Arc<Self>) -> Result<bool, String> {
        let _following = self.following.lock().await;
        let (asked_ms, position) = (self.now_ms(), self.copy_status().next);
        let at = position.clone();
        let request = self.with_copy(move |copy| copy.request(at)).await?;
        let response = self.ask_leader(request).await?;
        let FollowResponse {
            more, restart, gap, ..
        } = response;
        let fetched = response.differences.as_ref().map(|found| found.rows.len());
        let has_pages = position.cursor.is_some() || fetched.is_some();
        let next = if restart || has_pages || position.position != Some(response.position) {
            self.mark_active();
            self.with_copy(move |copy| copy.apply(position, response))
                .await?
        } else {
            position
        };
        let mut status = self.copy_status.lock();
        let was_comparing = status.is_comparing();
        status.next = next;
        status.fetched_rows += fetched.unwrap_or(0);
        if restart {
            tracing::info!("Recon copies the namespace");
            status.copied_at_ms = asked_ms;
        } else if gap && !was_comparing {
            tracing::info!("Recon has missed changes, and compares its rows with those of the OM");
            status.fetched_rows = 0;
        } else if was_comparing && !status.is_comparing() {
            tracing::info!(
                "Recon has caught up: it has fetched {} rows",
                status.fetched_rows
            );
        }
        if !more && !status.is_comparing() {
            status.current_at_ms = asked_ms;
        }
        Ok(more || status.is_comparing())
    }

    async fn with_copy<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&NamespaceCopy) -> namespace_copy::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let this = self.clone();
        let done = ozone_kv::blocking(move || work(&this.copy)).await;
        done.map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())
    }

    async fn sample(&self) {
        let mut meter = Meter::default();
        loop {
            let (started, seen) = (Instant::now(), self.seen());
            let rates = meter.update(&seen);
            self.history.lock().add(self.now_ms(), &seen, &rates);
            *self.rates.lock() = rates;
            sleep(SAMPLE_INTERVAL.saturating_sub(started.elapsed())).await;
        }
    }

    /// Takes the last changes, so that a restart of the whole cluster needs no comparison.
    pub(crate) async fn close(self: &Arc<Self>, limit: Duration) {
        let closing = async {
            if let Some(client) = self.client.get() {
                client.close().await;
            }
            self.catch_up().await;
        };
        // The OM may have stopped first.
        let _ = timeout(limit, closing).await;
    }
}
