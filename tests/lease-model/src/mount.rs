//! A mount: the kernel's name cache, and its own.

use crate::om::INVALIDATE_ALL;
use crate::rules::{Rule, Rules};
use crate::spec::Ret;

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

/// The renewal in flight. There is at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Renewal {
    None,
    Sent { acknowledges: bool },
    Replied { invalidations: u8, has_lease: bool },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Mount {
    /// Ticks until the current leases expire.
    pub(crate) left: u8,
    /// Ticks until the leases from the renewal in flight would expire.
    renewal_left: u8,
    pub(crate) renewal: Renewal,
    /// The mount must acknowledge an invalidation.
    pub(crate) ack_due: bool,
    pub(crate) kernel: [Cached; 2],
    pub(crate) memory: [Cached; 2],
    /// Names whose kernel invalidation is deferred, because a system call holds the directory lock.
    pub(crate) deferred: u8,
    /// Ticks until the mount's clock may skip a tick again.
    pub(crate) steady: u8,
    /// Whether the return of the lease on the first name is on its way.
    pub(crate) is_returning: bool,
}

impl Mount {
    pub(crate) fn new(lease: u8) -> Self {
        Self {
            left: lease,
            renewal_left: 0,
            renewal: Renewal::None,
            ack_due: false,
            kernel: [Cached::Unknown; 2],
            memory: [Cached::Unknown; 2],
            deferred: 0,
            steady: 0,
            is_returning: false,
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

    /// Whether an acknowledgement is due, and the invalidations are complete.
    pub(crate) fn can_acknowledge(&self, entry_lock: bool) -> bool {
        self.ack_due && !(entry_lock && self.deferred != 0)
    }

    pub(crate) fn send_renewal(&mut self, lease: u8, entry_lock: bool) {
        let acknowledges = self.can_acknowledge(entry_lock);
        self.ack_due &= !acknowledges;
        self.renewal_left = lease;
        self.renewal = Renewal::Sent { acknowledges };
    }

    /// Takes the `lease`, if any, from the reply to a renewal.
    pub(crate) fn extend(&mut self, lease: Option<u8>, rules: Rules) {
        self.renewal = Renewal::None;
        self.left = match lease {
            None => self.left,
            Some(_) if rules.has(Rule::CountFromSending) => self.left.max(self.renewal_left),
            Some(lease) => lease,
        };
        self.renewal_left = 0;
    }

    /// Handles the notices in that reply. `in_use` means that a system call holds the directory lock.
    pub(crate) fn invalidate(&mut self, invalidations: u8, in_use: bool) {
        self.ack_due |= invalidations != 0;
        let names = if invalidations & INVALIDATE_ALL != 0 {
            3
        } else {
            invalidations & 3
        };
        for name in (0..2).filter(|name| names & 1 << name != 0) {
            self.memory[name] = Cached::Unknown;
            if in_use {
                self.deferred |= 1 << name;
            } else {
                self.kernel[name] = Cached::Unknown;
            }
        }
    }

    pub(crate) fn tick(&mut self, slow: bool) {
        self.steady = if slow {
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
