//! The budget of hedged reads. Under overload all reads are late, and hedging all of them would double the load.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Datanodes;
use crate::location::{BlockRange, Member};

/// Hedges may add one byte for so many that are read.
const READ_BYTES_PER_HEDGED_BYTE: u64 = 20;
/// The budget of a new client, and the most that a client saves.
const INITIAL_BYTES: i64 = 1 << 20;
const MAX_BYTES: i64 = 32 << 20;
/// Deadline: after this multiple of the hedge delay without any progress, a read moves on without budget.
const STUCK_FACTOR: u32 = 10;

/// The bytes that hedges may still read. The last hedge may overdraw it.
#[derive(Debug)]
pub(crate) struct HedgeBudget(watch::Sender<i64>);

impl HedgeBudget {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(INITIAL_BYTES))
    }

    /// Records a successful read.
    pub(crate) fn earn(&self, bytes: u64) {
        self.add(bytes / READ_BYTES_PER_HEDGED_BYTE);
    }

    fn add(&self, bytes: u64) {
        self.0.send_if_modified(|balance| {
            let was_empty = *balance <= 0;
            *balance = balance.saturating_add_unsigned(bytes).min(MAX_BYTES);
            was_empty
        });
    }

    /// Takes `bytes` if the balance is above `floor`.
    fn try_take(&self, bytes: u64, floor: i64) -> bool {
        self.0.send_if_modified(|balance| {
            let is_granted = *balance > floor;
            if is_granted {
                *balance = balance.saturating_sub_unsigned(bytes);
            }
            is_granted
        })
    }

    async fn take(&self, bytes: u64, floor: i64) {
        while !self.try_take(bytes, floor) {
            // The sender lives as long as `self`.
            let _ = self
                .0
                .subscribe()
                .wait_for(|balance| *balance > floor)
                .await;
        }
    }
}

/// The permission to read a range elsewhere. Drop it before the late read: if that is still stuck, no byte has come
/// twice, and the cost is refunded. A hung disk thus never exhausts the budget.
pub(crate) struct Hedge<'a> {
    datanodes: &'a Datanodes,
    late: &'a Member,
    range: BlockRange,
    progress: Option<Instant>,
    cost: u64,
}

impl Hedge<'_> {
    fn is_stuck(&self) -> bool {
        self.datanodes.streams.read_progress(self.late, &self.range) == self.progress
    }
}

impl Drop for Hedge<'_> {
    fn drop(&mut self) {
        if self.is_stuck() {
            self.datanodes.hedge_budget.add(self.cost);
        }
    }
}

impl Datanodes {
    /// Extends a silence of `waited` to the hedge delay of the first other member that answers a probe.
    ///
    /// Suppose that data from A fills the client's link, and the next turn is that of B. The handshake with B then waits in
    /// the link's queue, and no probe has measured B yet. A and C answer as slowly, so a hedge would only repeat the bytes.
    async fn await_own_link(&self, late: &Member, range: &BlockRange, waited: Duration) {
        let mut probes = FuturesUnordered::new();
        for member in &range.location.members {
            if member.uuid != late.uuid
                && let Some(liveness) = self.streams.liveness(member)
            {
                probes.push(async move { (liveness.responds().await, liveness) });
            }
        }
        while let Some((responds, liveness)) = probes.next().await {
            if responds {
                let delay = liveness.stretch(self.config.hedge_after);
                return sleep(delay.saturating_sub(waited)).await;
            }
        }
    }

    /// Resolves when the read of `range` from `late` makes no progress, and the budget allows `cost` further bytes.
    /// A reserve of one hedge serves a read that leaves an unresponsive datanode, or a suspected one if the read
    /// `is_hedged` already.
    pub(crate) async fn hedge<'a>(
        &'a self,
        late: &'a Member,
        range: &BlockRange,
        cost: u64,
        is_hedged: bool,
    ) -> Hedge<'a> {
        let (least, liveness) = (self.config.hedge_after, self.streams.liveness(late));
        let delay = || liveness.as_ref().map_or(least, |it| it.stretch(least));
        loop {
            let waited = delay();
            self.streams.read_stalls(late, range, waited).await;
            self.suspect_datanode(late);
            let mut hedge = Hedge {
                datanodes: self,
                late,
                range: range.clone(),
                progress: self.streams.read_progress(late, range),
                cost: 0,
            };
            let Some(liveness) = &liveness else {
                return hedge;
            };
            Box::pin(self.await_own_link(late, range, waited)).await;
            if !hedge.is_stuck() {
                continue;
            }
            let reserve = async {
                match is_hedged {
                    true => liveness.wait_suspected(Instant::now()).await,
                    false => liveness.wait_unresponsive(Instant::now()).await,
                }
                let floor = -INITIAL_BYTES.max(cost.cast_signed());
                self.hedge_budget.take(cost, floor).await;
            };
            let stuck = async {
                for _ in 0..STUCK_FACTOR {
                    sleep(delay()).await;
                }
            };
            let paid = tokio::select! {
                biased;
                () = self.hedge_budget.take(cost, 0) => cost,
                () = reserve => cost,
                () = stuck => 0,
            };
            if hedge.is_stuck() {
                hedge.cost = paid;
                return hedge;
            }
            self.hedge_budget.add(paid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn one_in_twenty_late_reads_is_hedged_and_savings_are_bounded() {
        let budget = HedgeBudget::new();
        let read = |_: &u32| {
            budget.earn(MIB);
            budget.try_take(MIB, 0)
        };
        assert_eq!((0..1000).filter(read).count(), 51);
        budget.earn(MIB * MIB);
        assert_eq!((0..1000).filter(|_| budget.try_take(MIB, 0)).count(), 32);
    }
}
