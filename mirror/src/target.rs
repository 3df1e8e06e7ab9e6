//! The rounds of a mirror, for any kind of target: take and hold a snapshot, send it, and release the previous one.

use std::num::NonZeroU64;

use async_trait::async_trait;
use ozone_client::proto::MirrorRound;
use ozone_client::wire::om::Status;
use sha2::{Digest, Sha256};

use crate::bucket::{Bucket, hold_of, number_of};
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::source::Round;

/// The receiving end of a mirror. It alone records which round is complete.
#[async_trait]
pub(crate) trait Target: Send {
    /// Returns the [id of the mirror](id_of).
    fn id(&self) -> String;

    /// Returns the last complete round.
    fn complete(&self) -> Option<&MirrorRound>;

    /// Returns the round of which the target has a part, if it can continue only with that one.
    fn pending(&self) -> Option<&MirrorRound>;

    /// Stores the changes of the round, and then its record.
    async fn send(&mut self, round: &Round<'_>) -> Result<MirrorRound>;
}

/// Returns the id of the mirror between two ends, which is the same in both directions.
pub(crate) fn id_of(mut ends: [&str; 2]) -> String {
    ends.sort_unstable();
    hex::encode(&Sha256::digest(ends.join("\n"))[..6])
}

/// Finishes an interrupted round, if any, and sends the current state of the source. Prints the figures of each round.
pub(crate) async fn catch_up(
    source: &Bucket,
    target: &mut dyn Target,
    bandwidth: Option<NonZeroU64>,
) -> Result<MirrorRound> {
    let (id, mut base) = (target.id(), target.complete().cloned());
    if let Some(base) = &base
        && !source.has_snapshot(&base.snapshot, &base.source_id).await?
    {
        return Err(MirrorError::Refused(format!(
            "the target has diverged: {source} no longer has their common snapshot {}; name a new target",
            base.snapshot
        )));
    }
    let mut held = source.held_rounds(&id).await?;
    held.retain(|it| number_of(it) > base.as_ref().map_or(0, number_of));
    let mut unfinished = match target.pending().cloned() {
        Some(it) if source.has_snapshot(&it.snapshot, &it.source_id).await? => Some(it),
        _ => held.into_iter().max_by_key(number_of),
    };
    loop {
        let (meter, is_current) = (Meter::new(bandwidth), unfinished.is_none());
        let next = match unfinished.take() {
            Some(round) => round,
            None => source.take_snapshot(&id, base.as_ref()).await?,
        };
        let round = Round::new(source, base, next.clone(), meter.clone());
        let sent = target.send(&round).await;
        let is_recorded = target.pending().is_some()
            || target
                .complete()
                .is_some_and(|it| it.source_id == next.source_id);
        if is_current && !is_recorded && sent.as_ref().is_err_and(precedes_round) {
            source.discard(&next, &hold_of(&id)).await?;
        }
        if matches!(&sent, Err(MirrorError::Client(error)) if error.is_not_found())
            && !source.has_snapshot(&next.snapshot, &next.source_id).await?
        {
            return Err(MirrorError::Overtaken(next.snapshot));
        }
        let complete = sent?;
        source.prune(&id, &complete).await?;
        meter.report(&complete)?;
        if is_current {
            return Ok(complete);
        }
        base = Some(complete);
    }
}

/// Whether the target has refused to begin, so that it needs no snapshot.
fn precedes_round(error: &MirrorError) -> bool {
    matches!(
        error.om_status(),
        Some(Status::BucketNotEmpty | Status::InvalidBucketState | Status::PermissionDenied)
    )
}
