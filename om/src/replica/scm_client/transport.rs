//! Calls SCM's leader, with failover, and refuses an SCM of another cluster.

use ozone_proto::hdds::block::scm_block_location_protocol_service_client::ScmBlockLocationProtocolServiceClient;
use ozone_proto::hdds::block::scm_block_location_request::Body;
use ozone_proto::hdds::block::scm_block_location_response::Body as Reply;
use ozone_proto::hdds::block::{
    GetScmInfoRequestProto, GetScmInfoResponseProto, ScmBlockLocationRequest,
    ScmBlockLocationResponse, Status, Type, UserInfo,
};
use ozone_proto::scm::discovery_service_client::DiscoveryServiceClient;
use ozone_proto::scm::{ClusterSettings, GetMembersRequest, GetMembersResponse};
use ozone_rpc::channel::ChannelError;
use ozone_rpc::failover::{Classify, FailoverError, Verdict};
use ozone_rpc::trust::describe;
use ozone_telemetry::request::current_context;

use super::{Blocks, unexpected};
use crate::error::{OmError, Result};

/// Protocol version, as sent by Apache Ozone's clients.
const VERSION: u32 = 3;

/// The failure of one attempt to call SCM.
#[derive(Debug, thiserror::Error)]
enum ScmError {
    #[error(transparent)]
    Address(#[from] ChannelError),
    #[error("{}", describe(.0))]
    Transport(#[from] tonic::Status),
    /// One of several SCMs belongs to another cluster.
    #[error("the SCM at {0} belongs to another cluster: empty its directories and bootstrap it")]
    Foreign(String),
    #[error("{}: {message}", .status.as_str_name())]
    Refused {
        status: Status,
        message: String,
        leader: Option<String>,
    },
}

/// The failure of a call to SCM after all retries.
enum ScmFailure {
    SafeMode(String),
    OtherCluster,
    /// No retry can succeed.
    Invalid(String),
    Other(String),
}

impl From<ScmFailure> for OmError {
    fn from(refusal: ScmFailure) -> Self {
        match refusal {
            ScmFailure::SafeMode(why) => Self::refused(ozone_proto::om::Status::ScmInSafeMode, why),
            ScmFailure::OtherCluster => Self::Scm("SCM belongs to another cluster".to_owned()),
            ScmFailure::Invalid(why) => Self::refused(ozone_proto::om::Status::InvalidRequest, why),
            ScmFailure::Other(why) => Self::Scm(why),
        }
    }
}

impl Classify for ScmError {
    fn verdict(&self) -> Verdict {
        match self {
            Self::Address(_) => Verdict::Fatal,
            Self::Foreign(_) => Verdict::Retry,
            Self::Transport(status) => status.verdict(),
            Self::Refused {
                status: Status::ScmNotLeader,
                leader,
                ..
            } => Verdict::NotLeader(leader.clone()),
            Self::Refused { .. } => Verdict::Fatal,
        }
    }
}

impl Blocks {
    /// Verifies SCM's cluster, then sends the request. The request carries the cluster id, so a foreign SCM that has
    /// since taken over the address refuses it.
    pub(super) async fn send(&self, kind: Type, body: Body) -> Result<Reply> {
        self.check_cluster().await?;
        let cluster = self.cluster.as_ref();
        let id = cluster.map(|cluster| cluster.id().to_owned());
        let sent = self.call(kind, body, id).await;
        if let (Err(ScmFailure::OtherCluster), Some(cluster)) = (&sent, cluster) {
            cluster.verify(&self.scm_info().await?)?;
        }
        Ok(sent?)
    }

    /// Calls SCM with failover. `cluster` is the cluster id that SCM must have.
    async fn call(
        &self,
        kind: Type,
        body: Body,
        cluster: Option<String>,
    ) -> Result<Reply, ScmFailure> {
        let request = ScmBlockLocationRequest {
            cmd_type: kind.into(),
            trace_id: current_context(),
            user_info: Some(UserInfo {
                user_name: Some(self.owner.clone()),
                remote_address: None,
            }),
            version: Some(VERSION),
            cluster_id: cluster,
            body: Some(body),
        };
        let attempt = |address: String| self.send_to(address, request.clone());
        let response = self.failover.call(attempt).await;
        response.map_err(|error| match error {
            FailoverError::Refused(ScmError::Refused {
                status: Status::SafeModeException,
                message,
                ..
            }) => ScmFailure::SafeMode(message),
            FailoverError::Refused(ScmError::Refused {
                status: Status::ScmNotInitialized,
                ..
            }) => ScmFailure::OtherCluster,
            FailoverError::Refused(ScmError::Refused {
                status: Status::InvalidBlockSize | Status::UnsupportedOperation,
                message,
                ..
            }) => ScmFailure::Invalid(message),
            other => ScmFailure::Other(other.to_string()),
        })
    }

    async fn send_to(
        &self,
        address: String,
        request: ScmBlockLocationRequest,
    ) -> Result<Reply, ScmError> {
        let channel = self.channels.get(&address)?;
        let mut client = ScmBlockLocationProtocolServiceClient::new(channel)
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE);
        let response: ScmBlockLocationResponse = client.send(request).await?.into_inner();
        let status = response.status();
        if self.failover.servers().len() > 1 && self.is_foreign(status, response.body.as_ref()) {
            let foreign = ScmError::Foreign(address);
            tracing::warn!("{foreign}");
            return Err(foreign);
        }
        self.tokens
            .refresh_if_older(response.epoch_start_ms())
            .await;
        match (status, response.body) {
            (Status::Ok, Some(reply)) => Ok(reply),
            _ => Err(ScmError::Refused {
                status,
                message: response.message.unwrap_or_default(),
                leader: response.leader_scm_node_id,
            }),
        }
    }

    fn is_foreign(&self, status: Status, reply: Option<&Reply>) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| match reply {
            Some(Reply::GetScmInfoResponse(info)) => info.cluster_id != cluster.id(),
            _ => status == Status::ScmNotInitialized,
        })
    }

    /// Fetches SCM's id and cluster id.
    pub async fn scm_info(&self) -> Result<GetScmInfoResponseProto> {
        let body = Body::GetScmInfoRequest(GetScmInfoRequestProto::default());
        match self.call(Type::GetScmInfo, body, None).await? {
            Reply::GetScmInfoResponse(info) => Ok(info),
            _ => Err(unexpected()),
        }
    }

    /// Returns the wall time of SCM's leader.
    pub(crate) async fn scm_time_ms(&self) -> Result<u64> {
        Ok(self.discover().await?.now_ms)
    }

    /// Returns the settings of the cluster.
    pub(crate) async fn cluster_settings(&self) -> Result<Option<ClusterSettings>> {
        self.check_cluster().await?;
        Ok(self.discover().await?.settings)
    }

    async fn discover(&self) -> Result<GetMembersResponse> {
        let reply = self
            .failover
            .call(|address: String| self.discover_at(address))
            .await;
        reply.map_err(|error| OmError::Scm(error.to_string()))
    }

    async fn discover_at(&self, address: String) -> Result<GetMembersResponse, ScmError> {
        let mut client = DiscoveryServiceClient::new(self.channels.get(&address)?);
        let response = client.get_members(GetMembersRequest::default()).await?;
        Ok(response.into_inner())
    }
}
