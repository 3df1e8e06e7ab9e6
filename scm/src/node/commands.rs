//! The per-datanode queue of commands, delivered in heartbeat responses.
//!
//! Delivery is best effort: decisions are recomputed from later reports, so a lost command only causes a delay. The
//! queue deduplicates commands by key, and suppresses repeats until the datanode has had time to act.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_proto::scm::{Command, command::Body};

/// A heartbeat response ends after the command that reaches this size.
const RESPONSE_BYTES: usize = 8 << 20;

/// Deduplication key: commands with equal keys have the same effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum CommandKey {
    CreatePipeline(PipelineId),
    /// Updates the member addresses. Holds a hash of the address list.
    PipelineMoved(PipelineId, u64),
    ClosePipeline(PipelineId),
    /// The flag is `force`.
    CloseContainer(ContainerId, bool),
    DeleteContainer(ContainerId),
    /// Holds the target datanode.
    Replicate(ContainerId, DatanodeId),
    Reconcile(ContainerId),
    DrainDisk,
    CreateUnit(ContainerId),
    Reconstruct(ContainerId),
    /// Holds a unique batch number.
    DeleteBlocks(u64),
}

/// A command for a datanode.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeCommand {
    pub(crate) key: CommandKey,
    pub(crate) body: Body,
    /// How long repeats are suppressed after the command is sent.
    pub(crate) resend_interval: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Sent {
    id: i64,
    resend_at: Duration,
}

/// Commands for one datanode.
#[derive(Debug, Default)]
pub(crate) struct CommandQueue {
    waiting: VecDeque<NodeCommand>,
    /// The keys of the commands in `waiting`.
    queued_keys: HashSet<CommandKey>,
    sent: HashMap<CommandKey, Sent>,
}

impl CommandQueue {
    /// Queues a command unless its key is already queued or was sent recently. Returns whether it was queued.
    pub(crate) fn push(&mut self, command: NodeCommand, now: Duration) -> bool {
        if self
            .sent
            .get(&command.key)
            .is_some_and(|sent| sent.resend_at > now)
        {
            return false;
        }
        if !self.queued_keys.insert(command.key) {
            return false;
        }
        self.waiting.push_back(command);
        true
    }

    /// Dequeues up to `limit` commands and assigns ids from `next_id`.
    pub(crate) fn take(
        &mut self,
        limit: usize,
        now: Duration,
        mut next_id: impl FnMut() -> i64,
    ) -> Vec<Command> {
        self.sent.retain(|_, sent| sent.resend_at > now);
        debug_assert_eq!(
            self.waiting.len(),
            self.queued_keys.len(),
            "each queued command must have exactly one key"
        );
        let (mut count, mut bytes) = (0, 0);
        while count < limit.min(self.waiting.len()) && bytes < RESPONSE_BYTES {
            bytes += self.waiting[count].body.encoded_len();
            count += 1;
        }
        let mut commands = Vec::with_capacity(count);
        for command in self.waiting.drain(..count) {
            self.queued_keys.remove(&command.key);
            let id = next_id();
            let sent = Sent {
                id,
                resend_at: now + command.resend_interval,
            };
            self.sent.insert(command.key, sent);
            commands.push(Command {
                id,
                body: Some(command.body),
            });
        }
        commands
    }

    /// Returns the key of the recently sent command `id`.
    pub(crate) fn command_key(&self, id: i64) -> Option<CommandKey> {
        let found = self.sent.iter().find(|(_, sent)| sent.id == id);
        found.map(|(key, _)| *key)
    }

    /// Returns the keys of the commands that are queued, or were sent and may still take effect.
    pub(crate) fn pending(&self, now: Duration) -> impl Iterator<Item = CommandKey> {
        let sent = self
            .sent
            .iter()
            .filter(move |(_, sent)| sent.resend_at > now);
        sent.map(|(key, _)| key).chain(&self.queued_keys).copied()
    }

    /// Allows a sent command to be repeated from time `at`. An unsent one is withdrawn: no task would await its result.
    pub(crate) fn allow_repeat(&mut self, key: CommandKey, at: Duration) {
        if self.queued_keys.remove(&key) {
            self.waiting.retain(|command| command.key != key);
        }
        if let Some(sent) = self.sent.get_mut(&key) {
            sent.resend_at = sent.resend_at.min(at);
        }
    }

    /// Clears the queue and the send history, which are obsolete after a datanode restarts or dies.
    pub(crate) fn reset(&mut self) {
        self.waiting.clear();
        self.queued_keys.clear();
        self.sent.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::scm::ClosePipeline;
    use uuid::Uuid;

    use super::*;

    fn close(n: u128) -> NodeCommand {
        let id = PipelineId(Uuid::from_u128(n));
        NodeCommand {
            key: CommandKey::ClosePipeline(id),
            body: Body::ClosePipeline(ClosePipeline {
                pipeline_id: id.to_string(),
            }),
            resend_interval: Duration::from_secs(10),
        }
    }

    fn numbers() -> impl FnMut() -> i64 {
        let mut next = 0;
        move || {
            next += 1;
            next
        }
    }

    #[test]
    fn duplicates_are_suppressed_for_the_resend_interval() {
        let mut queue = CommandQueue::default();
        let at = Duration::from_secs;
        assert!(queue.push(close(1), at(0)));
        assert!(!queue.push(close(1), at(0)));
        assert!(queue.push(close(2), at(0)));
        assert_eq!(queue.take(10, at(1), numbers()).len(), 2);
        assert!(!queue.push(close(1), at(10)));
        assert!(queue.push(close(1), at(11)));
    }

    #[test]
    fn a_command_that_is_given_up_before_it_is_sent_does_not_suppress_a_later_one() {
        let mut queue = CommandQueue::default();
        let at = Duration::from_secs;
        assert!(queue.push(close(1), at(0)));
        queue.allow_repeat(close(1).key, at(0));
        assert!(queue.take(10, at(1), numbers()).is_empty());
        assert!(queue.push(close(1), at(2)));
    }

    #[test]
    fn command_ids_map_to_keys_until_a_reset() {
        let mut queue = CommandQueue::default();
        queue.push(close(1), Duration::ZERO);
        let sent = queue.take(10, Duration::ZERO, numbers());
        assert_eq!(queue.command_key(sent[0].id), Some(close(1).key));
        queue.reset();
        assert_eq!(queue.command_key(sent[0].id), None);
        assert!(queue.push(close(1), Duration::ZERO));
    }

    #[test]
    fn a_long_queue_is_taken_in_parts() {
        let mut queue = CommandQueue::default();
        for n in 0..5 {
            queue.push(close(n), Duration::ZERO);
        }
        assert_eq!(queue.take(3, Duration::ZERO, numbers()).len(), 3);
        assert_eq!(queue.len(), 2);
    }
}
