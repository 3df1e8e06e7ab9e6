//! The steps of a system call: in the kernel, in the mount, and as requests to the OM.

use std::rc::Rc;

use super::{Config, Fault, Stage, World};
use crate::mount::Cached;
use crate::om::Request;
use crate::rules::Rule;
use crate::spec::{Op, PROGRAMS, Ret};

impl World {
    pub(super) fn start(&mut self, program: usize, config: &Config) -> bool {
        let Some(op) = self
            .op(program, config)
            .filter(|_| self.programs[program].stage == Stage::Idle)
        else {
            return false;
        };
        let mark = self.mark(program);
        let Some(host) = config.hosts[program] else {
            Rc::make_mut(&mut self.history).begin_call(program, op, mark);
            self.call(program, Stage::Calling, op);
            return true;
        };
        let is_fenced = config.rules.has(Rule::Fence) && self.mounts[host].deferred != 0;
        if is_fenced || (op.changes() != 0 && self.directory_in_use(host, config)) {
            return false;
        }
        Rc::make_mut(&mut self.history).begin_call(program, op, mark);
        self.resume(program, op, config);
        true
    }

    /// Runs a system call until it returns or needs the OM.
    fn resume(&mut self, program: usize, op: Op, config: &Config) {
        let host = config.hosts[program].expect("the program runs on a mount");
        let names = if let Op::Lookup(name) = op {
            1 << name
        } else {
            op.changes()
        };
        for name in (0..2).filter(|name| names & 1 << name != 0) {
            let found = self.programs[program].found[name];
            if found == Cached::Unknown {
                self.programs[program].found[name] = self.mounts[host].cached(name);
            }
            if self.programs[program].found[name] == Cached::Unknown {
                return self.call(program, Stage::LookingUp(name), Op::Lookup(name));
            }
        }
        // The kernel decides these results without a request.
        let found = self.programs[program].found;
        let ret = match op {
            Op::Lookup(name) => match found[name] {
                Cached::File(file) => Some(Ret::File(file)),
                _ => Some(Ret::Missing),
            },
            Op::Create(name) => matches!(found[name], Cached::File(_)).then_some(Ret::Exists),
            Op::Unlink(name) => (found[name] == Cached::Nothing).then_some(Ret::Missing),
            Op::Rename if found[0] == Cached::Nothing => Some(Ret::Missing),
            // Both names are one inode: rename(2) does nothing.
            Op::Rename if found[0] == found[1] && !config.rules.has(Rule::NewNode) => {
                Some(Ret::Done)
            }
            _ => None,
        };
        if let Some(ret) = ret {
            return self.end_call(program, ret, config);
        }
        if config.rules.has(Rule::ForgetOwn) {
            self.invalidate_names(host, op.changes());
            self.mark_replies_stale(host, config);
        }
        self.call(program, Stage::Calling, op);
    }

    fn invalidate_names(&mut self, mount: usize, changes: u8) {
        for name in (0..2).filter(|name| changes & 1 << name != 0) {
            self.mounts[mount].set_cached(name, Cached::Unknown);
        }
    }

    fn call(&mut self, program: usize, stage: Stage, op: Op) {
        let mark = self.mark(program);
        let program = &mut self.programs[program];
        let step = match stage {
            Stage::LookingUp(name) => name as u8,
            _ => 2,
        };
        program.request_id = 8 * (program.done as u8 + 1) + step;
        program.stage = stage;
        program.stale = false;
        program.reply = None;
        let request = Request {
            id: program.request_id,
            op,
            mark,
        };
        let free = program.net.iter_mut().find(|copy| copy.is_none());
        *free.expect("at most two stale duplicates are in flight") = Some(request);
    }

    pub(super) fn proceed(&mut self, program: usize, config: &Config) {
        let reply = self.om.advance(program, config);
        // Discard the reply to a stale duplicate.
        if let Some(reply) = reply.filter(|reply| reply.id == self.programs[program].request_id) {
            self.programs[program].reply = Some(reply);
        }
    }

    pub(super) fn handle_reply(&mut self, program: usize, config: &Config) -> bool {
        let Some(reply) = self.programs[program].reply.take() else {
            return false;
        };
        let (Some(op), false) = (
            self.op(program, config),
            self.programs[program].stage == Stage::Idle,
        ) else {
            // A reply to a stale duplicate.
            return true;
        };
        let Some(host) = config.hosts[program] else {
            self.end_call(program, reply.ret, config);
            return true;
        };
        let is_calling = |other: usize| {
            self.programs[other].stage == Stage::Calling && config.hosts[other] == Some(host)
        };
        let changing = (0..PROGRAMS).filter(|other| *other != program && is_calling(*other));
        let changing = changing
            .filter_map(|other| self.op(other, config))
            .fold(0, |all, op| all | op.changes());
        let changing = if config.rules.has(Rule::ForgetOwn) {
            changing
        } else {
            0
        };
        let stale = self.programs[program].stale && config.rules.has(Rule::DropOldAnswers);
        let keep = |touched: u8| reply.leased && !stale && changing & touched == 0;
        match self.programs[program].stage {
            Stage::LookingUp(name) => {
                let cached = Cached::of(reply.ret);
                self.programs[program].found[name] = cached;
                self.mounts[host].set_cached(
                    name,
                    if keep(1 << name) {
                        cached
                    } else {
                        Cached::Unknown
                    },
                );
                self.resume(program, op, config);
            }
            Stage::Calling => {
                let keep = keep(op.changes());
                self.invalidate_names(host, op.changes());
                self.mark_replies_stale(host, config);
                if let (Op::Create(name), Ret::Done, true) = (op, reply.ret, keep) {
                    let file = Cached::File(self.mark(program));
                    self.mounts[host].set_cached(name, file);
                }
                self.end_call(program, reply.ret, config);
            }
            Stage::Idle => return false,
        }
        true
    }

    /// Completes a system call and checks its result against the specification.
    fn end_call(&mut self, program: usize, ret: Ret, config: &Config) {
        let op = self.op(program, config).expect("a call is in progress");
        if let Some(trace_results) = &mut self.trace_results {
            trace_results.push(format!("{op:?} of program {program} returns {ret:?}"));
        }
        if !Rc::make_mut(&mut self.history).end_call(program, ret) {
            self.fault = Some(Fault::NotLinearizable(program, op, ret));
        }
        let program = &mut self.programs[program];
        program.done += 1;
        program.stage = Stage::Idle;
        program.found = [Cached::Unknown; 2];
        program.stale = false;
    }
}
