//! Services without systemd. A supervisor restarts its service after a failure, and keeps its log.
//!
//! Both form one process group and share the lock on `run/SERVICE.pid`, so the id in a locked file is never stale.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ozone_common::supervisor::spawn_thread;
use ozone_telemetry::rotating_file::RotatingFile;

use super::account::{Tier, spawn_with_low_ports};
use super::control::{State, poll};
use super::logs::last_lines;
use super::service::Service;
use super::site::Host;
use super::{block_on, confinement};
use crate::error::describe;
use crate::output;
use crate::signals::StopSignals;

const RESTART_DELAY: Duration = Duration::from_secs(2);
const LOG_BYTES: u64 = 16 << 20;
const LOG_FILES: u64 = 4;
/// [`state`] holds the lock for a moment.
const LOCK_RETRY: Duration = Duration::from_millis(50);
/// Follows the process id while the service waits for its restart.
const FAILING: &str = "failing";
/// A deadline: a blocked standard output of `ozone host run` must not block the service.
const PRINT_TIMEOUT: Duration = Duration::from_millis(100);
/// `ozone host run` cuts longer lines.
const PRINTED_BYTES: usize = 64 << 10;

fn pid_file(host: &Host, service: Service) -> PathBuf {
    host.dir_of(service.tier())
        .join(format!("run/{service}.pid"))
}

pub(super) fn log_file(host: &Host, service: Service) -> PathBuf {
    host.dir_of(service.tier())
        .join(format!("log/{service}.log"))
}

/// Where [`print_logs`] listens. A pipe would miss the supervisors that a later `ozone host restart` starts.
fn log_socket(host: &Host) -> PathBuf {
    host.conf_dir.join("log.sock")
}

/// Copies all further lines in the logs of the services to standard output.
pub(super) fn print_logs(host: &Host) -> Result<()> {
    let path = log_socket(host);
    let bind = || -> io::Result<UnixDatagram> {
        if path.exists() {
            fs::remove_file(&path)?;
        }
        let socket = UnixDatagram::bind(&path)?;
        // The services may run as another user.
        fs::set_permissions(&path, Permissions::from_mode(0o666))?;
        Ok(socket)
    };
    let socket = bind().with_context(|| format!("cannot listen on {}", path.display()))?;
    spawn_thread("logs", move || {
        let mut line = vec![0; PRINTED_BYTES];
        loop {
            if let Ok(length) = socket.recv(&mut line) {
                // The files still have the line.
                let _ = output::line(String::from_utf8_lossy(&line[..length]));
            }
        }
    })?;
    Ok(())
}

/// Returns the content of the pid file if it is locked.
fn read_locked(host: &Host, service: Service) -> Result<Option<String>> {
    let path = pid_file(host, service);
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.with_context(|| path.display().to_string())?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(None),
        Err(TryLockError::WouldBlock) => Ok(Some(io::read_to_string(file)?)),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

pub(super) fn state(host: &Host, service: Service) -> Result<State> {
    Ok(match read_locked(host, service)? {
        None => State::Stopped,
        Some(text) if text.contains(FAILING) => State::Failing,
        Some(_) => State::Running,
    })
}

pub(super) fn start(host: &Host, service: Service) -> Result<()> {
    if state(host, service)? != State::Stopped {
        return Ok(());
    }
    let mut command = host.ozone_as(service.tier())?;
    command
        .args(["host", "supervise", &service.to_string()])
        .process_group(0);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let spawned = match service.tier() {
        Tier::Web => spawn_with_low_ports(&mut command),
        Tier::Servers => command.spawn(),
    };
    let mut child = spawned.context("cannot run `ozone` as the user of the services")?;
    // The supervisor closes the pipe once it has the lock.
    let errors = child.stderr.take().map(io::read_to_string).transpose()?;
    ensure!(
        state(host, service)? != State::Stopped,
        "cannot start {service}: {}",
        errors.unwrap_or_default().trim()
    );
    Ok(())
}

pub(super) fn stop(host: &Host, service: Service) -> Result<()> {
    poll(&format!("{service} to stop"), || {
        let Some(text) = read_locked(host, service)? else {
            return Ok(Some(()));
        };
        let group = text
            .lines()
            .next()
            .and_then(|line| line.parse::<u32>().ok());
        if let Some(group) = group.filter(|id| *id > 1) {
            // Not as root: the user of the services writes the file. Repeated, because a restart may miss a signal.
            host.account(service.tier())?
                .command("sh")
                .args(["-c", &format!("kill -TERM -{group}")])
                .output()?;
        }
        Ok(None)
    })
}

pub(super) fn log_tail(host: &Host, service: Service) -> Result<String> {
    let file = log_file(host, service);
    let (bytes, _) = last_lines(&file, PRINTED_BYTES as u64)
        .with_context(|| format!("cannot read {}", file.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    let lines = Vec::from_iter(text.lines());
    let tail = lines[lines.len().saturating_sub(5)..].join("\n");
    Ok(format!("{} ends with:\n{tail}", file.display()))
}

/// Runs `service` until it succeeds, or until the process group gets a stop signal.
pub(super) fn run(host: &Host, service: Service) -> Result<()> {
    let mut signals = StopSignals::watch()?;
    fs::create_dir_all(host.dir_of(service.tier()).join("run"))?;
    let mut lock = File::options()
        .create(true)
        .append(true)
        .open(pid_file(host, service))?;
    let locked = lock.try_lock().or_else(|_| {
        std::thread::sleep(LOCK_RETRY);
        lock.try_lock()
    });
    locked.with_context(|| format!("{service} is already running"))?;
    let pid = format!("{}\n", std::process::id());
    lock.set_len(0)?;
    lock.write_all(pid.as_bytes())?;
    nix::unistd::dup2_stderr(io::stdout())?;
    let mut file = RotatingFile::new(log_file(host, service), LOG_BYTES, LOG_FILES);
    let (socket, printer) = (UnixDatagram::unbound()?, log_socket(host));
    socket.set_write_timeout(Some(PRINT_TIMEOUT))?;
    let mut log = |line: &str| {
        // A full disk must not block the service, and only `ozone host run` listens.
        let _ = file.append(&format!("{line}\n"));
        let _ = socket.send_to(format!("{service}: {line}").as_bytes(), &printer);
    };
    // Built once: after an upgrade, the path of this process names a deleted file.
    let mut command = host.ozone_as(service.tier())?;
    command
        .args(service.arguments())
        .stdin(lock.try_clone()?)
        .stderr(Stdio::piped());
    loop {
        match confinement::spawn(host, service, &mut command, &mut log) {
            Ok(child) => {
                if follow(child, &mut log).unwrap_or(false) {
                    break;
                }
            }
            Err(error) => log(&format!("cannot start: {}", describe(&error))),
        }
        // A full disk must not end the supervisor.
        let _ = lock.write_all(FAILING.as_bytes());
        if block_on(tokio::time::timeout(RESTART_DELAY, signals.recv())).is_ok() {
            break;
        }
        lock.set_len(pid.len() as u64)?;
    }
    Ok(())
}

/// Logs the messages of a service until it exits, and returns whether it has succeeded.
fn follow(mut child: Child, log: &mut impl FnMut(&str)) -> io::Result<bool> {
    let lines = child
        .stderr
        .take()
        .into_iter()
        .flat_map(|pipe| BufReader::new(pipe).split(b'\n'));
    for line in lines.map_while(io::Result::ok) {
        log(&String::from_utf8_lossy(&line));
    }
    Ok(child.wait()?.success())
}
