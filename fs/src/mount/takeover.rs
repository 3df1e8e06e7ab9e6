//! Serves a mount that another process has served before, and leaves one to the next (docs/design/caching.md).

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_client::{Client, Session};
use prost::Message;
use rustix::fs::{FlockOperation, fcntl_lock};

use crate::errno::FsError;
use crate::fuse::init::Protocol;
use crate::ledger::{Kind, Ledger};
use crate::mount::connection::is_connected;
use crate::mount::options::MountOptions;
use crate::mount::serve::{Inherited, Mounting};
use crate::mount::{MountError, MountedFs, blocking, identity};
use crate::vfs::epoch::CurrentVfs;

/// The record of the mount point. Without a server, a call that resolves its path would hang.
#[derive(Clone, PartialEq, Message)]
struct MountPoint {
    #[prost(bytes = "vec", tag = "1")]
    path: Vec<u8>,
    /// `major:minor`.
    #[prost(string, optional, tag = "2")]
    number: Option<String>,
}

pub(super) fn record_mount_point(ledger: &Ledger, path: &Path, number: Option<&str>) {
    ledger.put(Kind::MountPoint, 0, || MountPoint {
        path: path.as_os_str().as_bytes().to_vec(),
        number: number.map(str::to_owned),
    });
}

/// Opens the ledger in `file`, or a new one, once no thread of another server can use it or read a request.
///
/// The lock is one of POSIX, because that ends with the descriptor table of the process, although others hold the file. So this
/// process must close no other descriptor of it.
pub(super) async fn lock_ledger(
    file: Option<File>,
    client: &Client,
    options: &MountOptions,
) -> Result<(Arc<File>, Ledger), MountError> {
    let (client, options) = (client.clone(), options.clone());
    blocking(move || {
        let failed =
            |error: io::Error| MountError::Takeover(format!("cannot open its ledger: {error}"));
        let file = Arc::new(file.map_or_else(identity::new_ledger, Ok).map_err(failed)?);
        fcntl_lock(&*file, FlockOperation::LockExclusive).map_err(|errno| failed(errno.into()))?;
        Ok((file.clone(), identity::open(file, &client, &options)?))
    })
    .await
}

/// Checks that the cluster accepts a mount of this release and with these credentials.
pub fn check_cluster(client: &Client) -> BoxFuture<'_, Result<(), MountError>> {
    Box::pin(async move {
        let session = Session::open(client, "check of a mount")
            .await
            .map_err(FsError::from)?;
        session.close().await;
        Ok(())
    })
}

/// Serves the mount whose last server had the [descriptors](MountedFs::descriptors) `device` and `ledger`, after that has ended.
/// `client` must have sent no change. Returns `None` if it was unmounted meanwhile, after committing its changes.
///
/// After [`MountError::Abandoned`] and [`MountError::Lost`], no server can continue. Other errors allow a further attempt.
pub fn take_over(
    client: Client,
    device: OwnedFd,
    ledger: OwnedFd,
    mut options: MountOptions,
) -> BoxFuture<'static, Result<Option<MountedFs>, MountError>> {
    Box::pin(async move {
        options.apply_limits(client.config());
        let (file, ledger) = lock_ledger(Some(ledger.into()), &client, &options).await?;
        let (protocol, point): (Protocol, MountPoint) = ledger
            .get(Kind::Protocol, 0)
            .zip(ledger.get(Kind::MountPoint, 0))
            .ok_or_else(|| MountError::Abandoned("its ledger is incomplete".to_owned()))?;
        if !protocol.loses_no_request() && is_connected(device.as_fd()) {
            let reason = "its server has crashed, and a takeover then needs Linux 6.9";
            return Err(MountError::Abandoned(reason.to_owned()));
        }
        let path = PathBuf::from(OsString::from_vec(point.path));
        let mut epochs = super::epochs(&client, &path, &options, &ledger).await?;
        let (vfs, device) = (
            CurrentVfs::new(epochs.take_over().await?),
            Arc::new(File::from(device)),
        );
        let mounting = Mounting {
            client,
            path: path.clone(),
            options,
            epochs,
            vfs: vfs.clone(),
            ledger: Some((file, ledger.clone())),
        };
        let inherited = Inherited {
            device: device.clone(),
            protocol,
            number: point.number,
        };
        match mounting.serve(Some(inherited)).await {
            Ok(mounted) => Ok(Some(mounted)),
            Err(error) if is_connected(device.as_fd()) => {
                ledger.freeze();
                Err(error)
            }
            Err(_) => match vfs.get().shutdown().await {
                true => Ok(None),
                false => Err(MountError::Lost(path)),
            },
        }
    })
}

impl MountedFs {
    /// Returns the FUSE device and the ledger, if the mount [has a guard](MountOptions::has_guard). While any process holds them,
    /// the mount outlasts this one.
    pub fn descriptors(&self) -> Option<[BorrowedFd<'_>; 2]> {
        let (file, _) = self.ledger.as_ref()?;
        Some([self.connection.device(), file.as_fd()])
    }

    /// Completes when a [remount](crate::remount) asks for a new server.
    pub fn reload_requested(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.handover.reload_requested())
    }

    /// Commits all changes and stops buffering. The process must then end at once, and run no destructor: that would fail the
    /// requests in progress. If the future is dropped, the mount continues without buffers.
    pub fn hand_over(&self) -> BoxFuture<'_, Result<(), MountError>> {
        Box::pin(async move {
            let Some((_, ledger)) = self
                .ledger
                .as_ref()
                .filter(|(_, ledger)| ledger.is_complete())
            else {
                return Err(MountError::Takeover(
                    "its ledger is incomplete: unmount instead".to_owned(),
                ));
            };
            let vfs = self.vfs.clone();
            // A cancelled flush would have to send its data again. The task ends early only with the runtime.
            let _ = tokio::spawn(async move { vfs.get().prepare_handover().await }).await;
            self.handover.finish(ledger, self.readers, &self.path).await;
            Ok(())
        })
    }
}
