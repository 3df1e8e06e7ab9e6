//! Joining a cluster: formats new volumes, opens all volumes, loads their containers and reopens the pipelines.
//!
//! A formatted datanode joins at startup without SCM. A new datanode first gets the cluster id from SCM.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use ozone_common::clock::Clock;
use parking_lot::Mutex;

use crate::container::Loaded;
use crate::error::{OpError, OpResult, StartError};
use crate::pipeline::Pipelines;
use crate::storage::Storage;
use crate::storage_dirs::VolumeVersion;
use crate::volume::{Owner, VolumeOpener, VolumeSet, run_blocking};

const MOUNT_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Deadline of the first access to a disk. The datanode then starts as if that disk were absent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of a data directory: `None` if it is not formatted.
type Probed = Result<Option<VolumeVersion>, StartError>;
type Probe = BoxFuture<'static, OpResult<Probed>>;

pub(crate) type JoinCallback = Box<dyn Fn(&Owner) + Send + Sync>;

/// The configured data directories.
pub(crate) struct DataDirs {
    opener: Arc<VolumeOpener>,
    dirs: Vec<PathBuf>,
    /// How many of them may fail; fewer than all.
    tolerated: u64,
    /// Those that the start does not wait for. Their monitors open them.
    unresponsive: Mutex<Vec<PathBuf>>,
}

impl DataDirs {
    pub(crate) fn new(opener: Arc<VolumeOpener>, dirs: Vec<PathBuf>, tolerated: u64) -> Self {
        Self {
            opener,
            dirs,
            tolerated,
            unresponsive: Mutex::default(),
        }
    }

    /// Probes the data directories and returns their owner, or `None` if none is formatted. Waits while too many disks
    /// are not mounted or do not answer.
    pub(crate) async fn await_dirs(
        &self,
        datanode: uuid::Uuid,
        clock: &dyn Clock,
    ) -> Result<Option<Owner>, StartError> {
        let unknown = Owner {
            cluster_id: String::new(),
            datanode: datanode.to_string(),
            c_time: 0,
        };
        let mut probes = Vec::from_iter(self.dirs.iter().map(|dir| self.probe(dir, &unknown)));
        let mut logged = String::new();
        loop {
            let answers = Vec::from_iter(probes.iter_mut().map(|probe| answer(probe, clock)));
            let answers = join_all(answers).await;
            let mut owner = unknown.clone();
            let (mut errors, mut silent) = (Vec::<StartError>::new(), Vec::<PathBuf>::new());
            for ((dir, probe), answer) in self.dirs.iter().zip(&mut probes).zip(answers) {
                // The probe goes on, so a disk that hangs takes only one thread.
                let Some(answer) = answer else {
                    silent.push(dir.clone());
                    continue;
                };
                *probe = self.probe(dir, &unknown);
                let found = answer.map_err(|error| database(&error))?;
                errors.extend(learn_cluster(&mut owner, dir, found).err());
            }
            let lasting = errors
                .iter()
                .filter(|error| !matches!(error, StartError::NotMounted { .. }));
            self.check_tolerated(&lasting.map(ToString::to_string).collect::<Vec<_>>())?;
            let missing = silent.iter().map(|dir| unresponsive(dir));
            let missing = Vec::from_iter(missing.chain(errors.iter().map(ToString::to_string)));
            let is_formatted = !owner.cluster_id.is_empty();
            let reason = match (self.check_tolerated(&missing), silent.first().cloned()) {
                (Err(error), _) => error.to_string(),
                // Only that disk may know the cluster.
                (Ok(()), Some(dir)) if !is_formatted => unresponsive(&dir),
                (Ok(()), _) => {
                    *self.unresponsive.lock() = silent;
                    return Ok(is_formatted.then_some(owner));
                }
            };
            if logged != reason {
                tracing::error!(error = %reason, "waiting for data disks");
                logged = reason;
            }
            clock.sleep(MOUNT_POLL_INTERVAL).await;
        }
    }

    /// The probe begins at its first poll. It formats nothing and deletes no data, so it may outlast the start.
    fn probe(&self, dir: &Path, owner: &Owner) -> Probe {
        let (opener, dir, owner) = (self.opener.clone(), dir.to_owned(), owner.clone());
        Box::pin(run_blocking(move || {
            Ok(opener.reach(&dir, &owner).map(|found| found.version))
        }))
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

/// Returns `None` if the probe still runs after [`ANSWER_TIMEOUT`].
async fn answer(probe: &mut Probe, clock: &dyn Clock) -> Option<OpResult<Probed>> {
    tokio::select! {
        biased;
        found = probe => Some(found),
        () = clock.sleep(ANSWER_TIMEOUT) => None,
    }
}

/// Takes the cluster from a formatted directory. Fails if an earlier one has named another.
fn learn_cluster(owner: &mut Owner, dir: &Path, found: Probed) -> Result<(), StartError> {
    if let Some(version) = found? {
        version.check(dir, &owner.cluster_id, &owner.datanode)?;
        (owner.cluster_id, owner.c_time) = (version.cluster_id, version.c_time);
    }
    Ok(())
}

fn unresponsive(dir: &Path) -> String {
    let dir = dir.display();
    format!("{dir}: the disk does not answer, and enters service when it does")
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
        let silent = self.data.unresponsive.lock().clone();
        let all = volumes.slots().iter().cloned();
        let (late, mut slots): (Vec<_>, Vec<_>) =
            all.partition(|slot| silent.iter().any(|dir| dir == slot.dir()));
        for slot in late {
            slot.set_failure(unresponsive(slot.dir()));
        }
        // A disk at its usual place takes precedence over a copy.
        slots.sort_by_cached_key(|slot| {
            !opener
                .inspect(slot.dir())
                .is_ok_and(|found| found.is_expected)
        });
        for slot in slots {
            tracing::info!(volume = %slot.dir().display(), "opening a data volume");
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
