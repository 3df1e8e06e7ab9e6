//! Programs claim new names in one directory, as with lock files. Each name has a history of its own, with one winner.

use libc::{O_DIRECTORY, O_WRONLY, RENAME_NOREPLACE};

use crate::check::model::{Key, Op};
use crate::kernel::{below, one_in, pick, up_to_ms};
use crate::mounts::program::Program;

const CLAIM: Op = Op::PutIfAbsent(Key::A, 0);

/// The first program is fast, so that its mount buffers claims. The others mostly want its last name.
pub(super) async fn run(program: &Program<'_>) -> Option<()> {
    let (thread, round) = (&program.thread, program.round);
    let dir = thread.open("p", O_DIRECTORY);
    let dir = program.attempt("opendir", dir).await?;
    let (idle_ms, new_one_in) = match program.id {
        0 => (120, 1),
        _ => (pick(&[120, 1500, 1500]), 4),
    };
    let mut step = 0;
    while program.continues().await {
        tokio::time::sleep(up_to_ms(idle_ms)).await;
        step += 1;
        let number = usize::from(match one_in(new_one_in) {
            true => round.new_value(),
            false => round.last_value(),
        });
        program.focus(number..number + 1);
        let name = format!("p/{number}");
        match below(4) {
            0 => program.perform(CLAIM, thread.mkdir(&name)).await,
            1 => create(program, CLAIM, &name).await,
            _ => publish(program, &format!("{name}-{}-{step}", program.id), &name).await,
        };
    }
    program.perform(Op::Sync, dir.fsync()).await
}

async fn create(program: &Program<'_>, op: Op, name: &str) -> Option<()> {
    let file = program.perform(op, program.create(name, O_WRONLY)).await?;
    program.attempt("close", file.close()).await
}

async fn publish(program: &Program<'_>, private: &str, name: &str) -> Option<()> {
    create(program, Op::Other("create"), private).await?;
    let thread = &program.thread;
    if one_in(2) {
        return program.perform(CLAIM, thread.link(private, name)).await;
    }
    let rename = thread.rename(private, name, RENAME_NOREPLACE);
    program.perform(CLAIM, rename).await
}
