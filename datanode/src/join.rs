//! Joining a cluster: formats new volumes, opens all volumes, loads their containers and reopens the pipelines.
//!
//! A formatted datanode joins at startup without SCM. A new datanode first gets the cluster id from SCM.

use std::path::PathBuf;
use std::sync::Arc;

use ozone_common::disk::Disk;
use ozone_kv::BlockCache;
use parking_lot::Mutex;

use crate::container::load_volume;
use crate::error::{OpError, StartError};
use crate::layout::VolumeVersion;
use crate::node::{Node, run_blocking};
use crate::stall::StallLimit;
use crate::volume::{Owner, Volume, VolumeSet, VolumeSettings, probe};

pub(crate) type JoinCallback = Box<dyn Fn(&Arc<Node>) + Send + Sync>;

pub(crate) struct JoinSettings {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dirs: Vec<PathBuf>,
    pub(crate) min_free: u64,
    pub(crate) stall: StallLimit,
    pub(crate) tolerated: u64,
    pub(crate) cache: BlockCache,
    /// Called once the volumes are open.
    pub(crate) on_joined: JoinCallback,
}

/// Joins the cluster, at most once.
pub(crate) struct Join {
    settings: JoinSettings,
    cluster: Mutex<Option<Owner>>,
    joining: tokio::sync::Mutex<()>,
}

impl Join {
    pub(crate) fn new(settings: JoinSettings) -> Self {
        Self {
            settings,
            cluster: Mutex::default(),
            joining: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the cluster of this datanode, once joined.
    pub(crate) fn cluster(&self) -> Option<Owner> {
        self.cluster.lock().clone()
    }

    /// Probes the data directories and returns their owner, or `None` if none is formatted. Blocking.
    pub(crate) fn probe_dirs(&self, datanode: &str) -> Result<Option<Owner>, StartError> {
        let mut owner = None;
        let mut broken = Vec::new();
        for dir in &self.settings.dirs {
            if let Err(error) = probe(&*self.settings.disk, dir) {
                tracing::error!(%error, "data directory cannot be used");
                broken.push(error.to_string());
                continue;
            }
            let Some(version) = VolumeVersion::read(&*self.settings.disk, dir)? else {
                continue;
            };
            let known: Option<&Owner> = owner.as_ref();
            let cluster_id = known.map_or("", |owner| owner.cluster_id.as_str());
            version.check(dir, cluster_id, datanode)?;
            owner = Some(Owner {
                cluster_id: version.cluster_id,
                datanode: datanode.to_owned(),
                c_time: version.c_time,
            });
        }
        self.check_tolerated(&broken)?;
        Ok(owner)
    }

    fn check_tolerated(&self, broken: &[String]) -> Result<(), StartError> {
        let (failed, all) = (broken.len(), self.settings.dirs.len());
        let Some(first) = broken.first().cloned() else {
            return Ok(());
        };
        if failed as u64 <= self.settings.tolerated && failed < all {
            return Ok(());
        }
        Err(StartError::Volumes {
            failed,
            all,
            tolerated: self.settings.tolerated,
            first,
        })
    }

    /// Joins the cluster. Idempotent; fails if the datanode belongs to another cluster.
    pub(crate) async fn join(
        &self,
        node: &Arc<Node>,
        cluster_id: &str,
        c_time: u64,
    ) -> Result<(), StartError> {
        let _joining = self.joining.lock().await;
        if let Some(own) = self.cluster() {
            return match own.cluster_id == cluster_id {
                true => Ok(()),
                false => Err(StartError::Foreign {
                    path: self.settings.dirs.first().cloned().unwrap_or_default(),
                    property: "clusterID",
                    found: own.cluster_id,
                    expected: cluster_id.to_owned(),
                }),
            };
        }
        let unsupported = node.pipelines.find_unsupported_log().await;
        if let Some(error) = unsupported.map_err(|error| database(&error))? {
            return Err(error.into());
        }
        let owner = Owner {
            cluster_id: cluster_id.to_owned(),
            datanode: node.uuid.to_string(),
            c_time,
        };
        let opening: Vec<_> = self
            .settings
            .dirs
            .iter()
            .map(|dir| (dir.clone(), node.rng.uuid()))
            .collect();
        let (disk, settings) = (
            self.settings.disk.clone(),
            (
                self.settings.min_free,
                self.settings.cache.clone(),
                self.settings.stall.clone(),
            ),
        );
        let (containers, owned) = (node.containers.clone(), owner.clone());
        let opened =
            run_blocking(move || Ok(open_volumes(&disk, opening, &owned, &settings, &containers)));
        let volumes = opened.await.map_err(|error| database(&error))??;
        let broken: Vec<_> = volumes
            .failures()
            .into_iter()
            .map(|(_, reason)| reason)
            .collect();
        self.check_tolerated(&broken)?;
        let is_first = node.volumes.set(volumes).is_ok();
        debug_assert!(is_first, "only the first join opens the volumes");
        *self.cluster.lock() = Some(owner);
        crate::pipeline::reopen_all(node)
            .await
            .map_err(|error| database(&error))?;
        (self.settings.on_joined)(node);
        node.trigger_repair();
        Ok(())
    }
}

fn database(error: &OpError) -> StartError {
    StartError::Database {
        path: PathBuf::new(),
        reason: error.to_string(),
    }
}

/// Opens the volumes and loads their containers. Foreign data is an error; a broken directory is skipped. Blocking.
fn open_volumes(
    disk: &Arc<dyn Disk>,
    dirs: Vec<(PathBuf, uuid::Uuid)>,
    owner: &Owner,
    settings: &(u64, BlockCache, StallLimit),
    containers: &crate::container::ContainerSet,
) -> Result<VolumeSet, StartError> {
    let (mut working, mut broken) = (Vec::new(), Vec::new());
    for (dir, new_storage_id) in dirs {
        let settings = VolumeSettings {
            min_free: settings.0,
            cache: settings.1.clone(),
            stall: settings.2.clone(),
            new_storage_id,
        };
        match probe(&**disk, &dir).and_then(|()| Volume::open(disk, &dir, owner, &settings)) {
            Ok(volume) => working.push(volume),
            Err(error @ StartError::Foreign { .. }) => return Err(error),
            Err(error) => {
                tracing::error!(%error, "data volume cannot be opened");
                broken.push((dir, error.to_string()));
            }
        }
    }
    let volumes = VolumeSet::new(working, broken);
    for volume in volumes.iter() {
        match load_volume(volume) {
            Ok(loaded) => loaded
                .into_iter()
                .for_each(|container| containers.adopt(container)),
            Err(error) => volume.fail(&error.to_string()),
        }
    }
    Ok(volumes)
}
