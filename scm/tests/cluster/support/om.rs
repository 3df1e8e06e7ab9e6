//! A fake OM that calls the block and admin services.

use std::collections::BTreeSet;

use ozone_proto::hdds::block::scm_block_location_protocol_service_client::ScmBlockLocationProtocolServiceClient;
use ozone_proto::hdds::block::{
    AllocateBlockResponse, AllocateScmBlockRequestProto, DeleteScmKeyBlocksRequestProto, KeyBlocks,
    ScmBlockLocationRequest, ScmBlockLocationResponse, Status, Type,
    scm_block_location_request::Body as RequestBody,
    scm_block_location_response::Body as ResponseBody,
};
use ozone_proto::hdds::{
    BlockId, ContainerBlockId, ExcludeListProto, LifeCycleState, PipelineState, ReplicationFactor,
    ReplicationType,
};
use ozone_proto::scm::scm_admin_service_client::ScmAdminServiceClient;
use ozone_proto::scm::{ListContainersRequest, StatusRequest, StatusResponse};
use ozone_scm::ScmServer;
use tonic::transport::Channel;

use crate::support::server::{BLOCK_SIZE, channel};

/// Calls SCM as an OM would.
#[derive(Clone)]
pub(crate) struct FakeOm {
    block: ScmBlockLocationProtocolServiceClient<Channel>,
    admin: ScmAdminServiceClient<Channel>,
}

impl FakeOm {
    pub(crate) async fn connect(server: &ScmServer) -> Self {
        let addresses = server.addresses();
        Self {
            block: ScmBlockLocationProtocolServiceClient::new(channel(addresses.block).await),
            admin: ScmAdminServiceClient::new(channel(addresses.client).await),
        }
    }

    pub(crate) async fn call(&self, cmd_type: Type, body: RequestBody) -> ScmBlockLocationResponse {
        self.call_as(None, cmd_type, body).await
    }

    /// Calls SCM as an OM of the cluster `cluster_id`.
    pub(crate) async fn call_as(
        &self,
        cluster_id: Option<&str>,
        cmd_type: Type,
        body: RequestBody,
    ) -> ScmBlockLocationResponse {
        let request = ScmBlockLocationRequest {
            cmd_type: cmd_type as i32,
            cluster_id: cluster_id.map(str::to_owned),
            body: Some(body),
            ..ScmBlockLocationRequest::default()
        };
        self.block.clone().send(request).await.unwrap().into_inner()
    }

    pub(crate) async fn allocate(
        &self,
        factor: ReplicationFactor,
        count: u32,
        exclude: Option<ExcludeListProto>,
    ) -> Result<Vec<AllocateBlockResponse>, (Status, String)> {
        let body = AllocateScmBlockRequestProto {
            size: BLOCK_SIZE,
            num_blocks: count,
            r#type: ReplicationType::Ratis as i32,
            factor: Some(factor as i32),
            owner: "om".to_owned(),
            exclude_list: exclude,
            ..AllocateScmBlockRequestProto::default()
        };
        let response = self
            .call(
                Type::AllocateScmBlock,
                RequestBody::AllocateScmBlockRequest(body),
            )
            .await;
        match response.body {
            Some(ResponseBody::AllocateScmBlockResponse(received)) => Ok(received.blocks),
            _ => Err((
                response.status(),
                response.message.clone().unwrap_or_default(),
            )),
        }
    }

    pub(crate) async fn delete(&self, blocks: &[ContainerBlockId]) {
        let blocks = blocks.iter().map(|id| BlockId {
            container_block_id: *id,
            block_commit_sequence_id: None,
        });
        let key = KeyBlocks {
            key: "k".to_owned(),
            blocks: blocks.collect(),
            ..KeyBlocks::default()
        };
        let body = DeleteScmKeyBlocksRequestProto {
            key_blocks: vec![key],
        };
        let response = self
            .call(
                Type::DeleteScmKeyBlocks,
                RequestBody::DeleteScmKeyBlocksRequest(body),
            )
            .await;
        assert_eq!(response.status(), Status::Ok, "{response:?}");
    }

    pub(crate) async fn status(&self) -> StatusResponse {
        self.admin
            .clone()
            .status(StatusRequest::default())
            .await
            .unwrap()
            .into_inner()
    }

    pub(crate) fn admin(&self) -> ScmAdminServiceClient<Channel> {
        self.admin.clone()
    }
}

pub(crate) fn id(block: &AllocateBlockResponse) -> ContainerBlockId {
    block.container_block_id.unwrap()
}

/// Ids of the open pipelines.
pub(crate) async fn open_pipelines(om: &FakeOm) -> BTreeSet<String> {
    const OPEN: Option<i32> = Some(PipelineState::PipelineOpen as i32);
    let pipelines = om.status().await.pipelines;
    let open = pipelines.into_iter().filter(|p| p.state == OPEN);
    open.filter_map(|pipeline| pipeline.id.id).collect()
}

pub(crate) async fn state_of(om: &FakeOm, container: i64) -> LifeCycleState {
    let request = ListContainersRequest {
        start: container,
        count: 1,
    };
    let listed = om
        .admin()
        .list_containers(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(listed.containers[0].container_id, container);
    listed.containers[0].state()
}
