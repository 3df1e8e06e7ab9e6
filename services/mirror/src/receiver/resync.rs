//! Prepares a target for a round whose base is its own snapshot, which the source lacks (docs/design/snapshots.md).

use futures::{StreamExt, stream};
use ozone_client::objects::NewSnapshot;
use ozone_client::proto::{MirrorPhase, MirrorRound};
use ozone_client::wire::om::Status;
use ozone_common::report;

use super::{Receiver, versions};
use crate::bucket::{hold_of, snapshot_name};
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::resync::{self, RoundOptions};
use crate::source::Round;
use crate::target::Target;

const REMEDY: &str = "Bring them to the source with `ozone mirror failover` and `failback`; \
    --discard-changes leaves them in a snapshot";

impl Receiver<'_> {
    /// Returns the round that turns this bucket into the snapshot of `whole`. A refusal changes no entry that has a path.
    pub(super) async fn compare<'r>(
        &mut self,
        whole: &Round<'r>,
        options: RoundOptions,
    ) -> Result<Round<'r>> {
        self.fence.check_decided()?;
        let (bucket, next) = (self.fence.bucket, whole.record());
        let resumes = self
            .pending()
            .is_some_and(|it| it.source_id == next.source_id);
        let mut base = match self.fence.intact_round().await {
            Err(error @ MirrorError::Refused(_)) => {
                self.record_live_tree().await?;
                if resumes {
                    // The stage of this round is in that snapshot, so another round must remove it.
                    return Err(MirrorError::StaleClaim(Box::new(error)));
                }
                self.fence.intact_round().await?
            }
            found => found?,
        };
        base.has_versions = next.has_versions;
        let own = Round::new(bucket, None, base.clone(), Meter::new(options.bandwidth));
        if !resumes && !options.discards_changes {
            resync::find_newer(whole, &own, u64::MAX)
                .await?
                .check(bucket, REMEDY)?;
        }
        // A failback lifts no restriction, and weakens no lock.
        if !resumes && self.failback.is_none() {
            let carried = self.fence.existing()?.carried.unwrap_or_default();
            // A part of a round has no time, and precedes the grants.
            let had_grants = base.created_ms > 0;
            self.carrier
                .check_as_strict(bucket, &carried, had_grants)
                .await?;
            if next.has_locks {
                // With a default retention of the target's own, the OM shortens none.
                let after_ms = match carried.has_own_retention {
                    true => u64::MAX,
                    false => next.created_ms,
                };
                resync::check_locks(whole, &own, after_ms).await?;
            }
        }
        let changes = resync::changes(whole, &own).await?;
        if !resumes {
            self.leave(&base).await?;
        }
        // The target keeps its history, in which the source may have lost versions.
        base.has_versions = false;
        self.damaged
            .extend(changes.iter().filter_map(versions::damaged_id));
        Ok(whole.with_changes(bucket, base, changes, self.damaged.clone()))
    }

    /// Gives a bucket without the snapshot of a complete round one to compare, and to roll back to.
    async fn record_live_tree(&mut self) -> Result<()> {
        let state = self.fence.existing()?;
        let whole = state
            .complete
            .clone()
            .filter(|_| state.phase() == MirrorPhase::Complete);
        if state.complete.is_none() {
            // The stage of a first round has only drafts and further links.
            self.fence.set(Some(state)).await?;
            self.writer(&Meter::new(None))
                .write(stream::empty().boxed())
                .await?;
        }
        self.fence.discard_drafts().await?;
        let round = MirrorRound {
            snapshot: snapshot_name(&self.id, 0),
            source_id: String::new(),
            ..whole.unwrap_or_default()
        };
        self.fence.finish(round, hold_of(&self.id)).await
    }

    /// Returns to `base`, records that the source lacks it, and keeps its state in a snapshot that no round prunes.
    async fn leave(&mut self, base: &MirrorRound) -> Result<()> {
        if self.fence.phase() != Some(MirrorPhase::Complete) {
            self.fence.roll_back().await?;
        }
        let (bucket, mut state) = (self.fence.bucket, self.fence.existing()?);
        if let Some(round) = &mut state.complete {
            round.source_id.clear();
        }
        self.fence.set(Some(state)).await?;
        let name = format!("kept-{}", base.snapshot);
        let new = NewSnapshot {
            name: &name,
            no_flush: false,
        };
        match bucket
            .client
            .objects()
            .create_snapshot(bucket.name(), new)
            .await
        {
            Err(error) if error.om_status() != Some(Status::FileAlreadyExists) => {
                return Err(error.into());
            }
            _ => {}
        }
        report!(
            "ozone: the snapshot {name} keeps the state of {bucket} before its resynchronisation"
        );
        Ok(())
    }
}
