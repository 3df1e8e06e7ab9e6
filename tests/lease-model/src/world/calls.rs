//! The steps of a system call: in the kernel, in the mount, and as requests to the OM.

use std::rc::Rc;

use super::{Config, Fault, Stage, World};
use crate::mount::{Cached, Delegation};
use crate::om::Request;
use crate::rules::Rule;
use crate::spec::{Files, Op, PROGRAMS, Ret};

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
            self.call(program, Stage::Calling, op, config);
            return true;
        };
        if op.changes() & 3 != 0 && self.directory_in_use(host, config) {
            return false;
        }
        let mount = &mut self.mounts[host];
        let alone = match &mut mount.delegation {
            // The call waits for a renewal, or for space in the queue.
            Delegation::Granted(_)
                if mount.left == 0 || (mount.queue[1].is_some() && op.is_command()) =>
            {
                return false;
            }
            Delegation::Granted(files) if op != Op::Fsync => {
                let before = *files;
                let ret = files.apply(op, program, mark);
                Some((ret, *files != before))
            }
            _ => None,
        };
        if alone.is_none() && op != Op::Fsync && !mount.is_flushed() {
            return false;
        }
        Rc::make_mut(&mut self.history).begin_call(program, op, mark);
        if let Some((ret, changed)) = alone {
            if changed {
                mount.buffer((program, op, mark));
            }
            self.end_call(program, ret, config);
            return true;
        }
        self.resume(program, op, config);
        true
    }

    /// Runs a system call until it returns or needs the OM.
    fn resume(&mut self, program: usize, op: Op, config: &Config) {
        let host = config.hosts[program].expect("the program runs on a mount");
        let mount = &mut self.mounts[host];
        match op {
            Op::Fsync => return self.programs[program].stage = Stage::Syncing,
            Op::Lock | Op::Unlock if !config.rules.has(Rule::SharedLocks) => {
                let holder = &mut self.local_locks[host];
                let ret = match *holder {
                    Some(other) if other != program => Ret::Busy,
                    _ => Ret::Done,
                };
                if ret == Ret::Done {
                    *holder = (op == Op::Lock).then_some(program);
                }
                return self.end_call(program, ret, config);
            }
            Op::Append if mount.unreported_loss => {
                return self.end_call(program, Ret::Lost, config);
            }
            Op::Read | Op::Append if op == Op::Read || !config.rules.has(Rule::BufferOwned) => {
                let Some(data) = mount.data.filter(|_| mount.left > 0) else {
                    return self.call(program, Stage::Reading, Op::Read, config);
                };
                return self.use_data(program, op, data, config);
            }
            _ => {}
        }
        let names = if let Op::Lookup(name) = op {
            1 << name
        } else {
            op.changes() & 3
        };
        for name in (0..2).filter(|name| names & 1 << name != 0) {
            let found = self.programs[program].found[name];
            if found == Cached::Unknown {
                self.programs[program].found[name] = self.mounts[host].cached(name);
            }
            if self.programs[program].found[name] == Cached::Unknown {
                return self.call(program, Stage::LookingUp(name), Op::Lookup(name), config);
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
        self.call(program, Stage::Calling, op, config);
    }

    fn invalidate_names(&mut self, mount: usize, changes: u8) {
        for name in (0..2).filter(|name| changes & 1 << name != 0) {
            self.mounts[mount].set_cached(name, Cached::Unknown);
        }
    }

    /// Reads the cached content, or appends at its end.
    fn use_data(&mut self, program: usize, op: Op, mut data: [u8; 3], config: &Config) {
        let (host, mark) = (
            config.hosts[program].expect("only mounts have data"),
            self.mark(program),
        );
        if op == Op::Read {
            return self.end_call(program, Ret::Data(data), config);
        }
        let end = Files {
            data,
            ..Files::default()
        }
        .length();
        data[end] = mark;
        self.mounts[host].data = Some(data);
        self.mounts[host].buffer((program, Op::WriteAt(end), mark));
        self.end_call(program, Ret::Done, config);
    }

    fn call(&mut self, program: usize, stage: Stage, op: Op, config: &Config) {
        let (mark, host) = (self.mark(program), config.hosts[program]);
        let token = host.map_or(0, |host| self.mounts[host].token);
        if let Some(host) = host {
            self.mounts[host].concurrent_request = config.grants;
        }
        self.requests += u8::from(config.counts);
        let program = &mut self.programs[program];
        let step = match stage {
            Stage::LookingUp(name) => name as u8,
            Stage::Reading => 2,
            _ => 3 + program.retries,
        };
        program.request_id = 8 * (program.done as u8 + 1) + step;
        program.stage = stage;
        program.stale = false;
        program.reply = None;
        let request = Request {
            id: program.request_id,
            op,
            mark,
            token,
        };
        let free = program.net.iter_mut().find(|copy| copy.is_none());
        *free.expect("at most two stale duplicates are in flight") = Some(request);
    }

    pub(super) fn proceed(&mut self, program: usize, config: &Config) {
        let reply = self.om.advance(program, config, &mut self.history);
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
            Stage::Reading => {
                let Ret::Data(data) = reply.ret else {
                    return false;
                };
                self.mounts[host].data = keep(crate::spec::CONTENT).then_some(data);
                self.use_data(program, op, data, config);
            }
            Stage::Calling => {
                if reply.token > self.mounts[host].token {
                    self.mounts[host].was_fenced(reply.token);
                }
                if op == Op::Lock && reply.token < self.mounts[host].token {
                    // The lock may have been revoked in the meantime.
                    self.programs[program].retries += 1;
                    self.call(program, Stage::Calling, op, config);
                    return true;
                }
                let keep = keep(op.changes());
                self.invalidate_names(host, op.changes());
                self.mark_replies_stale(host, config);
                match (op, reply.ret) {
                    (Op::Create(name), Ret::Done) if keep => {
                        let file = Cached::File(self.mark(program));
                        self.mounts[host].set_cached(name, file);
                    }
                    (Op::Append, Ret::Lost) => self.mounts[host].unreported_loss = true,
                    (Op::Append, _) => self.mounts[host].data = None,
                    _ => {}
                }
                self.end_call(program, reply.ret, config);
            }
            Stage::Idle | Stage::Syncing => return false,
        }
        true
    }

    pub(super) fn synced(&mut self, program: usize, config: &Config) -> bool {
        let Some(host) =
            config.hosts[program].filter(|_| self.programs[program].stage == Stage::Syncing)
        else {
            return false;
        };
        let mount = &mut self.mounts[host];
        if !mount.is_flushed() {
            return false;
        }
        let ret = if std::mem::take(&mut mount.unreported_loss) {
            Ret::Lost
        } else {
            Ret::Done
        };
        self.end_call(program, ret, config);
        true
    }

    /// Completes a system call and checks its result against the specification.
    fn end_call(&mut self, program: usize, ret: Ret, config: &Config) {
        let op = self.op(program, config).expect("a call is in progress");
        if let Some(host) = config.hosts[program].filter(|_| ret == Ret::Done) {
            let locked = &mut self.mounts[host].locked;
            *locked = op == Op::Lock || (*locked && op != Op::Unlock);
        }
        if let Some(trace_results) = &mut self.trace_results {
            trace_results.push(format!("{op:?} of program {program} returns {ret:?}"));
        }
        if !Rc::make_mut(&mut self.history).end_call(program, ret, &config.hosts) {
            self.fault = Some(Fault::NotLinearizable(program, op, ret));
        }
        let program = &mut self.programs[program];
        program.done += 1;
        program.stage = Stage::Idle;
        program.found = [Cached::Unknown; 2];
        program.stale = false;
        program.retries = 0;
    }
}
