//! The server: the child of the guard that answers the kernel's requests. Its standard input is their channel.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{getppid, setsid};
use ozone_client::{Client, ClientConfig};
use ozone_common::report;
use ozone_config::Config;
use ozone_fs::{MountError, MountOptions, MountedFs};
use ozone_shell::MountOrigin;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::channel::{Channel, Message};
use super::held::Notes;
use super::{
    FIRST, MountArgs, SERVER_ENV, TRAITS_ENV, UPGRADE, announce, om_addresses, split_source,
};
use crate::error::FAILED;
use crate::mount::deaths::{self, Records};
use crate::mount::helper;
use crate::notices::Notices;
use crate::signals::{self, StopSignals};
use crate::{exit_now, monitoring};

/// How long a mount in progress gets to complete after a stop signal.
const MOUNT_GRACE: Duration = Duration::from_secs(2);

/// Pacing: how long mount(8) waits for an OM with `bg`.
const FOREGROUND_TIME: Duration = Duration::from_secs(5);

const INTERRUPTED: &str = "interrupted before the mount completed";

/// The server's view of its guard.
struct Guard {
    channel: Channel,
    /// Whether a descriptor store keeps the mount without the guard.
    has_store: bool,
    stops: watch::Sender<u32>,
    handover: Notify,
    /// The FUSE device and the notes, once the mount exists.
    mount: OnceLock<(OwnedFd, Notes)>,
}

impl Guard {
    /// Follows the guard's messages. The death of the guard ends this process at once, like a kill.
    async fn listen(self: Arc<Self>, go: oneshot::Sender<Vec<OwnedFd>>) {
        let mut go = Some(go);
        while let Some((message, descriptors)) = self.channel.receive().await {
            match message {
                Message::Go => drop(go.take().map(|go| go.send(descriptors))),
                Message::HandOver => self.handover.notify_one(),
                Message::Stop => self.stops.send_modify(|count| *count += 1),
                _ => {}
            }
        }
        let mount = self.mount.get().filter(|_| !self.has_store);
        let _reaper = mount
            .and_then(|(device, notes)| notes.start_reaper(device.as_fd(), std::process::id()));
        exit_now(FAILED.into())
    }

    fn remember(&self, device: BorrowedFd<'_>, notes: Notes) -> io::Result<()> {
        let device = device.try_clone_to_owned()?;
        self.mount.get_or_init(|| (device, notes));
        Ok(())
    }

    /// Must precede `Ready`: a script may name a path in the mount as soon as mount(8) has returned.
    async fn announce(&self, mounted: &MountedFs) {
        if let Some(origin) = self.mount.get().and_then(|(_, notes)| notes.origin()) {
            announce(origin, mounted).await;
        }
    }

    /// Sends a message after which mount(8) returns.
    async fn release(&self, message: Message, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        helper::release_stderr();
        self.channel.send(message, descriptors).await
    }
}

/// Mounts the filesystem or takes it over, and serves it until a stop signal, an unmount or a handover.
pub(crate) async fn run(args: MountArgs, config: Config) -> Result<()> {
    // The signals of a terminal reach only the guard.
    setsid().context("cannot leave the session of the guard")?;
    // A stopped server would not notice the death of its guard.
    set_pdeathsig(Signal::SIGCONT).context("cannot watch the guard")?;
    let _hangups = signal(SignalKind::hangup()).context("cannot install signal handlers")?;
    // The standard input stays open, so that the guard sees its end only after the last output.
    let channel = Channel::from_std(io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let guard = Arc::new(Guard {
        channel,
        has_store: args.descriptor_store.is_some(),
        stops: watch::Sender::new(0),
        handover: Notify::new(),
        mount: OnceLock::new(),
    });
    let mut signals = StopSignals::watch()?.with_forwarded(guard.stops.subscribe());
    let (go, held) = oneshot::channel();
    tokio::spawn(guard.clone().listen(go));
    let outcome = Box::pin(start_and_serve(
        (&args, &config),
        &guard,
        &mut signals,
        held,
    ))
    .await;
    let end = match outcome
        .as_ref()
        .map_err(|error| error.downcast_ref::<MountError>())
    {
        Ok(()) => Message::Succeeded,
        Err(Some(MountError::Abandoned(_) | MountError::Lost(_))) => Message::Abandoned,
        Err(_) => Message::Failed,
    };
    guard.channel.tell(end).await;
    outcome
}

async fn start_and_serve(
    (args, config): (&MountArgs, &Config),
    guard: &Guard,
    signals: &mut StopSignals,
    held: oneshot::Receiver<Vec<OwnedFd>>,
) -> Result<()> {
    let role = std::env::var(SERVER_ENV).unwrap_or_default();
    let (client, options) = configure(args, config)?;
    let client = if role == FIRST {
        tokio::select! {
            connected = connect_first(args, client, &options, guard) => connected?,
            () = signals.recv() => bail!(INTERRUPTED),
        }
    } else {
        connect(client, Duration::MAX).await?
    };
    if role == UPGRADE {
        check_guard_release().await?;
        check_traits(&client, &options)?;
        ozone_fs::check_cluster(&client).await?;
    }
    guard.channel.tell(Message::Prepared).await;
    let held = held.await?;
    let monitored = Arc::new(OnceLock::new());
    let _monitoring = match options.metrics.clone() {
        Some(address) => {
            Some(monitoring::of_mount(address, config, &client, monitored.clone()).await?)
        }
        None => None,
    };
    let (mounted, is_stopping) = if role == FIRST {
        mount((args, config), client, options, guard, signals).await?
    } else if let Some(mounted) = take_over(client, options, held, guard).await? {
        (mounted, false)
    } else {
        return Ok(());
    };
    serve(
        monitored.get_or_init(|| mounted),
        guard,
        signals,
        is_stopping,
    )
    .await
}

/// Refuses a mount that release 0.5.0 has made, while its server still runs. Only the program of the guard shows that release.
async fn check_guard_release() -> Result<()> {
    let asked = tokio::process::Command::new(format!("/proc/{}/exe", getppid()))
        .arg("--version")
        .env_remove(SERVER_ENV)
        .output();
    if asked
        .await
        .is_ok_and(|it| it.stdout.starts_with(b"ozone 0.5."))
    {
        let reason = "release 0.5.0 has mounted it, and a live restart needs 0.6.0 or later: unmount it, and mount it again";
        return Err(MountError::Takeover(reason.to_owned()).into());
    }
    Ok(())
}

/// Refuses a configuration that the ledger would refuse only after the old server has exited.
fn check_traits(client: &Client, options: &MountOptions) -> Result<()> {
    let was = std::env::var(TRAITS_ENV).unwrap_or_default();
    let is = ozone_fs::fixed_traits(client, options);
    if !was.is_empty() && was != is {
        let reason = format!("it has {was}, not {is}: keep that, or unmount first");
        return Err(MountError::Takeover(reason).into());
    }
    Ok(())
}

fn configure(args: &MountArgs, config: &Config) -> Result<(ClientConfig, MountOptions)> {
    let mut client = ClientConfig::from_config(config)?;
    let (servers, path) = split_source(&args.om);
    client.om = om_addresses(servers, config)?;
    let mut options = MountOptions {
        source: args.om.clone(),
        has_guard: true,
        is_exclusive: args.exclusive,
        ..MountOptions::default()
    };
    for list in &args.options {
        options.apply(list)?;
    }
    if !path.is_empty() {
        options.subdir = format!("{path}/{}", options.subdir);
    }
    Ok((options.client_config(client), options))
}

/// Connects for the first server. An OM may start later than its mounts.
async fn connect_first(
    args: &MountArgs,
    config: ClientConfig,
    options: &MountOptions,
    guard: &Guard,
) -> Result<Client> {
    let unlimited = options.background.then_some(Duration::MAX);
    let mut connecting = pin!(connect(
        config,
        options.retry.or(unlimited).unwrap_or_default()
    ));
    if options.background {
        // Later, no terminal shows the error.
        ozone_fs::check(&args.mountpoint, options).await?;
        if let Ok(connected) = timeout(FOREGROUND_TIME, &mut connecting).await {
            return connected;
        }
        report!("ozone: the filesystem will be mounted when an OM answers");
        guard.release(Message::Released, &[]).await?;
    }
    connecting.await
}

/// Connects, and prints a notice while the OM is unreachable. Begins no further attempt after `limit`.
async fn connect(config: ClientConfig, limit: Duration) -> Result<Client> {
    let (_notices, began) = (Notices::start(), Instant::now());
    loop {
        match Client::connect(config.clone()).await {
            Err(error) if error.is_transient() && began.elapsed() < limit => {
                tracing::warn!(%error, "not mounted yet: retrying");
            }
            connected => return Ok(connected?),
        }
    }
}

/// Mounts, and passes the descriptors to the guard. Also returns whether a stop signal has arrived.
async fn mount(
    (args, config): (&MountArgs, &Config),
    client: Client,
    options: MountOptions,
    guard: &Guard,
    signals: &mut StopSignals,
) -> Result<(MountedFs, bool)> {
    let mut mounting = pin!(async {
        let mut record = None;
        if let Some(records) = Records::of_host(&client) {
            records.report_deaths(&client).await;
            record = records.add(&client).await;
        }
        let input = deaths::reaper_input(
            &client,
            config,
            record.as_ref().map(|(path, _)| path.as_path()),
        );
        let origin = MountOrigin::of(&client, &options.subdir).await;
        let notes = Notes::new(&origin, &input, &ozone_fs::fixed_traits(&client, &options));
        let file = notes.to_file()?;
        let mounted = ozone_fs::mount(client.clone(), &args.mountpoint, options).await?;
        let [device, ledger] = mounted.descriptors().context("the mount has no ledger")?;
        guard.remember(device, notes)?;
        guard.announce(&mounted).await;
        let mut held = vec![device, ledger, file.as_fd()];
        held.extend(record.map(|(_, locked)| locked.as_fd()));
        guard.release(Message::Ready, &held).await?;
        Ok::<_, Error>(mounted)
    });
    tokio::select! {
        mounted = &mut mounting => Ok((mounted?, false)),
        () = signals.recv() => match timeout(MOUNT_GRACE, mounting).await {
            Ok(mounted) => Ok((mounted?, true)),
            Err(_) => bail!(INTERRUPTED),
        },
    }
}

/// Returns `None` if the filesystem was unmounted meanwhile.
async fn take_over(
    client: Client,
    options: MountOptions,
    held: Vec<OwnedFd>,
    guard: &Guard,
) -> Result<Option<MountedFs>> {
    let (notes, mut held) = (Notes::of(&held), held.into_iter());
    let (device, ledger) = held
        .next()
        .zip(held.next())
        .context("the guard holds no mount")?;
    guard.remember(device.as_fd(), notes)?;
    let mounted = ozone_fs::take_over(client, device, ledger, options).await?;
    if let Some(mounted) = &mounted {
        guard.announce(mounted).await;
        helper::release_stderr();
        guard.channel.tell(Message::Ready).await;
    }
    Ok(mounted)
}

async fn serve(
    mounted: &MountedFs,
    guard: &Guard,
    signals: &mut StopSignals,
    is_stopping: bool,
) -> Result<()> {
    let reloads = async {
        loop {
            mounted.reload_requested().await;
            guard.channel.tell(Message::Reload).await;
        }
    };
    let handovers = async {
        loop {
            guard.handover.notified().await;
            hand_over(mounted, guard).await;
        }
    };
    if !is_stopping {
        tokio::select! {
            ended = mounted.wait() => return ended.map_err(Error::from),
            () = signals.recv() => {}
            () = reloads => {}
            () = handovers => {}
        }
    }
    if guard.has_store {
        tokio::select! {
            ended = mounted.wait() => return ended.map_err(Error::from),
            () = hand_over(mounted, guard) => {}
        }
    }
    signals::unmount(mounted, signals).await
}

/// Ends the process, and leaves the mount to the next server. Returns only if that is impossible.
async fn hand_over(mounted: &MountedFs, guard: &Guard) {
    match mounted.hand_over().await {
        Ok(()) => {
            guard.channel.tell(Message::HandedOver).await;
            exit_now(ExitCode::SUCCESS)
        }
        Err(error) => tracing::error!(%error, "this server continues"),
    }
}
