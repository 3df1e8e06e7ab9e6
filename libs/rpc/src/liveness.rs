//! Liveness probes, which distinguish an unresponsive server from a slow one.
//!
//! A stopped process, a suspended machine or an unplugged cable leaves connections open. A caller whose reply is
//! overdue therefore triggers a probe, and any HTTP/2 response counts as success. A probe needs neither the server's
//! disks nor flow-control credit, so a busy server responds too.
//!
//! A full link delays or drops probes. Their timeout therefore counts only the time in which no connection to the server
//! moves a byte, and it grows with the time that recent probes took.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ozone_common::supervisor;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt;

use crate::activity::Activity;

/// How long a reply may be outstanding before the server is probed.
pub const PROBE_AFTER: Duration = Duration::from_millis(300);
/// The probe timeout is counted in steps, so that a pause of this process uses up only one step, however long it lasts.
const PROBE_STEP: Duration = Duration::from_millis(100);
/// Deadlines: the silence after which a fast server is suspected, and after which it is unresponsive.
const MIN_SUSPICION: Duration = Duration::from_millis(200);
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Assumption: a server that works answers a probe within this time on average.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// Assumption: on a full link, TCP repairs repeated losses of a packet within so many round trips.
const RECOVERY_ROUND_TRIPS: u32 = 30;
const MAX_TIMEOUT: Duration = Duration::from_secs(10);
/// Assumption: older probes say nothing about the present load.
const ROUND_TRIP_MEMORY: Duration = Duration::from_secs(10);
/// A path that no service implements.
const PROBE_PATH: &str = "/ozone.Liveness/Sign";

/// Tracks whether one server is responsive.
#[derive(Debug)]
pub struct Liveness {
    channel: Channel,
    state: watch::Sender<State>,
    /// Of all connections to the server.
    activity: Activity,
    /// With the time of its last sample.
    round_trip: Mutex<(RoundTrip, Instant)>,
    has_full_links: AtomicBool,
}

/// The times that probes take.
#[derive(Debug, Clone, Copy, Default)]
struct RoundTrip {
    average: Duration,
    /// The latest ones that were in time, newest first.
    recent: [Option<Duration>; 5],
    has_full_links: bool,
}

impl RoundTrip {
    fn suspicion(self) -> Duration {
        MIN_SUSPICION.max(self.average * 3 / 2)
    }

    fn timeout(self) -> Duration {
        let mut recent = Vec::from_iter(self.recent.into_iter().flatten());
        recent.sort_unstable();
        let median = recent.get(recent.len().saturating_sub(1) / 2).copied();
        MIN_TIMEOUT
            .max(self.average * 5)
            .max(self.recovery(median.unwrap_or_default()))
    }

    /// Returns the silence that lost packets can cause on a path with this delay.
    fn recovery(self, delay: Duration) -> Duration {
        match self.has_full_links {
            true => MAX_TIMEOUT.min(delay * RECOVERY_ROUND_TRIPS),
            false => Duration::ZERO,
        }
    }

    /// A sample counts for at most the timeout, so that one long pause does not hide the next one.
    fn with(mut self, sample: Duration, timeout: Duration) -> Self {
        self.average = MAX_ROUND_TRIP.min((self.average * 3 + sample.min(timeout)) / 4);
        if sample < timeout {
            self.recent.rotate_right(1);
            self.recent[0] = Some(sample);
        }
        self
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The last probe succeeded at this time; `None` before the first probe.
    Alive(Option<Instant>),
    /// A probe is in flight.
    Probing,
    /// The probe is late.
    Suspected,
    /// The probe has timed out and is still in flight.
    Unresponsive,
    /// The server refuses connections, so calls fail at once.
    Unreachable,
}

impl Liveness {
    pub(crate) fn new(channel: Channel, activity: Activity) -> Arc<Self> {
        Arc::new(Self {
            channel,
            state: watch::Sender::new(State::Alive(None)),
            activity,
            round_trip: Mutex::new((RoundTrip::default(), Instant::now())),
            has_full_links: AtomicBool::new(false),
        })
    }

    pub(crate) fn activity(&self) -> Activity {
        self.activity.clone()
    }

    /// Declares that file data can fill the server's links. Delayed probes then announce lost packets.
    pub fn expect_full_links(&self) {
        self.has_full_links.store(true, Ordering::Relaxed);
    }

    /// Stretches a time of silence that suits a fast server, up to tenfold, as the timeout of probes is stretched.
    pub fn stretch(&self, silence: Duration) -> Duration {
        silence.mul_f64(self.round_trip().timeout().div_duration_f64(MIN_TIMEOUT))
    }

    fn round_trip(&self) -> RoundTrip {
        let known = match *self.round_trip.lock() {
            (round_trip, at) if at.elapsed() < ROUND_TRIP_MEMORY => round_trip,
            _ => RoundTrip::default(),
        };
        RoundTrip {
            has_full_links: self.has_full_links.load(Ordering::Relaxed),
            ..known
        }
    }

    /// Returns whether a probe has timed out and the server has not responded since.
    pub fn is_unresponsive(&self) -> bool {
        *self.state.borrow() == State::Unresponsive
    }

    /// Completes as soon as the server is unresponsive, and never while probes succeed. Race it against the reply to a
    /// request sent at `sent_at`.
    pub async fn wait_unresponsive(self: &Arc<Self>, sent_at: Instant) {
        self.probe_until(sent_at, |state| *state == State::Unresponsive)
            .await;
    }

    /// Like [`wait_unresponsive`](Self::wait_unresponsive), but completes as soon as a probe is late. An overloaded
    /// server is suspected too, so the request must not be abandoned yet.
    pub async fn wait_suspected(self: &Arc<Self>, sent_at: Instant) {
        self.probe_until(sent_at, |state| {
            matches!(state, State::Suspected | State::Unresponsive)
        })
        .await;
    }

    async fn probe_until(self: &Arc<Self>, sent_at: Instant, reached: fn(&State) -> bool) {
        let mut state = self.state.subscribe();
        let mut due = sent_at + PROBE_AFTER;
        while timeout_at(due, state.wait_for(reached)).await.is_err() {
            self.check();
            due = Instant::now() + PROBE_AFTER;
        }
    }

    /// Probes the server and returns whether it responds in time.
    pub async fn responds(self: &Arc<Self>) -> bool {
        self.check();
        let mut state = self.state.subscribe();
        let outcome = state
            .wait_for(|state| !matches!(state, State::Probing | State::Suspected))
            .await;
        outcome.is_ok_and(|state| matches!(*state, State::Alive(_)))
    }

    /// Starts a background probe, unless one is in flight or has just succeeded.
    pub fn check(self: &Arc<Self>) {
        let begins = self.state.send_if_modified(|state| {
            let begins = match state {
                State::Alive(at) => at.is_none_or(|at| at.elapsed() >= PROBE_AFTER),
                State::Unreachable => true,
                State::Probing | State::Suspected | State::Unresponsive => false,
            };
            if begins {
                *state = State::Probing;
            }
            begins
        });
        if begins {
            supervisor::spawn(
                "liveness-probe",
                run_probe(
                    self.channel.clone(),
                    self.activity(),
                    self.round_trip(),
                    Arc::downgrade(self),
                ),
            );
        }
    }
}

/// Runs a probe to completion, and marks the server unresponsive while the probe is overdue.
async fn run_probe(
    channel: Channel,
    activity: Activity,
    round_trip: RoundTrip,
    liveness: Weak<Liveness>,
) {
    let began = Instant::now();
    let mut probing = pin!(probe(channel, &liveness));
    let publish = |state, limit| {
        if let Some(liveness) = liveness.upgrade() {
            if let State::Alive(Some(at)) = state {
                *liveness.round_trip.lock() = (round_trip.with(at - began, limit), at);
            }
            let previous = liveness.state.send_replace(state);
            debug_assert!(
                matches!(
                    previous,
                    State::Probing | State::Suspected | State::Unresponsive
                ),
                "only one probe may be in flight, but the state was {previous:?}"
            );
        }
    };
    let (mut silence, mut limit) = (Duration::ZERO, round_trip.timeout());
    while silence < limit {
        let before = activity.latest();
        if let Ok(outcome) = timeout(PROBE_STEP, probing.as_mut()).await {
            return publish(outcome, limit);
        }
        silence += PROBE_STEP;
        if let Some(at) = activity.latest().filter(|at| Some(*at) != before) {
            // The server works, so the probe's delay up to then is that of the path.
            (silence, limit) = (Duration::ZERO, limit.max(round_trip.recovery(at - began)));
        }
        if silence >= round_trip.suspicion() {
            publish(State::Suspected, limit);
        }
    }
    publish(State::Unresponsive, limit);
    publish(probing.await, limit);
}

/// Sends probes until the server responds or refuses the connection.
async fn probe(channel: Channel, liveness: &Weak<Liveness>) -> State {
    while liveness.strong_count() > 0 {
        let mut request = http::Request::new(Body::empty());
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = http::Uri::from_static(PROBE_PATH);
        let sent_at = Instant::now();
        match channel.clone().oneshot(request).await {
            Ok(_) => return State::Alive(Some(Instant::now())),
            Err(_) if sent_at.elapsed() < PROBE_AFTER => return State::Unreachable,
            // The connection timed out. A stalled server may accept the next one without responding either.
            Err(_) => {}
        }
    }
    State::Unreachable
}

#[cfg(test)]
mod tests {
    use ozone_common::net::TcpNet;
    use tokio::io::copy_bidirectional;
    use tokio::net::{TcpListener, TcpStream};
    use tonic::service::Routes;

    use super::*;
    use crate::channel::{Channels, ClientIdentity};
    use crate::server::{Listener, ListenerIdentity, ServerHandle};

    /// Starts a server behind a proxy, which forwards new connections only while the returned flag is true.
    async fn server() -> (ServerHandle, watch::Sender<bool>, Arc<Liveness>) {
        let net = TcpNet::shared();
        let any = "127.0.0.1:0";
        let listener = Listener::bind(&*net, any.parse().unwrap(), ListenerIdentity::Plaintext);
        let server = listener.await.unwrap().serve(Routes::default());
        let (to, proxy) = (server.address(), TcpListener::bind(any).await.unwrap());
        let channels = Channels::new(net, ClientIdentity::Plaintext);
        let liveness = channels.liveness(&proxy.local_addr().unwrap().to_string());
        let forwarding = watch::Sender::new(true);
        let watched = forwarding.subscribe();
        tokio::spawn(async move {
            while let Ok((mut near, _)) = proxy.accept().await {
                let mut watched = watched.clone();
                tokio::spawn(async move {
                    watched.wait_for(|forwarding| *forwarding).await.unwrap();
                    let mut far = TcpStream::connect(to).await.unwrap();
                    // Ends with the test.
                    let _ = copy_bidirectional(&mut near, &mut far).await;
                });
            }
        });
        (server, forwarding, liveness.unwrap())
    }

    #[tokio::test]
    async fn a_stalled_server_is_unresponsive_until_it_resumes() {
        let (_server, forwarding, liveness) = server().await;
        forwarding.send_replace(false);
        liveness.wait_unresponsive(Instant::now()).await;
        assert!(liveness.is_unresponsive() && !liveness.responds().await);
        forwarding.send_replace(true);
        let mut state = liveness.state.subscribe();
        let resumed = state.wait_for(|state| *state != State::Unresponsive).await;
        assert!(matches!(*resumed.unwrap(), State::Alive(_)));
    }

    #[tokio::test]
    async fn a_server_that_moves_data_is_responsive_although_its_probe_is_lost() {
        let (_server, forwarding, liveness) = server().await;
        forwarding.send_replace(false);
        liveness.check();
        for _ in 0..15 {
            liveness.activity.record();
            tokio::time::sleep(PROBE_STEP).await;
            assert!(!liveness.is_unresponsive());
        }
        liveness.wait_unresponsive(Instant::now()).await;
    }

    #[test]
    fn the_timeout_follows_lasting_delays_but_not_one_pause() {
        let datanode = RoundTrip {
            has_full_links: true,
            ..RoundTrip::default()
        };
        assert_eq!(
            datanode.with(PROBE_STEP, MIN_TIMEOUT).timeout(),
            MIN_TIMEOUT * 3
        );
        let paused = datanode.with(Duration::from_secs(600), MIN_TIMEOUT);
        assert!(paused.timeout() < MIN_TIMEOUT * 3 / 2);
        let delay = Duration::from_millis(1500);
        let slow = (0..8).fold(RoundTrip::default(), |it, _| it.with(delay, it.timeout()));
        assert!(slow.suspicion() > delay && slow.timeout() > delay * 3);
    }

    #[tokio::test]
    async fn a_server_with_a_slow_reply_is_alive() {
        let (_server, _forwarding, liveness) = server().await;
        tokio::select! {
            () = liveness.wait_unresponsive(Instant::now()) => panic!("a responsive server was reported as silent"),
            () = tokio::time::sleep(PROBE_AFTER * 4) => {}
        }
        assert!(liveness.responds().await);
    }

    #[tokio::test]
    async fn a_server_that_refuses_connections_is_not_silent() {
        let gone = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = gone.local_addr().unwrap().to_string();
        drop(gone);
        let channels = Channels::new(TcpNet::shared(), ClientIdentity::Plaintext);
        let liveness = channels.liveness(&address).unwrap();
        assert!(!liveness.responds().await && !liveness.is_unresponsive());
    }
}
