//! The rounds of a mirror, for any kind of target: take and hold a snapshot, send it, and release the previous one.

use ozone_client::proto::MirrorRound;
use ozone_client::wire::om::Status;
use ozone_common::report;
use ozone_macros::boxed_async;
use sha2::{Digest, Sha256};

use crate::bucket::{Bucket, hold_of, number_of};
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::resync::RoundOptions;
use crate::source::Round;
use crate::verify::Findings;

/// The receiving end of a mirror. It alone records which round is complete.
#[boxed_async]
pub(crate) trait Target: Send {
    /// Returns the [id of the mirror](id_of).
    fn id(&self) -> String;

    /// Returns the last complete round.
    fn complete(&self) -> Option<&MirrorRound>;

    /// Returns the round of which the target has a part, if it can continue only with that one.
    fn pending(&self) -> Option<&MirrorRound>;

    /// The source has lost the pending round, and perhaps its files. A bucket then keeps its part in a snapshot. A store,
    /// which can restore only complete rounds, reports the loss.
    fn keep_pending(&mut self);

    /// Makes the next round send the damaged files again.
    fn repair(&mut self, findings: &Findings);

    /// Reads the protections of the source after the snapshot of `next`, and decides whether that carries versions and locks.
    async fn prepare(&mut self, source: &Bucket, next: &mut MirrorRound) -> Result<()>;

    /// Lifts the restrictions that the source has lifted. It follows a whole round of a new snapshot.
    async fn relax(&mut self) -> Result<()>;

    /// Stores the changes of the round, and then its record.
    async fn send(&mut self, round: &Round<'_>) -> Result<MirrorRound>;

    /// Whether the pending round, if any, has no common snapshot as its base.
    fn is_resyncing(&self) -> bool;

    /// Like [`send`](Self::send) for a round without a base, but keeps the equal data of the target. Refuses to discard
    /// newer data, unless `options` allow that or the round has begun.
    async fn resync(&mut self, round: &Round<'_>, options: RoundOptions) -> Result<MirrorRound>;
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
    options: RoundOptions,
) -> Result<MirrorRound> {
    let (id, mut base) = (
        target.id(),
        in_source(source, target.complete().cloned()).await?,
    );
    let mut unfinished = in_source(source, target.pending().cloned()).await?;
    if target.pending().is_some() && unfinished.is_none() {
        target.keep_pending();
    }
    let mut resyncs = match target.complete() {
        Some(_) => base.is_none(),
        None => target.pending().is_some() && unfinished.is_none(),
    };
    if resyncs {
        unfinished.take_if(|_| !target.is_resyncing());
    } else if unfinished.is_none() {
        let mut held = source.held_rounds(&id).await?;
        held.retain(|it| number_of(it) > base.as_ref().map_or(0, number_of));
        unfinished = held.into_iter().max_by_key(number_of);
    }
    loop {
        let (meter, is_current) = (Meter::new(options.bandwidth), unfinished.is_none());
        let mut next = match unfinished.take() {
            Some(round) => round,
            None if resyncs => {
                source
                    .take_last_snapshot(&id, target.complete().cloned())
                    .await?
            }
            None => source.take_snapshot(&id, base.as_ref()).await?,
        };
        target.prepare(source, &mut next).await?;
        let round = Round::new(source, base.clone(), next.clone(), meter.clone());
        let sent = match resyncs {
            true => resync(target, &round, options).await,
            false => target.send(&round).await,
        };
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
        if let Err(error) = &sent
            && error.blames_snapshot()
            && !is_current
        {
            // Otherwise an entry that cannot be skipped would stop the mirror even after its deletion.
            report!("ozone: a new round replaces {}: {error}", next.snapshot);
            source.discard(&next, &hold_of(&id)).await?;
            resyncs |= base.is_none() && target.pending().is_some();
            continue;
        }
        let complete = sent?;
        source.prune(&id, &complete).await?;
        if is_current && complete.skipped == 0 {
            target.relax().await?;
        }
        meter.report(&complete, options.render)?;
        if is_current {
            return Ok(complete);
        }
        (base, resyncs) = (Some(complete), false);
    }
}

/// Returns the round if the source has its snapshot.
async fn in_source(source: &Bucket, round: Option<MirrorRound>) -> Result<Option<MirrorRound>> {
    Ok(match round {
        Some(it) if source.has_snapshot(&it.snapshot, &it.source_id).await? => Some(it),
        _ => None,
    })
}

/// Discards the snapshot of a round that has not begun, because no later attempt continues with it.
async fn resync(
    target: &mut dyn Target,
    round: &Round<'_>,
    options: RoundOptions,
) -> Result<MirrorRound> {
    let (source, next) = (round.source, round.record());
    report!("ozone: {source} and its target have no common snapshot: comparing them");
    let sent = target.resync(round, options).await;
    let mut known = target.pending().into_iter().chain(target.complete());
    if !known.any(|it| it.source_id == next.source_id) {
        source.discard(&next, &hold_of(&target.id())).await?;
    }
    sent
}

/// Whether the target has refused to begin, so that it needs no snapshot.
fn precedes_round(error: &MirrorError) -> bool {
    matches!(
        error.om_status(),
        Some(Status::BucketNotEmpty | Status::InvalidBucketState | Status::PermissionDenied)
    )
}
