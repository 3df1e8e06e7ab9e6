//! The state of a target in its OM. Each update fails if another process has made one since this one has read it.

use ozone_client::proto::{MirrorPhase, MirrorRound, MirrorState, ReceiveRequest};
use ozone_client::wire::om::{CreateSnapshotRequest, Status, UpdateMirrorRequest};
use ozone_client::wire::restore::{RestoreSnapshotRequest, RestoreState};
use ozone_common::report;

use crate::bucket::{Bucket, if_found};
use crate::error::{MirrorError, Result};
use crate::meter::Meter;

pub(crate) struct Fence<'a> {
    pub(crate) bucket: &'a Bucket,
    /// `None` for an ordinary or missing bucket.
    pub(crate) state: Option<MirrorState>,
    /// Whether an update has succeeded.
    is_claimed: bool,
    /// The id of a partial round that the source has lost.
    lost_round: Option<String>,
}

impl<'a> Fence<'a> {
    pub(super) fn new(bucket: &'a Bucket, state: Option<Box<MirrorState>>) -> Self {
        Self {
            bucket,
            state: state.map(|it| *it),
            is_claimed: false,
            lost_round: None,
        }
    }

    pub(crate) fn is_claimed(&self) -> bool {
        self.is_claimed
    }

    pub(crate) async fn read(bucket: &'a Bucket) -> Result<Self> {
        let info = if_found(
            bucket
                .client
                .objects()
                .bucket_properties(&bucket.volume, &bucket.name)
                .await,
        )?;
        Ok(Self::new(bucket, info.and_then(|it| it.mirror)))
    }

    /// Fails if the cluster of a missing bucket would refuse the mirror because of its user.
    pub(super) async fn probe(bucket: &'a Bucket) -> Result<()> {
        match Self::new(bucket, None).set(None).await {
            Err(MirrorError::Client(error)) if error.is_not_found() => Ok(()),
            outcome => outcome,
        }
    }

    /// Refuses a bucket that is no target.
    pub(crate) fn existing(&self) -> Result<MirrorState> {
        self.state.clone().ok_or_else(|| {
            MirrorError::Refused(format!(
                "{} is not the target of a mirror: name the second bucket of `ozone mirror run`",
                self.bucket
            ))
        })
    }

    pub(crate) fn phase(&self) -> Option<MirrorPhase> {
        self.state.as_ref().map(MirrorState::phase)
    }

    /// Whether a failback has fenced the bucket, and has yet to decide on its changes. A rollback updates the state first.
    pub(crate) fn is_undecided(&self) -> bool {
        self.state
            .as_ref()
            .is_some_and(|it| it.phase() == MirrorPhase::RollingBack && it.token == it.began)
    }

    /// Refuses a round while the bucket [is undecided](Self::is_undecided).
    pub(super) fn check_decided(&self) -> Result<()> {
        if !self.is_undecided() {
            return Ok(());
        }
        Err(MirrorError::Refused(format!(
            "{} may have changes that were never mirrored: repeat the interrupted `ozone mirror failback`",
            self.bucket
        )))
    }

    /// Refuses a bucket whose recorded snapshot has only a part of a round. Such a record has no time.
    pub(crate) fn check_whole(&self) -> Result<()> {
        match self.complete() {
            Some(round) if round.created_ms == 0 => Err(self.no_round()),
            _ => Ok(()),
        }
    }

    fn no_round(&self) -> MirrorError {
        MirrorError::Refused(format!(
            "{} has no snapshot of a complete round: run its mirror, or accept its partial content with `ozone mirror failover --force`",
            self.bucket
        ))
    }

    pub(crate) fn token(&self) -> u64 {
        self.state.as_ref().map_or(0, |it| it.token)
    }

    pub(crate) fn complete(&self) -> Option<&MirrorRound> {
        self.state.as_ref()?.complete.as_ref()
    }

    /// Returns the last complete round, and refuses a target without its snapshot.
    pub(crate) async fn intact_round(&self) -> Result<MirrorRound> {
        match self.existing()?.complete {
            Some(it) if self.bucket.has_snapshot(&it.snapshot, &it.own_id).await? => Ok(it),
            _ => Err(self.no_round()),
        }
    }

    pub(crate) async fn set(&mut self, state: Option<MirrorState>) -> Result<()> {
        self.update(state, None).await
    }

    /// Ends the pending round, if any.
    pub(crate) async fn enter(&mut self, phase: MirrorPhase) -> Result<()> {
        self.set(Some(MirrorState {
            phase: phase.into(),
            pending: None,
            ..self.existing()?
        }))
        .await
    }

    /// Records the round, and takes its snapshot in the same command.
    pub(super) async fn finish(&mut self, round: MirrorRound, hold: String) -> Result<()> {
        let snapshot = CreateSnapshotRequest {
            snapshot_name: Some(round.snapshot.clone()),
            hold: Some(hold),
            ..Default::default()
        };
        let phase = MirrorPhase::Complete.into();
        let state = MirrorState {
            phase,
            complete: Some(round),
            pending: None,
            ..self.existing()?
        };
        self.update(Some(state), Some(snapshot)).await
    }

    async fn update(
        &mut self,
        state: Option<MirrorState>,
        snapshot: Option<CreateSnapshotRequest>,
    ) -> Result<()> {
        let request = UpdateMirrorRequest {
            volume_name: self.bucket.volume.clone(),
            bucket_name: self.bucket.name.clone(),
            token: self.token(),
            state,
            snapshot,
        };
        self.state = match self.bucket.client.objects().update_mirror(request).await {
            Err(error) if !self.is_claimed && error.om_status() == Some(Status::Fenced) => {
                return Err(MirrorError::StaleClaim(Box::new(error.into())));
            }
            updated => updated?,
        };
        self.is_claimed = true;
        Ok(())
    }

    /// Discards the incomplete objects of a partial round, which mounts would see in the place of the old ones.
    pub(crate) async fn discard_drafts(&mut self) -> Result<()> {
        let (
            Bucket {
                client,
                volume,
                name,
                ..
            },
            state,
        ) = (self.bucket, self.existing()?);
        let root = client.objects().bucket_dir(volume, name).await?;
        if state.phase() == MirrorPhase::Receiving
            && state.carried.is_some()
            && root.is_object_store()
        {
            // First, because a running mirror would add more.
            self.set(Some(state)).await?;
            let request = ReceiveRequest {
                root: Some(root),
                token: self.token(),
                sweeps: true,
                ..Default::default()
            };
            while !client.objects().receive(request.clone()).await?.is_swept {}
        }
        Ok(())
    }

    /// Makes the rollback of the pending round keep a snapshot, unless it has begun without one.
    pub(super) fn keep_pending(&mut self) {
        let state = self
            .state
            .as_ref()
            .filter(|it| it.phase() == MirrorPhase::Receiving);
        self.lost_round = state.and_then(|it| Some(it.pending.as_ref()?.source_id.clone()));
    }

    /// Returns to the last complete round. A snapshot keeps the current state, but a partial round only
    /// [on request](Self::keep_pending).
    pub(crate) async fn roll_back(&mut self) -> Result<()> {
        if self.complete().is_some() {
            self.discard_drafts().await?;
        }
        let (
            Bucket {
                client,
                volume,
                name,
                ..
            },
            state,
        ) = (self.bucket, self.existing()?);
        // The record decides on the snapshot, so that a repeated rollback agrees with this one.
        let pending = state
            .pending
            .clone()
            .filter(|it| self.lost_round.as_ref() != Some(&it.source_id));
        let no_undo = pending.is_some();
        if state.complete.is_some() {
            // First, because a running mirror would replace the snapshot.
            self.set(Some(MirrorState {
                phase: MirrorPhase::RollingBack.into(),
                pending,
                ..state.clone()
            }))
            .await?;
        }
        let round = self.intact_round().await;
        if state.complete.is_some() && matches!(round, Err(MirrorError::Refused(_))) {
            // The mirror can still complete its round.
            self.set(Some(state.clone())).await?;
        }
        let request = RestoreSnapshotRequest {
            volume: volume.clone(),
            bucket: name.clone(),
            snapshot: round?.snapshot,
            no_undo,
            ..Default::default()
        };
        let (job, meter, mut shown) = (
            client.objects().start_restore(request).await?,
            Meter::new(None),
            0,
        );
        if !job.undo_snapshot.is_empty() {
            report!(
                "ozone: the snapshot {} keeps the state of {} before its rollback",
                job.undo_snapshot,
                self.bucket
            );
        }
        let ended = client.objects().await_restore(job, |job| {
            let done = job
                .counts
                .map_or(0, |it| it.restored + it.removed + it.moved);
            meter.count_entries(done.saturating_sub(std::mem::replace(&mut shown, done)));
        });
        let job = ended.await?;
        if job.state() != RestoreState::Done || !job.error.is_empty() {
            return Err(MirrorError::Rollback {
                bucket: self.bucket.to_string(),
                reason: job.error,
            });
        }
        self.enter(MirrorPhase::Complete).await
    }
}
