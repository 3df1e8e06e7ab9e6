//! The OM: its durable state, and the soft state of its leader.

mod grants;

use std::rc::Rc;

use crate::rules::Rule;
use crate::spec::{Files, History, MOUNTS, Op, PROGRAMS, Ret};
use crate::world::Config;

/// A notification bit, in addition to those of [`Op::changes`]: the mount must invalidate its whole cache.
pub(crate) const INVALIDATE_ALL: u8 = 8;
/// The mount must flush its queue and return its delegation.
pub(crate) const RECALL: u8 = 16;

/// A request. Duplicates have the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Request {
    pub(crate) id: u8,
    pub(crate) op: Op,
    pub(crate) mark: u8,
    pub(crate) token: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Reply {
    pub(crate) id: u8,
    pub(crate) ret: Ret,
    pub(crate) leased: bool,
    /// The current fencing token of the calling mount.
    pub(crate) token: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// Waits until no other mount holds the delegation.
    Entering,
    /// Waits until the other holders have acknowledged the invalidation.
    Revoking,
    /// Like `Revoking`, but after the change. Waits only without [`Rule::RevokeFirst`].
    Settling(Reply),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RenewalReply {
    pub(crate) invalidations: u8,
    pub(crate) token: u8,
    /// A newly granted delegation, with the current files.
    pub(crate) granted: Option<Files>,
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
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Om {
    // Durable state.
    pub(crate) files: Files,
    /// The fencing token of each mount.
    tokens: [u8; MOUNTS],
    /// The id and result of each client's last command. The id is also the client's low-water mark.
    retry_cache: [(u8, Ret); PROGRAMS],
    // The leader's soft state.
    pub(crate) sessions: [Session; MOUNTS],
    /// The holder of the delegation.
    owner: Option<usize>,
    serving: [Option<(Request, Phase)>; PROGRAMS],
    /// Remaining ticks of a new leader's grace period for unregistered sessions.
    pub(crate) grace: u8,
    /// Bit mask of the mounts that have not registered with this leader.
    unregistered: u8,
}

impl Om {
    pub(crate) fn new(lease: u8, owner: Option<usize>) -> Self {
        Self {
            files: Files::default(),
            tokens: [0; MOUNTS],
            retry_cache: [(0, Ret::Done); PROGRAMS],
            sessions: [Session {
                left: lease,
                ..Session::default()
            }; MOUNTS],
            owner,
            serving: [None; PROGRAMS],
            grace: 0,
            unregistered: 0,
        }
    }

    /// Switches to a new leader, which has only the durable state.
    pub(crate) fn fail_over(&mut self, lease: u8) {
        *self = Self {
            files: self.files,
            tokens: self.tokens,
            retry_cache: self.retry_cache,
            grace: lease,
            unregistered: (1 << MOUNTS) - 1,
            ..Self::new(0, None)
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
    pub(crate) fn advance(
        &mut self,
        program: usize,
        config: &Config,
        history: &mut Rc<History>,
    ) -> Option<Reply> {
        let (request, mut phase) = self.serving[program]?;
        let (host, changes) = (config.hosts[program], request.op.changes());
        if phase == Phase::Entering {
            if !self.admits(host, changes, config, history) {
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
            let Some(ret) = self.apply(program, request, config, history) else {
                self.serving[program] = None;
                return None;
            };
            let leased = self.lease(program, request.op.reply_objects(), config);
            let token = host.map_or(0, |mount| self.tokens[mount]);
            let reply = Reply {
                id: request.id,
                ret,
                leased,
                token,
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

    /// Whether a request from `host` may access the files. It must wait while another mount holds a delegation from
    /// this leader or an earlier one.
    fn admits(
        &mut self,
        host: Option<usize>,
        changes: u8,
        config: &Config,
        history: &mut Rc<History>,
    ) -> bool {
        let others = |mount: &usize| Some(*mount) != host;
        if config.rules.has(Rule::Grace) {
            let unregistered = self.unregistered;
            for mount in (0..MOUNTS)
                .filter(others)
                .filter(|mount| unregistered & 1 << mount != 0)
            {
                if self.grace > 0 || self.sessions[mount].left > 0 {
                    return false;
                }
                if changes != 0 || !config.stamps {
                    self.fence(mount, config, history);
                }
            }
        }
        let Some(owner) = self.owner.filter(others) else {
            return true;
        };
        if self.sessions[owner].left == 0 {
            self.fence(owner, config, history);
            return true;
        }
        if self.sessions[owner].unacked & RECALL == 0 {
            self.sessions[owner].unsent |= RECALL;
        }
        false
    }

    /// Fences a mount whose lease has expired, because another client needs the files.
    fn fence(&mut self, mount: usize, config: &Config, history: &mut Rc<History>) {
        self.expire_leases(mount);
        self.unregistered &= !(1 << mount);
        self.owner = self.owner.filter(|owner| *owner != mount);
        if self
            .lock_holder()
            .is_some_and(|holder| config.hosts[holder] == Some(mount))
        {
            self.files.lock = 0;
        }
        if config.rules.has(Rule::Fencing) {
            self.tokens[mount] += 1;
        }
        Rc::make_mut(history).fenced(mount);
    }

    /// Drops the mount's expired shared leases.
    fn expire_leases(&mut self, mount: usize) {
        let session = &mut self.sessions[mount];
        (session.holds, session.unacked, session.unsent) = (0, 0, INVALIDATE_ALL);
    }

    fn invalidate(&mut self, changes: u8, except: Option<usize>) {
        for mount in (0..MOUNTS).filter(|mount| Some(*mount) != except) {
            self.sessions[mount].unsent |= changes & self.sessions[mount].holds;
        }
    }

    fn all_acknowledged(&mut self, changes: u8, except: Option<usize>) -> bool {
        for mount in (0..MOUNTS).filter(|mount| Some(*mount) != except) {
            let session = self.sessions[mount];
            if (session.unsent | session.unacked) & changes == 0 {
                continue;
            }
            if session.left > 0 {
                return false;
            }
            self.expire_leases(mount);
        }
        true
    }

    /// Applies a request at most once. Returns `None` for a duplicate below the low-water mark.
    fn apply(
        &mut self,
        program: usize,
        request: Request,
        config: &Config,
        history: &mut Rc<History>,
    ) -> Option<Ret> {
        let (last, reply) = self.retry_cache[program];
        let command = request.op.is_command();
        if command && request.id == last {
            return Some(reply);
        }
        if command && request.id < last && config.rules.has(Rule::LowWaterMark) {
            return None;
        }
        let fenced = config.hosts[program].is_some_and(|mount| self.tokens[mount] != request.token);
        let ret = match request.op {
            Op::Append if fenced => Ret::Lost,
            Op::Lock => {
                self.free_lock(program, config, history);
                self.files.apply(request.op, program, request.mark)
            }
            op => self.files.apply(op, program, request.mark),
        };
        if command && request.id > last {
            self.retry_cache[program] = (request.id, ret);
        }
        Some(ret)
    }

    fn lock_holder(&self) -> Option<usize> {
        (self.files.lock as usize).checked_sub(1)
    }

    /// Revokes the lock of a mount whose lease has expired.
    fn free_lock(&mut self, program: usize, config: &Config, history: &mut Rc<History>) {
        let Some(holder) = self.lock_holder() else {
            return;
        };
        if let Some(mount) = config.hosts[holder]
            && holder != program
            && self.sessions[mount].left == 0
        {
            self.fence(mount, config, history);
        }
    }

    /// Applies buffered changes. Returns whether all succeeded, and the mount's current fencing token.
    pub(crate) fn apply_batch(
        &mut self,
        mount: usize,
        token: u8,
        batch: impl Iterator<Item = (usize, Op, u8)>,
    ) -> (bool, u8) {
        let mut all_applied = token == self.tokens[mount];
        if all_applied {
            for (program, op, mark) in batch {
                self.invalidate(op.changes(), Some(mount));
                all_applied &= self.files.apply(op, program, mark) == Ret::Done;
            }
        }
        (all_applied, self.tokens[mount])
    }

    /// Whether a mount was fenced so often that time stops, to keep the search finite.
    pub(crate) fn at_fence_limit(&self) -> bool {
        self.tokens.contains(&3)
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
