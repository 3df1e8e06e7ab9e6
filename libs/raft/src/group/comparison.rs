//! Compares the replicas by their checksums at one log index. A replica that differs from the majority takes a new copy.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use ozone_telemetry::metric;
use tokio::time::timeout;
use uuid::Uuid;

use super::{Group, Member, MemberRole};
use crate::apply::Scan;
use crate::types::Proposal;
use crate::wire::{self, ChecksumReply, ChecksumRequest, checksum_reply::State};
use crate::{Result, TableChecksum};

/// How long a member holds back its reply while it lags or scans.
const POLL: Duration = Duration::from_secs(5);

/// The checksums of all members at one log index.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    pub index: u64,
    /// `None` for a member that is down, lags or is corrupt.
    pub replicas: Vec<(Member, Option<Vec<TableChecksum>>)>,
    /// The causes of the members that are corrupt, by id.
    pub corrupt: BTreeMap<Uuid, String>,
}

impl Comparison {
    fn add(&mut self, member: Member, reply: ChecksumReply) {
        let table =
            |wire::TableChecksum { name, rows, crc32c }| TableChecksum { name, rows, crc32c };
        let is_done = reply.state() == State::Done;
        let tables = is_done.then(|| reply.tables.into_iter().map(table).collect());
        self.corrupt
            .extend(reply.corruption.map(|cause| (member.id, cause)));
        self.replicas.push((member, tables));
    }

    /// Returns whether all members that replied have the same state.
    pub fn agrees(&self) -> bool {
        let mut known = self
            .replicas
            .iter()
            .filter_map(|(_, tables)| tables.as_ref());
        known
            .next()
            .is_none_or(|first| known.all(|other| other == first))
    }

    /// Returns the checksums that more than half of the voters have.
    fn majority(&self) -> Option<&Vec<TableChecksum>> {
        let voters = || {
            self.replicas
                .iter()
                .filter(|(member, _)| member.role != MemberRole::Learner)
        };
        let mut known = voters().filter_map(|(_, tables)| tables.as_ref());
        known.find(|tables| {
            let equal = voters().filter(|(_, other)| other.as_ref() == Some(tables));
            equal.count() * 2 > voters().count()
        })
    }
}

impl Group {
    /// Makes all members scan their state at one index, and returns the results. Commands continue meanwhile. Members
    /// that differ from the majority take a new copy. Must be called on the leader.
    pub fn compare_replicas(&self) -> BoxFuture<'_, Result<Comparison>> {
        Box::pin(async move {
            let _comparing = self.service.comparing.lock().await;
            let index = self
                .propose_when_leading(Proposal::Checksum)
                .await?
                .log_id
                .index();
            let replicas = self.members().into_iter().map(async |member| {
                let reply = self.checksum_of(&member, index).await;
                (member, reply.unwrap_or_default())
            });
            let mut comparison = Comparison {
                index,
                ..Comparison::default()
            };
            for (member, reply) in join_all(replicas).await {
                comparison.add(member, reply);
            }
            if !comparison.agrees() {
                self.report_difference(&comparison).await;
            }
            Ok(comparison)
        })
    }

    async fn checksum_of(&self, member: &Member, index: u64) -> Option<ChecksumReply> {
        let request = ChecksumRequest {
            group: wire::write_id(self.id),
            to: wire::write_id(member.id),
            index,
        };
        loop {
            let reply = match member.id == self.me.0 {
                true => self.local_checksum(index).await,
                false => {
                    let mut client = self.connections.client(&member.peer()).ok()?;
                    timeout(POLL * 2, client.get_checksum(request.clone()))
                        .await
                        .ok()?
                        .ok()?
                        .into_inner()
                }
            };
            if reply.state() != State::Scanning {
                return Some(reply);
            }
        }
    }

    /// Answers `GetChecksum`.
    pub(crate) async fn local_checksum(&self, index: u64) -> ChecksumReply {
        // The reply tells whether the scan has ended.
        let _ = timeout(POLL, self.adapter.wait_scanned(index)).await;
        let corruption = self.corruption();
        let (state, tables) = match self.adapter.scan(index) {
            _ if corruption.is_some() => (State::Unavailable, Vec::new()),
            Scan::Unavailable => (State::Unavailable, Vec::new()),
            Scan::Running => (State::Scanning, Vec::new()),
            Scan::Done(tables) => (State::Done, tables),
        };
        let table =
            |TableChecksum { name, rows, crc32c }| wire::TableChecksum { name, rows, crc32c };
        ChecksumReply {
            corruption,
            state: state.into(),
            tables: tables.into_iter().map(table).collect(),
        }
    }

    async fn report_difference(&self, comparison: &Comparison) {
        metrics::counter!(metric::RAFT_REPLICA_DIFFERENCES).increment(1);
        let index = comparison.index;
        let Some(correct) = comparison.majority() else {
            tracing::error!(
                index,
                "the replicas differ, and no majority agrees: start all members and compare again"
            );
            return;
        };
        for (member, tables) in &comparison.replicas {
            let Some(tables) = tables.as_ref().filter(|tables| *tables != correct) else {
                continue;
            };
            let tables: Vec<_> = tables
                .iter()
                .filter(|table| !correct.contains(table))
                .map(|table| &table.name)
                .collect();
            tracing::error!(
                member = member.info.name,
                index,
                ?tables,
                "a replica differs from the majority: it takes a new copy; check its disk and memory"
            );
            if let Ok(mut client) = self.connections.client(&member.peer()) {
                // If the request is lost, the next comparison repeats it.
                let _ = timeout(POLL, client.resync(self.request_to(member.id))).await;
            }
        }
    }
}
