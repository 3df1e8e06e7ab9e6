//! One file that programs append to and read.

use libc::{O_APPEND, O_RDWR, O_WRONLY};

use crate::check::model::{Descriptor, Op, Outcome};
use crate::fuse::{Attr, File};
use crate::kernel::{below, one_in, pick, up_to_ms};
use crate::mounts::program::{HEAD_START, Program, WHOLE_FILE, runs};
use crate::mounts::round::Round;

const READ: Op = Op::Read(Descriptor::Fresh);

fn decode(content: &[u8]) -> Outcome {
    Outcome::Content(runs(content))
}

/// All programs append, truncate and read. They close the file at times.
pub(super) async fn share(program: &Program<'_>) -> Option<()> {
    let idle_ms = pick(&[20, 400, 1000]);
    while program.continues().await {
        tokio::time::sleep(up_to_ms(idle_ms)).await;
        match one_in(3) {
            true => {
                _ = program
                    .observe(READ, program.cat("file"), |it| decode(it))
                    .await
            }
            false => write(program).await?,
        }
    }
    Some(())
}

async fn write(program: &Program<'_>) -> Option<()> {
    let file = program.open(O_RDWR | O_APPEND).await?;
    while !one_in(6) && program.continues().await {
        match below(16) {
            0 => program.perform(Op::Truncate, file.truncate()).await?,
            1 | 2 => program.perform(Op::Sync, file.fsync()).await?,
            3..7 => reread(program, &file).await,
            _ => append(program, &file).await?,
        }
    }
    program.sync_and_close(file).await
}

async fn append(program: &Program<'_>, file: &File) -> Option<()> {
    // The largest record is not stored inline.
    let length = pick(&[10, 10, 100, 100, 3000, 17_000]);
    let record = (program.round.new_value(), length);
    program
        .perform(Op::Append(record), file.write(0, record))
        .await
}

async fn reread(program: &Program<'_>, file: &File) {
    program
        .observe_kept(Op::Read, file, (0, WHOLE_FILE), decode)
        .await;
}

/// The first program writes a log, and keeps it open. The others follow it.
pub(super) async fn log(program: &Program<'_>) -> Option<()> {
    if program.id != 0 {
        return follow(program).await;
    }
    tokio::time::sleep(HEAD_START).await;
    let file = program.open(O_WRONLY | O_APPEND).await?;
    while program.continues().await {
        tokio::time::sleep(up_to_ms(pick(&[1, 250]))).await;
        append(program, &file).await?;
        if one_in(8) {
            program.perform(Op::Sync, file.fsync()).await?;
        }
    }
    program.sync_and_close(file).await
}

async fn follow(program: &Program<'_>) -> Option<()> {
    let file = program.open_reader().await?;
    let size = |attr: &Attr| Outcome::Size(attr.size as usize);
    let idle_ms = pick(&[200, 1000]);
    while program.continues().await {
        tokio::time::sleep(up_to_ms(idle_ms)).await;
        match below(if file.is_direct() { 4 } else { 12 }) {
            0 => {
                let stat = program.thread.stat("file");
                program.observe(Op::Size, stat, size).await?;
            }
            1 => _ = program.observe(Op::Size, file.stat(), size).await?,
            2 => {
                let content = program.cat("file");
                program.observe(READ, content, |it| decode(it)).await?;
            }
            _ => reread(program, &file).await,
        }
    }
    program.finish_reader(file).await
}

pub(super) async fn observe_stored(round: &Round) {
    round
        .observe(READ, "file", |content| decode(&content.unwrap_or_default()))
        .await;
}
