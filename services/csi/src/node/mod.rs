//! The node plugin. It stages a volume as one mount of its bucket, and publishes it to each pod as a bind mount.
//!
//! Any call on a mount waits while that has no server. So the plugin reads the mount table and asks the OM instead, and
//! only the child process of [`probe`] enters a mount.

mod group;
mod kernel;
mod mounts;
pub mod probe;
mod process;
mod registration;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_client::ClientConfig;
use ozone_client::proto::DirRef;
use tonic::transport::Server;
use tonic::{Code, Request, Response};

use self::kernel::Table;
use self::mounts::Mounts;
use self::process::Staged;
use crate::calls::{Calls, Reply, complete};
use crate::capability::{Access, applies_group};
use crate::cluster::Cluster;
use crate::error::{CsiError, Result, required};
use crate::identity::Driver;
use crate::ids::VolumeId;
use crate::socket;
use crate::wire::identity_server::IdentityServer;
use crate::wire::node_feature::Kind;
use crate::wire::node_server::{Node, NodeServer};
use crate::wire::volume_usage::Unit;
use crate::wire::{
    Empty, NodeCapabilities, NodeCapability, NodeFeature, NodeInfo, PublishRequest, StageRequest,
    StatsRequest, StatsResponse, UnpublishRequest, UnstageRequest, VolumeUsage,
};

pub use self::process::{LOCKED_EXIT_CODE, MountCommand};

/// The settings of the node plugin.
#[derive(Debug)]
pub struct NodeOptions {
    /// The name of the node.
    pub name: String,
    /// The plugin's socket. The kubelet must see it at the same path.
    pub socket: PathBuf,
    /// The directory for the records of mounts. It must outlast the plugin.
    pub state_dir: PathBuf,
    /// The kubelet's `plugins_registry`, if the plugin registers there.
    pub registry: Option<PathBuf>,
    /// Starts the server of a mount.
    pub mount: MountCommand,
}

/// Resumes the recorded mounts, and serves the node plugin until `stop` completes. The mounts then stay in place for the
/// next plugin.
pub async fn serve_node(
    options: NodeOptions,
    client: ClientConfig,
    stop: impl Future<Output = ()>,
) -> Result<(), CsiError> {
    let mounts = Arc::new(Mounts::resume(options.state_dir, options.mount).await?);
    let plugin = Plugin {
        name: options.name,
        cluster: Cluster::new(client),
        calls: Calls::default(),
        mounts: mounts.clone(),
    };
    let (socket, registry) = (options.socket.as_path(), options.registry.as_deref());
    let incoming = socket::listen(socket).await?;
    tracing::info!(socket = %socket.display(), "the node plugin is listening");
    let serving = Server::builder()
        .add_service(IdentityServer::new(Driver))
        .add_service(NodeServer::new(plugin))
        .serve_with_incoming(incoming);
    let outcome = tokio::select! {
        outcome = serving => socket::ended(socket, outcome),
        outcome = registration::serve(registry, socket) => outcome,
        () = stop => Ok(()),
    };
    registration::withdraw(registry).await;
    mounts.leave().await;
    outcome
}

#[derive(Clone)]
struct Plugin {
    name: String,
    cluster: Cluster,
    calls: Calls,
    mounts: Arc<Mounts>,
}

impl Plugin {
    async fn root_of(&self, id: &VolumeId) -> Result<DirRef> {
        let objects = self.cluster.client().await?.objects();
        Ok(objects.bucket_dir(&id.volume, &id.bucket).await?)
    }

    async fn stage(self, request: StageRequest) -> Result<Empty> {
        let path = kernel::mount_point("staging_target_path", &request.staging_target_path).await?;
        let access = Access::of(request.volume_capability.as_ref())?;
        applies_group(&request.volume_context)?;
        let id = VolumeId::parse(&request.volume_id)?;
        let _turn = self.calls.begin(&path.display())?;
        let wanted = Staged {
            volume: id.to_string(),
            path: path.clone(),
            options: access.options,
            is_exclusive: Some(access.is_exclusive),
        };
        match self.mounts.at(&path) {
            // Publishing compares the access modes.
            Some(staged) if staged.volume == wanted.volume && staged.options == wanted.options => {}
            Some(staged) => {
                return Err(CsiError::Conflict(format!(
                    "{} has {} with the options {:?}: stop its pods on this node first",
                    path.display(),
                    staged.volume,
                    staged.options
                )));
            }
            None => {
                self.root_of(&id).await?;
                self.mounts.add(wanted).await?;
            }
        }
        check_served(&self.mounts, &id, &path).await?;
        Ok(Empty {})
    }

    async fn unstage(self, request: UnstageRequest) -> Result<Empty> {
        let path = kernel::mount_point("staging_target_path", &request.staging_target_path).await?;
        let id = VolumeId::parse(&request.volume_id)?;
        let _turn = self.calls.begin(&path.display())?;
        let Some(staged) = self.mounts.at(&path) else {
            kernel::release(&path).await?;
            return Ok(Empty {});
        };
        if staged.volume != request.volume_id {
            return Ok(Empty {});
        }
        let table = Table::read().await?;
        if let Some(bind) = table.bind_of(&path) {
            return Err(CsiError::Refused(format!(
                "{id} is still published at {}: unpublish it first",
                bind.display()
            )));
        }
        // The successor of a killed server must first recover its changes. For a deleted bucket, none can start.
        let root = self.root_of(&id).await;
        if !root.is_err_and(|error| error.code() == Code::NotFound) {
            // A connection that has ended has no changes left.
            self.mounts.await_server(&path).await?;
        }
        self.mounts.remove(&path).await?;
        Ok(Empty {})
    }

    async fn publish(self, request: PublishRequest) -> Result<Empty> {
        let target = kernel::mount_point("target_path", &request.target_path).await?;
        let access = Access::of(request.volume_capability.as_ref())?;
        let takes_group = applies_group(&request.volume_context)?;
        let id = VolumeId::parse(&request.volume_id)?;
        let staging =
            kernel::mount_point("staging_target_path", &request.staging_target_path).await?;
        let _turn = self.calls.begin(&target.display())?;
        let table = Table::read().await?;
        let Some((source, staged)) = table.at(&staging).zip(self.staged(&id, &staging)) else {
            return Err(CsiError::Refused(format!(
                "{id} is not mounted at {}: stage it first, or read the log of the node plugin",
                staging.display()
            )));
        };
        // The kubelet stages a handle once, even if several PersistentVolumes have it.
        let lacks_lock = access.is_exclusive && staged.is_exclusive == Some(false);
        if lacks_lock || !access.fits(&staged.options, request.readonly) {
            return Err(CsiError::Refused(format!(
                "this node has mounted {id} with the options {:?}: give all its PersistentVolumes the same mountOptions and accessModes",
                staged.options
            )));
        }
        let is_read_only = request.readonly || access.is_read_only() || source.is_read_only;
        check_served(&self.mounts, &id, &staging).await?;
        if let Some(found) = table.at(&target) {
            if found.mount.device == source.mount.device && found.is_read_only == is_read_only {
                return Ok(Empty {});
            }
            return Err(CsiError::Conflict(format!(
                "{} has another mount, or one whose connection was lost: delete the pod",
                target.display()
            )));
        }
        if let Some(gid) = access.group.filter(|_| takes_group && !is_read_only) {
            let namespace = self.cluster.client().await?.namespace();
            group::apply(namespace, &self.calls, &id, gid).await?;
        }
        kernel::bind(&staging, &target, is_read_only).await?;
        Ok(Empty {})
    }

    fn staged(&self, id: &VolumeId, staging: &Path) -> Option<Staged> {
        let staged = self.mounts.at(staging);
        staged.filter(|it| it.volume == id.to_string())
    }

    async fn unpublish(self, request: UnpublishRequest) -> Result<Empty> {
        required("volume_id", &request.volume_id)?;
        let target = kernel::mount_point("target_path", &request.target_path).await?;
        let _turn = self.calls.begin(&target.display())?;
        kernel::unbind(&target).await?;
        Ok(Empty {})
    }

    async fn stats(self, request: StatsRequest) -> Result<StatsResponse> {
        let text = required("volume_path", &request.volume_path)?;
        let id = VolumeId::parse(&request.volume_id)?;
        let absent = || CsiError::NotFound(format!("{id} is not mounted at {text}"));
        let path = kernel::mount_point("volume_path", text).await;
        let path = path.map_err(|_| absent())?;
        let table = Table::read().await?;
        let aliases = table.aliases(&path);
        if aliases.iter().all(|it| self.staged(&id, it).is_none()) {
            return Err(absent());
        }
        let root = self.root_of(&id).await?;
        let found = self
            .cluster
            .client()
            .await?
            .namespace()
            .stat_fs(root)
            .await?;
        let bytes = usage(Unit::Bytes, found.capacity, found.used, found.available);
        // Only a quota limits the names.
        let names = found.files_free.map(|free| {
            usage(
                Unit::Inodes,
                found.files.saturating_add(free),
                found.files,
                free,
            )
        });
        Ok(StatsResponse {
            usage: [Some(bytes), names].into_iter().flatten().collect(),
        })
    }
}

/// Waits for the server of a staged volume. Fails if its connection has ended.
async fn check_served(mounts: &Mounts, id: &VolumeId, staging: &Path) -> Result<()> {
    if mounts.await_server(staging).await? {
        return Ok(());
    }
    Err(CsiError::Unavailable(format!(
        "the mount of {id} has lost its connection: the log of the node plugin has the reason"
    )))
}

fn usage(unit: Unit, total: u64, used: u64, available: u64) -> VolumeUsage {
    let [total, used, available] =
        [total, used, available].map(|it| i64::try_from(it).unwrap_or(i64::MAX));
    VolumeUsage {
        available,
        total,
        used,
        unit: unit.into(),
    }
}

#[ozone_macros::boxed_async]
impl Node for Plugin {
    async fn node_get_capabilities(&self, _: Request<Empty>) -> Reply<NodeCapabilities> {
        let kinds = [
            Kind::StageUnstageVolume,
            Kind::GetVolumeStats,
            Kind::VolumeMountGroup,
        ];
        let capabilities = kinds.map(|kind| NodeCapability {
            feature: Some(NodeFeature { kind: kind.into() }),
        });
        Ok(Response::new(NodeCapabilities {
            capabilities: capabilities.to_vec(),
        }))
    }

    async fn node_get_info(&self, _: Request<Empty>) -> Reply<NodeInfo> {
        let node_id = self.name.clone();
        Ok(Response::new(NodeInfo { node_id }))
    }

    async fn node_stage_volume(&self, call: Request<StageRequest>) -> Reply<Empty> {
        complete("NodeStageVolume", self.clone().stage(call.into_inner())).await
    }

    async fn node_unstage_volume(&self, call: Request<UnstageRequest>) -> Reply<Empty> {
        complete("NodeUnstageVolume", self.clone().unstage(call.into_inner())).await
    }

    async fn node_publish_volume(&self, call: Request<PublishRequest>) -> Reply<Empty> {
        complete("NodePublishVolume", self.clone().publish(call.into_inner())).await
    }

    async fn node_unpublish_volume(&self, call: Request<UnpublishRequest>) -> Reply<Empty> {
        let work = self.clone().unpublish(call.into_inner());
        complete("NodeUnpublishVolume", work).await
    }

    async fn node_get_volume_stats(&self, call: Request<StatsRequest>) -> Reply<StatsResponse> {
        complete("NodeGetVolumeStats", self.clone().stats(call.into_inner())).await
    }
}
