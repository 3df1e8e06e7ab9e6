//! Four names in two directories. A file is complete before it gets one of them, and never changes. Its bytes and its
//! size both identify it.

use bytes::Bytes;
use libc::{O_DIRECTORY, O_RDWR, RENAME_NOREPLACE};

use crate::check::model::{Key, Op, Outcome, Value};
use crate::fuse::File;
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::mounts::program::{Program, runs};
use crate::mounts::round::Round;

const FILES: [Key; 3] = [Key::A, Key::B, Key::C];

fn path(key: Key) -> &'static str {
    ["p/a", "p/b", "q/c", "p/dir"][key as usize]
}

/// Every eighth file is too large to be stored inline.
pub(super) fn size(value: Value) -> usize {
    usize::from(value) + if value % 8 == 1 { 80 * 256 } else { 0 }
}

pub(super) fn by_content(content: &Bytes) -> Outcome {
    match runs(content)[..] {
        [] => Outcome::Value(0),
        [(value, count)] if count == size(value) => Outcome::Value(value),
        ref runs => Outcome::Content(runs.to_vec()),
    }
}

fn by_size(found: usize) -> Outcome {
    match size(found as Value) == found {
        true => Outcome::Value(found as Value),
        false => Outcome::Size(found),
    }
}

/// All programs change all names.
pub(super) async fn share(program: &Program<'_>) -> Option<()> {
    let dirs = open_dirs(program).await?;
    while program.continues().await {
        let (thread, dir) = (&program.thread, path(Key::Dir));
        match below(20) {
            0 => {
                program
                    .perform(Op::PutIfAbsent(Key::Dir, 0), thread.mkdir(dir))
                    .await
            }
            1 => {
                program
                    .perform(Op::Unlink(Key::Dir), thread.rmdir(dir))
                    .await
            }
            2 => sync(program, &dirs).await,
            3..10 => change(program, "q", &FILES).await,
            _ => look(program).await,
        };
    }
    sync(program, &dirs).await
}

/// Two mounts change a directory each, and so get its delegation. The other programs cause recalls.
pub(super) async fn hold(program: &Program<'_>) -> Option<()> {
    let dirs = open_dirs(program).await?;
    while program.continues().await {
        match (program.id, below(12)) {
            (0 | 1, 0) => sync(program, &dirs).await,
            (0, 1..10) => change(program, "p", &[Key::A, Key::B]).await,
            (1, 1..10) => change(program, "q", &[Key::C]).await,
            _ if one_in(60) => change(program, "q", &FILES).await,
            (0 | 1, _) | (_, 0..3) => look(program).await,
            _ => {
                tokio::time::sleep(up_to_ms(40)).await;
                continue;
            }
        };
    }
    sync(program, &dirs).await
}

async fn open_dirs(program: &Program<'_>) -> Option<[File; 2]> {
    let open = |dir| program.attempt("opendir", program.thread.open(dir, O_DIRECTORY));
    Some([open("p").await?, open("q").await?])
}

async fn sync(program: &Program<'_>, [p, q]: &[File; 2]) -> Option<()> {
    program
        .perform(Op::Sync, async { p.fsync().await.and(q.fsync().await) })
        .await
}

/// Changes one or two of `keys`. New files begin under a private name in `dir`.
async fn change(program: &Program<'_>, dir: &str, keys: &[Key]) -> Option<()> {
    let (thread, key, other) = (&program.thread, pick(keys), pick(keys));
    let rename = |flags| thread.rename(path(key), path(other), flags);
    match below(10) {
        0..3 if key != other => program.perform(Op::Rename(key, other), rename(0)).await,
        3 if key != other => {
            program
                .perform(Op::RenameIfAbsent(key, other), rename(RENAME_NOREPLACE))
                .await
        }
        4 | 5 => {
            program
                .perform(Op::Unlink(key), thread.unlink(path(key)))
                .await
        }
        6 => {
            let file = program
                .perform(Op::PutIfAbsent(key, 0), program.create(path(key), O_RDWR))
                .await?;
            program.attempt("close", file.close()).await
        }
        _ => publish(program, dir, key).await,
    }
}

async fn publish(program: &Program<'_>, dir: &str, key: Key) -> Option<()> {
    let (thread, value) = (&program.thread, program.round.new_value());
    let private = format!("{dir}/{value}");
    program
        .attempt("store", program.store(&private, (value, size(value))))
        .await?;
    let rename = |flags| thread.rename(&private, path(key), flags);
    let claim = Op::PutIfAbsent(key, value);
    match below(4) {
        0 if program.round.links_across_directories => {
            program
                .perform(claim, thread.link(&private, path(key)))
                .await
        }
        0 | 1 => program.perform(claim, rename(RENAME_NOREPLACE)).await,
        _ => program.perform(Op::Put(key, value), rename(0)).await,
    }
}

async fn look(program: &Program<'_>) -> Option<()> {
    let key = pick(&FILES);
    match below(8) {
        0 => list(program).await,
        1..4 => {
            _ = program
                .observe(Op::Get(key), program.cat(path(key)), by_content)
                .await?
        }
        _ => {
            let stat = program.thread.stat(path(key));
            program
                .observe(Op::Get(key), stat, |attr| by_size(attr.size as usize))
                .await?;
        }
    }
    Some(())
}

/// A listing is not atomic: each name is an observation of its own.
async fn list(program: &Program<'_>) {
    let start = kernel::now();
    let listed = async { program.thread.open("p", O_DIRECTORY).await?.list().await }.await;
    for key in [Key::A, Key::B, Key::Dir] {
        let find =
            |names: Vec<String>| match names.iter().any(|name| format!("p/{name}") == path(key)) {
                true => Outcome::Exists,
                false => Outcome::Missing,
            };
        program.record(start, Op::Listed(key), listed.clone().map(find));
    }
}

pub(super) async fn observe_stored(round: &Round) {
    for key in FILES {
        let decode = |content: Option<Bytes>| content.as_ref().map_or(Outcome::Missing, by_content);
        round.observe(Op::Get(key), path(key), decode).await;
    }
}
