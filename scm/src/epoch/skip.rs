//! Keeps container ids unique although the leader may have lost changes that no datanode has shown yet.
//!
//! Before its first container, a leader raises the counter to the time in ms. It records the skipped range, so that a
//! container of the lost time does not pass for a deleted one.

use super::Epochs;
use super::evidence::MAX_LEAD_MS;
use crate::error::ScmError;
use crate::state::ops::{Command, SequenceRange, sequence};

/// Returns the counter for a new tenure. If a wrong clock has pushed it ahead, chance separates two copies instead.
fn floor(last: u64, now_ms: u64, random: impl FnOnce() -> u64) -> u64 {
    match last > now_ms + MAX_LEAD_MS {
        true => last + (random() >> 32),
        false => now_ms,
    }
}

impl Epochs {
    /// Must precede the creation of a container. Does its work once in a tenure. Fails if the tenure ends.
    pub(crate) async fn skip_container_ids(&self) -> Result<(), ScmError> {
        let mut skipped_in = self.skipped_in.lock().await;
        let term = self.log.serving_term().ok_or(ScmError::NotLeader)?;
        if *skipped_in == Some(term) || *self.founded_in.lock() == Some(term) {
            return Ok(());
        }
        // Also a barrier: the commands of a cancelled attempt are applied before this one.
        let skip = self.advance(sequence::SKIPS, 1).await?;
        let (last, target) = {
            let model = self.store.model();
            let ends = model.skipped_ids().map(|range| *range.end());
            let last = model.last_of(sequence::CONTAINER_ID);
            let floor = floor(last, self.clock.wall_ms(), || self.rng.u64());
            (last, ends.fold(floor, u64::max))
        };
        // In this order, the range covers no issued id after a crash.
        let [after, through] = sequence::skipped(skip);
        for (name, value) in [
            (after.as_str(), last),
            (through.as_str(), target),
            (sequence::CONTAINER_ID, target),
        ] {
            let count = value.saturating_sub(self.store.model().last_of(name));
            if self.log.serving_term() != Some(term) {
                return Err(ScmError::NotLeader);
            }
            if count > 0 {
                self.advance(name, count).await?;
            }
        }
        *skipped_in = Some(term);
        Ok(())
    }

    async fn advance(&self, name: &str, count: u64) -> Result<u64, ScmError> {
        let name = name.to_owned();
        self.log
            .propose(Command::SequenceRange(SequenceRange { name, count }))
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_of_a_counter_that_is_ahead_of_the_clock_continue_far_apart() {
        let ahead = 2 * MAX_LEAD_MS;
        assert_eq!(floor(7, 50, || 1 << 60), 50);
        assert_eq!(floor(ahead, 50, || 1 << 60), ahead + (1 << 28));
    }
}
