//! One file that all programs append to, truncate and read. They close it at times, so that one mount can buffer.

use bytes::Bytes;
use libc::{O_APPEND, O_RDWR};

use crate::check::model::{Descriptor, Op, Outcome};
use crate::kernel::{below, one_in, pick, up_to_ms};
use crate::mounts::program::{Program, WHOLE_FILE, runs};
use crate::mounts::round::Round;

const READ: Op = Op::Read(Descriptor::Fresh);

fn decode(content: &Bytes) -> Outcome {
    Outcome::Content(runs(content))
}

pub(super) async fn run(program: &Program<'_>) -> Option<()> {
    let idle_ms = pick(&[20, 400, 1000]);
    while program.continues().await {
        tokio::time::sleep(up_to_ms(idle_ms)).await;
        match one_in(3) {
            true => _ = program.observe(READ, program.cat("file"), decode).await?,
            false => write(program).await?,
        }
    }
    Some(())
}

async fn write(program: &Program<'_>) -> Option<()> {
    let file = program
        .attempt("open", program.thread.open("file", O_RDWR | O_APPEND))
        .await?;
    while !one_in(6) && program.continues().await {
        match below(16) {
            0 => program.perform(Op::Truncate, file.truncate()).await?,
            1 | 2 => program.perform(Op::Sync, file.fsync()).await?,
            3..7 => {
                _ = program
                    .observe(Op::Read(Descriptor::Kept), file.read(0, WHOLE_FILE), decode)
                    .await?
            }
            _ => {
                // The largest record is not stored inline.
                let record = (
                    program.round.new_value(),
                    pick(&[10, 10, 100, 100, 3000, 17_000]),
                );
                program
                    .perform(Op::Append(record), file.write(0, record))
                    .await?;
            }
        }
    }
    program.perform(Op::Sync, file.fsync()).await?;
    program.attempt("close", file.close()).await
}

pub(super) async fn observe_stored(round: &Round) {
    round
        .observe(READ, "file", |content| decode(&content.unwrap_or_default()))
        .await;
}
