//! One growing file of cells, four in a page. Each cell has a history of its own. The descriptors stay open, and writes
//! stay buffered until another mount needs them.

use std::ops::Range;

use libc::{F_UNLCK, F_WRLCK, O_RDWR, O_WRONLY};

use crate::check::model::{Descriptor, Key, Lock, Op, Outcome};
use crate::fuse::{self, File};
use crate::kernel::{below, one_in, pick, up_to_ms};
use crate::mounts::PROGRAMS;
use crate::mounts::program::{Program, runs};
use crate::mounts::round::Round;

const CELL_BYTES: usize = 1024;
const CELLS: usize = 48;

fn offset(cell: usize) -> u64 {
    (cell * CELL_BYTES) as u64
}

fn read(descriptor: Descriptor) -> Op {
    Op::ReadByte(Key::A, descriptor)
}

/// A cell that was never written lies in a hole, or beyond the end.
fn decode(cell: &[u8]) -> Outcome {
    match runs(cell)[..] {
        [] | [(0, CELL_BYTES)] => Outcome::Missing,
        [(value, CELL_BYTES)] => Outcome::Value(value),
        ref runs => Outcome::Content(runs.to_vec()),
    }
}

/// Returns one of the last cells up to `last`.
fn recent(last: usize) -> usize {
    last.saturating_sub(below(PROGRAMS as u64) as usize) % CELLS
}

/// All programs read and change records under range locks, as a database does.
pub(super) async fn update(program: &Program<'_>) -> Option<()> {
    let file = program.open(O_RDWR).await?;
    while program.continues().await {
        tokio::time::sleep(up_to_ms(pick(&[1, 200]))).await;
        let cell = recent(usize::from(program.round.last_value()) / 3);
        program.focus(cell..cell + 1);
        let range = fuse::Range::Bytes(offset(cell), offset(cell + 1) - 1);
        let lock = Op::Lock(Lock {
            owner: program.id,
            exclusive: true,
            first: Key::A,
            last: Key::A,
        });
        let locked = program.perform(lock, file.lock(range, F_WRLCK, true));
        if locked.await.is_some() {
            let content = file.read(offset(cell), CELL_BYTES as u32);
            let op = read(Descriptor::Locked);
            program.observe(op, content, |it| decode(it)).await;
            write(program, &file, cell..cell + 1).await;
        }
        let unlock = file.lock(range, F_UNLCK, false);
        program.perform(Op::Unlock(program.id), unlock).await;
    }
    program.sync_and_close(file).await
}

/// Each program writes every sixth cell without a lock. At times it overwrites or reads those of the others.
pub(super) async fn stride(program: &Program<'_>) -> Option<()> {
    let reader = program.open_reader().await?;
    let writer = program.open(pick(&[O_WRONLY, O_RDWR])).await?;
    let mut own = program.id;
    while program.continues().await {
        tokio::time::sleep(up_to_ms(pick(&[1, 200]))).await;
        let cell = recent(own);
        match below(if reader.is_direct() { 10 } else { 20 }) {
            0 => {
                let end = CELLS.min(cell + pick(&[1, 2, 6]));
                write(program, &writer, cell..end).await;
            }
            1 => _ = program.perform(Op::Sync, writer.fsync()).await,
            2..5 | 10.. => look(program, &reader, cell).await,
            _ => {
                write(program, &writer, own % CELLS..own % CELLS + 1).await;
                own += PROGRAMS;
            }
        }
    }
    program.sync_and_close(writer).await?;
    program.finish_reader(reader).await
}

async fn write(program: &Program<'_>, file: &File, cells: Range<usize>) {
    let value = program.round.new_value();
    let written = file.write(offset(cells.start), (value, cells.len() * CELL_BYTES));
    program.focus(cells);
    program.perform(Op::Write(Key::A, value), written).await;
}

async fn look(program: &Program<'_>, kept: &File, cell: usize) {
    program.focus(cell..cell + 1);
    let (offset, length) = (offset(cell), CELL_BYTES as u32);
    if one_in(if kept.is_direct() { 2 } else { 6 }) {
        let content = program.read_anew("file", offset, length);
        let op = read(Descriptor::Fresh);
        program.observe(op, content, |it| decode(it)).await;
    } else {
        let part = (offset, length);
        program.observe_kept(read, kept, part, decode).await;
    }
}

pub(super) async fn observe_stored(round: &Round) {
    let (start, content) = round.read_stored("file").await;
    let content = content.unwrap_or_default();
    let mut stored = content.chunks(CELL_BYTES);
    for cell in 0..CELLS {
        let found = decode(stored.next().unwrap_or_default());
        round.record_stored(cell, start, read(Descriptor::Fresh), found);
    }
}
