//! The controller plugin. It keeps no state: the buckets and their snapshots record all that it has done.

mod clones;
mod removal;
mod size;
mod snapshots;
mod volumes;

use std::path::Path;

use ozone_client::ClientConfig;
use tonic::transport::Server;
use tonic::{Request, Response};

use self::size::Size;
use self::volumes::NewVolume;
use crate::calls::{Calls, Reply, complete};
use crate::capability::{Access, check_keys};
use crate::cluster::Cluster;
use crate::error::{CsiError, Result};
use crate::identity::Driver;
use crate::ids::{SnapshotId, VolumeId, stored_name};
use crate::socket;
use crate::wire::controller_feature::Kind;
use crate::wire::controller_server::{Controller, ControllerServer};
use crate::wire::identity_server::IdentityServer;
use crate::wire::{
    Confirmed, ControllerCapabilities, ControllerCapability, ControllerFeature,
    CreateSnapshotRequest, CreateSnapshotResponse, CreateVolumeRequest, CreateVolumeResponse,
    DeleteSnapshotRequest, DeleteVolumeRequest, Empty, ExpandRequest, ExpandResponse,
    ValidateRequest, ValidateResponse,
};

/// Serves the controller plugin at `socket` until `stop` completes. New buckets go into `volume`.
pub async fn serve_controller(
    socket: &Path,
    volume: String,
    client: ClientConfig,
    stop: impl Future<Output = ()>,
) -> Result<(), CsiError> {
    let plugin = Plugin {
        cluster: Cluster::new(client),
        calls: Calls::default(),
        volume,
    };
    let incoming = socket::listen(socket).await?;
    tracing::info!(socket = %socket.display(), "the controller plugin is listening");
    let serving = Server::builder()
        .add_service(IdentityServer::new(Driver))
        .add_service(ControllerServer::new(plugin))
        .serve_with_incoming(incoming);
    tokio::select! {
        outcome = serving => socket::ended(socket, outcome),
        () = stop => Ok(()),
    }
}

#[derive(Clone)]
struct Plugin {
    cluster: Cluster,
    calls: Calls,
    volume: String,
}

impl Plugin {
    async fn create(self, request: CreateVolumeRequest) -> Result<CreateVolumeResponse> {
        let new = NewVolume::parse(&self.volume, &request)?;
        let _turn = self.calls.begin(&new.id)?;
        let mut volume = new.create(self.cluster.client().await?).await?;
        volume.content_source = request.volume_content_source;
        Ok(CreateVolumeResponse {
            volume: Some(volume),
        })
    }

    async fn delete(self, request: DeleteVolumeRequest) -> Result<Empty> {
        let id = match VolumeId::parse(&request.volume_id) {
            Err(CsiError::NotFound(_)) => return Ok(Empty {}),
            parsed => parsed?,
        };
        let _turn = self.calls.begin(&id)?;
        removal::delete(self.cluster.client().await?, &id).await?;
        Ok(Empty {})
    }

    async fn validate(self, request: ValidateRequest) -> Result<ValidateResponse> {
        let volume_capabilities = request.volume_capabilities;
        if volume_capabilities.is_empty() {
            return Err(CsiError::missing("volume_capabilities"));
        }
        let id = VolumeId::parse(&request.volume_id)?;
        let objects = self.cluster.client().await?.objects();
        objects.bucket_dir(&id.volume, &id.bucket).await?;
        let refusal = volume_capabilities
            .iter()
            .find_map(|it| Access::of(Some(it)).err());
        Ok(ValidateResponse {
            confirmed: refusal.is_none().then_some(Confirmed {
                volume_capabilities,
            }),
            message: refusal.map(|it| it.to_string()).unwrap_or_default(),
        })
    }

    async fn expand(self, request: ExpandRequest) -> Result<ExpandResponse> {
        let size = Size::of(request.capacity_range)?;
        let wanted = size.wanted();
        let wanted = wanted.ok_or_else(|| CsiError::missing("capacity_range"))?;
        let id = VolumeId::parse(&request.volume_id)?;
        let _turn = self.calls.begin(&id)?;
        let objects = self.cluster.client().await?.objects();
        let capacity = volumes::expand(objects, &id, wanted).await?;
        if !size.admits(Some(capacity)) {
            return Err(CsiError::Size(format!(
                "{id} has {capacity} bytes, and cannot shrink: raise the limit of its claim"
            )));
        }
        Ok(ExpandResponse {
            capacity_bytes: capacity.cast_signed(),
        })
    }

    async fn take_snapshot(self, request: CreateSnapshotRequest) -> Result<CreateSnapshotResponse> {
        check_keys("parameter", &request.parameters, &[])?;
        let name = stored_name(&request.name)?;
        let of = VolumeId::parse(&request.source_volume_id)?;
        let _turn = self.calls.begin(&name)?;
        let objects = self.cluster.client().await?.objects();
        let snapshot = snapshots::create(objects, &SnapshotId { of, name }).await?;
        Ok(CreateSnapshotResponse {
            snapshot: Some(snapshot),
        })
    }

    async fn discard_snapshot(self, request: DeleteSnapshotRequest) -> Result<Empty> {
        let id = match SnapshotId::parse(&request.snapshot_id) {
            Err(CsiError::NotFound(_)) => return Ok(Empty {}),
            parsed => parsed?,
        };
        let _turn = self.calls.begin(&id.name)?;
        snapshots::delete(self.cluster.client().await?.objects(), &id).await?;
        Ok(Empty {})
    }
}

#[ozone_macros::boxed_async]
impl Controller for Plugin {
    async fn controller_get_capabilities(
        &self,
        _: Request<Empty>,
    ) -> Reply<ControllerCapabilities> {
        let kinds = [
            Kind::CreateDeleteVolume,
            Kind::CreateDeleteSnapshot,
            Kind::CloneVolume,
            Kind::ExpandVolume,
        ];
        let capabilities = kinds.map(|kind| ControllerCapability {
            feature: Some(ControllerFeature { kind: kind.into() }),
        });
        Ok(Response::new(ControllerCapabilities {
            capabilities: capabilities.to_vec(),
        }))
    }

    async fn create_volume(
        &self,
        call: Request<CreateVolumeRequest>,
    ) -> Reply<CreateVolumeResponse> {
        complete("CreateVolume", self.clone().create(call.into_inner())).await
    }

    async fn delete_volume(&self, call: Request<DeleteVolumeRequest>) -> Reply<Empty> {
        complete("DeleteVolume", self.clone().delete(call.into_inner())).await
    }

    async fn validate_volume_capabilities(
        &self,
        call: Request<ValidateRequest>,
    ) -> Reply<ValidateResponse> {
        let work = self.clone().validate(call.into_inner());
        complete("ValidateVolumeCapabilities", work).await
    }

    async fn controller_expand_volume(
        &self,
        call: Request<ExpandRequest>,
    ) -> Reply<ExpandResponse> {
        let work = self.clone().expand(call.into_inner());
        complete("ControllerExpandVolume", work).await
    }

    async fn create_snapshot(
        &self,
        call: Request<CreateSnapshotRequest>,
    ) -> Reply<CreateSnapshotResponse> {
        let work = self.clone().take_snapshot(call.into_inner());
        complete("CreateSnapshot", work).await
    }

    async fn delete_snapshot(&self, call: Request<DeleteSnapshotRequest>) -> Reply<Empty> {
        let work = self.clone().discard_snapshot(call.into_inner());
        complete("DeleteSnapshot", work).await
    }
}
