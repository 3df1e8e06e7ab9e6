//! The calls between the first processes of hosts.
//!
//! A call and its answer are sealed with the secret of one kind of host, and travel by plain HTTP. The answer is sealed for
//! the text of its call, which is new each time. So an eavesdropper can neither read a token, nor replay the answer
//! "empty" that a datanode gave last year to make the first manager create a second cluster.
//! A manager also [signs](super::manager_key) its answers.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ozone_common::clock::{Clock, SystemClock};
use ozone_config::HostPort;
use ozone_http::fetch;
use ozone_security::hosts::addresses_of;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::manager_key::PUBLIC_VARIABLE;
use super::secret::{Kind, Secrets};
use crate::host::block_on;

/// The port of the calls and of the probes.
pub(super) const PORT: u16 = 9899;
pub(super) const PATH: &str = "/call";
/// The context of a sealed call.
pub(super) const CONTEXT: &str = "call";
/// A deadline.
const PHASE_TIMEOUT: Duration = Duration::from_secs(3);
/// A deadline, above that of the manager's two calls to SCM.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(25);

/// The state of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// It has no part of any cluster.
    Empty,
    NotReady,
    Ready,
    /// It is about to stop, or stops.
    Leaving,
    /// It has to stop, but lets the managers go first.
    Yielding,
}

impl Phase {
    pub(super) fn is_stopping(self) -> bool {
        matches!(self, Self::Leaving | Self::Yielding)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) time_ms: u64,
    pub(super) request: Request,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Phase,
    Invitation(Joining),
    /// Lets this [`Answer::process`] create a cluster. A replay after the loss of its volume meets another process.
    Creation(Uuid),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Joining {
    pub(super) address: String,
    /// The caller's own resolution of `address`.
    pub(super) ip: Option<IpAddr>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) address: String,
    /// New at each start.
    pub(super) process: Uuid,
    pub(super) phase: Phase,
    /// Whether the host is a manager of a cluster.
    pub(super) is_managing: bool,
    pub(super) invitation: Option<Invitation>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) token: String,
    /// The client file of root.
    pub(super) administrator: Option<String>,
}

/// Returns the phase of the server `host`, by the secret of `kind`. Blocks.
pub(super) fn phase(secrets: &Secrets, kind: Kind, host: &str) -> Result<Phase> {
    let answer = call(secrets, kind, host, Request::Phase)?;
    // A name may still resolve to an IP address that another container has taken.
    ensure!(
        answer.address == host,
        "{} answers in the place of {host}",
        answer.address
    );
    Ok(answer.phase)
}

/// Asks `manager` to admit the host `address`. Blocks.
pub(super) fn invitation(
    secrets: &Secrets,
    kind: Kind,
    manager: &str,
    address: &str,
) -> Result<Invitation> {
    // A dead manager must not take the longer deadline.
    call(secrets, kind, manager, Request::Phase)?;
    let joining = Request::Invitation(Joining {
        address: address.to_owned(),
        ip: addresses_of(address).first().copied(),
    });
    let answer = call(secrets, kind, manager, joining)?;
    answer
        .invitation
        .with_context(|| format!("{manager} is in no cluster yet"))
}

/// Lets `manager` create a cluster, and fails until it is in one. Blocks.
pub(super) fn creation(secrets: &Secrets, manager: &str) -> Result<()> {
    let answer = call(secrets, Kind::Manager, manager, Request::Phase)?;
    if answer.phase == Phase::Empty {
        call(
            secrets,
            Kind::Manager,
            manager,
            Request::Creation(answer.process),
        )?;
    }
    ensure!(
        answer.is_managing,
        "{manager} is in no cluster yet: its log has the reason"
    );
    Ok(())
}

fn call(secrets: &Secrets, kind: Kind, host: &str, request: Request) -> Result<Answer> {
    let secret = secrets.get(kind)?;
    let limit = match request {
        Request::Invitation(_) => INVITATION_TIMEOUT,
        Request::Phase | Request::Creation(_) => PHASE_TIMEOUT,
    };
    let time_ms = SystemClock::new().wall_ms();
    let sealed = secret.seal(CONTEXT, &Call { time_ms, request })?;
    let url = format!("http://{}{PATH}?{sealed}", HostPort::new(host, PORT));
    let body = match block_on(fetch(&url, limit)) {
        Ok(body) => Some(body),
        Err(error) => error.body(),
    };
    let body = body.with_context(|| format!("{host} does not answer on port {PORT}"))?;
    let another_secret = || format!("{host} has another {}, or none", kind.variable());
    ensure!(!body.is_empty(), another_secret());
    let signed = String::from_utf8_lossy(&body);
    let answer = secrets.managers.verify(&sealed, &signed).with_context(|| {
        format!("{host} is no manager of this cluster: check --managers and {PUBLIC_VARIABLE}")
    })?;
    secret
        .open::<Result<Answer, String>>(&sealed, answer)
        .with_context(another_secret)?
        .map_err(|reason| anyhow!("{host} refuses: {reason}"))
}
