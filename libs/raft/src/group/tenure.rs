//! A leader's uninterrupted time in office, to which its soft state belongs.
//!
//! Raft lets a leader that is cut off keep its title, and lets a former leader read as a follower. Neither may use
//! leases, locks or caches from before. A tenure ends in both cases, and also when the replica becomes unusable.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use ozone_common::supervisor;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Barriers, Group, WAIT_LIMIT, fatal};
use crate::{RaftError, Result};

/// One uninterrupted period in which this member leads with a quorum. A term may have several.
pub struct Tenure {
    group: Arc<Group>,
    term: u64,
    inherited: u64,
    ended: watch::Receiver<bool>,
    barriers: Barriers,
}

impl Group {
    /// Returns whether this member leads, and a quorum has answered it so recently that no other can be elected yet.
    pub fn has_quorum(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let limit = self.options.election_max + self.options.election_min;
        metrics.state.is_leader()
            && (metrics
                .membership_config
                .voter_ids()
                .all(|id| id == self.me)
                || metrics
                    .last_quorum_acked
                    .is_some_and(|at| at.elapsed() < limit))
    }

    fn can_serve(&self, term: u64) -> bool {
        let seen = self.leadership.borrow().clone();
        seen.is_leader && seen.term == term && self.has_quorum() && !self.is_unusable()
    }

    /// Waits for the next change of leadership, or for a heartbeat interval while this member is the leader.
    async fn wait_for_change(&self, seen: &mut watch::Receiver<super::Leadership>) -> Result<()> {
        let limit = if self.is_leader() {
            self.options.heartbeat
        } else {
            Duration::MAX
        };
        match timeout(limit, seen.changed()).await {
            Ok(Err(_)) => Err(RaftError::ShuttingDown),
            _ => Ok(()),
        }
    }

    /// Waits until this member leads with a quorum and has applied its whole log, including the proposals that were
    /// abandoned in an earlier tenure. Fails if the group stops.
    pub fn next_tenure(self: &Arc<Self>) -> BoxFuture<'_, Result<Tenure>> {
        Box::pin(async move {
            let mut seen = self.watch_leadership();
            loop {
                let term = seen.borrow_and_update().term;
                // The first acknowledgements of a term arrive after its start, so ask for them.
                let confirmed = timeout(WAIT_LIMIT, self.read_log_id())
                    .await
                    .unwrap_or(Ok(None))?;
                if confirmed.is_none() || !self.can_serve(term) {
                    self.wait_for_change(&mut seen).await?;
                    continue;
                }
                // Every proposal of an earlier tenure is in the log after this, or will never be.
                drop(self.service.proposing.write().await);
                let mut tenure = self.begin_tenure(term);
                let last = self
                    .raft
                    .with_raft_state(|state| state.log_ids.last().copied())
                    .await
                    .map_err(fatal)?;
                tenure.inherited = last.map_or(0, |id| id.index());
                tokio::select! {
                    biased;
                    () = tenure.ended() => {}
                    () = self.adapter.wait_readable(tenure.inherited) => return Ok(tenure),
                }
            }
        })
    }

    fn begin_tenure(self: &Arc<Self>, term: u64) -> Tenure {
        let (end, ended) = watch::channel(false);
        let group = self.clone();
        supervisor::spawn("raft-tenure", async move {
            let mut seen = group.watch_leadership();
            while !end.is_closed()
                && group.can_serve(term)
                && group.wait_for_change(&mut seen).await.is_ok()
            {}
            end.send_replace(true);
        });
        Tenure {
            group: self.clone(),
            term,
            inherited: 0,
            ended,
            barriers: Barriers::default(),
        }
    }
}

impl Tenure {
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the last log index at the start of the tenure. No earlier tenure has committed a higher one.
    pub fn inherited_index(&self) -> u64 {
        self.inherited
    }

    /// Completes when the tenure has ended.
    pub async fn ended(&self) {
        // A dropped sender means the end too.
        let _ = self.ended.clone().wait_for(|ended| *ended).await;
    }

    /// Like [`Group::propose`], but waits for as long as the tenure lasts. The command is applied before this member's
    /// next tenure begins, or never.
    pub fn propose(&self, data: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(async move {
            let _proposing = self.group.service.proposing.read().await;
            tokio::select! {
                biased;
                () = self.ended() => Err(RaftError::LeaderChanged { leader: None }),
                reply = self.group.propose_without_timeout(data) => reply,
            }
        })
    }

    /// Like [`Group::read_barrier`], but fails unless this member still leads in this term.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<()>> {
        let barrier = async || {
            let index = self.read_index().await?;
            self.group.adapter.wait_readable(index).await;
            Ok(())
        };
        Box::pin(async move {
            timeout(WAIT_LIMIT, self.barriers.pass(barrier))
                .await
                .unwrap_or(Err(RaftError::Timeout(WAIT_LIMIT)))
        })
    }

    /// Confirms that this member leads in this term, and returns an index at or after every acknowledged command. Does
    /// not wait for entries to be applied.
    pub fn read_index(&self) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            while !*self.ended.borrow() {
                match self.group.read_log_id().await? {
                    Some(read) if read.committed_leader_id().term == self.term => {
                        return Ok(read.index());
                    }
                    Some(_) => break,
                    // The quorum answers late, or the tenure is about to end.
                    None => sleep(self.group.options.heartbeat / 10).await,
                }
            }
            Err(RaftError::NotLeader {
                leader: self
                    .group
                    .leader()
                    .filter(|peer| peer.id != self.group.me.0),
            })
        })
    }
}
