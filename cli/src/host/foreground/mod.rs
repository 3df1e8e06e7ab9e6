//! `ozone host run`: the first process of a container (docs/design/architecture.md). It sets its host up from a declaration, runs the
//! services, prints their logs, and stops them after a signal.

mod calls;
mod declaration;
mod enrolment;
mod listener;
mod manager_key;
mod s3_key;
mod secret;
mod turns;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ozone_common::waiting::Wait;
use ozone_config::Config;

use self::calls::Phase;
use self::declaration::Declaration;
pub(crate) use self::declaration::RunArgs;
use self::listener::Listener;
use self::s3_key::S3Key;
use self::secret::{Kind, Secrets};
use super::site::{Host, Plan};
use super::{block_on, control, fleet, supervisor};
use crate::daemon::blocking;
use crate::error::describe;
use crate::output;
use crate::signals::StopSignals;

/// Pacing of the attempts of a step that waits.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Pacing of the checks of a ready host.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// `ozone host run`. Blocks.
pub(super) fn run(args: RunArgs, given: &Config) -> Result<()> {
    let declared = Arc::new(Declaration::new(args)?);
    if !declared.kind().is_server() {
        enrolment::start(&declared, &declared.plan(given)?, |_| ())?;
        return output::line("ozone: this host has its credentials");
    }
    let key = S3Key::of(declared.kind())?;
    let mut signals = StopSignals::watch()?;
    // The port also keeps a second process from changing the files.
    let (listener, _http) = block_on(Listener::start(declared.clone()))?;
    let plan = declared.plan(given)?;
    let planned = plan.host.clone();
    supervisor::print_logs(&planned)?;
    let serving = {
        let (declared, listener) = (declared.clone(), listener.clone());
        blocking(move || serve(&declared, &plan, &listener, key.as_ref()))
    };
    let outcome = block_on(async {
        tokio::select! {
            () = signals.recv() => Ok(()),
            ended = serving => ended.flatten(),
        }
    });
    // A host without a configuration has no services yet.
    if let Ok(host) = planned.reloaded() {
        turns::wait(&declared, &host, &listener);
        control::stop(&host, &host.services())?;
    }
    outcome
}

/// `ozone host create`. Blocks.
pub(super) fn create(manager: &str) -> Result<()> {
    let secrets = Secrets::of(Kind::Manager)?;
    until("the cluster", || calls::creation(&secrets, manager));
    output::line(format_args!("ozone: {manager} is in a cluster"))
}

/// Starts the services, and reports their health until the host stops.
fn serve(
    declared: &Declaration,
    plan: &Plan,
    listener: &Listener,
    key: Option<&S3Key>,
) -> Result<()> {
    let host = enrolment::start(declared, plan, |phase| listener.report(phase))?;
    listener.invite_from(&host);
    until("the services", || check_services(&host));
    if let Some(key) = key {
        until("the OMs to store the S3 key", || key.store(&host));
    }
    // Only once: the state of other hosts must not take a running gateway out of its load balancer.
    until("this host to catch up", || {
        fleet::stop::check_caught_up(&host.reloaded()?)
    });
    listener.report(Phase::Ready);
    output::line(format_args!("ozone: {} is ready", host.address))?;
    while !listener.phase().is_stopping() {
        listener.report(match check_services(&host) {
            Ok(()) => Phase::Ready,
            Err(_) => Phase::NotReady,
        });
        std::thread::sleep(CHECK_INTERVAL);
    }
    Ok(())
}

fn check_services(host: &Host) -> Result<()> {
    let check = |it| control::check_ready(host, it).with_context(|| format!("{it} is not ready"));
    host.services().into_iter().try_for_each(check)
}

/// Repeats `attempt` until it succeeds, and shows its last error meanwhile. It never gives up: an outage of other hosts
/// must not end this one.
fn until<T>(subject: &str, mut attempt: impl FnMut() -> Result<T>) -> T {
    let wait = Wait::begin(|| subject);
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => wait.because(describe(&error)),
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Returns an environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|it| !it.is_empty())
}
