//! Joining a cluster: formats new volumes, opens all volumes, loads their containers and reopens the pipelines.
//!
//! A formatted datanode joins at startup without SCM. A new datanode first gets the cluster id from SCM.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use parking_lot::Mutex;

use crate::container::Loaded;
use crate::error::{OpError, StartError};
use crate::pipeline::Pipelines;
use crate::storage::Storage;
use crate::volume::{Owner, VolumeOpener, VolumeSet, run_blocking};

const MOUNT_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) type JoinCallback = Box<dyn Fn(&Owner) + Send + Sync>;

/// The configured data directories.
pub(crate) struct DataDirs {
    opener: Arc<VolumeOpener>,
    dirs: Vec<PathBuf>,
    /// How many of them may fail; fewer than all.
    tolerated: u64,
}

impl DataDirs {
    pub(crate) fn new(opener: Arc<VolumeOpener>, dirs: Vec<PathBuf>, tolerated: u64) -> Self {
        Self {
            opener,
            dirs,
            tolerated,
        }
    }

    /// Probes the data directories and returns their owner, or `None` if none is formatted. Waits while too many disks
    /// are not mounted.
    pub(crate) async fn await_dirs(
        self: &Arc<Self>,
        datanode: uuid::Uuid,
        clock: &dyn Clock,
    ) -> Result<Option<Owner>, StartError> {
        let mut logged = String::new();
        loop {
            let dirs = self.clone();
            let probed = run_blocking(move || Ok(dirs.probe_dirs(datanode.to_string()))).await;
            let (owner, errors) = probed.map_err(|error| database(&error))?;
            let lasting = errors
                .iter()
                .filter(|error| !matches!(error, StartError::NotMounted { .. }));
            self.check_tolerated(&lasting.map(ToString::to_string).collect::<Vec<_>>())?;
            let Err(error) =
                self.check_tolerated(&errors.iter().map(ToString::to_string).collect::<Vec<_>>())
            else {
                return Ok((!owner.cluster_id.is_empty()).then_some(owner));
            };
            if logged != error.to_string() {
                tracing::error!(%error, "waiting for data disks");
                logged = error.to_string();
            }
            clock.sleep(MOUNT_POLL_INTERVAL).await;
        }
    }

    /// Blocking.
    fn probe_dirs(&self, datanode: String) -> (Owner, Vec<StartError>) {
        let mut owner = Owner {
            cluster_id: String::new(),
            datanode,
            c_time: 0,
        };
        let mut errors = Vec::new();
        for dir in &self.dirs {
            match self.opener.admit(dir, &owner).map(|found| found.version) {
                Ok(Some(version)) => {
                    (owner.cluster_id, owner.c_time) = (version.cluster_id, version.c_time)
                }
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }
        (owner, errors)
    }

    fn check_tolerated(&self, broken: &[String]) -> Result<(), StartError> {
        let (failed, all) = (broken.len(), self.dirs.len());
        let Some(first) = broken.first().cloned() else {
            return Ok(());
        };
        if failed as u64 <= self.tolerated {
            return Ok(());
        }
        Err(StartError::Volumes {
            failed,
            all,
            tolerated: self.tolerated,
            first,
        })
    }
}

/// Joins the cluster, at most once.
pub(crate) struct Join {
    data: Arc<DataDirs>,
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    /// Called once the volumes are open.
    on_joined: JoinCallback,
    cluster: Mutex<Option<Owner>>,
    joining: tokio::sync::Mutex<()>,
}

impl Join {
    pub(crate) fn new(
        data: Arc<DataDirs>,
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        on_joined: JoinCallback,
    ) -> Self {
        Self {
            data,
            storage,
            pipelines,
            on_joined,
            cluster: Mutex::default(),
            joining: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the cluster of this datanode, once joined.
    pub(crate) fn cluster(&self) -> Option<Owner> {
        self.cluster.lock().clone()
    }

    /// Opens the volumes and loads their containers. Blocking.
    fn open_volumes(&self, owner: &Owner) -> Result<VolumeSet, StartError> {
        let DataDirs { opener, dirs, .. } = &*self.data;
        let volumes = VolumeSet::new(dirs);
        let mut slots = volumes.slots().to_vec();
        // A disk at its usual place takes precedence over a copy.
        slots.sort_by_cached_key(|slot| {
            !opener
                .inspect(slot.dir())
                .is_ok_and(|found| found.is_expected)
        });
        for slot in slots {
            let attached = match opener.open(slot.dir(), owner).and_then(Loaded::new) {
                Ok(loaded) => self
                    .pipelines
                    .attach_volume_at_start(&slot, loaded)
                    .map_err(|error| error.message),
                Err(error) => Err(error.to_string()),
            };
            if let Err(reason) = attached {
                slot.set_failure(reason);
            }
        }
        opener.retire_others(dirs)?;
        Ok(volumes)
    }

    /// Joins the cluster. Idempotent; fails if the datanode belongs to another cluster.
    pub(crate) async fn join(
        self: &Arc<Self>,
        cluster_id: &str,
        c_time: u64,
    ) -> Result<(), StartError> {
        let _joining = self.joining.lock().await;
        if let Some(own) = self.cluster() {
            return match own.cluster_id == cluster_id {
                true => Ok(()),
                false => Err(StartError::Foreign {
                    path: self.data.dirs.first().cloned().unwrap_or_default(),
                    property: "clusterID",
                    found: own.cluster_id,
                    expected: cluster_id.to_owned(),
                }),
            };
        }
        let unsupported = self.pipelines.find_unsupported_log().await;
        if let Some(error) = unsupported.map_err(|error| database(&error))? {
            return Err(error.into());
        }
        let owner = Owner {
            cluster_id: cluster_id.to_owned(),
            datanode: self.storage.datanode().to_string(),
            c_time,
        };
        let (join, owned) = (self.clone(), owner.clone());
        let opened = run_blocking(move || Ok(join.open_volumes(&owned)));
        let volumes = opened.await.map_err(|error| database(&error))??;
        let broken: Vec<_> = volumes
            .failures()
            .into_iter()
            .map(|(_, reason)| reason)
            .collect();
        self.data.check_tolerated(&broken)?;
        self.storage.set_volumes(volumes);
        let pipelines = self.pipelines.clone();
        let saved = run_blocking(move || pipelines.save_commits()).await;
        saved.map_err(|error| database(&error))?;
        *self.cluster.lock() = Some(owner.clone());
        self.pipelines
            .reopen_all()
            .await
            .map_err(|error| database(&error))?;
        (self.on_joined)(&owner);
        self.storage.trigger_repair();
        Ok(())
    }
}

fn database(error: &OpError) -> StartError {
    StartError::Database {
        path: PathBuf::new(),
        reason: error.to_string(),
    }
}
