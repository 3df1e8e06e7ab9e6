//! One process on a mount, which records the results of its calls.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use libc::{O_CREAT, O_DIRECT, O_EXCL, O_RDONLY, O_RDWR, O_WRONLY};
use nix::errno::Errno;

use super::round::{Round, failure};
use crate::check::Via;
use crate::check::model::{Descriptor, Op, Outcome, Run};
use crate::fuse::{File, Result, Thread};
use crate::kernel::{self, one_in, pick, up_to_ms};

/// No file of a round is larger.
pub(super) const WHOLE_FILE: u32 = 1 << 20;
/// A program ends after this many steps, or after this time.
const STEPS: usize = 25;
const RUN_TIME: Duration = Duration::from_millis(2000);
pub(super) const HEAD_START: Duration = Duration::from_millis(50);

pub(super) struct Program<'a> {
    pub(super) id: usize,
    pub(super) thread: Thread,
    pub(super) round: &'a Round,
    pub(super) via: Via,
    subjects: RefCell<Range<usize>>,
    steps_left: Cell<usize>,
    end: Duration,
}

pub(super) fn runs(content: &[u8]) -> Vec<Run> {
    content
        .chunk_by(|a, b| a == b)
        .map(|run| (run[0], run.len()))
        .collect()
}

impl<'a> Program<'a> {
    pub(super) fn new(id: usize, via: Via, thread: Thread, round: &'a Round) -> Self {
        let end = kernel::now() + RUN_TIME;
        Self {
            id,
            thread,
            round,
            via,
            subjects: RefCell::new(0..1),
            steps_left: STEPS.into(),
            end,
        }
    }

    /// Enters the directory of the round.
    pub(super) async fn enter(&mut self) -> Option<()> {
        let mut thread = self.thread.clone();
        self.attempt("chdir", thread.chdir(self.round.dir()))
            .await?;
        self.thread = thread;
        Some(())
    }

    /// Sometimes waits, and returns whether another step follows.
    pub(super) async fn continues(&self) -> bool {
        if one_in(3) {
            tokio::time::sleep(up_to_ms(30)).await;
        }
        let left = self.steps_left.get();
        self.steps_left.set(left.saturating_sub(1));
        left > 0 && kernel::now() < self.end
    }

    /// Selects the histories for the following calls, in a round that has one for each name or cell.
    pub(super) fn focus(&self, subjects: Range<usize>) {
        self.subjects.replace(subjects);
    }

    /// Records a call that has just ended. A failure ends the program.
    pub(super) fn record(&self, start: Duration, op: Op, result: Result<Outcome>) -> Outcome {
        let outcome = result.unwrap_or_else(|errno| match (errno, op) {
            (_, Op::Sync | Op::Other(_) | Op::Reread(_)) => failure(errno),
            (Errno::ENOENT, Op::Put(..) | Op::PutIfAbsent(..)) => failure(errno),
            (Errno::ENOENT, _) => Outcome::Missing,
            (Errno::EINTR, Op::Read(_)) => Outcome::Interrupted,
            (Errno::EEXIST, _) => Outcome::Exists,
            (Errno::EAGAIN, Op::Lock(_)) => Outcome::Refused,
            _ => failure(errno),
        });
        if matches!(outcome, Outcome::Failed(_)) {
            self.steps_left.set(0);
        }
        let caller = (self.id, self.via);
        let subjects = self.subjects.borrow().clone();
        self.round
            .record(caller, subjects, start, op, outcome.clone());
        outcome
    }

    /// Records a call whose result `decode` describes.
    pub(super) async fn observe<T>(
        &self,
        op: Op,
        call: impl Future<Output = Result<T>>,
        decode: impl FnOnce(&T) -> Outcome,
    ) -> Option<T> {
        let start = kernel::now();
        let result = call.await;
        self.record(
            start,
            op,
            result.as_ref().map(decode).map_err(|errno| *errno),
        );
        result.ok()
    }

    /// Records a read without a lock through an older descriptor.
    pub(super) async fn observe_kept(
        &self,
        op: fn(Descriptor) -> Op,
        file: &File,
        (offset, length): (u64, u32),
        decode: fn(&[u8]) -> Outcome,
    ) {
        let op = op(match file.is_direct() {
            true => Descriptor::Direct,
            false => Descriptor::Kept,
        });
        let decode = |content: &Bytes| match op {
            Op::ReadByte(_, Descriptor::Kept) if content.is_empty() => Outcome::EndOfFile,
            _ => decode(content),
        };
        self.observe(op, file.read(offset, length), decode).await;
    }

    /// Opens the shared file for [`Self::observe_kept`]. A mount caches an empty file only for a writable descriptor, and
    /// only before other mounts have one. Program 1 therefore gets a head start.
    pub(super) async fn open_reader(&self) -> Option<File> {
        if self.id == 1 && !one_in(3) {
            return self.open(O_RDWR).await;
        }
        tokio::time::sleep(HEAD_START).await;
        self.open(O_RDONLY | pick(&[0, O_DIRECT])).await
    }

    /// Closes a direct descriptor, and leaves a cached one to the last check of the round.
    pub(super) async fn finish_reader(&self, file: File) -> Option<()> {
        if file.is_direct() {
            return self.attempt("close", file.close()).await;
        }
        self.round.keep_reader(self.via, file);
        Some(())
    }

    pub(super) async fn perform<T>(
        &self,
        op: Op,
        call: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        self.observe(op, call, |_| Outcome::Done).await
    }

    /// Records a call outside the model, which must not fail.
    pub(super) async fn attempt<T>(
        &self,
        name: &'static str,
        call: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        self.perform(Op::Other(name), call).await
    }

    /// Opens the shared file of the round.
    pub(super) async fn open(&self, flags: i32) -> Option<File> {
        self.attempt("open", self.thread.open("file", flags)).await
    }

    pub(super) async fn sync_and_close(&self, file: File) -> Option<()> {
        self.perform(Op::Sync, file.fsync()).await;
        self.attempt("close", file.close()).await
    }

    /// Creates a file that does not exist.
    pub(super) async fn create(&self, path: &str, access: i32) -> Result<File> {
        let file = self.thread.open(path, access | O_CREAT | O_EXCL).await?;
        self.round.add_file(file.inode().attr().ino);
        Ok(file)
    }

    /// Creates a file with a content.
    pub(super) async fn store(&self, path: &str, content: Run) -> Result<()> {
        let file = self.create(path, pick(&[O_RDWR, O_WRONLY])).await?;
        file.write(0, content).await?;
        file.close().await
    }

    pub(super) async fn cat(&self, path: &str) -> Result<Bytes> {
        self.read_anew(path, 0, WHOLE_FILE).await
    }

    pub(super) async fn read_anew(&self, path: &str, offset: u64, length: u32) -> Result<Bytes> {
        let file = self.thread.open(path, O_RDONLY).await?;
        let content = file.read(offset, length).await?;
        file.close().await.map(|()| content)
    }
}
