//! The guard: the process of `ozone mount`. It holds the connection of the mount, and keeps a server running.
//!
//! It touches no file of the mount, because that would wait for a server. It learns of a server's death from the end of their
//! channel, not from its exit: a dead server's invalidation can wait for a request that only the next one answers.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ozone_fs::MountOptions;
use tokio::process::{Child, Command};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until};

use super::channel::{Channel, Message};
use super::held::{Notes, borrowed, is_connected};
use super::store::Claim;
use super::{FIRST, MountArgs, RESTART, SERVER_ENV, TRAITS_ENV, UPGRADE};
use crate::error::FAILED;
use crate::mount::helper;
use crate::program::OWN_PROGRAM;
use crate::signals::StopSignals;

/// The mount ends when so many servers in a row have died, each before it has served for [`STABLE_TIME`].
const MAX_FAILURES: u32 = 10;
const STABLE_TIME: Duration = Duration::from_secs(10);
/// Pacing: the pause after a server that has never served. It doubles, up to 32 times this.
const START_DELAY: Duration = Duration::from_millis(50);
/// Deadline: a takeover of a `soft` mount gets at least this long, so that a busy host alone does not end the mount.
const MIN_TAKEOVER_TIME: Duration = Duration::from_secs(10);

/// A server process.
struct Server {
    child: Child,
    pid: u32,
    channel: Channel,
    is_prepared: bool,
    ready_at: Option<Instant>,
    /// The message that has announced its exit.
    end: Option<Message>,
    /// Whether a reload has killed it, which is no failure.
    is_replaced: bool,
}

impl Server {
    fn spawn(program: &Path, role: &str, held: &[OwnedFd]) -> io::Result<Self> {
        let (own, other) = UnixStream::pair()?;
        let (channel, mut words) = (Channel::from_std(own)?, std::env::args_os());
        let mut command = Command::new(program);
        command.arg0(words.next().unwrap_or_default()).args(words);
        let child = command
            .env(SERVER_ENV, role)
            .env(TRAITS_ENV, Notes::of(held).traits().unwrap_or_default())
            .stdin(OwnedFd::from(other))
            .spawn()?;
        Ok(Self {
            pid: child.id().unwrap_or(0),
            child,
            channel,
            is_prepared: false,
            ready_at: None,
            end: None,
            is_replaced: false,
        })
    }

    fn kill(&mut self) {
        // It may have exited already.
        let _ = self.child.start_kill();
    }
}

enum Event {
    Server(Option<(Message, Vec<OwnedFd>)>),
    Candidate(Option<Message>),
    Stop,
    Reload,
    Overdue,
}

struct Guard {
    /// The path from which this program was started. An upgrade puts another file there, or changes a link.
    installed: PathBuf,
    /// Empty until the mount exists.
    held: Vec<OwnedFd>,
    claim: Option<Claim>,
    stop: StopSignals,
    hangup: Signal,
    stops: u32,
    wants_reload: bool,
    /// The next server of an upgrade. The present one serves until this has reached the cluster.
    candidate: Option<Server>,
    /// The pid of the last server that has served.
    last_ready: Option<u32>,
    /// Servers in a row that have died early, and those at the end of that row that have never served.
    failures: u32,
    failed_starts: u32,
    /// Set while a `soft` mount has no server that is ready. Only the end of the mount can then fail its calls.
    deadline: Option<Instant>,
    is_overdue: bool,
}

/// Returns the longest time for which calls may wait for a server.
fn takeover_limit(args: &MountArgs) -> Result<Option<Duration>> {
    let mut options = MountOptions::default();
    for list in &args.options {
        // The first server reports a wrong option.
        let _ = options.apply(list);
    }
    if options.soft.is_some() && args.descriptor_store.is_some() {
        bail!(
            "a descriptor store lets calls wait without a limit: omit either -o soft or --descriptor-store"
        );
    }
    Ok(options.soft.map(|soft| soft.max(MIN_TAKEOVER_TIME)))
}

/// Runs servers until the mount ends, or until a stop signal leaves it to the descriptor store.
pub(crate) async fn run(args: &MountArgs) -> Result<ExitCode> {
    let limit = takeover_limit(args)?;
    let stop = StopSignals::watch()?;
    let hangup = signal(SignalKind::hangup()).context("cannot install signal handlers")?;
    let (claim, held) = match &args.descriptor_store {
        Some(socket) => Claim::new(socket, &args.mountpoint)
            .await
            .map(|(claim, held)| (Some(claim), held))?,
        None => (None, Vec::new()),
    };
    let mut guard = Guard {
        installed: helper::installed_program(),
        held,
        claim,
        stop,
        hangup,
        stops: 0,
        wants_reload: false,
        candidate: None,
        last_ready: None,
        failures: 0,
        failed_starts: 0,
        deadline: None,
        is_overdue: false,
    };
    let role = if guard.held.is_empty() {
        FIRST
    } else {
        UPGRADE
    };
    let mut server = guard
        .spawn(role)
        .context("cannot start the server of the mount")?;
    loop {
        guard.watch(&mut server).await;
        if let Some(code) = guard.exit_code(&mut server).await? {
            return Ok(code);
        }
        if guard.is_overdue {
            guard.end(&mut server).await;
            bail!(
                "the mount has ended, because no server took it over within the time of -o soft, and its uncommitted changes are lost: mount again when the cluster answers"
            );
        }
        guard.deadline = guard
            .deadline
            .or_else(|| Instant::now().checked_add(limit?));
        let Some(next) = guard.successor(&server).await else {
            guard.end(&mut server).await;
            bail!(
                "the mount has ended, because {MAX_FAILURES} servers in a row have failed: see their errors in the log, and mount again"
            );
        };
        tokio::spawn(log_failure(std::mem::replace(&mut server, next).child));
    }
}

/// Names the signal or the code that has ended a server. Its exit can come long after its death.
async fn log_failure(mut server: Child) {
    let pid = server.id();
    if let Some(status) = server.wait().await.ok().filter(|it| !it.success()) {
        tracing::warn!(pid, %status, "a server of the mount has exited");
    }
}

impl Guard {
    /// Every second attempt runs this process's own program, in case the installed one cannot take over.
    fn spawn(&self, role: &str) -> io::Result<Server> {
        let own = || Server::spawn(Path::new(OWN_PROGRAM), role, &self.held);
        if self.failed_starts % 2 == 1 {
            return own();
        }
        self.spawn_installed(role).or_else(|_| own())
    }

    /// Resolves the links first, because the process gets the last name of the path.
    fn spawn_installed(&self, role: &str) -> io::Result<Server> {
        Server::spawn(&self.installed.canonicalize()?, role, &self.held)
    }

    /// Lets `server` begin, and returns when its threads can no longer read requests.
    async fn watch(&mut self, server: &mut Server) {
        server.channel.tell(Message::TakesWaiters).await;
        if let Err(error) = server
            .channel
            .send(Message::Go, &borrowed(&self.held))
            .await
        {
            tracing::debug!(%error, "cannot pass the mount to a server");
            server.kill();
        }
        loop {
            match self.next_event(server).await {
                Event::Server(None) => return,
                Event::Server(Some((message, descriptors))) => {
                    self.handle(server, message, descriptors).await
                }
                Event::Candidate(Some(Message::Prepared)) => {
                    if let Some(candidate) = &mut self.candidate {
                        candidate.is_prepared = true;
                    }
                    server.channel.tell(Message::HandOver).await;
                }
                Event::Candidate(Some(_)) => {}
                Event::Candidate(None) => {
                    tracing::error!(
                        "the new server has failed to start, and the old one continues: see the error above"
                    );
                    self.candidate = None;
                }
                Event::Stop => self.pass_stop(server).await,
                Event::Reload => self.wants_reload = true,
                Event::Overdue => {
                    (self.deadline, self.is_overdue) = (None, true);
                    server.kill();
                }
            }
            self.begin_reload(server);
        }
    }

    async fn next_event(&mut self, server: &Server) -> Event {
        let (candidate, held) = (self.candidate.as_ref(), &self.held);
        let claim = self.claim.as_mut().filter(|_| !held.is_empty());
        let of_candidate = async { Some(candidate?.channel.receive().await) };
        let keeping = async {
            claim?.keep(held).await;
            None::<Event>
        };
        let deadline = self.deadline;
        let overdue = async {
            sleep_until(deadline?).await;
            Some(Event::Overdue)
        };
        tokio::select! {
            biased;
            received = server.channel.receive() => Event::Server(received),
            () = self.stop.recv() => Event::Stop,
            Some(received) = of_candidate => Event::Candidate(received.map(|(message, _)| message)),
            Some(()) = self.hangup.recv() => Event::Reload,
            Some(event) = keeping => event,
            Some(event) = overdue => event,
        }
    }

    async fn handle(&mut self, server: &mut Server, message: Message, descriptors: Vec<OwnedFd>) {
        match message {
            Message::Prepared => server.is_prepared = true,
            Message::Released => self.release(server).await,
            Message::Ready => {
                self.deadline = None;
                let is_first = self.last_ready.replace(server.pid).is_none();
                server.ready_at = Some(Instant::now());
                if self.held.is_empty() {
                    self.held = descriptors;
                    if let Some(claim) = &mut self.claim
                        && let Err(error) = claim.deposit(&self.held).await
                    {
                        tracing::warn!(
                            error = crate::error::describe(&error),
                            "cannot deposit the mount yet"
                        );
                    }
                } else if self.stops > 0 {
                    self.stops = 1;
                    server.channel.tell(Message::Stop).await;
                }
                if is_first
                    && let [device, ledger, ..] = &self.held[..]
                    && let Err(error) = ozone_fs::watch_servers(device.as_fd(), ledger.as_fd())
                {
                    tracing::warn!(%error, "cannot watch the server: while it is stopped, reads may return old data");
                }
                self.release(server).await;
            }
            Message::Reload => self.wants_reload = true,
            end => server.end = Some(end),
        }
    }

    /// Lets mount(8) return. If that has ended already, its user expects no mount.
    async fn release(&mut self, server: &mut Server) {
        if !helper::release() && self.stops == 0 {
            self.pass_stop(server).await;
        }
    }

    /// A server that is still taking over gets the signal once it is ready, so that it commits the changes of the last.
    async fn pass_stop(&mut self, server: &mut Server) {
        self.stops += 1;
        let is_taking_over = server.ready_at.is_none() && !self.held.is_empty();
        if self.stops > 1 && (is_taking_over || self.claim.is_some()) {
            server.kill();
        } else if !is_taking_over {
            server.channel.tell(Message::Stop).await;
        }
        self.kill_candidate();
    }

    fn kill_candidate(&mut self) {
        if let Some(mut candidate) = self.candidate.take() {
            candidate.kill();
        }
    }

    /// Also replaces a candidate or a successor that has not reached the cluster, which may have a wrong configuration.
    fn begin_reload(&mut self, server: &mut Server) {
        let is_handing_over = self.candidate.as_ref().is_some_and(|it| it.is_prepared);
        if !self.wants_reload || is_handing_over || self.stops > 0 {
            return;
        }
        if server.ready_at.is_none() {
            if !server.is_prepared && self.last_ready.is_some() {
                (self.wants_reload, server.is_replaced) = (false, true);
                server.kill();
            }
            return;
        }
        self.wants_reload = false;
        self.kill_candidate();
        tracing::info!(program = %self.installed.display(), "reloading: starting a new server");
        self.candidate = self.spawn_installed(UPGRADE)
            .inspect_err(|error| {
                tracing::error!(%error, program = %self.installed.display(), "cannot start a new server: the old one continues");
            })
            .ok();
    }

    /// Follows the end of a server. Returns `None` if the mount needs another.
    async fn exit_code(&mut self, server: &mut Server) -> Result<Option<ExitCode>> {
        if self.held.is_empty() {
            let status = server.child.wait().await?;
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            let code = code.with_context(|| {
                format!("the server has ended with {status} before the mount completed")
            })?;
            return Ok(Some(code.into()));
        }
        let is_success = matches!(server.end, Some(Message::Succeeded | Message::HandedOver));
        let code = Some(if is_success {
            ExitCode::SUCCESS
        } else {
            FAILED.into()
        });
        let (was_ready, has_failed) = (
            server.ready_at.is_some(),
            server.end == Some(Message::Failed),
        );
        let has_ended = matches!(server.end, Some(Message::Succeeded | Message::Abandoned))
            || (was_ready && has_failed);
        // A wrong command line or configuration must not end the mount that another guard has left.
        let is_refused = self.last_ready.is_none() && (has_failed || !server.is_prepared);
        if let Some(claim) = self
            .claim
            .as_mut()
            .filter(|_| !has_ended && (self.stops > 0 || is_refused))
        {
            tokio::select! {
                // A further signal ends only a wait for the store. The death of a CSI plugin sends one for each of its threads.
                biased;
                () = claim.ensure(&self.held) => return Ok(code),
                () = self.stop.recv() => {}
            }
            self.end(server).await;
            bail!(
                "the mount has ended, because the descriptor store does not hold it: mount again"
            );
        }
        if has_ended || (self.stops > 1 && !was_ready) {
            self.end(server).await;
            return Ok(code);
        }
        Ok(None)
    }

    /// Starts the server after `last`. Returns `None` after too many failures.
    async fn successor(&mut self, last: &Server) -> Option<Server> {
        let is_handover = last.end == Some(Message::HandedOver);
        if is_handover || last.ready_at.is_some_and(|at| at.elapsed() >= STABLE_TIME) {
            self.failures = 0;
        }
        if !is_handover && !last.is_replaced {
            tracing::warn!(
                pid = last.pid,
                "the server of the mount has died: starting the next"
            );
            self.failures += 1;
        }
        self.failed_starts = if last.ready_at.is_some() || last.is_replaced {
            0
        } else {
            self.failed_starts + 1
        };
        while self.failures < MAX_FAILURES {
            if let Some(candidate) = self.candidate.take_if(|it| it.is_prepared) {
                return Some(candidate);
            }
            // Its configuration may have been wrong, and may be repaired by now.
            self.kill_candidate();
            if self.failed_starts > 0 {
                sleep(START_DELAY * (1 << self.failed_starts.min(5))).await;
            }
            match self.spawn(RESTART) {
                Ok(server) => return Some(server),
                Err(error) => tracing::error!(%error, "cannot start a server"),
            }
            (self.failures, self.failed_starts) = (self.failures + 1, self.failed_starts + 1);
        }
        None
    }

    /// Gives up the connection after its last server. Unless that has closed the session, a reaper reports its death.
    async fn end(&mut self, server: &mut Server) {
        if let Some(claim) = &mut self.claim
            && let Err(error) = claim.deposit(&[]).await
        {
            tracing::debug!(%error, "cannot remove the mount from the descriptor store");
        }
        if server.end.is_some() && !is_connected(&self.held) {
            // No thread of it can be blocked any more. Its message has told the result.
            let _ = server.child.wait().await;
        } else if let Some(device) = self.held.first() {
            Notes::of(&self.held)
                .start_reaper(device.as_fd(), self.last_ready.unwrap_or(server.pid));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_soft_mount_limits_a_takeover_and_never_below_ten_seconds() {
        for (list, seconds) in [
            ("soft=1", Some(10)),
            ("soft=11", Some(11)),
            ("soft,hard", None),
        ] {
            let args = MountArgs {
                om: String::new(),
                mountpoint: PathBuf::new(),
                options: vec![list.to_owned()],
                exclusive: false,
                descriptor_store: None,
            };
            assert_eq!(
                takeover_limit(&args).unwrap(),
                seconds.map(Duration::from_secs),
                "{list}"
            );
        }
    }
}
