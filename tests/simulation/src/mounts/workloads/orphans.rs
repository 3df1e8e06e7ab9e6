//! Files that lose their name while programs create, open and use them. No call on an open file may fail, and no call
//! on a path may fail with `ESTALE`.

use std::time::Duration;

use libc::{O_RDONLY, O_RDWR};
use nix::errno::Errno;
use tokio::time::sleep;

use super::names::{by_content, size};
use crate::check::model::{Key, Op, Outcome};
use crate::fuse::{File, Result};
use crate::kernel::{below, one_in, pick, up_to_ms};
use crate::mounts::program::{Program, WHOLE_FILE};

const PATH: &str = "p/a";
/// Mounts report opens and closes within about this time.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// Turns the error of a lost race into `None`.
async fn unless<T>(expected: Errno, call: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    match call.await {
        Err(errno) if errno == expected => Ok(None),
        result => result.map(Some),
    }
}

/// Some programs create the file, while others remove or open it.
pub(super) async fn unlink(program: &Program<'_>) -> Option<()> {
    let thread = &program.thread;
    while program.continues().await {
        match program.id {
            0 | 1 => _ = create(program).await,
            // Such a client needs no lookup, and so can follow a create most closely.
            2 => {
                for _ in 0..4 {
                    program.round.in_turn(program.round.delete(PATH)).await;
                    sleep(up_to_ms(20)).await;
                }
            }
            3 => {
                let unlink = program.attempt("unlink", unless(Errno::ENOENT, thread.unlink(PATH)));
                program.round.in_turn(unlink).await;
            }
            _ => _ = visit(program).await,
        }
    }
    Some(())
}

/// Two programs rename new files over the one that the others open.
pub(super) async fn replace(program: &Program<'_>) -> Option<()> {
    let dir = program
        .attempt("opendir", program.thread.open("p", libc::O_DIRECTORY))
        .await?;
    while program.continues().await {
        if matches!(program.id, 0 | 2) {
            let value = program.round.new_value();
            let private = format!("q/{value}");
            program
                .attempt("store", program.store(&private, (value, size(value))))
                .await?;
            program
                .perform(
                    Op::Put(Key::A, value),
                    program.thread.rename(&private, PATH, 0),
                )
                .await;
            program.perform(Op::Sync, dir.fsync()).await;
        } else if one_in(3) {
            visit(program).await;
        } else {
            program
                .observe(Op::Get(Key::A), program.cat(PATH), by_content)
                .await;
        }
    }
    Some(())
}

async fn create(program: &Program<'_>) -> Option<()> {
    let create = unless(Errno::EEXIST, program.create(PATH, O_RDWR));
    let create = program.attempt("create", create);
    let file = program.round.in_turn(create).await??;
    linger().await;
    let value = program.round.new_value();
    program
        .attempt("write", file.write(0, (value, size(value))))
        .await?;
    program.attempt("fsync", file.fsync()).await?;
    program
        .observe(Op::Reread(value), file.read(0, WHOLE_FILE), by_content)
        .await?;
    program.attempt("close", file.close()).await
}

async fn visit(program: &Program<'_>) -> Option<()> {
    let thread = &program.thread;
    let file = program
        .attempt("open", unless(Errno::ENOENT, thread.open(PATH, O_RDONLY)))
        .await??;
    let inode = file.inode().clone();
    inspect(program, file).await?;
    // Like a process between its lookup and its open. The file may be gone, but if it opens, it must stay.
    for _ in 0..below(3) {
        match one_in(3) {
            true => sleep(REPORT_DELAY + up_to_ms(100)).await,
            false => linger().await,
        }
        let reopened = unless(Errno::ESTALE, thread.reopen(inode.clone(), O_RDONLY));
        inspect(program, program.attempt("reopen", reopened).await??).await?;
    }
    Some(())
}

/// A file is written once, so it keeps any content that it has.
async fn inspect(program: &Program<'_>, file: File) -> Option<()> {
    let content = program.attempt("read", file.read(0, WHOLE_FILE)).await?;
    linger().await;
    program.attempt("fstat", file.stat()).await?;
    if let Outcome::Value(value @ 1..) = by_content(&content) {
        program
            .observe(Op::Reread(value), file.read(0, WHOLE_FILE), by_content)
            .await?;
    }
    program.attempt("close", file.close()).await
}

/// Waits for a time that is mostly shorter than [`REPORT_DELAY`].
async fn linger() {
    sleep(up_to_ms(pick(&[1, 10, 40, 250]))).await;
}
