//! Mounts the filesystem, and unmounts it without losing buffered data.

pub(crate) mod connection;
pub(crate) mod device;
mod epochs;
pub(crate) mod identity;
mod mountpoint;
pub(crate) mod options;
pub mod reaper;
pub(crate) mod remount;
mod serve;
pub(crate) mod takeover;
mod unmount;
pub(crate) mod watchdog;

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use nix::libc;
use nix::mount::MntFlags;
use nix::unistd::Uid;
use ozone_client::Client;
use ozone_common::supervisor::TaskPanic;
use tokio::sync::watch;

use crate::counts;
use crate::disk_cache::DiskCache;
use crate::errno::FsError;
use crate::fuse::handover::Handover;
use crate::host::kernel_faults::Release;
use crate::ledger::Ledger;
use crate::mount::connection::Connection;
use crate::mount::epochs::Epochs;
use crate::mount::options::MountOptions;
use crate::mount::serve::Mounting;
use crate::settings::Settings;
use crate::vfs::epoch::CurrentVfs;

/// The error of a mount or an unmount.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The mount point does not exist.
    #[error("mount point {} does not exist: create the directory first", .0.display())]
    Missing(PathBuf),
    /// The mount point is not a directory.
    #[error("mount point {} is not a directory", .0.display())]
    NotADirectory(PathBuf),
    /// The directory holds files, which the mount would hide.
    #[error("mount point {} is not empty (it holds {name:?}): use an empty directory, or -o nonempty to hide its content", path.display())]
    NotEmpty {
        /// The mount point.
        path: PathBuf,
        /// One of its entries.
        name: String,
    },
    /// Another Ozone mount is there already, or a filesystem hides the one to unmount.
    #[error("a filesystem of type {kind} is already mounted at {}: unmount it first (umount {})", path.display(), path.display())]
    Mounted {
        /// The mount point.
        path: PathBuf,
        /// Type of the filesystem.
        kind: String,
    },
    /// The process that served a mount at the path has died.
    #[error("a dead mount is left at {}: remove it with 'umount -l {}'", .0.display(), .0.display())]
    Dead(PathBuf),
    /// The filesystem at the mount point does not respond.
    #[error(
        "mount point {} does not respond: if its mount is stuck, run 'umount -f {}' (discards uncommitted data)",
        .0.display(), .0.display()
    )]
    Unresponsive(PathBuf),
    /// The filesystem is unmounted, but some buffered changes were lost.
    #[error("{} is unmounted, but uncommitted changes were lost", .0.display())]
    Lost(PathBuf),
    /// The path cannot be accessed.
    #[error("mount point {}: {error}", path.display())]
    Unreadable {
        /// The mount point.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// The kernel has no FUSE.
    #[error(
        "/dev/fuse does not exist: load the kernel's fuse module (modprobe fuse), or pass the device into the container (--device /dev/fuse)"
    )]
    NoFuse,
    /// This process may not open `/dev/fuse`.
    #[error(
        "/dev/fuse may not be opened: {0}: grant this user access (chmod 666 /dev/fuse), or \
         run the container with --device /dev/fuse --cap-add SYS_ADMIN"
    )]
    FuseForbidden(io::Error),
    /// The user may not mount.
    #[error("no permission to mount at {}: {reason}", path.display())]
    Permission {
        /// The mount point.
        path: PathBuf,
        /// The missing permission or tool.
        reason: String,
    },
    /// The kernel refused.
    #[error("cannot mount at {}: {error}", path.display())]
    Kernel {
        /// The mount point.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// The kernel or `fusermount3` refused to unmount.
    #[error("cannot unmount {0}: {reason}: run 'umount {0}' as root", path.display())]
    Unmount {
        /// The mount point.
        path: PathBuf,
        /// The message of the refusal.
        reason: String,
    },
    /// An option of `-o` that does not exist or has a bad value.
    #[error("mount option {option:?} is not understood: expected {expected}")]
    Option {
        /// The option as given.
        option: String,
        /// The accepted values.
        expected: &'static str,
    },
    /// Applications have files open or a working directory on the mount.
    #[error("{} is in use: stop the processes that use it ('fuser -vm {}' lists them)", .0.display(), .0.display())]
    InUse(PathBuf),
    /// The mount point is free, but the kernel still has a copy of the mount.
    #[error(
        "{} is unmounted, but a bind mount, a container or an open file still uses it: close its files and unmount it there",
        .0.display()
    )]
    InUseElsewhere(PathBuf),
    /// The root of the mount is no directory of the namespace.
    #[error(
        "cannot mount {path}: {error}: name a volume, a bucket or a directory, without symbolic links"
    )]
    Root {
        /// The path in the namespace.
        path: String,
        /// The error of its lookup.
        error: Box<FsError>,
    },
    /// Another exclusive mount has the bucket.
    #[error("another host has mounted {0} exclusively: unmount it there first")]
    Locked(String),
    /// There is nothing to remount.
    #[error("no Ozone filesystem is mounted at {}: omit the option remount", .0.display())]
    NotMounted(PathBuf),
    /// This server cannot continue the mount of another, or leave it to one.
    #[error("the mount cannot change its server: {0}")]
    Takeover(String),
    /// No server can continue the mount.
    #[error("the mount has ended, because {0}: mount again")]
    Abandoned(String),
    /// The cluster is unreachable or refused the session.
    #[error("cannot open a session with the cluster: {0}")]
    Cluster(#[from] FsError),
}

/// A mounted filesystem. Dropping this value does not unmount it.
pub struct MountedFs {
    /// `major:minor`, which tells this mount from others at the same path.
    device: String,
    connection: Arc<Connection>,
    path: PathBuf,
    vfs: Arc<CurrentVfs>,
    /// Set after the unmount: whether all changes were committed.
    ended: watch::Receiver<Option<bool>>,
    /// Set if the mount has a guard.
    ledger: Option<(Arc<File>, Ledger)>,
    handover: Arc<Handover>,
    /// Number of threads that read requests.
    readers: usize,
}

/// Checking a mount point can hang if a stuck filesystem is mounted there.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that `mountpoint` and `/dev/fuse` are usable, and returns the absolute path. Needs no cluster.
pub fn check<'a>(
    mountpoint: &'a Path,
    options: &'a MountOptions,
) -> BoxFuture<'a, Result<PathBuf, MountError>> {
    Box::pin(async move {
        let (path, nonempty) = (mountpoint.to_owned(), options.nonempty);
        let checked = blocking(move || {
            let path = mountpoint::check(&path, nonempty)?;
            check_fuse()?;
            Ok(path)
        });
        let checked = tokio::time::timeout(CHECK_TIMEOUT, checked).await;
        checked.unwrap_or_else(|_| Err(MountError::Unresponsive(mountpoint.to_owned())))
    })
}

/// Mounts the namespace that `client` reaches at `mountpoint`, and closes the client after the unmount.
pub fn mount(
    client: Client,
    mountpoint: &Path,
    mut options: MountOptions,
) -> BoxFuture<'_, Result<MountedFs, MountError>> {
    Box::pin(async move {
        let path = check(mountpoint, &options).await?;
        options.apply_limits(client.config());
        let ledger = match options.has_guard {
            true => Some(takeover::lock_ledger(None, &client, &options).await?),
            false => None,
        };
        let kept = ledger
            .as_ref()
            .map(|(_, ledger)| ledger.clone())
            .unwrap_or_default();
        let mut epochs = epochs(&client, &path, &options, &kept).await?;
        let vfs = CurrentVfs::new(epochs.start_vfs().await?);
        options.read_only |= vfs.get().shows_one_snapshot();
        let mounting = Mounting {
            client,
            path,
            options,
            epochs,
            vfs: vfs.clone(),
            ledger,
        };
        let mounted = mounting.serve(None).await;
        if mounted.is_err() {
            vfs.get().shutdown().await;
        }
        mounted
    })
}

async fn epochs(
    client: &Client,
    path: &Path,
    options: &MountOptions,
    ledger: &Ledger,
) -> Result<Epochs, MountError> {
    let disk_cache = open_disk_cache(client, path, options).await?;
    let settings = settings(path, options, ledger.clone());
    Ok(Epochs::new(
        client.clone(),
        settings,
        disk_cache,
        options.subdir.clone(),
    ))
}

async fn open_disk_cache(
    client: &Client,
    mountpoint: &Path,
    options: &MountOptions,
) -> Result<Option<Arc<DiskCache>>, MountError> {
    const DEFAULT_SIZE: u64 = 10 << 30;
    let Some(dir) = &options.cache_dir else {
        if options.cache_size.is_some() {
            return Err(MountError::Option {
                option: "cache_size".to_owned(),
                expected: "cache_dir=DIR beside it",
            });
        }
        return Ok(None);
    };
    if dir.starts_with(mountpoint) {
        return Err(MountError::Option {
            option: format!("cache_dir={}", dir.display()),
            expected: "a directory outside the mount point",
        });
    }
    let size = options.cache_size.unwrap_or(DEFAULT_SIZE);
    Ok(Some(DiskCache::open(dir, size, client.cluster_id()).await))
}

fn settings(path: &Path, options: &MountOptions, ledger: Ledger) -> Settings {
    // The session outlasts its servers.
    let process = if options.has_guard {
        counts::include_process();
        std::os::unix::process::parent_id()
    } else {
        std::process::id()
    };
    let host = nix::unistd::gethostname().unwrap_or_default();
    // Recon takes the labels of its metrics from this form.
    let description = format!(
        "mount {} on {} (pid {})",
        path.display(),
        host.display(),
        process
    );
    Settings {
        description,
        dirty_limit: options.dirty_limit,
        cached_inodes: options.cached_inodes,
        ttl: if options.asks_om {
            Default::default()
        } else {
            options.ttl
        },
        soft: options.soft,
        sync: options.sync,
        asks_om: options.asks_om,
        relatime: options.relatime && !options.read_only,
        direct_io: options.direct_io,
        kernel_clears_writes: Release::running().clears_cached_writes(),
        read_only_snapshots: options.read_only_snapshots,
        is_exclusive: options.is_exclusive,
        ledger,
    }
}

/// Checks that this process can open `/dev/fuse`.
fn check_fuse() -> Result<(), MountError> {
    let path = || PathBuf::from("/dev/fuse");
    match OpenOptions::new().read(true).write(true).open(path()) {
        Ok(_) => Ok(()),
        Err(error) => match error.raw_os_error() {
            Some(libc::ENOENT | libc::ENODEV | libc::ENXIO) => Err(MountError::NoFuse),
            Some(libc::EACCES | libc::EPERM) => Err(MountError::FuseForbidden(error)),
            _ => Err(MountError::Unreadable {
                path: path(),
                error,
            }),
        },
    }
}

fn refused(path: &Path, error: io::Error) -> MountError {
    let path = path.to_owned();
    match error.kind() {
        io::ErrorKind::NotFound if !Uid::effective().is_root() => MountError::Permission {
            path,
            reason: "users other than root need the program fusermount3 (package fuse3)".to_owned(),
        },
        io::ErrorKind::PermissionDenied => MountError::Permission {
            path,
            reason: error.to_string(),
        },
        _ => MountError::Kernel { path, error },
    }
}

impl MountedFs {
    /// The absolute path of the mount point.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the panic after which all calls fail with EIO, if there was one.
    pub fn failure(&self) -> Option<TaskPanic> {
        self.vfs.get().supervisor().failure().cloned()
    }

    /// Commits all changes and unmounts. Fails with [`MountError::InUse`], and stays mounted, while processes use the
    /// mount, and with [`MountError::InUseElsewhere`] while a copy of it has open files. Otherwise fails like [`MountedFs::wait`].
    pub fn unmount(&self) -> BoxFuture<'_, Result<(), MountError>> {
        Box::pin(async move {
            if self.ended.borrow().is_none() {
                self.sync().await;
            }
            self.unmount_with(MntFlags::empty()).await?;
            self.disconnect_copies().await?;
            self.wait().await
        })
    }

    /// Unmounts lazily: open files keep working until they are closed. Then returns like [`MountedFs::wait`].
    pub fn detach(&self) -> BoxFuture<'_, Result<(), MountError>> {
        Box::pin(async move {
            self.unmount_with(MntFlags::MNT_DETACH).await?;
            self.wait().await
        })
    }

    /// Commits all changes; returns false if any could not be committed. The work continues if the future is dropped,
    /// so that a later flush cannot mistake a partial commit for a complete one.
    pub fn sync(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let vfs = self.vfs.clone();
            // The task is cancelled only when the runtime shuts down.
            let synced = tokio::spawn(async move { vfs.get().sync().await }).await;
            synced.unwrap_or(false)
        })
    }

    async fn unmount_with(&self, flags: MntFlags) -> Result<(), MountError> {
        if self.ended.borrow().is_none() {
            let (path, device) = (self.path.clone(), self.device.clone());
            blocking(move || unmount::unmount(&path, &device, flags)).await?;
        }
        Ok(())
    }

    /// Ends the connection if only idle copies of the mount keep it alive.
    async fn disconnect_copies(&self) -> Result<(), MountError> {
        let connection = self.connection.clone();
        if !connection.is_alive() {
            return Ok(());
        }
        let in_use = MountError::InUseElsewhere(self.path.clone());
        if self.vfs.get().has_handles() {
            return Err(in_use);
        }
        let device = self.device.clone();
        blocking(move || {
            connection.abort(&device).map_err(|error| {
                tracing::debug!(%error, "cannot abort the FUSE connection");
                in_use
            })
        })
        .await
    }

    /// Waits until the filesystem is unmounted, by [`MountedFs::unmount`] or umount(8), and all changes are committed.
    /// Fails with [`MountError::Lost`] if a change was lost since the shutdown began.
    pub fn wait(&self) -> BoxFuture<'_, Result<(), MountError>> {
        Box::pin(async move {
            let mut ended = self.ended.clone();
            // An error means that the supervising task, and so the mount, has ended.
            let committed = ended.wait_for(Option::is_some).await.map(|ended| *ended);
            match committed {
                Ok(Some(true)) => Ok(()),
                _ => Err(MountError::Lost(self.path.clone())),
            }
        })
    }
}

/// Runs `work` on the blocking thread pool.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MountError> + Send + 'static,
) -> Result<T, MountError> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|panic| {
            let error = io::Error::other(panic.to_string());
            Err(MountError::Kernel {
                path: PathBuf::new(),
                error,
            })
        })
}
