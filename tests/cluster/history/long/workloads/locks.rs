//! Readers and writers of one file under advisory locks. A lock is held over several steps, so that faults find holders.

use rand::RngExt;

use super::overwrites::{BYTES, Overwrites, offset, read, write};
use super::{Program, Workload};
use crate::check::Via;
use crate::check::model::{Descriptor, Key, Lock, Op, Outcome};
use crate::long::client::Client;
use crate::long::worker::done;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Flock,
    Posix,
    Ofd,
}

pub(super) struct Locks {
    workload: Workload,
    held: Option<(Kind, Lock)>,
}

impl Locks {
    pub(super) fn new(workload: Workload) -> Self {
        Self {
            workload,
            held: None,
        }
    }

    fn acquire(&mut self, client: &mut Client<'_>, exclusive: bool, wait: bool) {
        let (kind, one, other) = match self.workload {
            Workload::Fcntl => (
                client.pick(&[Kind::Posix, Kind::Ofd]),
                client.pick(&BYTES),
                client.pick(&BYTES),
            ),
            _ => (Kind::Flock, Key::A, Key::C),
        };
        let lock = Lock {
            owner: client.id,
            exclusive,
            first: one.min(other),
            last: one.max(other),
        };
        let (access, mode) = if exclusive {
            ("RDWR", "EX")
        } else {
            ("RDONLY", "SH")
        };
        if !client.run(Op::Other("open"), &format!("open file file {access}")) {
            return;
        }
        let (from, to) = (offset(lock.first), offset(lock.last) + 1);
        let request = format!("lock file {kind:?} {mode} {wait} {from} {}", to - from);
        match client.call(Op::Lock(lock), &request, done) {
            Outcome::Done => self.held = Some((kind, lock)),
            Outcome::Refused => _ = client.run(Op::Other("close"), "close file"),
            _ => release(client, kind),
        }
    }
}

fn release(client: &mut Client<'_>, kind: Kind) {
    // The kernel reports the close of the other kinds to the mount only after close(2) has returned.
    if kind == Kind::Posix && client.rng.random() {
        client.run(Op::Unlock(client.id), "close file");
    } else {
        client.run(
            Op::Unlock(client.id),
            &format!("lock file {kind:?} UN false 0 0"),
        );
        client.run(Op::Other("close"), "close file");
    }
}

impl Program for Locks {
    fn open(&mut self, client: &mut Client<'_>) -> bool {
        // Fills the page cache.
        self.workload != Workload::Large || client.run(Op::Other("read"), "scan file")
    }

    fn step(&mut self, client: &mut Client<'_>) {
        let Some((_, lock)) = self.held else {
            let writers = if self.workload == Workload::Large {
                0.2
            } else {
                0.6
            };
            let (exclusive, wait) = (client.rng.random_bool(writers), client.rng.random_bool(0.1));
            return self.acquire(client, exclusive, wait);
        };
        let key = client.pick(&[lock.first, lock.last]);
        read(client, Descriptor::Locked, key);
        // The writes come late, when all readers have cached the file.
        if lock.exclusive && (self.workload != Workload::Large || client.events.len() > 60) {
            write(client, key);
        }
        if client.rng.random_bool(0.7) {
            self.finish(client);
        }
    }

    fn finish(&mut self, client: &mut Client<'_>) {
        if let Some((kind, lock)) = self.held.take() {
            if lock.exclusive {
                client.run(Op::Sync, "fsync file");
            }
            release(client, kind);
        }
    }

    fn remote_step(&mut self, client: &mut Client<'_>) {
        if client.rng.random_bool(0.2) {
            Overwrites.remote_step(client);
        }
    }

    fn observe(&mut self, client: &mut Client<'_>) {
        if let Via::Mount(_) = client.via {
            // This hangs if a lock outlives both its program and its session.
            self.acquire(client, true, true);
            self.finish(client);
        }
        Overwrites.observe(client);
    }
}
