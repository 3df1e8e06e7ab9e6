//! Checksum: compares all OMs by the checksums of their tables at one log index.

use std::time::Duration;

use ozone_proto::om::{ChecksumRequest, ChecksumResponse, ReplicaChecksum, Status, TableChecksum};
use ozone_raft::{Comparison, MemberRole};

use crate::access::rights::Access;
use crate::error::{OmError, Result};
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};

/// Longest wait of one request for the scan. Well below the client's timeout for one attempt.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

impl Operation for ChecksumRequest {
    type Reply = ChecksumResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Background);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for ChecksumRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader;
        let group = leader.group.clone();
        let comparison = leader
            .comparisons
            .get_or_start(self.scan_id, async move { group.compare_replicas().await });
        tokio::select! {
            comparison = comparison => comparison.map(reply).map_err(|why| OmError::refused(Status::RatisError, why)),
            () = leader.clock.sleep(POLL_TIMEOUT) => Ok(ChecksumResponse::default()),
        }
    }
}

fn reply(comparison: Comparison) -> ChecksumResponse {
    let table =
        |ozone_raft::TableChecksum { name, rows, crc32c }| TableChecksum { name, rows, crc32c };
    let replicas = comparison
        .replicas
        .into_iter()
        .map(|(member, tables)| ReplicaChecksum {
            leader: member.role == MemberRole::Leader,
            corruption: comparison.corrupt.get(&member.id).cloned(),
            node_id: member.info.name,
            tables: tables.into_iter().flatten().map(table).collect(),
        });
    ChecksumResponse {
        done: true,
        applied_index: comparison.index,
        replicas: replicas.collect(),
    }
}
