//! Delays a stop until the cluster can spare this host.
//!
//! Kubernetes replaces one manager and one datanode at the same moment, and `ozone host ok-to-stop` would agree to both.
//! So each first reports that it is leaving, and only then asks the others: at least one of the two sees the other. A
//! datanode that sees a manager yields, and a manager that sees a datanode waits until it has yielded, is back or is down.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ozone_common::waiting::Wait;

use super::RETRY_INTERVAL;
use super::calls::{self, Phase};
use super::declaration::Declaration;
use super::listener::Listener;
use super::secret::Kind;
use crate::error::describe;
use crate::host::fleet;
use crate::host::site::Host;

/// A deadline. The runtime kills the container later, and the services must still have time to stop.
const PATIENCE: Duration = Duration::from_secs(120);
/// A deadline for one answer of the managers.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns when this host may stop, or has waited long enough.
pub(super) fn wait(declared: &Declaration, host: &Host, listener: &Listener) {
    let (is_serving, began) = (listener.phase() == Phase::Ready, Instant::now());
    let wait = Wait::begin(|| "the turn of this host to stop");
    loop {
        listener.report(Phase::Leaving);
        if !is_serving || began.elapsed() >= PATIENCE {
            return;
        }
        match check(declared, host) {
            Ok(()) => return,
            Err(obstacle) => wait.because(describe(&obstacle)),
        }
        if declared.kind() == Kind::Datanode {
            listener.report(Phase::Yielding);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn check(declared: &Declaration, host: &Host) -> Result<()> {
    let phase = |kind, host: &str| calls::phase(declared.secrets().ok()?, kind, host).ok();
    let (ready, absent): (Vec<_>, Vec<_>) = declared
        .other_managers()?
        .into_iter()
        .partition(|it| phase(declared.kind(), it.as_str()) == Some(Phase::Ready));
    // Waiting cannot help the only manager, or a cluster that is being shut down.
    if ready.is_empty() {
        return Ok(());
    }
    ensure!(absent.is_empty(), "{} must return first", absent.join(", "));
    let mut datanodes = declared.datanodes()?;
    if !datanodes.is_empty() {
        // A datanode that is down may never return, and the check below does not count on its copies.
        let running = fleet::stop::hosts_with_running_datanodes(host)?;
        datanodes.retain(|it| running.contains(it));
    }
    for datanode in datanodes {
        let seen = phase(Kind::Datanode, datanode.as_str());
        ensure!(
            matches!(seen, Some(Phase::Ready | Phase::Yielding)),
            "{datanode} must return first"
        );
    }
    // Data with one copy can never spare its host.
    if host.config.get("ozone.server.default.replication") != Some("ONE") {
        let obstacles = fleet::stop::of_own(host, &host.services(), SURVEY_TIMEOUT)?;
        ensure!(obstacles.is_empty(), "{}", obstacles.join(" "));
    }
    Ok(())
}
