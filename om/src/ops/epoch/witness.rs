//! SCM as the witness of the OM's position. SCM stores a position before it receives the blocks that were freed by then,
//! so every copy of the database that refers to a deleted block is older than SCM's record.

use std::time::Duration;

use ozone_proto::epoch::{
    BeginEpochRequest, OmRecord, Position, WitnessOmRequest, WitnessOmResponse,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use tokio::time::{Instant, timeout_at};

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::leader::witness::Witnessed;
use crate::ops::operation::Proposer;
use crate::state::apply::first_unused_id;
use crate::state::epochs;
use crate::state::message::internal_request;

/// How long a start or a client waits for SCM.
const SCM_PATIENCE: Duration = Duration::from_secs(2);

/// Compares the leader's history with SCM's record.
pub(crate) struct Witness<'a> {
    leader: &'a Leader,
    proposer: &'a dyn Proposer,
    /// The end of all waits for SCM.
    deadline: Option<Instant>,
}

impl<'a> Witness<'a> {
    pub(crate) fn new(leader: &'a Leader, proposer: &'a dyn Proposer) -> Self {
        Self {
            leader,
            proposer,
            deadline: None,
        }
    }

    /// Limits the waits for SCM. A timeout around a whole call could abandon a proposal, and so begin two epochs.
    pub(crate) fn with_deadline(&self) -> Self {
        Self {
            deadline: Some(Instant::now() + SCM_PATIENCE),
            ..*self
        }
    }

    async fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let Some(deadline) = self.deadline else {
            return Ok(work.await);
        };
        let late = |_| OmError::refused(Status::OmNotInitialized, "SCM does not answer");
        timeout_at(deadline, work).await.map_err(late)
    }

    async fn ask(&self, request: WitnessOmRequest) -> Result<WitnessOmResponse> {
        self.wait(Box::pin(self.leader.blocks.witness(request)))
            .await?
    }

    /// Whether the datanodes hold data.
    pub(crate) async fn holds_data(&self) -> Result<bool> {
        let info = self.wait(Box::pin(self.leader.blocks.scm_info())).await?;
        Ok(info?.holds_data())
    }

    /// Begins an epoch if the database has gone back in time, and makes SCM store the present position. Blocks may be
    /// handed to SCM only after a success. Fails with [`OmError::Start`] if other OMs have replaced this one.
    pub(crate) async fn confirm(&self) -> Result<()> {
        let mut known = self.wait(self.leader.witnessed.lock()).await?;
        if known.awaits_epoch {
            return Err(OmError::refused(
                Status::NotSupportedOperation,
                "this OM was restored, and deletes no block until it has begun a new epoch: see its log",
            ));
        }
        let found = self.ask(WitnessOmRequest::default()).await?;
        if let Some(reason) = self.find_loss(&found, *known).await? {
            self.begin_epoch(found.record.clone(), reason, &mut known)
                .await?;
        }
        let own = self.own_record().await?;
        let position = own.position;
        let is_stored = match &found.record {
            Some(record) => *record == own,
            None => position == Some(Position::default()),
        };
        if found.outdated || !is_stored {
            let update = WitnessOmRequest {
                record: Some(own),
                expected: found.record.and_then(|record| record.position),
                scm_epoch: found.scm_epoch,
            };
            self.ask(update).await?;
        }
        known.position = position;
        known.first_scm.get_or_insert(found.started_ns);
        Ok(())
    }

    /// Begins the epoch that a restore has requested, even if SCM is down. After a failure, no block is deleted.
    pub(crate) async fn begin_requested(&self, reason: &str) -> Result<()> {
        let mut known = self.leader.witnessed.lock().await;
        known.awaits_epoch = true;
        let found = self.with_deadline().ask(WitnessOmRequest::default()).await;
        let lost = found.ok().and_then(|found| found.record);
        self.begin_epoch(lost, reason, &mut known).await
    }

    /// Returns the reason for a new epoch, if there is one.
    async fn find_loss(
        &self,
        found: &WitnessOmResponse,
        known: Witnessed,
    ) -> Result<Option<&'static str>> {
        let record = found.record.clone().unwrap_or_default();
        let (seen, own) = (
            record.position.unwrap_or_default(),
            self.leader.state.position(),
        );
        if seen.epoch >= own.epoch && !self.leader.descends_from(seen).await? {
            // Two OMs cannot serve at one address, so a sole OM there has no rival.
            let has_no_rival =
                self.leader.group.is_sole_voter() && record.address == self.leader.address;
            if seen.epoch > own.epoch && !has_no_rival {
                return Err(OmError::Start(format!(
                    "this OM has epoch {}, but the OM at {} has since begun epoch {}: empty this OM's directories and run \
                     `ozone om --bootstrap`; if that OM is lost, run `ozone om --recover` here",
                    own.epoch, record.address, seen.epoch
                )));
            }
            return Ok(Some(
                "SCM has seen a newer state, so this database is an old copy",
            ));
        }
        // A leader that an earlier SCM process has confirmed was running when SCM went back.
        let has_outlived_scm = known
            .first_scm
            .is_some_and(|first| first != found.started_ns);
        let is_unproven = found.outdated && !has_outlived_scm && !known.began_epoch;
        Ok(is_unproven
            .then_some("SCM has gone back in time, and cannot tell whether this database has too"))
    }

    async fn begin_epoch(
        &self,
        lost: Option<OmRecord>,
        reason: &str,
        known: &mut Witnessed,
    ) -> Result<()> {
        let request = internal_request(Body::BeginEpoch(BeginEpochRequest { lost }));
        // First, so that no session of the new epoch is among them.
        self.leader.open_files.mark_all_stale();
        self.proposer.propose_without_revocation(request).await?;
        (known.awaits_epoch, known.began_epoch) = (false, true);
        tracing::warn!(
            epoch = self.leader.state.position().epoch,
            reason,
            "a new epoch begins, and deletion is suspended: `ozone admin fsck` lists the losses"
        );
        Ok(())
    }

    async fn own_record(&self) -> Result<OmRecord> {
        let read = self
            .leader
            .read_cached(|rows| Ok((epochs::position(rows)?, first_unused_id(rows)?)));
        let (position, next_id) = read.await?;
        Ok(OmRecord {
            position: Some(position),
            next_id,
            address: self.leader.address.clone(),
        })
    }
}
