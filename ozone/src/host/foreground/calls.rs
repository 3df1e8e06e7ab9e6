//! The calls between the first processes of hosts.
//!
//! A call and its answer are sealed with the secret of one kind of host, and travel by plain HTTP. The answer is sealed for
//! the text of its call, which is new each time. So an eavesdropper can neither read a token, nor replay the answer
//! "empty" that a datanode gave last year to make the first manager create a second cluster.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::config::HostPort;
use ozone_common::http::fetch;
use ozone_security::hosts::addresses_of;
use serde::{Deserialize, Serialize};

use super::secret::Secret;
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
    /// Set if the caller asks for an invitation.
    pub(super) joining: Option<Joining>,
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
    pub(super) phase: Phase,
    pub(super) invitation: Option<Invitation>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) token: String,
    /// The client file of root.
    pub(super) administrator: Option<String>,
}

/// Returns the phase of the server `host`. Blocks.
pub(super) fn phase(secret: &Secret, host: &str) -> Result<Phase> {
    let answer = call(secret, host, None, PHASE_TIMEOUT)?;
    // A name may still resolve to an IP address that another container has taken.
    ensure!(
        answer.address == host,
        "{} answers in the place of {host}",
        answer.address
    );
    Ok(answer.phase)
}

/// Asks `manager` to admit the host `address`. Blocks.
pub(super) fn invitation(secret: &Secret, manager: &str, address: &str) -> Result<Invitation> {
    // A dead manager must not take the longer deadline.
    call(secret, manager, None, PHASE_TIMEOUT)?;
    let joining = Some(Joining {
        address: address.to_owned(),
        ip: addresses_of(address).first().copied(),
    });
    let answer = call(secret, manager, joining, INVITATION_TIMEOUT)?;
    answer
        .invitation
        .with_context(|| format!("{manager} is in no cluster yet"))
}

fn call(secret: &Secret, host: &str, joining: Option<Joining>, limit: Duration) -> Result<Answer> {
    let time_ms = SystemClock::new().wall_ms();
    let sealed = secret.seal(CONTEXT, &Call { time_ms, joining })?;
    let url = format!("http://{}{PATH}?{sealed}", HostPort::new(host, PORT));
    let body = match block_on(fetch(&url, limit)) {
        Ok(body) => Some(body),
        Err(error) => error.body(),
    };
    let body = body.with_context(|| format!("{host} does not answer on port {PORT}"))?;
    let answer = secret.open::<Result<Answer, String>>(&sealed, &String::from_utf8_lossy(&body));
    answer
        .with_context(|| format!("{host} has another {}, or none", secret.kind().variable()))?
        .map_err(|reason| anyhow!("{host} refuses: {reason}"))
}
