//! Starts each request on the thread that read it from the kernel. Most requests are served from memory, and cost less
//! than a switch to another thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::num::NonZeroU32;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use fuser::Request;
use futures::future::{BoxFuture, FutureExt};
use metrics::Histogram;
use ozone_client::timesheet::Measurement;
use ozone_common::supervisor::{Supervisor, panic_message};
use ozone_telemetry::metric;
use ozone_telemetry::request;
use tokio::runtime::Handle;

use crate::cache::alias::inode_of;
use crate::counts;
use crate::errno::Result;
use crate::fuse::Fuse;
use crate::fuse::abandoned::{Abandoned, Listing};
use crate::fuse::call::{Call, Kind};
use crate::fuse::convert::caller_of;
use crate::fuse::interrupts::Interrupts;
use crate::fuse::page_reads::PageReads;
use crate::fuse::reply::{self, Grant, Grants, Refuse};
use crate::kernel::invalidator::Invalidator;
use crate::ledger::change::Change;
use crate::profile::recording::Sample;
use crate::vfs::Vfs;

/// Copying this much takes longer than waking another reader.
const BULK_BYTES: usize = 128 << 10;

/// The state that waiting requests share.
#[derive(Default)]
pub(super) struct Waits {
    pub(super) interrupts: Interrupts,
    pub(super) abandoned: Abandoned,
    page_reads: PageReads,
}

impl Waits {
    pub(super) fn new(interrupts: Interrupts) -> Self {
        Self {
            interrupts,
            ..Self::default()
        }
    }

    /// Completes when no program needs the reply any longer. Returns a listing if the work must continue.
    async fn unwanted(&self, thread: Option<NonZeroU32>, call: Call) -> Option<Listing<'_>> {
        match (thread, call.kind) {
            (_, Kind::Release) => return Some(self.abandoned.slow(call).await),
            (None, _) | (_, Kind::WriteBack) => std::future::pending().await,
            (Some(thread), Kind::PageRead) => self.page_reads.dispensable(thread).await,
            (Some(thread), Kind::Read) => drop(self.abandoned.killed(thread, call).await),
            (Some(thread), _) => return Some(self.abandoned.killed(thread, call).await),
        }
        None
    }
}

impl Fuse {
    /// Runs `work` and replies with its result, or with EINTR once the caller is killed.
    pub(super) fn run<R, T, W>(
        &self,
        req: &Request,
        call: impl Into<Call>,
        reply: R,
        work: W,
        respond: impl FnOnce(R, T) + Send + 'static,
    ) where
        R: Refuse + Grants<T> + Send + 'static,
        T: Send + 'static,
        W: Future<Output = Result<T>> + Send + 'static,
    {
        self.run_boxed(req, call.into(), reply, Box::pin(work), Box::new(respond));
    }

    /// Is compiled once for each kind of reply, instead of once for each operation.
    fn run_boxed<R, T>(
        &self,
        req: &Request,
        call: Call,
        reply: R,
        work: BoxFuture<'static, Result<T>>,
        respond: Box<dyn FnOnce(R, T) + Send>,
    ) where
        R: Refuse + Grants<T> + Send + 'static,
        T: Send + 'static,
    {
        let (current, waits) = (self.vfs.clone(), self.waits.clone());
        let (vfs, caller, id) = (current.get(), caller_of(req), req.request_id());
        let thread = caller.pid;
        let task = async move {
            let change = call
                .must_run_once()
                .then(|| Change::begin(vfs.ledger(), id.0, call.op))
                .flatten();
            let mut work = pin!(Change::scope(change.clone(), async {
                for abandoned in waits.abandoned.changes_before(&call) {
                    abandoned.cancelled().await;
                }
                if vfs.is_inherited(call.node) || vfs.is_inherited(call.other) {
                    Box::pin(complete_inherited(&vfs, call)).await?;
                }
                if call.changes_files() && vfs.may_have_lost_locks() {
                    vfs.check_locks_of(&caller).await?;
                }
                work.await
            }));
            let mut pages = None;
            // Is polled only if the work has to wait.
            let unwanted = async {
                pages = call
                    .locked
                    .map(|(start, end)| vfs.note_locked(call.node, id.0, start..end));
                waits.unwanted(thread, call).await
            };
            let outcome = tokio::select! {
                biased;
                outcome = &mut work => outcome,
                listing = unwanted => {
                    // After the reply, no interrupt would end a wait for a lock.
                    waits.interrupts.interrupt(id);
                    reply.refuse(fuser::Errno::EINTR);
                    drop(pages);
                    if listing.is_some() {
                        let outcome = Invalidator::without_caller(work).await;
                        let grant = outcome.map(R::grant).unwrap_or_default();
                        Box::pin(discard(&vfs, call, grant)).await;
                    }
                    return;
                }
            };
            if let Some(handle) = change.as_ref().and_then(|it| it.give_up_earlier_handle()) {
                Box::pin(close_earlier_handle(&vfs, call, handle)).await;
            }
            match outcome {
                Ok(done) => {
                    if let Some((change, handle)) =
                        change.as_ref().zip(<R as Grants<T>>::handle(&done))
                    {
                        change.record_handle(handle, || vfs.record_handle(handle));
                    }
                    respond(reply, done);
                }
                Err(error) => {
                    if error.is(nix::errno::Errno::ESTALE) {
                        current.settled().await;
                        current.get().stale_retries().expect(thread);
                    }
                    reply::refuse(call.op, reply, &error);
                }
            }
            if let Some(pages) = pages {
                pages.finish();
            }
        };
        self.start(req, (call.op, call.node), Box::pin(task));
    }

    /// Starts `work`, and counts it for the gate and the metrics.
    fn start(&self, req: &Request, call: (&'static str, u64), work: BoxFuture<'static, ()>) {
        let (vfs, work) = (self.vfs.get(), self.handover.admit(work));
        let work = match self.sample(req, &vfs, call) {
            Some(sample) => sample.observe(work),
            None => work,
        };
        let started = Instant::now();
        let counted = work.map(move |()| {
            record_latency(call.0, started);
        });
        if start(&self.runtime, vfs.supervisor(), call.0, counted) {
            self.busy_poll.after_reply(req.pid(), started);
        }
        self.handover.gate.before_read(req.request_id());
    }

    /// Runs a step that needs no task. Its panic fails the mount, and must not end this reader: the end of the session
    /// would uncover the directory below the mount point.
    pub(super) fn run_inline(&self, op: &str, work: impl FnOnce(&Arc<Vfs>)) {
        let vfs = self.vfs.get();
        vfs.supervisor().catch(op, || work(&vfs));
    }

    /// Subtracts lookups of a node after its abandoned requests, for which the kernel no longer keeps it.
    pub(super) fn run_forget(&self, node: u64, lookups: u64) {
        let requests = self.waits.abandoned.requests_of(node);
        if requests.is_empty() {
            return self.run_inline("forget", |vfs| vfs.forget_node(node, lookups));
        }
        let vfs = self.vfs.get();
        self.runtime.spawn(async move {
            for request in requests {
                request.cancelled().await;
            }
            vfs.supervisor()
                .catch("forget", || vfs.forget_node(node, lookups));
        });
    }

    /// Called before a read or write of `bytes`.
    pub(super) fn announce_transfer(&self, bytes: usize) {
        if bytes >= BULK_BYTES {
            self.busy_poll.before_bulk_request();
        }
    }

    /// Returns `None` unless a profile counts the request.
    pub(super) fn sample(
        &self,
        req: &Request,
        vfs: &Vfs,
        (op, node): (&'static str, u64),
    ) -> Option<Sample> {
        if !Measurement::is_running() {
            return None;
        }
        self.profiler
            .sample(&caller_of(req), op, vfs.nodes().ino(inode_of(node)))
    }
}

/// Fetches the rows of the nodes that the request has from an earlier server.
async fn complete_inherited(vfs: &Vfs, call: Call) -> Result<()> {
    if matches!(call.op, "release" | "releasedir" | "unlock") {
        return Ok(());
    }
    let completed = async {
        vfs.complete_inherited(call.node).await?;
        vfs.complete_inherited(call.other).await
    };
    match completed.await {
        // A close must end its locks in any case.
        Err(_) if call.op == "flush" => Ok(()),
        completed => completed,
    }
}

/// Closes the handle of a reply that an earlier server has not sent.
async fn close_earlier_handle(vfs: &Vfs, call: Call, handle: u64) {
    vfs.remove_handle_record(handle);
    if call.op == "opendir" {
        vfs.release_dir(handle);
    } else if let Err(error) = vfs.release(handle).await {
        tracing::debug!(%error, "cannot close a file of the last server");
    }
}

/// Cleans up after a request whose result the kernel has not received.
async fn discard(vfs: &Vfs, call: Call, grant: Grant) {
    // The reply to an open may have had to drop old pages.
    if call.kind == Kind::Change || grant.file.is_some() {
        vfs.invalidate_node(call.node).await;
        if call.other != call.node {
            vfs.invalidate_node(call.other).await;
        }
    }
    if let Some(handle) = grant.file
        && let Err(error) = vfs.release(handle).await
    {
        tracing::debug!(%error, "cannot close the file of a killed process");
    }
    if let Some(handle) = grant.dir {
        vfs.release_dir(handle);
    }
    for node in grant.lookups {
        vfs.forget_node(node, 1);
    }
}

pub(super) fn record_latency(op: &'static str, started: Instant) {
    thread_local! {
        /// Finding a histogram in the registry costs more than many requests.
        static HISTOGRAMS: RefCell<BTreeMap<&'static str, Histogram>> = RefCell::default();
    }
    let took = started.elapsed();
    counts::add_call(op, took);
    HISTOGRAMS.with_borrow_mut(|histograms| {
        let register = || metrics::histogram!(metric::FS_REQUEST_SECONDS, "op" => op);
        histograms.entry(op).or_insert_with(register).record(took);
    });
}

/// Polls `work` once on this thread, and spawns it if it has to wait. A panic fails only this request: its dropped
/// reply sends EIO. A failure of `supervisor` drops every request. Returns whether `work` has finished.
fn start(
    runtime: &Handle,
    supervisor: &Supervisor,
    op: &'static str,
    work: impl Future<Output = ()> + Send + Unpin + 'static,
) -> bool {
    let mut work = Box::pin(request::begin_boxed("mount", op, work));
    let _runtime = runtime.enter();
    if supervisor.failure().is_some() {
        drop(work);
        return true;
    }
    let mut context = Context::from_waker(Waker::noop());
    // A future that has panicked is dropped and never polled again.
    let first = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(&mut context)));
    match first {
        Ok(Poll::Ready(())) => return true,
        Ok(Poll::Pending) => {
            let supervisor = supervisor.clone();
            runtime.spawn(async move { drop(supervisor.unless_failed(work).await) });
        }
        Err(panic) => {
            let message = panic_message(&*panic);
            tracing::error!(op, panic = message, "a request panicked and fails with EIO");
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::sync::oneshot;

    use super::*;

    struct Reply(mpsc::Sender<()>);

    impl Drop for Reply {
        fn drop(&mut self) {
            let _ = self.0.send(());
        }
    }

    #[tokio::test]
    async fn a_panic_drops_the_reply_and_the_thread_survives() {
        let (respond, replies) = mpsc::channel();
        let reply = Reply(respond);
        let supervisor = Supervisor::default();
        let work = async move {
            let _reply = reply;
            panic!("a fault");
        };
        start(&Handle::current(), &supervisor, "test", work.boxed());
        assert!(replies.try_recv().is_ok());
        assert_eq!(supervisor.failure(), None);
    }

    #[tokio::test]
    async fn the_panic_of_a_lasting_task_drops_waiting_and_later_replies() {
        let (runtime, supervisor) = (Handle::current(), Supervisor::default());
        let (reply, waiting) = oneshot::channel::<()>();
        let work = async move {
            let _reply = reply;
            std::future::pending().await
        };
        start(&runtime, &supervisor, "waiting", work.boxed());
        supervisor.spawn::<()>("faulty", async { panic!("a fault") });
        assert!(waiting.await.is_err());
        let (reply, later) = oneshot::channel();
        let work = async move { reply.send(()).unwrap() };
        start(&runtime, &supervisor, "later", work.boxed());
        assert!(later.await.is_err());
    }
}
