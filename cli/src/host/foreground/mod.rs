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
mod web_dir;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ozone_common::report;
use ozone_common::waiting::Wait;
use ozone_config::Config;

use self::calls::Phase;
use self::declaration::Declaration;
pub(crate) use self::declaration::RunArgs;
use self::listener::Listener;
use self::s3_key::S3Key;
use self::secret::{Kind, Secrets};
use super::backup_key::BackupKey;
use super::site::{Host, Plan};
use super::{block_on, control, fleet, public, supervisor};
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
    if let Some(name) = declared.public_name() {
        until("the public name", || public::ensure_name(&host, name));
    }
    if let Err(error) = provide_backup_key(declared, &host) {
        let cause = describe(&error);
        report!("ozone: warning: no data disk gets a copy of the backups: {cause}");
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

/// Lets a sole manager copy its backups to a data disk. The key stays out of the log, which many can read. It is the secret
/// of the managers if there is one, because the operator already keeps that outside the volume.
fn provide_backup_key(declared: &Declaration, host: &Host) -> Result<()> {
    if !declared.other_managers()?.is_empty() {
        return Ok(());
    }
    let name = Kind::Manager.variable();
    let secret = declared.secrets().ok().and_then(|_| variable(name));
    if let Some(BackupKey { file, advice, .. }) = BackupKey::ensure(host, secret.as_deref())? {
        match secret {
            Some(_) => report!("ozone: {advice} it is the value of {name}"),
            None => report!("ozone: {advice} it is in {}", file.display()),
        }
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
