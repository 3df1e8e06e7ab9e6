//! The effect of each action, and its description in a trace.

use super::{Action, Config, Stage, World};
use crate::mount::{Cached, Renewal};
use crate::om::{INVALIDATE_ALL, Reply, Request};
use crate::rules::Rule;
use crate::spec::{Op, PROGRAMS};

impl World {
    /// Describes an action. Must be called before the action is performed.
    pub(crate) fn describe(&self, action: Action, config: &Config) -> String {
        let label = |program: usize| match config.hosts[program] {
            Some(mount) => format!("program {program} on mount {mount}"),
            None => format!("program {program} (direct)"),
        };
        match action {
            Action::Start(program) => {
                let op = self.op(program, config).map(|op| format!("{op:?}"));
                format!("{} calls {}", label(program), op.unwrap_or_default())
            }
            Action::Request(program, copy) => {
                let request = self.programs[program].net[copy];
                format!("OM receives from program {program}: {request:?}")
            }
            Action::Proceed(program) => format!("OM resumes the request of program {program}"),
            Action::Reply(program) => match self.programs[program].reply {
                Some(Reply { ret, leased, .. }) => {
                    format!("program {program} receives {ret:?}, leased: {leased}")
                }
                None => String::new(),
            },
            Action::Repeat(program) => format!("the request of program {program} is sent twice"),
            Action::Renew(mount) => format!("mount {mount} sends a renewal"),
            Action::Renewal(mount) => format!("OM receives the renewal of mount {mount}"),
            Action::RenewalReply(mount) => format!(
                "mount {mount} receives the reply to its renewal: {:?}",
                self.mounts[mount].renewal
            ),
            Action::BusyReply(mount) => {
                format!("mount {mount} takes only the lease from the reply")
            }
            Action::GiveUp(mount) => format!("mount {mount} gives up its lease on name 0"),
            Action::Return(mount) => format!("OM receives the return of mount {mount}"),
            Action::KernelInvalidate(mount) => {
                format!("the kernel of mount {mount} completes a deferred invalidation")
            }
            Action::FailOver => "the OM fails over".to_owned(),
            Action::Tick(None) => "time passes".to_owned(),
            Action::Tick(Some(mount)) => {
                format!("time passes, but the clock of mount {mount} skips the tick")
            }
        }
    }

    /// Performs an action; false when it is impossible in this state.
    pub(crate) fn act(&mut self, action: Action, config: &Config) -> bool {
        match action {
            Action::Start(program) => return self.start(program, config),
            Action::Request(program, copy) => {
                let Some(request) = self.programs[program].net[copy] else {
                    return false;
                };
                self.programs[program].net[copy] = None;
                self.om.receive(program, request);
                self.proceed(program, config);
            }
            Action::Proceed(program) => self.proceed(program, config),
            Action::Reply(program) => return self.handle_reply(program, config),
            Action::Repeat(program) => {
                let net = &mut self.programs[program].net;
                let free = net.iter().position(Option::is_none);
                let (Some(request), Some(free), 1..) = (net[0], free, self.duplicates) else {
                    return false;
                };
                net[free] = Some(request);
                self.duplicates -= 1;
            }
            Action::Renew(mount) => return self.renew(mount, config),
            Action::Renewal(mount) => {
                let Renewal::Sent { acknowledges } = self.mounts[mount].renewal else {
                    return false;
                };
                self.mounts[mount].renewal = self.om.renew(mount, acknowledges, config);
            }
            Action::RenewalReply(mount) => return self.take_renewal(mount, false, config),
            Action::BusyReply(mount) => return self.take_renewal(mount, true, config),
            Action::GiveUp(mount) => self.give_up(mount, config),
            Action::Return(mount) => {
                self.mounts[mount].is_returning = false;
                self.om.take_back(mount, config);
            }
            Action::KernelInvalidate(mount) => {
                if self.directory_in_use(mount, config) {
                    return false;
                }
                let deferred = std::mem::take(&mut self.mounts[mount].deferred);
                for name in (0..2).filter(|name| deferred & 1 << name != 0) {
                    self.mounts[mount].kernel[name] = Cached::Unknown;
                }
            }
            Action::FailOver => return self.fail_over(config),
            Action::Tick(slow) => {
                self.om.tick(config);
                for (number, mount) in self
                    .mounts
                    .iter_mut()
                    .enumerate()
                    .filter(|(number, _)| config.uses(*number))
                {
                    mount.tick(slow == Some(number));
                }
            }
        }
        true
    }

    /// Handles the reply to a renewal. A busy mount leaves the notices for the next one.
    fn take_renewal(&mut self, mount: usize, is_busy: bool, config: &Config) -> bool {
        let Renewal::Replied {
            invalidations,
            has_lease,
        } = self.mounts[mount].renewal
        else {
            return false;
        };
        if is_busy && invalidations & INVALIDATE_ALL != 0 {
            return false;
        }
        self.mounts[mount].extend(has_lease.then(|| config.mount_lease()), config.rules);
        if !is_busy && invalidations != 0 {
            self.mark_replies_stale(mount, config);
            let in_use = self.directory_in_use(mount, config);
            self.mounts[mount].invalidate(invalidations, in_use);
        }
        true
    }

    fn give_up(&mut self, number: usize, config: &Config) {
        self.returns -= 1;
        self.om.number_return(number);
        self.mark_replies_stale(number, config);
        let mount = &mut self.mounts[number];
        (mount.memory[0], mount.is_returning) = (Cached::Unknown, true);
        if config.rules.has(Rule::ExpireBeforeReturn) {
            mount.kernel[0] = Cached::Unknown;
        }
    }

    fn renew(&mut self, mount: usize, config: &Config) -> bool {
        let lease = config.mount_lease();
        let unsent = self.om.sessions[mount].unsent != 0;
        let mount = &mut self.mounts[mount];
        // A renewal has no effect if the lease is fresh and no invalidation is pending.
        if !(unsent || mount.can_acknowledge(config.entry_lock) || mount.left < lease) {
            return false;
        }
        mount.send_renewal(lease, config.entry_lock);
        true
    }

    /// Switches to a new leader. Clients resend their pending requests.
    fn fail_over(&mut self, config: &Config) -> bool {
        self.failovers -= 1;
        let lost: Vec<_> = (0..PROGRAMS)
            .map(|program| self.om.is_serving(program))
            .collect();
        self.om.fail_over(config.lease);
        for program in (0..PROGRAMS).filter(|program| lost[*program]) {
            let Some(op) = self.op(program, config) else {
                continue;
            };
            let op = match self.programs[program].stage {
                Stage::LookingUp(name) => Op::Lookup(name),
                Stage::Calling => op,
                Stage::Idle => continue,
            };
            let mark = self.mark(program);
            let program = &mut self.programs[program];
            let request = Request {
                id: program.request_id,
                op,
                mark,
            };
            let free = program.net.iter().position(Option::is_none);
            if let (Some(free), false) = (free, program.net.contains(&Some(request))) {
                program.net[free] = Some(request);
            }
        }
        true
    }
}
