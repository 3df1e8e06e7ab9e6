//! The OM: its durable state, and the soft state of its leader.

use crate::mount::Renewal;
use crate::rules::Rule;
use crate::spec::{Files, MOUNTS, Op, PROGRAMS, Ret};
use crate::world::Config;

/// A notification bit, in addition to those of [`Op::changes`]: the mount must invalidate its whole cache.
pub(crate) const INVALIDATE_ALL: u8 = 8;

/// A request. Duplicates have the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Request {
    pub(crate) id: u8,
    pub(crate) op: Op,
    pub(crate) mark: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Reply {
    pub(crate) id: u8,
    pub(crate) ret: Ret,
    pub(crate) leased: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// Waits for the end of a new leader's grace period.
    Entering,
    /// Waits until the other holders have acknowledged the invalidation.
    Revoking,
    /// Like `Revoking`, but after the change. Waits only without [`Rule::RevokeFirst`].
    Settling(Reply),
}

/// The leader's record of a mount's session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Session {
    /// Ticks until the session's leases expire.
    pub(crate) left: u8,
    /// The objects that the mount may cache.
    holds: u8,
    /// Invalidations that have not been sent yet.
    pub(crate) unsent: u8,
    /// Invalidations that were sent but not acknowledged.
    unacked: u8,
    /// Whether changes have proceeded without the acknowledgement of some of those.
    has_missed: bool,
    /// Whether the mount has got a lease on the first name since it gave that up.
    is_leased_again: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Om {
    // Durable state.
    files: Files,
    /// The id and result of each client's last command. The id is also the client's low-water mark.
    retry_cache: [(u8, Ret); PROGRAMS],
    // The leader's soft state.
    pub(crate) sessions: [Session; MOUNTS],
    serving: [Option<(Request, Phase)>; PROGRAMS],
    /// Remaining ticks of a new leader's grace period for unregistered sessions.
    grace: u8,
    /// Bit mask of the mounts that have not registered with this leader.
    unregistered: u8,
}

impl Om {
    pub(crate) fn new(lease: u8) -> Self {
        Self {
            files: Files::default(),
            retry_cache: [(0, Ret::Done); PROGRAMS],
            sessions: [Session {
                left: lease,
                ..Session::default()
            }; MOUNTS],
            serving: [None; PROGRAMS],
            grace: 0,
            unregistered: 0,
        }
    }

    /// Switches to a new leader, which has only the durable state.
    pub(crate) fn fail_over(&mut self, lease: u8) {
        *self = Self {
            files: self.files,
            retry_cache: self.retry_cache,
            grace: lease,
            unregistered: (1 << MOUNTS) - 1,
            ..Self::new(0)
        };
        self.sessions
            .iter_mut()
            .for_each(|session| session.unsent = INVALIDATE_ALL);
    }

    pub(crate) fn is_serving(&self, program: usize) -> bool {
        self.serving[program].is_some()
    }

    pub(crate) fn receive(&mut self, program: usize, request: Request) {
        self.serving[program] = Some((request, Phase::Entering));
    }

    /// Advances a request as far as possible. Returns the reply once the request is complete.
    pub(crate) fn advance(&mut self, program: usize, config: &Config) -> Option<Reply> {
        let (request, mut phase) = self.serving[program]?;
        let (host, changes) = (config.hosts[program], request.op.changes());
        if phase == Phase::Entering {
            if changes != 0 && config.rules.has(Rule::Grace) && self.is_in_grace(host) {
                return None;
            }
            phase = Phase::Revoking;
            if config.rules.has(Rule::RevokeFirst) {
                self.invalidate(changes, host);
            }
            self.serving[program] = Some((request, phase));
        }
        if phase == Phase::Revoking {
            if config.rules.has(Rule::RevokeFirst) && !self.all_acknowledged(changes, host) {
                return None;
            }
            let Some(ret) = self.apply(program, request, config) else {
                self.serving[program] = None;
                return None;
            };
            let leased = self.lease(program, request.op.reply_objects(), config);
            let reply = Reply {
                id: request.id,
                ret,
                leased,
            };
            if !config.rules.has(Rule::RevokeFirst) {
                self.invalidate(changes, host);
            }
            phase = Phase::Settling(reply);
            self.serving[program] = Some((request, phase));
        }
        match phase {
            Phase::Settling(reply)
                if config.rules.has(Rule::RevokeFirst) || self.all_acknowledged(changes, host) =>
            {
                self.serving[program] = None;
                Some(reply)
            }
            _ => None,
        }
    }

    /// Whether another mount may still have leases of an earlier leader.
    fn is_in_grace(&self, host: Option<usize>) -> bool {
        let is_unregistered = |mount| Some(mount) != host && self.unregistered & 1 << mount != 0;
        self.grace > 0 && (0..MOUNTS).any(is_unregistered)
    }

    /// Grants a lease on the reply, if the mount can receive invalidations.
    fn lease(&mut self, program: usize, objects: u8, config: &Config) -> bool {
        let Some(mount) = config.hosts[program] else {
            return false;
        };
        let revoking = |other: &Option<(Request, Phase)>| {
            other.is_some_and(|(request, phase)| {
                phase == Phase::Revoking && request.op.changes() & objects != 0
            })
        };
        let others = self
            .serving
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != program);
        let in_progress = others.map(|(_, serving)| serving).any(revoking);
        let session = &mut self.sessions[mount];
        let unsettled = (session.unsent | session.unacked) & (objects | INVALIDATE_ALL) != 0;
        if session.left == 0
            || unsettled
            || (in_progress && config.rules.has(Rule::NoLeaseMeanwhile))
        {
            return false;
        }
        session.holds |= objects;
        session.is_leased_again |= config.returns > 0 && objects & 1 != 0;
        objects != 0
    }

    /// Handles a renewal, and returns its reply.
    pub(crate) fn renew(&mut self, mount: usize, acknowledges: bool, config: &Config) -> Renewal {
        let session = &mut self.sessions[mount];
        let had_expired = std::mem::replace(&mut session.left, config.om_lease()) == 0;
        if acknowledges {
            session.has_missed = false;
            let acked = std::mem::take(&mut session.unacked);
            session.holds &= !acked;
            if acked & INVALIDATE_ALL != 0 {
                self.unregistered &= !(1 << mount);
            }
        }
        session.unacked |= std::mem::take(&mut session.unsent);
        session.has_missed |= had_expired && session.unacked & !INVALIDATE_ALL != 0;
        Renewal::Replied {
            invalidations: session.unacked,
            has_lease: !(session.has_missed && config.rules.has(Rule::CatchUp)),
        }
    }

    /// Stands for the number of the reply that a return names. An earlier one would only end fewer leases.
    pub(crate) fn number_return(&mut self, mount: usize) {
        self.sessions[mount].is_leased_again = false;
    }

    /// Handles the return of the lease on the first name.
    pub(crate) fn take_back(&mut self, mount: usize, config: &Config) {
        let session = &mut self.sessions[mount];
        if !(session.is_leased_again && config.rules.has(Rule::ReturnNumber)) {
            session.holds &= !1;
        }
    }

    fn invalidate(&mut self, changes: u8, except: Option<usize>) {
        for mount in (0..MOUNTS).filter(|mount| Some(*mount) != except) {
            self.sessions[mount].unsent |= changes & self.sessions[mount].holds;
        }
    }

    fn all_acknowledged(&self, changes: u8, except: Option<usize>) -> bool {
        let others = (0..MOUNTS).filter(|mount| Some(*mount) != except);
        others
            .map(|mount| self.sessions[mount])
            .all(|it| (it.unsent | it.unacked) & changes == 0 || it.left == 0)
    }

    /// Applies a request at most once. Returns `None` for a duplicate below the low-water mark.
    fn apply(&mut self, program: usize, request: Request, config: &Config) -> Option<Ret> {
        let (last, reply) = self.retry_cache[program];
        let command = request.op.changes() != 0;
        if command && request.id == last {
            return Some(reply);
        }
        if command && request.id < last && config.rules.has(Rule::LowWaterMark) {
            return None;
        }
        let ret = self.files.apply(request.op, request.mark);
        if command && request.id > last {
            self.retry_cache[program] = (request.id, ret);
        }
        Some(ret)
    }

    pub(crate) fn tick(&mut self, config: &Config) {
        self.grace = self.grace.saturating_sub(1);
        for (_, session) in self
            .sessions
            .iter_mut()
            .enumerate()
            .filter(|(mount, _)| config.uses(*mount))
        {
            session.left = session.left.saturating_sub(1);
        }
    }
}
