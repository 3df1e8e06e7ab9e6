//! The staged volumes of a node, and their records on its disk.
//!
//! A record is written before its mount, and removed after it. So the next plugin knows every mount that waits for a
//! server. It drops a record without a mount, as after a reboot, because the kubelet stages that volume again.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_common::supervisor;
use ozone_disk::{RealDisk, create_dir_durably, replace_file};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::kernel::{self, Table, allowing, blocking};
use super::probe;
use super::process::{MountCommand, Order, Process, Staged};
use crate::error::{CsiError, Result};
use crate::ids::digest;

const EXTENSION: &str = "json";

struct Supervised {
    staged: Staged,
    orders: mpsc::Sender<Order>,
}

/// The caller makes only one change at a time for a path.
pub(super) struct Mounts {
    dir: PathBuf,
    command: Arc<MountCommand>,
    by_path: Mutex<HashMap<PathBuf, Supervised>>,
    /// Two plugins would start two servers for each mount.
    _lock: File,
}

impl Mounts {
    /// Starts a server for each recorded mount, and does not wait for them.
    pub(super) async fn resume(dir: PathBuf, command: MountCommand) -> Result<Self> {
        let (lock, records) = blocking("use", &dir, open).await?;
        let mounts = Self {
            dir,
            command: Arc::new(command),
            by_path: Mutex::default(),
            _lock: lock,
        };
        let table = Table::read().await?;
        for staged in records {
            if table.at(&staged.path).is_some_and(|it| it.mount.is_ozone()) {
                tracing::info!(volume = %staged.volume, "resuming a mount");
                let process = Process::new(mounts.command.clone(), staged.clone());
                mounts.supervise(staged, process);
            } else {
                mounts.forget(&staged.path).await?;
            }
        }
        Ok(mounts)
    }

    pub(super) fn at(&self, path: &Path) -> Option<Staged> {
        self.by_path.lock().get(path).map(|it| it.staged.clone())
    }

    /// See [`probe::await_server`].
    pub(super) async fn await_server(&self, path: &Path) -> Result<bool> {
        probe::await_server(&self.command.program, path).await
    }

    /// Mounts a volume at a path that has none.
    pub(super) async fn add(&self, staged: Staged) -> Result<()> {
        (self.command.check_options)(&staged.options.join(","))?;
        let path = &staged.path;
        if !Table::read().await?.has_bucket_at(path)? {
            blocking("create", path, kernel::create_dir).await?;
        }
        let record = staged.clone();
        blocking("write", &self.record_of(path), move |file| {
            replace_file(&RealDisk, file, &serde_json::to_vec(&record)?)
        })
        .await?;
        let mut process = Process::new(self.command.clone(), staged.clone());
        if let Err(error) = process.mount().await {
            self.forget(path).await?;
            return Err(error);
        }
        self.supervise(staged, process);
        Ok(())
    }

    /// Unmounts the volume at `path`, and returns once its changes are committed.
    pub(super) async fn remove(&self, path: &Path) -> Result<()> {
        let orders = self.by_path.lock().get(path).map(|it| it.orders.clone());
        let Some(orders) = orders else {
            return Ok(());
        };
        let stopping =
            || CsiError::Unavailable("the node plugin is stopping: repeat the call".into());
        let (reply, outcome) = oneshot::channel();
        let sent = orders.send(Order::Unmount(reply)).await;
        sent.map_err(|_| stopping())?;
        outcome.await.map_err(|_| stopping())??;
        self.by_path.lock().remove(path);
        self.forget(path).await
    }

    /// Lets all servers commit their changes and exit. Programs then wait for the next plugin.
    pub(super) async fn leave(&self) {
        let all: Vec<_> = self
            .by_path
            .lock()
            .values()
            .map(|it| it.orders.clone())
            .collect();
        for orders in &all {
            // The task of an unmounted volume has ended.
            let _ = orders.send(Order::Leave).await;
        }
        for orders in &all {
            orders.closed().await;
        }
    }

    fn supervise(&self, staged: Staged, process: Process) {
        let (orders, receiver) = mpsc::channel(2);
        supervisor::spawn("csi-mount", process.supervise(receiver));
        let path = staged.path.clone();
        self.by_path
            .lock()
            .insert(path, Supervised { staged, orders });
    }

    fn record_of(&self, path: &Path) -> PathBuf {
        let name = digest(path.as_os_str().as_bytes());
        self.dir.join(name).with_extension(EXTENSION)
    }

    async fn forget(&self, path: &Path) -> Result<()> {
        blocking("remove", &self.record_of(path), |file| {
            allowing(ErrorKind::NotFound, fs::remove_file(file))
        })
        .await
    }
}

/// Locks the directory, and reads its records.
fn open(dir: &Path) -> io::Result<(File, Vec<Staged>)> {
    create_dir_durably(&RealDisk, dir)?;
    let lock = File::create(dir.join("lock"))?;
    lock.try_lock().map_err(|error| {
        io::Error::other(format!("{error}: stop the other node plugin that uses it"))
    })?;
    let mut records = Vec::new();
    for entry in fs::read_dir(dir)? {
        let file = entry?.path();
        if file.extension().is_none_or(|it| it != EXTENSION) {
            continue;
        }
        // One bad record must not leave the other mounts without their servers.
        match serde_json::from_slice::<Staged>(&fs::read(&file)?) {
            Ok(staged) => records.push(staged),
            Err(error) => {
                tracing::error!(file = %file.display(), %error, "cannot read the record of a mount: delete its pods, and this file");
            }
        }
    }
    Ok((lock, records))
}
