//! Starts and stops the services of a host, by systemd or else by supervisors.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ozone_common::report;
use ozone_common::waiting::Wait;
use ozone_config::{Config, HostPort};
use ozone_http::fetch;
use serde_json::{Value, json};

use super::service::Service;
use super::site::Host;
use super::{block_on, growth, preflight, supervisor, systemd};
use crate::error::describe;
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
pub(super) const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_LIMIT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Stopped,
    Running,
    /// The service has failed, and waits for its restart.
    Failing,
}

pub(super) fn state(host: &Host, service: Service) -> Result<State> {
    match systemd::manages(host) {
        true => systemd::state(service),
        false => supervisor::state(host, service),
    }
}

/// Starts those of `services` that do not run. Does not wait: they may need other hosts.
pub(super) fn start(host: &Host, services: &[Service]) -> Result<()> {
    for &service in services {
        if state(host, service)? == State::Failing {
            stop(host, &[service])?;
        }
        match systemd::manages(host) {
            true => systemd::start(service)?,
            false => supervisor::start(host, service)?,
        }
    }
    Ok(())
}

/// Stops `services` in reverse order, and waits for each.
pub(super) fn stop(host: &Host, services: &[Service]) -> Result<()> {
    services
        .iter()
        .rev()
        .try_for_each(|&service| match systemd::manages(host) {
            true => systemd::stop(service),
            false => supervisor::stop(host, service),
        })
}

/// Starts `services`, and waits until all are ready.
pub(super) fn bring_up(host: &Host, services: &[Service]) -> Result<()> {
    start(host, services)?;
    // SCM comes last: its safe mode waits for the datanodes.
    for &service in services.iter().rev() {
        wait_for(host, services, service, || check_ready(host, service))?;
        report!("ozone: {service} is ready");
    }
    Ok(())
}

/// Starts SCM, and waits until it accepts connections.
pub(super) fn start_scm(host: &Host) -> Result<()> {
    let scm = [Service::Scm];
    start(host, &scm)?;
    let address = health_address(host, Service::Scm)?;
    wait_for(host, &scm, Service::Scm, || preflight::connect(&address))
}

/// Waits until `check` of `service` passes. Fails as soon as one of `started` exits.
fn wait_for(
    host: &Host,
    started: &[Service],
    service: Service,
    check: impl Fn() -> Result<()>,
) -> Result<()> {
    poll(&service.to_string(), || {
        check_running(host, started)?;
        Ok((check().is_ok() || !host.runs(service)).then_some(()))
    })
}

/// Fails with the end of its log if one of `started` has exited.
pub(super) fn check_running(host: &Host, started: &[Service]) -> Result<()> {
    for &service in started {
        if state(host, service)? != State::Running && host.runs(service) {
            let log = match systemd::manages(host) {
                true => systemd::log_tail(service),
                false => supervisor::log_tail(host, service),
            };
            bail!(
                "{service} has exited: correct the cause, and repeat this command. {}",
                log?
            );
        }
    }
    Ok(())
}

/// Repeats `attempt` until it returns a value, and shows that it waits for `subject`.
pub(super) fn poll<T>(subject: &str, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let (began, _wait) = (Instant::now(), Wait::begin(|| subject));
    loop {
        if let Some(found) = attempt()? {
            return Ok(found);
        }
        let waited = began.elapsed();
        ensure!(
            waited < WAIT_LIMIT,
            "gave up waiting for {subject}: check this host's firewall, run `ozone doctor` on a manager, and repeat this command"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(super) fn health_address(host: &Host, service: Service) -> Result<HostPort> {
    Ok(match service.http_keys().first() {
        Some(key) => host.config.get_address(key)?,
        None => growth::health_address(host, 1),
    })
}

/// The place of a log.
pub(crate) enum Log {
    /// The journal, under the name of a unit or under a mount point.
    Unit(String),
    File(PathBuf),
}

/// Returns the log of each service of this host, and the address at which it serves metrics without a sign-in.
pub(crate) fn logs_and_monitors(config: &Config) -> Vec<(Log, Option<HostPort>)> {
    let Ok(host) = Host::of(config.clone()) else {
        return Vec::new();
    };
    let places = |service| {
        let log = match systemd::manages(&host) {
            true => Log::Unit(systemd::unit(service)),
            false => Log::File(supervisor::log_file(&host, service)),
        };
        let monitor = health_address(&host, service).ok();
        (log, monitor.filter(|_| service != Service::Recon))
    };
    host.services().into_iter().map(places).collect()
}

pub(super) fn check_ready(host: &Host, service: Service) -> Result<()> {
    for key in service.http_keys() {
        preflight::connect(&host.config.get_address(key)?)?;
    }
    // The console has only HTTPS, perhaps with the operator's certificate.
    if service != Service::Recon {
        let url = format!("http://{}/health", health_address(host, service)?);
        block_on(fetch(&url, HEALTH_TIMEOUT))?;
    }
    Ok(())
}

pub(super) fn print_status(host: &Host, as_json: bool) -> Result<()> {
    const READY: &str = "ready";
    let mut rows = Vec::new();
    for service in host.services() {
        let text = match state(host, service)? {
            State::Stopped => "stopped".to_owned(),
            State::Failing => "failing".to_owned(),
            State::Running => match check_ready(host, service) {
                Ok(()) => READY.to_owned(),
                Err(error) => format!("running, not ready: {}", describe(&error)),
            },
        };
        rows.push([service.to_string(), text]);
    }
    let is_ready = rows.iter().all(|row| row[1] == READY);
    let services: Value = rows
        .iter()
        .map(|[service, state]| json!({ "service": service, "state": state }))
        .collect();
    output::either(
        as_json,
        services,
        output::table(["SERVICE", "STATE"], 0, rows),
    )?;
    ensure!(
        is_ready,
        "not all services are ready: see `ozone host start` and `ozone doctor`"
    );
    Ok(())
}

/// Runs a command, and returns its output. An error quotes its standard error.
pub(super) fn capture(command: &mut Command) -> Result<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words
        .map(|word| word.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ");
    let output = command
        .output()
        .with_context(|| format!("cannot run `{line}`"))?;
    ensure!(
        output.status.success(),
        "`{line}` has failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
