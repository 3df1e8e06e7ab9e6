//! Leader discovery and retries.
//!
//! A replicated service has several addresses and one leader. A [`Failover`] starts at the last server that succeeded,
//! follows leader hints, and tries the next server when one is unreachable. After each full round it backs off
//! exponentially with jitter, until a deadline. Calls must be idempotent: they carry ids for the server's retry cache.

mod hedge;

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::backoff::Backoff;
use ozone_common::clock::Clock;
use ozone_common::rng::Rng;
use parking_lot::Mutex;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::channel::Channels;
use crate::trust::{describe, is_refused};

/// Metadata key in a not-leader status. The value is the leader's `host:port`, or empty.
const LEADER_KEY: &str = "ozone-leader";

/// A backoff is at most this fraction of the time that its call has waited, so it prolongs an outage only by as much.
const BACKOFF_DIVISOR: u32 = 10;

/// How to proceed after a failed attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Retry, starting with another server.
    Retry,
    /// Retry at the leader, whose address is given if known.
    NotLeader(Option<String>),
    /// TLS with this server failed; another server may accept the connection.
    Untrusted,
    /// Do not retry: every server would reject the request.
    Fatal,
}

/// Classifies an error for retries.
pub trait Classify {
    fn verdict(&self) -> Verdict;
}

impl Classify for Status {
    fn verdict(&self) -> Verdict {
        if let Some(leader) = self.metadata().get(LEADER_KEY) {
            let leader = leader.to_str().unwrap_or_default();
            let known = Some(leader.to_owned()).filter(|leader| !leader.is_empty());
            return Verdict::NotLeader(known);
        }
        if is_refused(self) {
            return Verdict::Untrusted;
        }
        let transient = matches!(
            self.code(),
            Code::Unavailable | Code::Aborted | Code::DeadlineExceeded | Code::Cancelled
        );
        // A status with a source is a local transport error.
        match transient || self.source().is_some() {
            true => Verdict::Retry,
            false => Verdict::Fatal,
        }
    }
}

/// A status that displays its root cause too.
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(.0))]
pub struct StatusError(pub Status);

impl Classify for StatusError {
    fn verdict(&self) -> Verdict {
        self.0.verdict()
    }
}

/// Returns a not-leader status, with the leader's `host:port` if known.
pub fn not_leader(leader: Option<&str>) -> Status {
    let mut status = Status::unavailable("this server is not the leader");
    let value = MetadataValue::try_from(leader.unwrap_or_default());
    let value = value.unwrap_or_else(|_| MetadataValue::from_static(""));
    status.metadata_mut().insert(LEADER_KEY, value);
    status
}

/// Timeouts and backoff for retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailoverPolicy {
    /// Total time for all attempts.
    pub deadline: Duration,
    /// Timeout of one attempt, in case the server is alive but stuck.
    pub attempt: Duration,
    /// Backoff after the first round through all servers. Doubles with each round.
    pub initial_backoff: Duration,
    /// Maximum backoff.
    pub max_backoff: Duration,
}

impl Default for FailoverPolicy {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(60),
            attempt: Duration::from_secs(30),
            initial_backoff: Duration::from_millis(20),
            max_backoff: Duration::from_secs(2),
        }
    }
}

/// Why a call failed.
#[derive(Debug)]
pub enum FailoverError<E> {
    /// A server rejected the request, or TLS failed with most servers and no other one replied.
    Refused(E),
    /// The deadline expired.
    DeadlineExceeded {
        attempts: u32,
        waited: Duration,
        servers: Vec<String>,
        /// The most recent error; `None` if all attempts timed out.
        last: Option<E>,
    },
}

impl<E: fmt::Display> fmt::Display for FailoverError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(error) => error.fmt(f),
            Self::DeadlineExceeded {
                attempts,
                waited,
                servers,
                last,
            } => {
                let servers = servers.join(", ");
                write!(
                    f,
                    "no reply from {servers} after {waited:.1?} and {attempts} attempts: "
                )?;
                match last {
                    Some(last) => last.fmt(f),
                    None => f.write_str("the last attempt timed out"),
                }
            }
        }
    }
}

impl<E: Error + 'static> Error for FailoverError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Refused(error)
            | Self::DeadlineExceeded {
                last: Some(error), ..
            } => Some(error),
            Self::DeadlineExceeded { last: None, .. } => None,
        }
    }
}

impl<E> FailoverError<E> {
    /// Returns the last error of an attempt, if any.
    pub fn into_last(self) -> Option<E> {
        match self {
            Self::Refused(error) => Some(error),
            Self::DeadlineExceeded { last, .. } => last,
        }
    }
}

/// The servers of one service.
#[derive(Debug)]
pub struct Failover {
    configured: Vec<String>,
    /// The configured servers, then the other members that the service has reported.
    servers: Mutex<Arc<[String]>>,
    /// For liveness probes.
    channels: Option<Arc<Channels>>,
    /// The server to start with.
    leader: Mutex<String>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    policy: FailoverPolicy,
}

impl Failover {
    /// `servers` holds `host:port` addresses and must not be empty.
    pub fn new(
        servers: Vec<String>,
        clock: Arc<dyn Clock>,
        rng: Arc<dyn Rng>,
        policy: FailoverPolicy,
    ) -> Self {
        let first = servers.first().cloned().unwrap_or_default();
        Self {
            servers: Mutex::new(servers.clone().into()),
            configured: servers,
            channels: None,
            leader: Mutex::new(first),
            clock,
            rng,
            policy,
        }
    }

    /// Hedges an attempt when a liveness probe of its server is late, and abandons it when the probe fails, provided that
    /// there is another server.
    pub fn with_liveness(mut self, channels: Arc<Channels>) -> Self {
        self.channels = Some(channels);
        self
    }

    /// Returns the configured servers, then the other known members.
    pub fn servers(&self) -> Arc<[String]> {
        let known = self.servers.lock().clone();
        let new = crate::discovery::beyond(&known);
        match new.is_empty() {
            true => known,
            false => known.iter().cloned().chain(new).collect(),
        }
    }

    /// Records the service's current members, so that one configured address is enough to survive its failure.
    pub fn learn<'a>(&self, members: impl Iterator<Item = &'a str>) {
        let new = members.filter(|member| !self.configured.iter().any(|known| known == member));
        *self.servers.lock() = self
            .configured
            .iter()
            .cloned()
            .chain(new.map(str::to_owned))
            .collect();
    }

    /// Returns the server that the next call tries first.
    pub fn leader(&self) -> String {
        self.leader.lock().clone()
    }

    /// Calls `attempt` with successive addresses until it succeeds, fails permanently, or the deadline expires.
    pub async fn call<T, E, F, R>(&self, mut attempt: F) -> Result<T, FailoverError<E>>
    where
        E: Classify,
        F: FnMut(String) -> R,
        R: Future<Output = Result<T, E>>,
    {
        let mut round = RetryState::new(self);
        loop {
            let server = round.server.clone();
            let limit = self.policy.attempt.min(round.left());
            let first = attempt(server.clone());
            let (server, outcome) = tokio::select! {
                biased;
                hedged = self.hedge(&server, &mut attempt) => match hedged {
                    Some((leader, reply)) => (leader, Some(Ok(reply))),
                    None => (server, None),
                },
                outcome = first => (server, Some(outcome)),
                () = self.clock.sleep(limit) => (server, None),
            };
            let (verdict, error) = match outcome {
                Some(Ok(reply)) => {
                    *self.leader.lock() = server;
                    return Ok(reply);
                }
                Some(Err(error)) => (error.verdict(), Some(error)),
                None => (Verdict::Retry, None),
            };
            match (verdict, error) {
                (Verdict::Fatal, Some(error)) => return Err(FailoverError::Refused(error)),
                (verdict, error) => {
                    // An absent server must not hide the reason of the others.
                    if verdict != Verdict::Retry || !round.is_locked_out() {
                        round.last = error.or(round.last);
                    }
                    round.next(verdict).await?;
                }
            }
        }
    }
}

/// The retry state of one call.
struct RetryState<'a, E> {
    failover: &'a Failover,
    /// The error of the last attempt that did not time out.
    last: Option<E>,
    start: Duration,
    server: String,
    /// Index of the last server that was tried without a hint.
    turn: Option<usize>,
    attempts: u32,
    /// Attempts since the last backoff.
    tried: usize,
    /// Servers with which TLS failed.
    untrusted: BTreeSet<String>,
    /// Whether a follower has accepted the connection.
    is_admitted: bool,
    backoff: Backoff,
}

impl<'a, E> RetryState<'a, E> {
    fn new(failover: &'a Failover) -> Self {
        Self {
            failover,
            last: None,
            start: failover.clock.monotonic(),
            server: failover.leader(),
            turn: None,
            attempts: 0,
            tried: 0,
            untrusted: BTreeSet::new(),
            is_admitted: false,
            backoff: Backoff::new(failover.policy.initial_backoff, failover.policy.max_backoff),
        }
    }

    fn waited(&self) -> Duration {
        self.failover.clock.monotonic().saturating_sub(self.start)
    }

    fn left(&self) -> Duration {
        self.failover.policy.deadline.saturating_sub(self.waited())
    }

    /// Whether a majority fails TLS, so that it is no use to wait for the absent servers.
    fn is_locked_out(&self) -> bool {
        !self.is_admitted && self.untrusted.len() > self.failover.servers().len() / 2
    }

    /// Selects the next server, and backs off if all have been tried.
    async fn next(&mut self, verdict: Verdict) -> Result<(), FailoverError<E>> {
        self.attempts += 1;
        self.tried += 1;
        if verdict == Verdict::Untrusted {
            self.untrusted.insert(self.server.clone());
        }
        self.is_admitted |= matches!(verdict, Verdict::NotLeader(_));
        let servers = self.failover.servers();
        let is_refused = servers.iter().all(|s| self.untrusted.contains(s))
            || (self.tried > servers.len() && self.is_locked_out());
        if is_refused && let Some(error) = self.last.take() {
            return Err(FailoverError::Refused(error));
        }
        let hint = match verdict {
            Verdict::NotLeader(Some(hint)) if hint != self.server => Some(hint),
            _ => None,
        };
        self.server = hint.unwrap_or_else(|| self.next_in_turn(&servers));
        // A round allows one extra attempt, because the first server may redirect to any other.
        let backoff = match self.tried > servers.len() {
            true => self.next_backoff(),
            false => Duration::ZERO,
        };
        if self.left() <= backoff {
            return Err(FailoverError::DeadlineExceeded {
                attempts: self.attempts,
                waited: self.waited(),
                servers: servers.to_vec(),
                last: self.last.take(),
            });
        }
        if !backoff.is_zero() {
            self.failover.clock.sleep(backoff).await;
        }
        Ok(())
    }

    /// Hints do not affect the order, so a server that keeps naming a dead leader cannot hide the others.
    fn next_in_turn(&mut self, servers: &[String]) -> String {
        let current = servers.iter().position(|server| *server == self.server);
        let mut next = self.turn.or(current).map_or(0, |at| at + 1) % servers.len().max(1);
        if Some(next) == current {
            next = (next + 1) % servers.len();
        }
        self.turn = Some(next);
        servers.get(next).cloned().unwrap_or_default()
    }

    /// Returns 50 to 100% of the current backoff, and doubles the backoff.
    fn next_backoff(&mut self) -> Duration {
        self.tried = 0;
        let limit = (self.waited() / BACKOFF_DIVISOR).max(self.failover.policy.initial_backoff);
        let half = self.backoff.next_delay().min(limit) / 2;
        let jitter = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX);
        half + Duration::from_nanos(self.failover.rng.below(jitter))
    }
}

#[cfg(test)]
mod tests;
