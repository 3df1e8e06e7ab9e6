//! Bounds the log in entries and in bytes (docs/design/raft.md).
//!
//! These rules decide only whether a member catches up from the log or from a checkpoint. openraft never purges beyond
//! the last flush.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use ozone_common::clock::{TICK, until_tick};
use ozone_common::supervisor;
use tokio::time::{Instant, timeout};

use super::{DISK_RESERVE, Group};
use crate::net::StreamResets;
use crate::types::{LogId, MemberId, Types};

/// A log that has grown by less than this within [`IDLE_PERIOD`] shrinks to this size.
const IDLE_BYTES: u64 = 4 << 20;
const IDLE_PERIOD: Duration = Duration::from_secs(10);
/// The factor by which the log may exceed its configured size while a running member catches up.
const CATCH_UP_FACTOR: u64 = 16;

/// A value for each of the three limits of a log.
#[derive(Debug, Clone, Copy)]
struct Limits {
    idle: u64,
    usual: u64,
    catch_up: u64,
}

impl Limits {
    /// `room` is the size of the log plus the free space of its disk.
    fn in_bytes(configured: u64, room: u64) -> Self {
        let usual = configured.min((room / 8).max(IDLE_BYTES));
        let spare = room.saturating_sub(2 * DISK_RESERVE) / 2;
        Self {
            idle: IDLE_BYTES,
            usual,
            catch_up: configured
                .saturating_mul(CATCH_UP_FACTOR)
                .min(spare)
                .max(usual),
        }
    }

    fn map(self, convert: impl Fn(u64) -> u64) -> Self {
        Self {
            idle: convert(self.idle),
            usual: convert(self.usual),
            catch_up: convert(self.catch_up),
        }
    }
}

/// The leader's view of another member.
#[derive(Debug, Clone, Copy)]
struct Follower {
    id: MemberId,
    /// The first entry that it lacks, if it has told this leader.
    next: Option<u64>,
    is_running: bool,
}

/// The state of a log, as indexes.
#[derive(Debug)]
struct View {
    first: u64,
    /// The first entry that each limit in bytes retains.
    by_size: Limits,
    /// The first entry that the limit in entries retains.
    by_count: u64,
    is_idle: bool,
    followers: Vec<Follower>,
}

impl View {
    /// Returns the first entry to retain.
    fn retain_from(&self) -> u64 {
        // Without the entries that follow its checkpoint, the member would need one checkpoint after another.
        let is_fetching = |it: &Follower| it.is_running && it.next.unwrap_or(0) < self.first;
        if self.followers.iter().any(is_fetching) {
            return self.by_size.catch_up;
        }
        let usual = self.by_size.usual.max(self.by_count);
        if !self.is_idle {
            return usual;
        }
        let needed = self
            .followers
            .iter()
            .map(|it| it.next.unwrap_or(self.first));
        let needed = needed.filter(|next| *next >= self.first);
        needed.fold(self.by_size.idle, u64::min).max(usual)
    }

    /// Returns the members that hold the log above its limit, by delaying the purge of the entries before `requested`.
    fn obstacles(&self, requested: u64) -> Vec<MemberId> {
        let is_obstacle = |it: &&Follower| {
            let limit = if it.is_running {
                self.by_size.catch_up
            } else {
                self.by_size.usual
            };
            self.first < limit.min(requested) && it.next.unwrap_or(0) < requested
        };
        self.followers
            .iter()
            .filter(is_obstacle)
            .map(|it| it.id)
            .collect()
    }
}

struct Retention {
    max_bytes: u64,
    resets: StreamResets,
    /// The end of the log when it had last grown by [`IDLE_BYTES`], and the time.
    grown: (u64, Instant),
    /// The entries before this index are purged as soon as no stream needs them.
    requested: u64,
}

fn next(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index() + 1)
}

/// Purges the log of `group` until the group closes.
pub(super) fn start(group: &Arc<Group>, resets: StreamResets) {
    let Some(max_bytes) = group.options.max_log_bytes else {
        return;
    };
    let mut retention = Retention {
        max_bytes,
        resets,
        grown: (0, Instant::now()),
        requested: 0,
    };
    let (weak, adapter) = (Arc::downgrade(group), group.adapter.clone());
    let mut metrics = group.raft.metrics();
    let task = supervisor::spawn("raft-retention", async move {
        loop {
            let flush_registered = async {
                let flushed = adapter.next_flush().await;
                while metrics.borrow_watched().snapshot < flushed {
                    if metrics.changed().await.is_err() {
                        return;
                    }
                }
            };
            let _ = timeout(until_tick(TICK), flush_registered).await;
            let Some(group) = weak.upgrade() else {
                return;
            };
            if retention.enforce(&group).await.is_err() {
                return;
            }
        }
    });
    group.tasks.lock().push(task.abort_handle());
}

impl Retention {
    async fn enforce(&mut self, group: &Group) -> Result<(), Fatal<Types>> {
        let flushed = next(group.raft.metrics().borrow_watched().snapshot);
        let available = group.space.available().unwrap_or(u64::MAX);
        let view = self.view(group, flushed, available);
        self.resets.reset(view.obstacles(self.requested));
        let (wanted, adapter) = (view.retain_from(), &group.adapter);
        // A flush that runs out of space stops the member.
        let may_flush =
            available >= DISK_RESERVE / 2 && !adapter.is_halted() && !adapter.is_rebuilding();
        if may_flush && flushed < wanted && wanted <= adapter.position().next() {
            group.raft.trigger().snapshot().await?;
        }
        let possible = wanted.min(flushed);
        if possible > self.requested.max(view.first) {
            self.requested = possible;
            group.raft.trigger().purge_log(possible - 1).await?;
        }
        Ok(())
    }

    fn view(&mut self, group: &Group, flushed: u64, available: u64) -> View {
        let log = &group.log;
        let limits = Limits::in_bytes(self.max_bytes, available.saturating_add(log.bytes()));
        let by_size = limits.map(|bytes| log.start_of_newest(bytes));
        if by_size.idle >= self.grown.0 {
            self.grown = (next(log.last()), Instant::now());
        }
        let progress = group.raft.metrics().borrow_watched().replication.clone();
        let others = progress
            .into_iter()
            .flatten()
            .filter(|(id, _)| *id != group.me);
        let followers = others.map(|(id, matched)| Follower {
            id,
            next: matched.map(|at| at.index() + 1),
            is_running: group.is_running(id),
        });
        View {
            first: next(log.purged()),
            by_size,
            by_count: flushed.saturating_sub(group.options.retain_entries),
            is_idle: self.grown.1.elapsed() >= IDLE_PERIOD,
            followers: followers.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An idle log from entry 100 on, above its usual limit, with one follower.
    fn view(next: Option<u64>, is_running: bool) -> View {
        View {
            first: 100,
            by_size: Limits {
                idle: 900,
                usual: 500,
                catch_up: 0,
            },
            by_count: 0,
            is_idle: true,
            followers: vec![Follower {
                id: 1.into(),
                next,
                is_running,
            }],
        }
    }

    #[test]
    fn the_limits_follow_the_free_space() {
        for (room, expected) in [(1 << 20, (256, 4096)), (384, (48, 128)), (10, (4, 4))] {
            let limits = Limits::in_bytes(256 << 20, room << 20).map(|bytes| bytes >> 20);
            assert_eq!((limits.usual, limits.catch_up), expected);
        }
    }

    #[test]
    fn an_idle_log_keeps_entries_for_an_absent_member_within_the_limit() {
        for (next, expected) in [
            (Some(1000), 900),
            (Some(700), 700),
            (Some(200), 500),
            (None, 500),
            (Some(50), 900),
        ] {
            assert_eq!(view(next, false).retain_from(), expected, "{next:?}");
        }
    }

    #[test]
    fn a_member_that_fetches_a_checkpoint_holds_the_log_up_to_the_larger_limit() {
        let mut view = view(Some(50), true);
        assert_eq!(view.retain_from(), 0);
        view.by_size.catch_up = 300;
        assert_eq!(view.retain_from(), 300);
    }

    #[test]
    fn a_silent_member_loses_its_stream_before_a_slow_one() {
        assert_eq!(view(Some(200), false).obstacles(500).len(), 1);
        let mut slow = view(Some(200), true);
        assert!(slow.obstacles(500).is_empty());
        slow.by_size.catch_up = 150;
        assert_eq!(slow.obstacles(500).len(), 1);
        assert!(slow.obstacles(200).is_empty());
    }
}
