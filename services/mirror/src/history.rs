//! The earlier rounds that a target keeps. Without them, the round after a wrong `rm` would replace the only copy.
//!
//! A store lists them in its manifest. A bucket keeps their snapshots, under a hold of their own.

use std::time::Duration;

use ozone_client::proto::MirrorRound;
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::om::BucketInfo;
use ozone_common::clock::implausible_ms;

use crate::bucket::{Bucket, if_found};
use crate::error::Result;

const DEFAULT_KEEP_FOR: Duration = Duration::from_hours(7 * 24);
pub(crate) const MAX_EARLIER_ROUNDS: usize = 100;
/// It does not name the mirror, so that the rounds still expire after a failback has given the target a new source.
const HOLD: &str = "mirror-history";

/// Returns how long the earlier rounds of this bucket stay by default. A GDPR bucket must erase what is deleted.
pub(crate) fn default_keep_ms(bucket: &BucketInfo) -> u64 {
    match bucket.metadata.contains(&gdpr_flag()) {
        true => 0,
        false => DEFAULT_KEEP_FOR.as_millis() as u64,
    }
}

/// Removes the rounds that need not stay, and returns them. `rounds` ascend by their `time`, and the last one stays.
///
/// A round ages from the time of its successor, so that the first round after a long pause does not end it. A jump of the
/// clock looks like such a pause, so the longest implausible gap counts towards no age. Of too many rounds, those go whose
/// neighbours are closest, so that the others cover the whole period.
pub(crate) fn expire<T>(rounds: &mut Vec<T>, keep_ms: u64, time: impl Fn(&T) -> u64) -> Vec<T> {
    let now_ms = rounds.last().map_or(0, &time);
    let is_old = |at: &usize| {
        let jump_ms = rounds[*at..]
            .windows(2)
            .map(|it| (time(&it[0]), time(&it[1])))
            .filter(|(from, to)| implausible_ms(*from, *to, 0) > 0)
            .map(|(from, to)| to - from)
            .max();
        now_ms.saturating_sub(time(&rounds[*at]) + jump_ms.unwrap_or(0)) >= keep_ms
    };
    let old = (1..rounds.len()).take_while(is_old).count();
    let mut expired = Vec::from_iter(rounds.drain(..old));
    while rounds.len() > MAX_EARLIER_ROUNDS + 1
        && let Some(at) = (1..rounds.len() - 1)
            .min_by_key(|at| time(&rounds[at + 1]).abs_diff(time(&rounds[at - 1])))
    {
        expired.push(rounds.remove(at));
    }
    expired
}

impl Bucket {
    /// Keeps the snapshot of `round`, if it exists. This precedes the record of the next round, after which any process
    /// may prune that snapshot.
    pub(crate) async fn keep_round(&self, round: &MirrorRound) -> Result<()> {
        let objects = self.client.objects();
        if_found(
            objects
                .hold_snapshot(self.name(), &round.snapshot, HOLD, None)
                .await,
        )
        .map(drop)
    }

    /// Returns the kept rounds before `last`, the oldest first. Their times are those of this bucket's snapshots.
    pub(crate) async fn earlier_rounds(
        &self,
        last: Option<&MirrorRound>,
    ) -> Result<Vec<MirrorRound>> {
        let mut rounds = self.rounds_with_hold("mirror-".to_owned(), HOLD).await?;
        rounds.retain(|it| last.is_none_or(|last| last.snapshot != it.snapshot));
        rounds.sort_by_key(|it| it.created_ms);
        Ok(rounds)
    }

    /// Discards the earlier rounds that have expired with the arrival of `last`. Only the clock of this bucket's cluster counts.
    pub(crate) async fn expire_rounds(&self, last: &MirrorRound, keep_ms: u64) -> Result<()> {
        let mut rounds = self.earlier_rounds(Some(last)).await?;
        let objects = self.client.objects();
        // If the snapshot is gone, another process has taken over.
        if !rounds.is_empty()
            && let Some(own) = if_found(objects.info_snapshot(self.name(), &last.snapshot).await)?
        {
            rounds.push(MirrorRound {
                created_ms: own.creation_time(),
                ..last.clone()
            });
        }
        for round in expire(&mut rounds, keep_ms, |it| it.created_ms) {
            self.discard(&round, HOLD).await?;
        }
        Ok(())
    }
}
