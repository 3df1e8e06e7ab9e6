//! Liveness probes, which distinguish an unresponsive server from a slow one.
//!
//! A stopped process, a suspended machine or an unplugged cable leaves connections open. A caller whose reply is
//! overdue therefore triggers a probe, and any HTTP/2 response counts as success. A probe needs neither the server's
//! disks nor flow-control credit, so a busy server responds too.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ozone_common::supervisor;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt;

/// How long a reply may be outstanding before the server is probed.
pub const PROBE_AFTER: Duration = Duration::from_millis(300);
/// The probe timeout is counted in steps, so that a pause of this process uses up only one step, however long it lasts.
const PROBE_STEP: Duration = Duration::from_millis(100);
const PROBE_STEPS: u32 = 10;
/// After this many of the steps, the server is suspected.
const SUSPICION_STEPS: u32 = 2;
/// A path that no service implements.
const PROBE_PATH: &str = "/ozone.Liveness/Sign";

/// Tracks whether one server is responsive.
#[derive(Debug)]
pub struct Liveness {
    channel: Channel,
    state: watch::Sender<State>,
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
    pub fn new(channel: Channel) -> Arc<Self> {
        let state = watch::Sender::new(State::Alive(None));
        Arc::new(Self { channel, state })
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
                run_probe(self.channel.clone(), Arc::downgrade(self)),
            );
        }
    }
}

/// Runs a probe to completion, and marks the server unresponsive while the probe is overdue.
async fn run_probe(channel: Channel, liveness: Weak<Liveness>) {
    let mut probing = pin!(probe(channel, &liveness));
    let publish = |state| {
        if let Some(liveness) = liveness.upgrade() {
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
    for step in 1..=PROBE_STEPS {
        if let Ok(outcome) = timeout(PROBE_STEP, probing.as_mut()).await {
            return publish(outcome);
        }
        if step == SUSPICION_STEPS {
            publish(State::Suspected);
        }
    }
    publish(State::Unresponsive);
    publish(probing.await);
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
        let channel = channels.get(&proxy.local_addr().unwrap().to_string());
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
        (server, forwarding, Liveness::new(channel.unwrap()))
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
        let liveness = Liveness::new(channels.get(&address).unwrap());
        assert!(!liveness.responds().await && !liveness.is_unresponsive());
    }
}
