//! Grants and renewals of shared leases and delegations.

use super::{INVALIDATE_ALL, Om, Phase, RenewalReply, Request};
use crate::rules::Rule;
use crate::spec::MOUNTS;
use crate::world::Config;

impl Om {
    /// Grants a shared lease on the reply, if the mount can receive invalidations.
    pub(super) fn lease(&mut self, program: usize, objects: u8, config: &Config) -> bool {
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
        objects != 0
    }

    /// Handles a renewal. With `owns`, the mount claims to hold the delegation.
    pub(crate) fn renew(
        &mut self,
        mount: usize,
        acknowledges: bool,
        owns: bool,
        config: &Config,
    ) -> RenewalReply {
        let session = &mut self.sessions[mount];
        session.left = config.om_lease();
        if acknowledges {
            let acked = std::mem::take(&mut session.unacked);
            session.holds &= !acked;
            if acked & INVALIDATE_ALL != 0 {
                self.unregistered &= !(1 << mount);
            }
        }
        session.unacked |= std::mem::take(&mut session.unsent);
        match self.owner {
            Some(owner) if owner == mount && !owns => self.owner = None,
            // The mount reclaims its delegation from a new leader.
            None if owns && self.unregistered & 1 << mount != 0 => self.owner = Some(mount),
            _ => {}
        }
        let granted = config.grants && !owns && self.is_free_for(mount);
        if granted {
            self.owner = Some(mount);
        }
        RenewalReply {
            invalidations: self.sessions[mount].unacked,
            token: self.tokens[mount],
            granted: granted.then_some(self.files),
        }
    }

    /// Whether no other client uses or caches the files.
    fn is_free_for(&self, mount: usize) -> bool {
        let others = (0..MOUNTS).filter(|other| *other != mount);
        let cached = others.fold(0, |all, other| all | self.sessions[other].holds);
        let used = self.serving.iter().any(Option::is_some);
        let session = self.sessions[mount];
        !used
            && cached == 0
            && self.unregistered == 0
            && self.owner.is_none()
            && session.unacked == 0
    }
}
