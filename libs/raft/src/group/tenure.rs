//! A leader's time in office, to which its soft state belongs.
//!
//! Raft lets a former leader read as a follower, but it must not use leases, locks or caches from before. A tenure
//! therefore ends with the term, and also when the replica becomes unusable.
//!
//! A leader without a quorum is only *suspended*. Suppose that A leads term 5 and is cut off. If B wins term 6, a
//! majority rejects term 5 for good. So if a quorum answers A again, no other member has led, and A's state is current.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use ozone_common::clock::{TICK, until_tick};
use ozone_common::supervisor;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Barriers, Group, WAIT_LIMIT, fatal};
use crate::{RaftError, Result};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    Suspended,
    Ended,
}

/// Enters `next`, unless the tenure has ended.
fn advance(phase: &watch::Sender<Phase>, next: Phase) {
    phase.send_if_modified(|now| *now != Phase::Ended && std::mem::replace(now, next) != next);
}

/// One period in which this member leads. A term may have several.
pub struct Tenure {
    group: Arc<Group>,
    term: u64,
    inherited: u64,
    phase: watch::Sender<Phase>,
    barriers: Barriers,
}

impl Group {
    /// Returns whether this member leads, and a quorum has answered it within the election timeout.
    pub fn has_quorum(&self) -> bool {
        self.has_quorum_within(self.timing.election_timeout())
    }

    /// Like [`has_quorum`](Self::has_quorum), for verdicts on other members, which slowness must not make likelier.
    pub(super) fn has_fresh_quorum(&self) -> bool {
        let options = &self.options;
        self.has_quorum_within(
            options
                .min_election_timeout()
                .min(options.nominal_election_timeout()),
        )
    }

    fn has_quorum_within(&self, limit: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader()
            && (metrics
                .membership_config
                .voter_ids()
                .all(|id| id == self.me)
                || metrics
                    .last_quorum_acked
                    .is_some_and(|at| at.elapsed() < limit))
    }

    fn phase_in(&self, term: u64) -> Phase {
        let seen = self.leadership.borrow().clone();
        if !seen.is_leader || seen.term != term || self.is_unusable() {
            Phase::Ended
        } else if self.has_quorum() {
            Phase::Serving
        } else {
            Phase::Suspended
        }
    }

    /// Waits for the next change of leadership, or for a heartbeat interval while this member is the leader.
    async fn wait_for_change(&self, seen: &mut watch::Receiver<super::Leadership>) -> Result<()> {
        let limit = if !self.is_leader() {
            Duration::MAX
        } else if self.is_idle() {
            until_tick(TICK)
        } else {
            self.options.heartbeat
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
                let confirmed = timeout(self.stretch(WAIT_LIMIT), self.read_log_id())
                    .await
                    .unwrap_or(Ok(None))?;
                if confirmed.is_none() || self.phase_in(term) != Phase::Serving {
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
        let phase = watch::Sender::new(Phase::Serving);
        let (group, published) = (self.clone(), phase.clone());
        supervisor::spawn("raft-tenure", async move {
            let mut seen = group.watch_leadership();
            advance(&published, group.phase_in(term));
            while *published.borrow() != Phase::Ended {
                let changed = group.wait_for_change(&mut seen).await;
                advance(
                    &published,
                    changed.map_or(Phase::Ended, |()| group.phase_in(term)),
                );
            }
        });
        Tenure {
            group: self.clone(),
            term,
            inherited: 0,
            phase,
            barriers: Barriers::default(),
        }
    }
}

impl Drop for Tenure {
    fn drop(&mut self) {
        self.end();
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
        // `self` holds the sender.
        let _ = self
            .phase
            .subscribe()
            .wait_for(|now| *now == Phase::Ended)
            .await;
    }

    /// Returns whether the tenure is suspended or has ended. Clients should then look for another leader.
    pub fn is_interrupted(&self) -> bool {
        *self.phase.borrow() != Phase::Serving
    }

    /// Completes when [`is_interrupted`](Self::is_interrupted) holds.
    pub async fn interrupted(&self) {
        let _ = self
            .phase
            .subscribe()
            .wait_for(|now| *now != Phase::Serving)
            .await;
    }

    /// Ends the tenure, which fails its waiting proposals and reads.
    pub fn end(&self) {
        advance(&self.phase, Phase::Ended);
    }

    /// Like [`Group::propose`], but waits for as long as the tenure lasts. The command is applied before this member's
    /// next tenure begins, or never.
    ///
    /// A suspension only delays it. The tenure's state may outlast that, so no later leader would repeat the command.
    pub fn propose(&self, data: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        let attempts = async move {
            let mut phase = self.phase.subscribe();
            loop {
                let reply = self.group.propose_without_timeout(data.clone()).await;
                let was_suspended = self.is_interrupted() || phase.has_changed().unwrap_or(false);
                if !(was_suspended && matches!(reply, Err(RaftError::NotLeader { .. }))) {
                    return reply;
                }
                // `self` holds the sender.
                let _ = phase.wait_for(|now| *now == Phase::Serving).await;
            }
        };
        Box::pin(async move {
            let _proposing = self.group.service.proposing.read().await;
            tokio::select! {
                biased;
                () = self.ended() => Err(RaftError::LeaderChanged { leader: None }),
                reply = attempts => reply,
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
            let limit = self.group.stretch(WAIT_LIMIT);
            timeout(limit, self.barriers.pass(barrier))
                .await
                .unwrap_or(Err(RaftError::Timeout(limit)))
        })
    }

    /// Confirms that this member leads in this term, and returns an index at or after every acknowledged command. Does
    /// not wait for entries to be applied.
    pub fn read_index(&self) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            while *self.phase.borrow() != Phase::Ended {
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
