//! The OM's cache of container locations while SCM is unavailable.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_common::clock::SystemClock;
use ozone_common::net::TcpNet;
use ozone_common::rng::OsRng;
use ozone_om::replica::block_tokens::Tokens;
use ozone_om::replica::scm_client::{Blocks, BlocksOptions};
use ozone_proto::hdds::block::scm_block_location_protocol_service_server::{
    ScmBlockLocationProtocolService, ScmBlockLocationProtocolServiceServer,
};
use ozone_proto::hdds::block::scm_block_location_request::Body as RequestBody;
use ozone_proto::hdds::block::scm_block_location_response::Body;
use ozone_proto::hdds::block::{
    ContainerLocation, GetContainerLocationsResponse, ScmBlockLocationRequest,
    ScmBlockLocationResponse,
};
use ozone_proto::hdds::{BlockId, ContainerBlockId, Pipeline};
use ozone_proto::namespace::{BlockSource, Extent, extent::Source};
use ozone_proto::om::KeyLocation;
use ozone_rpc::channel::{Channels, ClientIdentity};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

/// A fake SCM that reports the same pipeline for every container, unless it is set to be unavailable.
#[derive(Clone, Default)]
struct Scm {
    unavailable: Arc<AtomicBool>,
}

#[ozone_macros::boxed_async]
impl ScmBlockLocationProtocolService for Scm {
    async fn send(
        &self,
        call: Request<ScmBlockLocationRequest>,
    ) -> Result<Response<ScmBlockLocationResponse>, Status> {
        if self.unavailable.load(Ordering::Acquire) {
            return Err(Status::unavailable("away"));
        }
        let request = call.into_inner();
        let kind = request.cmd_type;
        let Some(RequestBody::GetContainerLocationsRequest(query)) = request.body else {
            return Err(Status::unimplemented("unexpected request"));
        };
        let location = |container_id| ContainerLocation {
            lost: None,
            container_id,
            pipeline: Some(Pipeline::default()),
        };
        let found = GetContainerLocationsResponse {
            locations: query.container_i_ds.into_iter().map(location).collect(),
            ..Default::default()
        };
        Ok(Response::new(ScmBlockLocationResponse {
            cmd_type: kind,
            body: Some(Body::GetContainerLocationsResponse(found)),
            ..Default::default()
        }))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_refresh_keeps_the_cached_locations() {
    let scm = Scm::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = ScmBlockLocationProtocolServiceServer::new(scm.clone());
    let server = Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    let clock = Arc::new(SystemClock::new());
    let blocks = Blocks::new(BlocksOptions {
        channels: Arc::new(Channels::new(TcpNet::shared(), ClientIdentity::Plaintext)),
        scm: vec![address.to_string()],
        clock: clock.clone(),
        rng: Arc::new(OsRng),
        owner: "om".to_owned(),
        tokens: Arc::new(Tokens::new(clock)),
        cluster: None,
    });
    let find = async || {
        let block_id = BlockId {
            container_block_id: ContainerBlockId {
                container_id: 7,
                local_id: 1,
            },
            ..Default::default()
        };
        let mut keys = [KeyLocation {
            block_id,
            ..Default::default()
        }];
        blocks.complete(&mut keys).await.unwrap();
        keys[0].pipeline.is_some()
    };
    assert!(find().await);
    scm.unavailable.store(true, Ordering::Release);
    let extent = Extent {
        source: Some(Source::Block(BlockSource {
            container: 7,
            local: 1,
            ..Default::default()
        })),
        ..Default::default()
    };
    // The refresh keeps retrying, so cancel it.
    let query = blocks.locate(slice::from_ref(&extent), true, None);
    assert!(timeout(Duration::from_millis(200), query).await.is_err());
    assert!(find().await);
}
