//! The administrators' commands on the Raft group. Only the leader serves them.

use std::sync::Arc;

use ozone_common::rng::Rng;
use ozone_proto::scm::{CompareReplicasResponse, ScmMember, ScmReplica, ScmTableChecksum};
use ozone_raft::{Member, MemberRole, RaftError, TableChecksum};

use crate::config::storage_dirs::LAYOUT_VERSION;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::Nodes;

fn to_wire(member: &Member) -> ScmMember {
    ScmMember {
        scm_id: member.id.to_string(),
        node_id: member.info.name.clone(),
        raft_address: member.info.address.clone(),
        role: member.role.as_str().to_owned(),
    }
}

fn refusal(error: RaftError) -> ScmError {
    match error {
        RaftError::Members(reason) => ScmError::Refused(reason),
        other => other.into(),
    }
}

/// The commands of `ozone admin scm`, and the finalization of an upgrade.
pub(crate) struct Membership {
    rng: Arc<dyn Rng>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
}

impl Membership {
    pub(crate) fn new(rng: &Arc<dyn Rng>, log: &Arc<Log>, nodes: &Arc<Nodes>) -> Arc<Self> {
        Arc::new(Self {
            rng: rng.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
        })
    }

    pub(crate) fn roles(&self) -> Result<Vec<ScmMember>, ScmError> {
        self.log.require_leader()?;
        let group = self.log.group();
        let describe = |member: &Member| match member.role {
            MemberRole::Follower if !group.is_available(member.id) => ScmMember {
                role: "UNAVAILABLE".to_owned(),
                ..to_wire(member)
            },
            _ => to_wire(member),
        };
        Ok(group.members().iter().map(describe).collect())
    }

    /// Finds a member by its UUID or node id.
    fn member(&self, id: &str) -> Result<Member, ScmError> {
        let mut members = self.log.group().members().into_iter();
        let found = members.find(|member| {
            !id.is_empty() && (member.id.to_string() == id || member.info.name == id)
        });
        found.ok_or_else(|| {
            ScmError::NotFound(format!(
                "no SCM has the id {id:?}: see `ozone admin scm roles`"
            ))
        })
    }

    /// Transfers the leadership to `to`, or to a random follower if `to` is empty.
    pub(crate) async fn transfer_leadership(&self, to: &str) -> Result<(), ScmError> {
        self.log.require_leader()?;
        let group = self.log.group();
        let mut candidates = match to.is_empty() {
            true => group.members(),
            false => vec![self.member(to)?],
        };
        if !to.is_empty()
            && candidates
                .iter()
                .any(|member| member.role == MemberRole::Leader)
        {
            return Ok(());
        }
        candidates
            .retain(|member| member.role == MemberRole::Follower && group.is_available(member.id));
        let pick = self.rng.u64().checked_rem(candidates.len() as u64);
        let Some(chosen) = pick.and_then(|at| candidates.get(usize::try_from(at).ok()?)) else {
            let wanted = if to.is_empty() { "any follower" } else { to };
            return Err(ScmError::Refused(format!(
                "cannot transfer the leadership to {wanted}: it must run, vote and be up to date"
            )));
        };
        group.transfer_leadership(chosen.id).await.map_err(refusal)
    }

    /// Raises the layout of the SCMs and datanodes to that of this software.
    pub(crate) async fn finalize(&self) -> Result<(), ScmError> {
        self.log.require_leader()?;
        // A dead datanode is checked when it registers again.
        if let Some(node) = self
            .nodes
            .find_without(|it| it.max_layout_version >= LAYOUT_VERSION)
        {
            return Err(ScmError::Refused(format!(
                "datanode {node} runs an older release: upgrade it, or stop it and wait until it counts as dead"
            )));
        }
        self.log.group().finalize().await.map_err(refusal)
    }

    pub(crate) async fn decommission(&self, id: &str) -> Result<(), ScmError> {
        self.log.require_leader()?;
        let member = self.member(id)?;
        if member.role == MemberRole::Leader {
            let reason = "Cannot remove current leader: run `ozone admin scm transfer` first";
            return Err(ScmError::Refused(reason.to_owned()));
        }
        self.log
            .group()
            .remove_member(member.id)
            .await
            .map_err(refusal)?;
        tracing::info!(scm = %member.id, name = member.info.name, "decommissioned an SCM");
        Ok(())
    }

    pub(crate) async fn compare_replicas(&self) -> Result<CompareReplicasResponse, ScmError> {
        self.log.require_leader()?;
        let comparison = self.log.group().compare_replicas().await?;
        let (index, equal) = (comparison.index, comparison.agrees());
        let table = |TableChecksum { name, rows, crc32c }| ScmTableChecksum { name, rows, crc32c };
        let replicas = comparison
            .replicas
            .into_iter()
            .map(|(member, tables)| ScmReplica {
                member: Some(to_wire(&member)),
                corruption: comparison.corrupt.get(&member.id).cloned(),
                tables: tables.into_iter().flatten().map(table).collect(),
            });
        Ok(CompareReplicasResponse {
            index,
            equal,
            replicas: replicas.collect(),
        })
    }
}
