//! The Identity service, which both plugins have.

use tonic::{Request, Response};

use crate::calls::Reply;
use crate::wire::identity_server::Identity;
use crate::wire::{
    Empty, GetPluginCapabilitiesResponse, GetPluginInfoResponse, PluginCapability, PluginExpansion,
    PluginService, plugin_expansion, plugin_service,
};

/// The name in each PersistentVolume and StorageClass.
pub(crate) const DRIVER: &str = "ozone.csi";

pub(crate) struct Driver;

#[ozone_macros::boxed_async]
impl Identity for Driver {
    async fn get_plugin_info(&self, _: Request<Empty>) -> Reply<GetPluginInfoResponse> {
        Ok(Response::new(GetPluginInfoResponse {
            name: DRIVER.to_owned(),
            vendor_version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    }

    async fn get_plugin_capabilities(
        &self,
        _: Request<Empty>,
    ) -> Reply<GetPluginCapabilitiesResponse> {
        let controller = PluginCapability {
            service: Some(PluginService {
                kind: plugin_service::Kind::ControllerService.into(),
            }),
            volume_expansion: None,
        };
        let expansion = PluginCapability {
            service: None,
            volume_expansion: Some(PluginExpansion {
                kind: plugin_expansion::Kind::Online.into(),
            }),
        };
        let capabilities = vec![controller, expansion];
        Ok(Response::new(GetPluginCapabilitiesResponse {
            capabilities,
        }))
    }

    /// Does not ask the cluster: a restart of the plugin would not end its outage.
    async fn probe(&self, _: Request<Empty>) -> Reply<Empty> {
        Ok(Response::new(Empty {}))
    }
}
