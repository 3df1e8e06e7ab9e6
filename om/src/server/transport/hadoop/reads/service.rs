//! The gRPC service from which datanodes fetch the maps of virtual blocks. The block token authorizes a call.

use std::sync::Arc;

use ozone_proto::virtual_block::virtual_block_service_server::VirtualBlockService;
use ozone_proto::virtual_block::{GetMapRequest, MapPage};
use tonic::{Request, Response, Status};

use crate::replica::Replica;

pub(crate) struct MapService(pub(crate) Arc<Replica>);

#[ozone_macros::boxed_async]
impl VirtualBlockService for MapService {
    async fn get_map(&self, request: Request<GetMapRequest>) -> Result<Response<MapPage>, Status> {
        let page = self.0.virtual_map(&request.into_inner()).await;
        page.map(Response::new)
            .map_err(|error| Status::failed_precondition(error.to_string()))
    }
}
