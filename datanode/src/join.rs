//! Joining a cluster: formats new volumes, opens all volumes, loads their containers and reopens the pipelines.
//!
//! A formatted datanode joins at startup without SCM. A new datanode first gets the cluster id from SCM.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use parking_lot::Mutex;

use crate::error::{OpError, StartError};
use crate::node::{Node, run_blocking};
use crate::pipeline::attach_volume_at_start;
use crate::volume::{Owner, VolumeOpener, VolumeSet};

const MOUNT_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) type JoinCallback = Box<dyn Fn(&Arc<Node>, &Owner) + Send + Sync>;

pub(crate) struct JoinSettings {
    pub(crate) opener: Arc<VolumeOpener>,
    pub(crate) dirs: Vec<PathBuf>,
    pub(crate) tolerated: u64,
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

    /// Probes the data directories and returns their owner, or `None` if none is formatted. Waits while too many disks
    /// are not mounted: after a power cut, the pipelines' logs hold commits that must be replayed into them.
    pub(crate) async fn await_dirs(
        self: &Arc<Self>,
        datanode: uuid::Uuid,
        clock: &dyn Clock,
    ) -> Result<Option<Owner>, StartError> {
        let mut logged = String::new();
        loop {
            let join = self.clone();
            let probed = run_blocking(move || Ok(join.probe_dirs(datanode.to_string()))).await;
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
        for dir in &self.settings.dirs {
            match self
                .settings
                .opener
                .admit(dir, &owner)
                .map(|found| found.version)
            {
                Ok(Some(version)) => {
                    (owner.cluster_id, owner.c_time) = (version.cluster_id, version.c_time)
                }
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }
        (owner, errors)
    }

    /// Opens the volumes and loads their containers. Blocking.
    fn open_volumes(&self, node: &Node, owner: &Owner) -> Result<VolumeSet, StartError> {
        let JoinSettings { opener, dirs, .. } = &self.settings;
        let volumes = VolumeSet::new(dirs);
        let mut slots = volumes.slots().to_vec();
        // A disk at its usual place takes precedence over a copy.
        slots.sort_by_cached_key(|slot| {
            !opener
                .inspect(slot.dir())
                .is_ok_and(|found| found.is_expected)
        });
        for slot in slots {
            let attached = match opener.open(slot.dir(), owner) {
                Ok(loaded) => {
                    attach_volume_at_start(node, &slot, loaded).map_err(|error| error.message)
                }
                Err(error) => Err(error.to_string()),
            };
            if let Err(reason) = attached {
                slot.set_failure(reason);
            }
        }
        opener.retire_others(dirs)?;
        Ok(volumes)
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
        self: &Arc<Self>,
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
        let (join, shared, owned) = (self.clone(), node.clone(), owner.clone());
        let opened = run_blocking(move || Ok(join.open_volumes(&shared, &owned)));
        let volumes = opened.await.map_err(|error| database(&error))??;
        let broken: Vec<_> = volumes
            .failures()
            .into_iter()
            .map(|(_, reason)| reason)
            .collect();
        self.check_tolerated(&broken)?;
        let is_first = node.volumes.set(volumes).is_ok();
        debug_assert!(is_first, "only the first join opens the volumes");
        *self.cluster.lock() = Some(owner.clone());
        crate::pipeline::reopen_all(node)
            .await
            .map_err(|error| database(&error))?;
        (self.settings.on_joined)(node, &owner);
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
