//! One process on a mount, which records the results of its calls.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use libc::{O_CREAT, O_EXCL, O_RDONLY, O_RDWR};
use nix::errno::Errno;

use super::round::{Round, failure};
use crate::check::Via;
use crate::check::model::{Op, Outcome, Run};
use crate::fuse::{File, Result, Thread};
use crate::kernel::{self, one_in, up_to_ms};

/// No file of a round is larger.
pub(super) const WHOLE_FILE: u32 = 1 << 20;
/// A program ends after this many steps, or after this time.
const STEPS: usize = 25;
const RUN_TIME: Duration = Duration::from_millis(2000);

pub(super) struct Program<'a> {
    pub(super) id: usize,
    pub(super) thread: Thread,
    pub(super) round: &'a Round,
    via: Via,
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

    /// Records a call that has just ended. A failure ends the program.
    pub(super) fn record(&self, start: Duration, op: Op, result: Result<Outcome>) -> Outcome {
        let outcome = result.unwrap_or_else(|errno| match (errno, op) {
            (_, Op::Sync | Op::Other(_) | Op::Reread(_)) => failure(errno),
            (Errno::ENOENT, _) => Outcome::Missing,
            (Errno::EEXIST, _) => Outcome::Exists,
            (Errno::EAGAIN, Op::Lock(_)) => Outcome::Refused,
            _ => failure(errno),
        });
        if matches!(outcome, Outcome::Failed(_)) {
            self.steps_left.set(0);
        }
        self.round
            .record((self.id, self.via), start, op, outcome.clone());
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

    /// Creates a file that does not exist.
    pub(super) async fn create(&self, path: &str) -> Result<File> {
        let file = self.thread.open(path, O_RDWR | O_CREAT | O_EXCL).await?;
        self.round.add_file(file.inode().attr().ino);
        Ok(file)
    }

    /// Creates a file with a content.
    pub(super) async fn store(&self, path: &str, content: Run) -> Result<()> {
        let file = self.create(path).await?;
        file.write(0, content).await?;
        file.close().await
    }

    pub(super) async fn cat(&self, path: &str) -> Result<Bytes> {
        let file = self.thread.open(path, O_RDONLY).await?;
        let content = file.read(0, WHOLE_FILE).await?;
        file.close().await.map(|()| content)
    }
}
