//! Serves a FUSE device that has no mount point. The simulation connects its model of the kernel here.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fuser::{Config, Session, SessionACL};
use futures::future::BoxFuture;
use ozone_client::Client;
use tokio::sync::oneshot;

use crate::fuse::Fuse;
use crate::fuse::busy_poll::BusyPoll;
use crate::kernel::{KernelCache, NodeIds};
use crate::ledger::Kind;
use crate::mount::epochs::Epochs;
use crate::mount::options::MountOptions;
use crate::mount::{MountError, blocking, identity, refused, settings};
use crate::settings::Settings;
use crate::vfs::epoch::CurrentVfs;

/// Answers the requests on `device` until its connection ends, and then commits all changes. `caches` returns the
/// receiver of the notifications of one epoch. There is no disk cache and no busy polling, and `options.source`
/// names the mount.
///
/// If the `ledger` is not [new](crate::new_ledger), this takes over from its last server, which must be dead. The kernel must
/// then send its INIT again, and after it the requests without a reply.
///
/// `handover` begins an upgrade. The sender in it is answered once the process may be killed without a loss.
pub fn serve_device(
    client: Client,
    device: OwnedFd,
    ledger: Arc<File>,
    options: MountOptions,
    caches: Box<dyn Fn(NodeIds) -> Arc<dyn KernelCache> + Send>,
    handover: oneshot::Receiver<oneshot::Sender<()>>,
) -> BoxFuture<'static, Result<(), MountError>> {
    Box::pin(async move {
        let name = PathBuf::from(&options.source);
        let ledger = identity::open(ledger, &client, &options)?;
        let has_predecessor = ledger.count(Kind::Protocol) > 0;
        let settings = Settings {
            description: options.source.clone(),
            // The running kernel is not the one at this device.
            kernel_clears_writes: false,
            ..settings(&name, &options, ledger)
        };
        let mut epochs = Epochs::new(client, settings, None, options.subdir);
        let vfs = CurrentVfs::new(match has_predecessor {
            true => epochs.take_over().await?,
            false => epochs.start_vfs().await?,
        });
        vfs.get().set_kernel(caches(vfs.get().nodes()));
        vfs.get().drop_inherited_pages();
        let mut config = Config::default();
        config.n_threads = Some(options.threads);
        // Never enabled: simulated time does not pass while a thread polls.
        let busy_poll = Arc::new(BusyPoll::new(options.threads, Duration::ZERO));
        let (fuse, path) = (
            Fuse::new(vfs.clone(), busy_poll, String::new()),
            name.clone(),
        );
        let serving = blocking(move || {
            Session::from_fd(fuse, device, SessionACL::All, config)
                .and_then(Session::run)
                .map_err(|error| refused(&path, error))
        });
        let leaving = vfs.clone();
        tokio::spawn(async move {
            if let Ok(prepared) = handover.await {
                leaving.get().prepare_handover().await;
                // The caller may have stopped waiting.
                let _ = prepared.send(());
            }
        });
        let served = tokio::select! {
            served = serving => served,
            () = epochs.follow(vfs.clone(), caches) => Ok(()),
        };
        match vfs.get().shutdown().await {
            true => served,
            false => Err(MountError::Lost(name)),
        }
    })
}
