//! Calls to the running SCMs, for administrators and for an SCM that joins.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use ozone_common::waiting::Wait;
use ozone_config::scm_addresses;
use ozone_proto::scm::discovery_service_client::DiscoveryServiceClient;
use ozone_proto::scm::scm_admin_service_client::ScmAdminServiceClient;
use ozone_proto::scm::{
    CompareReplicasRequest, CompareReplicasResponse, DecommissionScmRequest, GetMembersRequest,
    GetMembersResponse, GetRolesRequest, GetSafeModeRequest, GetSafeModeResponse, ScmMember,
    SetSafeModeRequest, StatusRequest, StatusResponse, TransferLeadershipRequest,
};
use ozone_rpc::channel::{Channels, ClientIdentity};
use ozone_rpc::failover::{Failover, FailoverError, FailoverPolicy, StatusError};
use ozone_security::identity::Role;
use ozone_security::settings::{ClientIdentityError, client_identity};
use ozone_security::signer::{polling_policy, scm_policy};
use tokio::sync::OnceCell;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::config::options::ScmOptions;

/// Enough for the status of ten thousand datanodes.
const MAX_REPLY: usize = 128 << 20;
/// Pacing: the wait for the cluster ids of all SCMs. A later SCM is checked before it gets a call.
const SURVEY_TIME: Duration = Duration::from_millis(500);

/// Sends calls to the first SCM that accepts them.
pub(crate) struct Caller {
    channels: Arc<Channels>,
    failover: Failover,
}

impl Caller {
    pub(crate) fn new(
        options: &ScmOptions,
        servers: Vec<String>,
        identity: ClientIdentity,
        deadline: Duration,
    ) -> Self {
        Self::with_policy(options, servers, identity, scm_policy(deadline))
    }

    fn with_policy(
        options: &ScmOptions,
        servers: Vec<String>,
        identity: ClientIdentity,
        policy: FailoverPolicy,
    ) -> Self {
        let channels = Arc::new(Channels::new(options.net.clone(), identity).to(Role::Scm));
        let (clock, rng) = (options.clock.clone(), options.rng.clone());
        let policy = FailoverPolicy {
            attempt: policy.deadline,
            ..policy
        };
        let failover = Failover::new(servers, clock, rng, policy).with_liveness(channels.clone());
        Self { channels, failover }
    }

    pub(crate) async fn call<T, R>(
        &self,
        send: impl Fn(Channel) -> R,
    ) -> Result<T, FailoverError<StatusError>>
    where
        R: Future<Output = Result<T, Status>>,
    {
        let wait = &Wait::begin(|| format!("SCM at {}", self.failover.servers().join(", ")));
        let attempt = |server: String| {
            let sent = self.channels.get(&server).map(&send);
            async move {
                let sent =
                    sent.map_err(|error| StatusError(Status::invalid_argument(error.to_string())))?;
                sent.await
                    .map_err(StatusError)
                    .inspect_err(|error| wait.because(error))
            }
        };
        self.failover.call(attempt).await
    }
}

/// Asks SCM's leader for the hosts of the SCMs and the OMs.
pub struct DiscoveryClient(Caller);

impl DiscoveryClient {
    /// `servers` has the `host:port` of any listener of some SCMs. Each call gives up after `deadline`.
    pub fn new(
        options: &ScmOptions,
        servers: Vec<String>,
        identity: ClientIdentity,
        deadline: Duration,
    ) -> Self {
        let policy = polling_policy(deadline);
        Self(Caller::with_policy(options, servers, identity, policy))
    }

    /// The leader of the OMs passes their hosts in `oms`.
    pub async fn members(
        &self,
        request: GetMembersRequest,
    ) -> Result<GetMembersResponse, FailoverError<StatusError>> {
        let request = &request;
        let call = self.0.call(|channel| async move {
            DiscoveryServiceClient::new(channel)
                .get_members(request.clone())
                .await
        });
        call.await.map(Response::into_inner)
    }
}

/// An administrator's call failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The configuration or the caller's certificate is unusable.
    #[error(transparent)]
    Identity(#[from] ClientIdentityError),
    /// The container, pipeline or datanode does not exist.
    #[error("{0}")]
    NotFound(String),
    /// SCM refused the request for another reason.
    #[error("{0}")]
    Refused(String),
    /// No leader replied before the deadline.
    #[error("{0}: check that a quorum of SCMs runs, and that ozone.scm.client.address is correct")]
    Unavailable(String),
}

/// Keeps the calls of a client within one cluster, where no certificate does.
#[derive(Default)]
struct SameCluster {
    id: OnceLock<String>,
    surveyed: OnceCell<()>,
}

impl SameCluster {
    /// Fails with `FailedPrecondition` if an earlier SCM has named another cluster.
    async fn check(&self, channel: Channel) -> Result<(), Status> {
        let request = StatusRequest { leader_only: false };
        let id = admin_service(channel)
            .status(request)
            .await?
            .into_inner()
            .cluster_id;
        match self.id.get_or_init(|| id.clone()) {
            first if *first == id => Ok(()),
            first => Err(Status::failed_precondition(format!(
                "the configured SCMs belong to two clusters, {first} and {id}: correct ozone.scm.client.address, or choose one with --scm"
            ))),
        }
    }

    /// Checks all SCMs that answer, because the first one may be the stranger.
    async fn survey(&self, caller: &Caller) -> Result<(), AdminError> {
        let mut checks = Vec::new();
        for server in caller.failover.servers().iter() {
            if let Ok(channel) = caller.channels.get(server) {
                checks.push(tokio::time::timeout(SURVEY_TIME, self.check(channel)));
            }
        }
        for outcome in join_all(checks).await {
            if let Ok(Err(error)) = outcome
                && error.code() == Code::FailedPrecondition
            {
                return Err(AdminError::Refused(error.message().to_owned()));
            }
        }
        Ok(())
    }
}

fn admin_service(channel: Channel) -> ScmAdminServiceClient<Channel> {
    ScmAdminServiceClient::new(channel).max_decoding_message_size(MAX_REPLY)
}

/// The client of the `ozone admin` commands that SCM answers.
pub struct AdminClient {
    caller: Caller,
    same_cluster: Option<SameCluster>,
}

impl AdminClient {
    /// Creates a client of the SCM at `address`, or of all configured SCMs. Each call gives up after `deadline`. Blocking.
    pub fn new(
        options: &ScmOptions,
        address: Option<String>,
        deadline: Duration,
    ) -> Result<Self, AdminError> {
        let servers = match address {
            Some(address) => vec![address],
            None => scm_addresses(&options.config, "ozone.scm.client.address")
                .map_err(ClientIdentityError::from)?,
        };
        let (identity, _) = client_identity(&options.config)?;
        Ok(Self::of(options, servers, identity, deadline))
    }

    /// Creates a client of all configured SCMs that has other credentials than the configured ones.
    pub fn with_identity(
        options: &ScmOptions,
        identity: ClientIdentity,
        deadline: Duration,
    ) -> Result<Self, AdminError> {
        let servers = scm_addresses(&options.config, "ozone.scm.client.address")
            .map_err(ClientIdentityError::from)?;
        Ok(Self::of(options, servers, identity, deadline))
    }

    fn of(
        options: &ScmOptions,
        servers: Vec<String>,
        identity: ClientIdentity,
        deadline: Duration,
    ) -> Self {
        let may_stray = servers.len() > 1 && matches!(identity, ClientIdentity::Plaintext);
        Self {
            caller: Caller::new(options, servers, identity, deadline),
            same_cluster: may_stray.then(SameCluster::default),
        }
    }

    /// Sends a call to the leader. `send` may run several times.
    pub async fn call<T, R>(
        &self,
        send: impl Fn(ScmAdminServiceClient<Channel>) -> R,
    ) -> Result<T, AdminError>
    where
        R: Future<Output = Result<Response<T>, Status>>,
    {
        if let Some(cluster) = &self.same_cluster {
            let survey = || Box::pin(cluster.survey(&self.caller));
            cluster.surveyed.get_or_try_init(survey).await?;
        }
        let attempt = |channel: Channel| {
            let call = send(admin_service(channel.clone()));
            async move {
                if let Some(cluster) = &self.same_cluster {
                    Box::pin(cluster.check(channel)).await?;
                }
                call.await
            }
        };
        match self.caller.call(attempt).await {
            Ok(response) => Ok(response.into_inner()),
            Err(FailoverError::Refused(error)) if error.0.code() == Code::NotFound => {
                Err(AdminError::NotFound(error.to_string()))
            }
            Err(FailoverError::Refused(error)) => Err(AdminError::Refused(error.to_string())),
            Err(error) => Err(AdminError::Unavailable(error.to_string())),
        }
    }

    /// Returns the leader's view of the cluster.
    pub async fn status(&self) -> Result<StatusResponse, AdminError> {
        self.call(|mut scm| async move { scm.status(StatusRequest { leader_only: true }).await })
            .await
    }

    /// Returns the leader's safe mode, or with `local` that of the first SCM that replies.
    pub async fn safe_mode(&self, local: bool) -> Result<GetSafeModeResponse, AdminError> {
        self.call(|mut scm| async move { scm.get_safe_mode(GetSafeModeRequest { local }).await })
            .await
    }

    /// Makes all SCMs enter or leave safe mode.
    pub async fn set_safe_mode(&self, on: bool) -> Result<(), AdminError> {
        let call =
            self.call(|mut scm| async move { scm.set_safe_mode(SetSafeModeRequest { on }).await });
        call.await.map(drop)
    }

    /// Returns the members, according to the leader.
    pub async fn roles(&self) -> Result<Vec<ScmMember>, AdminError> {
        let call = self.call(|mut scm| async move { scm.get_roles(GetRolesRequest {}).await });
        Ok(call.await?.members)
    }

    /// Makes the SCM with this UUID or node id the leader. An empty `to` selects a follower.
    pub async fn transfer(&self, to: &str) -> Result<(), AdminError> {
        let request = &TransferLeadershipRequest { scm: to.to_owned() };
        let call =
            self.call(|mut scm| async move { scm.transfer_leadership(request.clone()).await });
        call.await.map(drop)
    }

    /// Removes the SCM with this UUID or node id from the group.
    pub async fn decommission(&self, id: &str) -> Result<(), AdminError> {
        let request = &DecommissionScmRequest { scm: id.to_owned() };
        let call = self.call(|mut scm| async move { scm.decommission_scm(request.clone()).await });
        call.await.map(drop)
    }

    /// Returns the checksums of all members at one log index.
    pub async fn compare_replicas(&self) -> Result<CompareReplicasResponse, AdminError> {
        self.call(|mut scm| async move { scm.compare_replicas(CompareReplicasRequest {}).await })
            .await
    }
}
