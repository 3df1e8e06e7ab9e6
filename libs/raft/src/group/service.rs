//! Keeps a service's membership in line with the running servers.
//!
//! The configuration names addresses, but a Raft id belongs to a disk: a server that lost its disk no longer knows its
//! votes, and returns under a new id. Each member therefore announces its id to all configured addresses. The leader
//! admits newcomers, and records changed addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{OptionFuture, join, join_all};
use ozone_common::clock::tick;
use ozone_common::supervisor;
use tokio::sync::{Mutex, Notify, RwLock, watch};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use uuid::Uuid;

use super::Group;
use super::leader_changes::LeaderChanges;
use crate::types::{MemberId, Vote};
use crate::wire::{self, AnnounceReply, AnnounceRequest};
use crate::{MemberInfo, Peer, ServiceConfig, Timings};

/// Interval between the announcements of a member that is not yet a voter, and of one that is.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Deadline of an announcement on fast hardware.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a follower counts a silent leader as present. Longer than an election takes.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between log lines of a member without a leader.
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// A group's state as a member of a service.
#[derive(Default)]
pub(super) struct ServiceState {
    config: OnceLock<ServiceConfig>,
    /// Whether the leader has reported that this server is no longer a member.
    pub(super) removed: watch::Sender<bool>,
    pub(super) scrub_due: Notify,
    /// Since when this member has entries to apply, and applies none.
    pub(super) stalled_since: parking_lot::Mutex<Option<Instant>>,
    pub(super) leader_changes: parking_lot::Mutex<LeaderChanges>,
    pub(super) changing_members: Mutex<()>,
    /// Shared by the proposals of a tenure.
    pub(super) proposing: RwLock<()>,
    pub(super) comparing: Mutex<()>,
    pub(super) fetching: Mutex<()>,
}

impl ServiceState {
    pub(super) fn is_maintained(&self) -> bool {
        self.config.get().is_some()
    }

    pub(super) fn config(&self) -> Option<&ServiceConfig> {
        self.config.get()
    }
}

impl Group {
    /// Runs this group as a service until it is closed: founds or joins it, admits other servers, verifies the
    /// replicas, and replaces this one if it is damaged.
    pub fn maintain(self: &Arc<Self>, config: ServiceConfig) {
        let first = self.service.config.set(config.clone());
        debug_assert!(first.is_ok(), "a group is maintained once");
        self.connections.relocate(Peer {
            id: self.me.0,
            address: config.own.address.clone(),
        });
        let group = self.clone();
        let task = supervisor::spawn("raft-maintenance", async move {
            let comparing = group.compare_periodically(config.checksum_interval);
            let scrubbing = config.scrub.map(|pace| group.scrub_periodically(pace));
            let version_dir = config.layout.version_dir.as_deref();
            tokio::join!(
                OptionFuture::from(version_dir.map(|dir| group.record_finalization(dir))),
                group.step_down_when_impaired(),
                group.watch_disk_space(),
                group.watch_space_of_followers(),
                group.watch_progress(),
                group.watch_leader_changes(),
                group.announce_periodically(&config),
                comparing,
                group.restore_when_damaged(),
                OptionFuture::from(scrubbing),
                OptionFuture::from(group.history.as_ref().map(|own| own.record_commits())),
            );
        });
        self.tasks.lock().push(task.abort_handle());
    }

    /// Returns whether this member leads with a quorum, or has recently heard from a leader.
    pub fn is_in_quorum(&self) -> bool {
        if self.is_leader() {
            return self.has_quorum();
        }
        self.leader().is_some() && self.has_recent_contact()
    }

    /// Returns whether this member has recently had a request from a leader.
    pub(super) fn has_recent_contact(&self) -> bool {
        self.timing
            .silence()
            .is_some_and(|silence| silence < self.stretch(CONTACT_TIMEOUT))
    }

    pub(crate) fn record_contact(&self, leader: &Vote, idle_pause: Duration) {
        self.timing
            .record_contact(leader.leader_id.term, idle_pause);
    }

    async fn compare_periodically(&self, interval: Duration) {
        loop {
            sleep(interval).await;
            if self.is_leader()
                && self.members().len() > 1
                && let Err(cause) = self.compare_replicas().await
            {
                tracing::warn!(%cause, "cannot compare the replicas");
            }
        }
    }

    async fn announce_periodically(&self, config: &ServiceConfig) {
        let mut next_notice = Instant::now() + NOTICE_INTERVAL;
        loop {
            let stored = self.membership();
            let is_empty = stored.log_id().is_none();
            let is_voter = stored.voter_ids().any(|id| id == self.me);
            // A member with a log that does not name it was removed, or is replaying older entries.
            let joining = is_empty || (!is_voter && stored.get_node(&self.me).is_some());
            let mut addresses: BTreeSet<_> = config.others.iter().cloned().collect();
            addresses.extend(
                self.leader()
                    .filter(|peer| peer.id != self.me.0)
                    .map(|peer| peer.address),
            );
            let replies = addresses
                .iter()
                .map(|address| self.announce(address, &config.own, joining));
            let (replies, ()) = join(join_all(replies), self.maintain_as_leader(&config.own)).await;
            if let Some(history) = &self.history {
                history.mark_all_asked();
            }
            // Another group of the same id, founded by mistake, has no say.
            let is_from_member = |reply: &&AnnounceReply| {
                wire::read_node(reply.receiver.clone())
                    .is_ok_and(|(id, _)| stored.get_node(&id).is_some())
            };
            if replies
                .iter()
                .flatten()
                .filter(is_from_member)
                .any(|reply| reply.removed)
            {
                self.service.removed.send_replace(true);
            }
            if is_empty && config.may_found {
                self.found(config, &replies).await;
            }
            if self.is_in_quorum() {
                next_notice = Instant::now() + NOTICE_INTERVAL;
            } else if Instant::now() >= next_notice {
                next_notice = Instant::now() + NOTICE_INTERVAL;
                let key = self.options.election_timeout_key;
                explain_wait(
                    is_empty,
                    key,
                    &self.timings(),
                    addresses.iter().zip(&replies),
                );
            }
            let is_settled =
                is_voter && stored.get_node(&self.me) == Some(&self.at_common_layout(&config.own));
            match is_settled {
                true => tick(INTERVALS.1).await,
                false => sleep(INTERVALS.0).await,
            }
        }
    }

    pub(super) async fn announce(
        &self,
        address: &str,
        own: &MemberInfo,
        joining: bool,
    ) -> Option<AnnounceReply> {
        let request = AnnounceRequest {
            group: wire::write_id(self.id),
            sender: Some(wire::write_node(self.me, &self.at_common_layout(own))),
            software_layout: own.layout_version,
            joining,
        };
        let peer = Peer {
            id: Uuid::nil(),
            address: address.to_owned(),
        };
        let mut client = self.connections.client_at(peer).ok()?;
        let sent = Instant::now();
        let reply = timeout(self.stretch(ANNOUNCE_TIMEOUT), client.announce(request))
            .await
            .ok()?
            .ok()?
            .into_inner();
        let (id, info) = wire::read_node(reply.receiver.clone()).ok()?;
        self.timing.record_round_trip(id.0, sent.elapsed());
        self.connections.relocate(Peer {
            id: id.0,
            address: info.address,
        });
        let compared = match &self.history {
            // A peer that was recovered since the last agreement lacks this member too, which must then be fenced.
            Some(history) if reply.removed => history.compare(id, &mut client).await,
            Some(history) => history.agree(id, &mut client).await,
            None => Ok(()),
        };
        if let Err(status) = compared {
            if status.code() == tonic::Code::Aborted {
                tracing::warn!(
                    address,
                    cause = status.message(),
                    "ignoring a server with another history"
                );
            }
            return None;
        }
        Some(reply)
    }

    /// Answers `Compare`.
    pub(crate) async fn on_comparison(
        &self,
        request: wire::CompareRequest,
    ) -> Result<wire::CompareReply, Status> {
        let Some(history) = &self.history else {
            return Ok(wire::CompareReply::default());
        };
        let sender = MemberId(wire::read_id(&request.sender)?);
        let summary = request.summary.as_ref().ok_or(wire::WireError("summary"))?;
        let is_member = self.membership().get_node(&sender).is_some();
        // Two servers that were recovered in the same second lead one incarnation, and do not list each other.
        let wins_tie = history.incarnation() > 0
            && self.is_sole_voter()
            && request.is_sole_voter
            && self.me < sender;
        let prevails = self.has_fresh_quorum() && (is_member || wins_tie);
        Ok(history.answer(summary, prevails).await?)
    }

    async fn maintain_as_leader(&self, own: &MemberInfo) {
        let Some(_changing) = self
            .service
            .changing_members
            .try_lock()
            .ok()
            .filter(|_| self.is_leader())
        else {
            return;
        };
        let steps = async {
            self.leave_joint_consensus().await?;
            self.admit(self.me, own.clone()).await
        };
        if let Err(cause) = steps.await {
            tracing::debug!(%cause, "cannot update the membership");
        }
    }

    /// Founds the group if all configured members are empty and this one has the lowest address. A majority would not
    /// do: the silent member may hold the only copy of an existing service.
    async fn found(&self, config: &ServiceConfig, replies: &[Option<AnnounceReply>]) {
        let empty_member = |reply: &Option<AnnounceReply>| {
            let reply = reply.as_ref().filter(|reply| !reply.initialized)?;
            wire::read_node(reply.receiver.clone()).ok()
        };
        let Some(mut members) = replies
            .iter()
            .map(empty_member)
            .collect::<Option<BTreeMap<_, _>>>()
        else {
            return;
        };
        if members
            .values()
            .any(|other| other.address <= config.own.address)
        {
            return;
        }
        members.insert(self.me, self.at_common_layout(&config.own));
        if let Err(cause) = self.raft.initialize(members).await {
            tracing::debug!(%cause, "the Raft group is already initialized");
        }
    }

    /// Answers `Announce`.
    pub(crate) fn on_announcement(
        self: &Arc<Self>,
        id: MemberId,
        info: MemberInfo,
        joining: bool,
    ) -> Result<AnnounceReply, Status> {
        let own = self
            .service
            .config()
            .map(|config| &config.own)
            .ok_or_else(|| Status::unavailable("the service is starting"))?;
        let stored = self.membership();
        let known = stored.get_node(&id);
        self.connections.relocate(Peer {
            id: id.0,
            address: info.address.clone(),
        });
        let needs_change =
            joining || known.is_some_and(|known| *known != self.at_common_layout(&info));
        if needs_change && self.is_leader() {
            // In a task of its own, so that the end of the call cannot interrupt a change between its two entries.
            let group = self.clone();
            tokio::spawn(async move {
                if let Ok(_changing) = group.service.changing_members.try_lock()
                    && let Err(cause) = group.admit(id, info).await
                {
                    tracing::warn!(%cause, "cannot admit a server");
                }
            });
        }
        Ok(AnnounceReply {
            receiver: Some(wire::write_node(self.me, &self.at_common_layout(own))),
            software_layout: own.layout_version,
            initialized: stored.log_id().is_some(),
            removed: !joining && known.is_none() && self.has_fresh_quorum(),
        })
    }
}

/// Logs why this member has no leader.
fn explain_wait<'a>(
    is_empty: bool,
    timeout_key: &str,
    timings: &Timings,
    replies: impl Iterator<Item = (&'a String, &'a Option<AnnounceReply>)>,
) {
    let (silent, running): (Vec<_>, Vec<_>) = replies.partition(|(_, reply)| reply.is_none());
    let silent: Vec<_> = silent.into_iter().map(|(address, _)| address).collect();
    let answers = running.iter().flat_map(|(_, reply)| *reply);
    let with_state = answers.filter(|reply| reply.initialized).count();
    let has_majority = 2 * (1 + with_state) > 1 + running.len() + silent.len();
    let reason = match (is_empty, with_state > 0) {
        (false, _) if has_majority => {
            "no leader yet, although a majority answers: check the disks and links, and that the configured election timeout exceeds the round trip"
        }
        // Silence does not tell a slow member from a lost one.
        (false, _) => {
            "no leader: start a majority of the members, or check the links to them. Only if their data is lost, see docs/operations/recovery.md"
        }
        (true, true) => {
            "cannot join yet: a majority of the existing members must run, and none with this node id"
        }
        (true, false) => {
            "cannot join yet: no running member has a state. A new service starts when all of its members run without --bootstrap"
        }
    };
    tracing::warn!(?silent, ?timings, timeout_key, "{reason}");
}
