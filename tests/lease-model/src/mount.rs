//! A mount: the kernel's name cache, the mount's own cache, and its buffered changes.

use crate::om::{INVALIDATE_ALL, RECALL, RenewalReply};
use crate::rules::{Rule, Rules};
use crate::spec::{CONTENT, Files, Op, Ret};

/// The cached state of a name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Cached {
    #[default]
    Unknown,
    Nothing,
    File(u8),
}

impl Cached {
    pub(crate) fn of(ret: Ret) -> Self {
        match ret {
            Ret::File(file) => Cached::File(file),
            _ => Cached::Nothing,
        }
    }
}

/// The state of the mount's delegation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Delegation {
    No,
    /// The mount caches all files and buffers changes in its write-back queue.
    Granted(Files),
    /// Recalled: the mount flushes its queue, then returns the delegation.
    Recalled,
}

/// The renewal in flight. There is at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Renewal {
    None,
    Sent { acknowledges: bool, owns: bool },
    Replied(RenewalReply),
}

/// The batch in flight, with `count` buffered changes. There is at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Batch {
    None,
    Sent {
        count: usize,
        token: u8,
    },
    Replied {
        count: usize,
        all_applied: bool,
        token: u8,
    },
}

/// Capacity of the write-back queue.
pub(crate) const QUEUE_CAPACITY: usize = 2;

/// A buffered change: its program, its operation and its mark.
pub(crate) type BufferedChange = (usize, Op, u8);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Mount {
    pub(crate) token: u8,
    /// Ticks until the current leases expire.
    pub(crate) left: u8,
    /// Ticks until the leases from the renewal in flight would expire.
    renewal_left: u8,
    pub(crate) renewal: Renewal,
    /// The mount must acknowledge an invalidation or return a delegation.
    pub(crate) ack_due: bool,
    /// Another request has overlapped with the renewal in flight.
    pub(crate) concurrent_request: bool,
    pub(crate) kernel: [Cached; 2],
    pub(crate) memory: [Cached; 2],
    pub(crate) data: Option<[u8; 3]>,
    /// Names whose kernel invalidation is deferred, because a system call holds the directory lock.
    pub(crate) deferred: u8,
    pub(crate) delegation: Delegation,
    pub(crate) queue: [Option<BufferedChange>; QUEUE_CAPACITY],
    pub(crate) batch: Batch,
    /// A program on this mount holds the file lock.
    pub(crate) locked: bool,
    /// A change or lock was lost, and fsync has not reported that yet.
    pub(crate) unreported_loss: bool,
    /// Ticks until the mount's clock may skip a tick again.
    pub(crate) steady: u8,
}

impl Mount {
    pub(crate) fn new(lease: u8, owns: bool) -> Self {
        Self {
            token: 0,
            left: lease,
            renewal_left: 0,
            renewal: Renewal::None,
            ack_due: false,
            concurrent_request: false,
            kernel: [Cached::Unknown; 2],
            memory: [Cached::Unknown; 2],
            data: None,
            deferred: 0,
            delegation: if owns {
                Delegation::Granted(Files::default())
            } else {
                Delegation::No
            },
            queue: [None; QUEUE_CAPACITY],
            batch: Batch::None,
            locked: false,
            unreported_loss: false,
            steady: 0,
        }
    }

    /// Returns the cached state of a name. A miss in the kernel's cache is filled from the mount's.
    pub(crate) fn cached(&mut self, name: usize) -> Cached {
        if self.left == 0 {
            return Cached::Unknown;
        }
        if self.kernel[name] == Cached::Unknown {
            self.kernel[name] = self.memory[name];
        }
        self.kernel[name]
    }

    pub(crate) fn set_cached(&mut self, name: usize, cached: Cached) {
        (self.kernel[name], self.memory[name]) = (cached, cached);
    }

    /// Whether all buffered changes have reached the OM.
    pub(crate) fn is_flushed(&self) -> bool {
        self.queue[0].is_none() && self.batch == Batch::None
    }

    pub(crate) fn buffer(&mut self, change: BufferedChange) {
        let free = self.queue.iter_mut().find(|waiting| waiting.is_none());
        *free.expect("the caller checked that the queue has space") = Some(change);
    }

    /// Whether an acknowledgement is due, and the required flush and invalidations are complete.
    pub(crate) fn can_acknowledge(&self, entry_lock: bool) -> bool {
        let waits = (self.delegation == Delegation::Recalled && !self.is_flushed())
            || (entry_lock && self.deferred != 0);
        self.ack_due && !waits
    }

    pub(crate) fn send_renewal(&mut self, lease: u8, entry_lock: bool) {
        let acknowledges = self.can_acknowledge(entry_lock);
        if acknowledges {
            self.ack_due = false;
            if self.delegation == Delegation::Recalled {
                self.delegation = Delegation::No;
            }
        }
        self.renewal_left = lease;
        self.renewal = Renewal::Sent {
            acknowledges,
            owns: self.delegation != Delegation::No,
        };
    }

    /// Handles the reply to a renewal. `in_use` means that a system call holds the directory lock.
    pub(crate) fn handle_renewal_reply(
        &mut self,
        RenewalReply {
            invalidations,
            token,
            granted,
        }: RenewalReply,
        lease: u8,
        in_use: bool,
        rules: Rules,
    ) {
        self.renewal = Renewal::None;
        self.left = match rules.has(Rule::CountFromSending) {
            true => self.left.max(self.renewal_left),
            false => lease,
        };
        self.renewal_left = 0;
        if token != self.token {
            self.was_fenced(token);
        }
        self.ack_due |= invalidations != 0;
        let names = if invalidations & INVALIDATE_ALL != 0 {
            3
        } else {
            invalidations & 3
        };
        for name in (0..2).filter(|name| names & 1 << name != 0) {
            self.memory[name] = Cached::Unknown;
            if rules.has(Rule::KernelEpoch) || !in_use {
                self.kernel[name] = Cached::Unknown;
            } else {
                self.deferred |= 1 << name;
            }
        }
        if invalidations & (CONTENT | INVALIDATE_ALL) != 0 {
            self.data = None;
        }
        // Without fencing tokens, a mount that invalidates its whole cache returns its delegation.
        let recalled = invalidations & RECALL != 0
            || (invalidations & INVALIDATE_ALL != 0 && !rules.has(Rule::Fencing));
        if recalled && self.delegation != Delegation::No {
            self.delegation = Delegation::Recalled;
        }
        if let Some(files) = granted {
            // A request sent meanwhile may have changed the files since the grant.
            match (self.concurrent_request && rules.has(Rule::CleanGrant)) || !self.is_flushed() {
                true => self.ack_due = true,
                false => self.delegation = Delegation::Granted(files),
            }
            (self.memory, self.kernel, self.data) =
                ([Cached::Unknown; 2], [Cached::Unknown; 2], None);
        }
    }

    /// The mount was fenced: its buffered changes and its locks are lost.
    pub(crate) fn was_fenced(&mut self, token: u8) {
        self.unreported_loss |= self.queue[0].is_some() || self.locked;
        self.token = token;
        self.queue = [None; QUEUE_CAPACITY];
        // A batch in flight was either applied already or will be rejected.
        self.batch = Batch::None;
        self.delegation = Delegation::No;
        self.locked = false;
    }

    pub(crate) fn send_batch(&mut self) {
        let count = self.queue.iter().flatten().count();
        self.batch = Batch::Sent {
            count,
            token: self.token,
        };
    }

    /// Handles the reply to a batch of `count` changes.
    pub(crate) fn handle_batch_reply(&mut self, count: usize, all_applied: bool, token: u8) {
        self.batch = Batch::None;
        if token != self.token {
            return self.was_fenced(token);
        }
        self.unreported_loss |= !all_applied;
        self.queue.rotate_left(count);
        self.queue[QUEUE_CAPACITY - count..].fill(None);
    }

    pub(crate) fn tick(&mut self, slow: bool, drift: bool) {
        self.steady = if slow && drift {
            3
        } else {
            self.steady.saturating_sub(1)
        };
        if !slow {
            self.left = self.left.saturating_sub(1);
            self.renewal_left = self.renewal_left.saturating_sub(1);
        }
    }
}
