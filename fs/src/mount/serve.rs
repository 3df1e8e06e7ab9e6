//! Connects a [`Vfs`](crate::vfs::Vfs) to the kernel, and commits its changes after the end of the connection.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuser::{BackgroundSession, Config, MountOption, Session, SessionACL};
use ozone_client::Client;
use ozone_common::supervisor;
use ozone_disk::mount_table::mounted_at;
use ozone_macros::boxed_async;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::fuse::busy_poll::BusyPoll;
use crate::fuse::feed::Feed;
use crate::fuse::init::Protocol;
use crate::fuse::kernel::Kernel;
use crate::fuse::notify_threads::NotifyThreads;
use crate::fuse::{Fuse, handover};
use crate::ledger::Ledger;
use crate::mount::connection::Connection;
use crate::mount::epochs::Epochs;
use crate::mount::options::MountOptions;
use crate::mount::reaper::Reaper;
use crate::mount::remount::unlisted_restrictions;
use crate::mount::takeover::record_mount_point;
use crate::mount::{MountError, MountedFs, blocking, mountpoint, refused};
use crate::profile;
use crate::profile::recording::Profiler;
use crate::vfs::Vfs;
use crate::vfs::epoch::CurrentVfs;

/// A mount that has its session with the OM, and serves no request yet.
pub(super) struct Mounting {
    pub(super) client: Client,
    pub(super) path: PathBuf,
    pub(super) options: MountOptions,
    pub(super) epochs: Epochs,
    pub(super) vfs: Arc<CurrentVfs>,
    pub(super) ledger: Option<(Arc<File>, Ledger)>,
}

/// The connection of an earlier server.
pub(super) struct Inherited {
    pub(super) device: Arc<File>,
    pub(super) protocol: Protocol,
    /// `major:minor`.
    pub(super) number: Option<String>,
}

struct Started {
    session: BackgroundSession,
    kernel: Kernel,
    device: OwnedFd,
    number: Option<String>,
    reaper: Option<Reaper>,
}

#[boxed_async]
impl Mounting {
    /// Serves the `inherited` connection, or else mounts.
    pub(super) async fn serve(self, inherited: Option<Inherited>) -> Result<MountedFs, MountError> {
        let Self {
            client,
            path,
            options,
            epochs,
            vfs,
            ledger,
        } = self;
        let readers = options.threads;
        let busy_poll = Arc::new(BusyPoll::new(readers, options.busy_poll));
        let restrictions = unlisted_restrictions(&options);
        let fuse = Fuse::new(vfs.clone(), busy_poll.clone(), restrictions);
        let profiler = fuse.profiler.clone();
        let (handover, at, first) = (fuse.handover(), path.clone(), vfs.get());
        let Started {
            session,
            kernel,
            device,
            number,
            reaper,
        } = blocking(move || {
            start((fuse, &*first), &busy_poll, &at, &options, inherited)
                .map_err(|error| refused(&at, error))
        })
        .await?;
        let caches = move |nodes| Arc::new(kernel.with_nodes(nodes)) as _;
        let following = AbortOnDropHandle::new(supervisor::spawn(
            "epochs",
            epochs.follow(vfs.clone(), caches),
        ));
        let (sender, ended) = watch::channel(None);
        supervisor::spawn(
            "fuse-session",
            finish_session(
                (session, reaper),
                (vfs.clone(), path.clone()),
                profiler,
                client,
                following,
                sender,
            ),
        );
        tracing::info!(mountpoint = %path.display(), "mounted");
        Ok(MountedFs {
            device: number.unwrap_or_default(),
            connection: Arc::new(Connection::new(device)),
            path,
            vfs,
            ended,
            ledger,
            handover,
            readers,
        })
    }
}

/// Starts the readers. Blocks.
fn start(
    (fuse, vfs): (Fuse, &Vfs),
    busy_poll: &BusyPoll,
    path: &Path,
    options: &MountOptions,
    inherited: Option<Inherited>,
) -> io::Result<Started> {
    let (handover, mut feed) = (fuse.handover(), Feed::new()?);
    let (session, device, number) = if let Some(Inherited {
        device,
        protocol,
        number,
    }) = inherited
    {
        (
            handover::resume(fuse, &mut feed, &device, config(options), protocol)?,
            device.as_fd().try_clone_to_owned()?,
            number,
        )
    } else {
        let session = Session::new(fuse, path, &config(options))?;
        let number = mounted_at(path).ok().flatten().map(|mount| mount.device);
        record_mount_point(vfs.ledger(), path, number.as_deref());
        if let Err(error) = mountpoint::set_read_ahead(path, options.read_ahead) {
            tracing::warn!(%error, "cannot set the kernel's read-ahead window: sequential reads are slower");
        }
        let device = session.as_fd().try_clone_to_owned()?;
        (session, device, number)
    };
    let notify_threads = NotifyThreads::start(&device)?;
    if !options.busy_poll.is_zero() {
        busy_poll.enable(device.try_clone()?);
    }
    let kernel = Kernel::new(
        session.notifier(),
        notify_threads,
        number.clone(),
        vfs.nodes(),
    );
    let connect = || vfs.set_kernel(Arc::new(kernel.clone()));
    let session = if vfs.ledger().is_kept() {
        handover
            .buffers
            .spawn(session, (&feed, device.as_fd()), options.threads, connect)?
    } else {
        connect();
        session.spawn()?
    };
    vfs.drop_inherited_pages();
    // A failure is only logged: the reaper matters only if the mount is killed.
    let reaper = options.reaper.as_ref().and_then(|program| {
        let warn = |error: &io::Error| {
            tracing::warn!(%error, program = %program.display(), "mount reaper not started: kill -9 may leave a stale mount");
        };
        Reaper::start(program, std::process::id(), "", device.as_fd()).inspect_err(warn).ok()
    });
    Ok(Started {
        session,
        kernel,
        device,
        number,
        reaper,
    })
}

fn config(options: &MountOptions) -> Config {
    let pick = |condition, yes, no| if condition { yes } else { no };
    let mut config = Config::default();
    config.mount_options = vec![
        MountOption::FSName(options.source.clone()),
        MountOption::Subtype("ozone".to_owned()),
        pick(options.relatime, MountOption::Atime, MountOption::NoAtime),
        pick(options.read_only, MountOption::RO, MountOption::RW),
        pick(options.sync, MountOption::Sync, MountOption::Async),
        pick(options.noexec, MountOption::NoExec, MountOption::Exec),
        pick(options.nosuid, MountOption::NoSuid, MountOption::Suid),
        pick(
            options.nodev || options.asks_om,
            MountOption::NoDev,
            MountOption::Dev,
        ),
    ];
    config
        .mount_options
        .extend((!options.asks_om).then_some(MountOption::DefaultPermissions));
    config.acl = if options.allow_other {
        SessionACL::All
    } else {
        SessionACL::Owner
    };
    config.n_threads = Some(options.threads);
    // The kernel fails the requests of a clone that dies with its server, and the guard holds only the first device.
    config.clone_fd = false;
    config
}

/// Waits for the FUSE session to end, then commits the remaining changes.
async fn finish_session(
    (session, reaper): (BackgroundSession, Option<Reaper>),
    (vfs, path): (Arc<CurrentVfs>, PathBuf),
    profiler: Arc<Profiler>,
    client: Client,
    following: AbortOnDropHandle<()>,
    ended: watch::Sender<Option<bool>>,
) {
    let joined = tokio::task::spawn_blocking(move || session.join());
    let profiles = match tokio::task::spawn_blocking(move || profile::listen(&path))
        .await
        .map_err(io::Error::other)
        .flatten()
    {
        Ok(listener) => Some(AbortOnDropHandle::new(supervisor::spawn(
            "profile-listener",
            profile::serve(listener, profiler, vfs.clone()),
        ))),
        Err(error) => {
            tracing::info!(%error, "`ozone profile` is not available for this mount");
            None
        }
    };
    let joined = joined.await;
    drop((profiles, following));
    match joined {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "the mount ended with an error"),
        Err(error) => tracing::error!(%error, "the FUSE session thread panicked"),
    }
    let committed = vfs.get().shutdown().await;
    client.close().await;
    // Until here, the reaper reports a kill. The task fails only when the runtime shuts down.
    let _ = tokio::task::spawn_blocking(move || reaper.into_iter().for_each(Reaper::end)).await;
    ended.send_replace(Some(committed));
}
