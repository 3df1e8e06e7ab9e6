//! ServiceList, TransferLeadership, RemoveOm and FinalizeLayout: the OMs of the service.

use std::time::Duration;

use ozone_config::HostPort;
use ozone_proto::hdds::NodeType;
use ozone_proto::om::{
    FinalizeLayoutRequest, FinalizeLayoutResponse, OmRoleInfo, RemoveOmRequest, RemoveOmResponse,
    ServiceInfo, ServiceListRequest, ServiceListResponse, ServicePort, TransferLeadershipRequest,
    TransferLeadershipResponse, service_port,
};
use ozone_raft::{Group, Member, MemberRole, RaftError};

use super::revocations;
use crate::access::rights::{Access, Mounts};
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::replica::Replica;

/// Within this time, a running OM hears of its removal and exits. It needs its certificate for that.
pub(crate) const REMOVAL_NOTICE: Duration = Duration::from_secs(3);

impl Operation for ServiceListRequest {
    type Reply = ServiceListResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::leader(Access::Authenticated, RowBound::Few)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for ServiceListRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let cutoff_ms = match self.age_ms {
            Some(age_ms) => ctx.leader.cutoff(Duration::from_millis(age_ms)).await?,
            None => None,
        };
        let members = ctx.leader.group.members().into_iter();
        Ok(ServiceListResponse {
            cutoff_ms,
            service_info: members
                .filter_map(|it| service_info(&ctx.leader.group, it))
                .collect(),
            encrypts: Some(true),
            layout_version: Some(ctx.leader.common_layout().0),
            ..Default::default()
        })
    }
}

fn service_info(group: &Group, member: Member) -> Option<ServiceInfo> {
    let address = HostPort::parse_with(&member.info.client_address, 0).ok()?;
    let role = match member.role {
        MemberRole::Follower if !group.is_available(member.id) => "UNAVAILABLE",
        role => role.as_str(),
    };
    Some(ServiceInfo {
        node_type: NodeType::Om.into(),
        hostname: address.host,
        service_ports: vec![ServicePort {
            r#type: service_port::Type::Rpc.into(),
            value: address.port.into(),
        }],
        om_role: Some(OmRoleInfo {
            node_id: member.info.name,
            server_role: role.to_owned(),
        }),
        om_version: Some(0),
    })
}

impl Operation for TransferLeadershipRequest {
    type Reply = TransferLeadershipResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Few);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for TransferLeadershipRequest {
    /// Success ends the tenure, and with it this request. The client then repeats it at the new leader.
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (group, name) = (&ctx.leader.group, &self.new_leader_id);
        let members = group.members();
        let Some(member) = members.iter().find(|member| member.info.name == *name) else {
            let names: Vec<_> = members.iter().map(|member| &*member.info.name).collect();
            return Err(refuse::invalid(format!(
                "no OM has the node id {name:?}: choose one of {}",
                names.join(", ")
            )));
        };
        group
            .transfer_leadership(member.id)
            .await
            .map_err(|error| refusal(error, member))?;
        Ok(TransferLeadershipResponse {})
    }
}

impl Operation for RemoveOmRequest {
    type Reply = RemoveOmResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Few);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for RemoveOmRequest {
    /// Succeeds if there is no such OM, because the request may be a retry.
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let group = &ctx.leader.group;
        for member in group
            .members()
            .iter()
            .filter(|member| member.info.name == self.node_id)
        {
            // Queued first, so that the next leader completes the revocation if this one dies after the removal.
            let id = member.id.to_string();
            let queued = Box::pin(revocations::add(id.clone(), ctx)).await?;
            let outcome = match group.remove_member(member.id).await {
                Ok(()) => {
                    Box::pin(revoke(ctx.leader, member.id)).await?;
                    Ok(())
                }
                Err(refused @ RaftError::Members(_)) => Err(refusal(refused, member)),
                Err(undecided) => return Err(undecided.into()),
            };
            if let Some(queued_ms) = queued {
                revocations::remove(id, queued_ms, ctx.proposer).await?;
            }
            outcome?;
        }
        Ok(RemoveOmResponse {})
    }
}

/// Keeps a removed OM from joining again with its certificate. The task outlasts the tenure.
async fn revoke(replica: &Replica, id: uuid::Uuid) -> Result<()> {
    let (scm, clock) = (replica.scm_security().clone(), replica.clock.clone());
    if !scm.uses_tls() {
        return Ok(());
    }
    let task = tokio::spawn(async move {
        clock.sleep(REMOVAL_NOTICE).await;
        scm.revoke_om(id).await
    });
    task.await
        .map_err(|error| OmError::Scm(error.to_string()))?
}

impl Operation for FinalizeLayoutRequest {
    type Reply = FinalizeLayoutResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Few);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for FinalizeLayoutRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        match ctx.leader.group.finalize().await {
            Ok(()) => Ok(FinalizeLayoutResponse {}),
            Err(RaftError::Members(why)) => Err(refuse::invalid(why)),
            Err(other) => Err(other.into()),
        }
    }
}

/// Makes an invalid change final, and names the member by its node id.
fn refusal(error: RaftError, member: &Member) -> OmError {
    match error {
        RaftError::Members(why) => {
            refuse::invalid(why.replace(&member.id.to_string(), &member.info.name))
        }
        other => other.into(),
    }
}
