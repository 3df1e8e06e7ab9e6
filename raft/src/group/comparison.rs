//! Compares the replicas by their checksums at one log index. A replica that differs from the majority takes a new copy.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use ozone_common::metric;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::{Group, Member, MemberRole};
use crate::apply::Scan;
use crate::types::Proposal;
use crate::wire::{self, ChecksumReply, ChecksumRequest, ResyncRequest, checksum_reply::State};
use crate::{Result, TableChecksum};

/// How long a member holds back its reply while it lags or scans.
const POLL: Duration = Duration::from_secs(5);
/// Pause between attempts to take a new copy.
const RESYNC_PAUSE: Duration = Duration::from_secs(1);

/// The checksums of all members at one log index.
#[derive(Debug, Clone)]
pub struct Comparison {
    pub index: u64,
    /// `None` for a member that is down or lags.
    pub replicas: Vec<(Member, Option<Vec<TableChecksum>>)>,
}

impl Comparison {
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
                let tables = self.checksum_of(&member, index).await;
                (member, tables)
            });
            let comparison = Comparison {
                index,
                replicas: join_all(replicas).await,
            };
            if !comparison.agrees() {
                self.report_difference(&comparison).await;
            }
            Ok(comparison)
        })
    }

    async fn checksum_of(&self, member: &Member, index: u64) -> Option<Vec<TableChecksum>> {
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
            let table =
                |wire::TableChecksum { name, rows, crc32c }| TableChecksum { name, rows, crc32c };
            match reply.state() {
                State::Scanning => {}
                State::Unavailable => return None,
                State::Done => return Some(reply.tables.into_iter().map(table).collect()),
            }
        }
    }

    /// Answers `GetChecksum`.
    pub(crate) async fn local_checksum(&self, index: u64) -> ChecksumReply {
        // The reply tells whether the scan has ended.
        let _ = timeout(POLL, self.adapter.wait_scanned(index)).await;
        let (state, tables) = match self.adapter.scan(index) {
            Scan::Unavailable => (State::Unavailable, Vec::new()),
            Scan::Running => (State::Scanning, Vec::new()),
            Scan::Done(tables) => (State::Done, tables),
        };
        let table =
            |TableChecksum { name, rows, crc32c }| wire::TableChecksum { name, rows, crc32c };
        ChecksumReply {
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
            let request = ResyncRequest {
                group: wire::write_id(self.id),
                to: wire::write_id(member.id),
            };
            if let Ok(mut client) = self.connections.client(&member.peer()) {
                // If the request is lost, the next comparison repeats it.
                let _ = timeout(POLL, client.resync(request)).await;
            }
        }
    }

    /// Returns whether this replica differs from the majority and has no new copy yet. It must serve no client then.
    pub fn is_diverged(&self) -> bool {
        *self.service.diverged.borrow()
    }

    /// Sets or clears the mark, which survives a restart.
    pub(crate) async fn mark_diverged(&self, diverged: bool) -> std::result::Result<(), Status> {
        if diverged {
            self.service.diverged.send_replace(true);
        }
        self.adapter
            .checkpoint_dir()
            .mark_diverged(diverged)
            .await?;
        self.service.diverged.send_replace(diverged);
        Ok(())
    }

    /// Takes a new copy whenever this replica is marked as diverged. Never returns.
    pub(super) async fn resync_when_diverged(&self) {
        let mut marked = self.service.diverged.subscribe();
        while marked.wait_for(|diverged| *diverged).await.is_ok() {
            self.raft.runtime_config().elect(false);
            if let Err(status) = self.resync().await {
                let cause = status.message();
                tracing::error!(
                    cause,
                    "this replica differs from the majority, and cannot take a new copy yet"
                );
                sleep(RESYNC_PAUSE).await;
            }
        }
    }

    /// Copies the leader. A leader that differs steps down, and serves no checkpoint meanwhile.
    async fn resync(&self) -> std::result::Result<(), Status> {
        self.step_down().await;
        let leader = self.leader().filter(|leader| leader.id != self.me.0);
        let leader = leader.ok_or_else(|| Status::unavailable("no other member leads"))?;
        if self.resync_from(&leader).await? {
            self.mark_diverged(false).await?;
            self.raft.runtime_config().elect(true);
            tracing::info!("this replica has a new copy of the state");
        }
        Ok(())
    }
}
