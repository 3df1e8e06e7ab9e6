//! Readers and writers of three bytes of one growing file, under advisory locks.

use bytes::Bytes;
use libc::{F_RDLCK, F_UNLCK, F_WRLCK, O_RDWR};

use crate::check::model::{Descriptor, Key, Lock, Op, Outcome};
use crate::fuse::{File, Range};
use crate::kernel::{self, one_in, pick};
use crate::mounts::program::Program;
use crate::mounts::round::Round;

const BYTES: [Key; 3] = [Key::A, Key::B, Key::C];

fn offset(key: Key) -> u64 {
    key as u64 * 3000
}

/// A byte that was never written lies in a hole, or beyond the end.
fn decode(byte: Option<&u8>) -> Outcome {
    match byte {
        None | Some(0) => Outcome::Missing,
        Some(value) => Outcome::Value(*value),
    }
}

pub(super) async fn run(program: &Program<'_>, is_flock: bool) -> Option<()> {
    while program.continues().await {
        let file = program.open(O_RDWR).await?;
        let (one, other) = (pick(&BYTES), pick(&BYTES));
        let (first, last) = (one.min(other), one.max(other));
        let (range, first, last) = match is_flock {
            true => (Range::Flock, Key::A, Key::C),
            false => (Range::Bytes(offset(first), offset(last)), first, last),
        };
        let lock = Lock {
            owner: program.id,
            exclusive: !one_in(3),
            first,
            last,
        };
        let (start, kind) = (
            kernel::now(),
            if lock.exclusive { F_WRLCK } else { F_RDLCK },
        );
        let taken = file.lock(range, kind, one_in(2)).await;
        match program.record(start, Op::Lock(lock), taken.map(|()| Outcome::Done)) {
            Outcome::Refused => {
                program.attempt("close", file.close()).await?;
                continue;
            }
            Outcome::Done => _ = access(program, &file, lock).await,
            _ => {}
        }
        let unlock = Op::Unlock(program.id);
        // The mount learns of the close of a `flock` only after close(2) has returned.
        if is_flock || one_in(2) {
            program
                .perform(unlock, file.lock(range, F_UNLCK, false))
                .await?;
            program.attempt("close", file.close()).await?;
        } else {
            program.perform(unlock, file.close()).await?;
        }
    }
    Some(())
}

async fn access(program: &Program<'_>, file: &File, lock: Lock) -> Option<()> {
    let key = pick(&[lock.first, lock.last]);
    let read = Op::ReadByte(key, Descriptor::Locked);
    program
        .observe(read, file.read(offset(key), 1), |found| {
            decode(found.first())
        })
        .await?;
    if lock.exclusive {
        let value = program.round.new_value();
        program
            .perform(Op::Write(key, value), file.write(offset(key), (value, 1)))
            .await?;
        program.perform(Op::Sync, file.fsync()).await?;
    }
    Some(())
}

pub(super) async fn observe_stored(round: &Round) {
    for key in BYTES {
        let byte =
            |content: Option<Bytes>| decode(content.unwrap_or_default().get(offset(key) as usize));
        round
            .observe(Op::ReadByte(key, Descriptor::Fresh), "file", byte)
            .await;
    }
}
