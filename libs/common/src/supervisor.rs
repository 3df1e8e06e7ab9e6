//! Starts lasting tasks and threads, and reports the first one that panics (docs/design/architecture.md).
//!
//! A task is lasting if later requests rely on it: a loop, a listener, the consumer of a queue. Its panic would leave
//! a process that looks healthy and no longer does that work. The task of one request needs no supervisor, because its
//! caller sees the failure.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, LazyLock, OnceLock};
use std::{io, thread};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The panic of a lasting task.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the task {task} has panicked ({message}): restart the process, and report this bug with its log"
)]
pub struct TaskPanic {
    /// The name under which the task was started.
    pub task: String,
    /// The message of the panic.
    pub message: String,
}

/// Watches tasks that fail together. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Supervisor(Arc<State>);

#[derive(Debug, Default)]
struct State {
    parent: Option<Supervisor>,
    first_panic: OnceLock<TaskPanic>,
    /// Cancelled after `first_panic` is set, here or in the parent.
    failed: CancellationToken,
}

tokio::task_local! {
    /// The supervisor and the name of the lasting task or thread that runs.
    static LASTING: (Supervisor, Arc<str>);
}

/// Starts a lasting task under [`Supervisor::of_process`].
pub fn spawn<T: Send + 'static>(
    name: &str,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    Supervisor::of_process().spawn(name, task)
}

/// Starts a lasting thread under [`Supervisor::of_process`].
pub fn spawn_thread(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<thread::JoinHandle<()>> {
    let builder = thread::Builder::new().name(name.to_owned());
    let (supervisor, name) = (Supervisor::of_process(), Arc::<str>::from(name));
    let lasting = (supervisor.clone(), name.clone());
    builder.spawn(move || LASTING.sync_scope(lasting, || supervisor.watch(&name, work)))
}

/// Like [`tokio::task::spawn_blocking`]. If a lasting task calls this, a panic of `work` counts as the task's own.
///
/// A worker would otherwise take a broken invariant for a passing error and retry, or miss it after a timeout. Any
/// other caller, such as a request, only gets the error of the handle.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    spawn_blocking_boxed(Box::new(work))
}

/// Takes a trait object, so that the runtime's code is compiled once for each type of result.
fn spawn_blocking_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    let lasting = LASTING.try_with(|lasting| lasting.clone()).ok();
    tokio::task::spawn_blocking(move || match lasting {
        Some((supervisor, name)) => supervisor.watch(&name, work),
        None => work(),
    })
}

/// Returns the text of a caught panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let literal = panic.downcast_ref::<&str>().copied();
    let formatted = || panic.downcast_ref::<String>().map(String::as_str);
    literal.or_else(formatted).unwrap_or("no message")
}

impl Supervisor {
    /// Returns the supervisor of all servers and libraries in this process. The program exits when it fails.
    pub fn of_process() -> &'static Self {
        static PROCESS: LazyLock<Supervisor> = LazyLock::new(Supervisor::default);
        &PROCESS
    }

    /// Returns a supervisor that fails with this one, and whose own failure does not spread.
    pub fn child(&self) -> Self {
        Self(Arc::new(State {
            parent: Some(self.clone()),
            first_panic: OnceLock::new(),
            failed: self.0.failed.child_token(),
        }))
    }

    /// Like [`tokio::spawn`]. A task that returns or is aborted has not failed.
    pub fn spawn<T: Send + 'static>(
        &self,
        name: &str,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.spawn_boxed(name.into(), Box::pin(task))
    }

    /// Takes a trait object, so that the runtime's code is compiled once for each type of result.
    fn spawn_boxed<T: Send + 'static>(
        &self,
        name: Arc<str>,
        mut task: Pin<Box<dyn Future<Output = T> + Send>>,
    ) -> JoinHandle<T> {
        let (this, lasting) = (self.clone(), (self.clone(), name.clone()));
        let watched = poll_fn(move |context| this.watch(&name, || task.as_mut().poll(context)));
        tokio::spawn(LASTING.scope(lasting, watched))
    }

    /// Like [`watch`](Self::watch), for a future that runs in the caller's task.
    pub async fn watch_future<F: Future>(&self, name: &str, mut work: Pin<&mut F>) -> F::Output {
        poll_fn(|context| self.watch(name, || work.as_mut().poll(context))).await
    }

    /// Runs `work` on this thread. Its panic fails this supervisor, and then continues to unwind.
    pub fn watch<T>(&self, name: &str, work: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            self.record(name, panic_message(&*panic));
            resume_unwind(panic)
        })
    }

    /// Like [`watch`](Self::watch), on a thread that must survive the panic. Returns `None` after one.
    pub fn catch<T>(&self, name: &str, work: impl FnOnce() -> T) -> Option<T> {
        catch_unwind(AssertUnwindSafe(|| self.watch(name, work))).ok()
    }

    fn record(&self, task: &str, message: &str) {
        tracing::error!(task, panic = message, "a lasting task has panicked");
        self.0.first_panic.get_or_init(|| TaskPanic {
            task: task.to_owned(),
            message: message.to_owned(),
        });
        self.0.failed.cancel();
    }

    /// Returns the first panic. Takes no lock.
    pub fn failure(&self) -> Option<&TaskPanic> {
        let inherited = || self.0.parent.as_ref()?.failure();
        self.0.first_panic.get().or_else(inherited)
    }

    /// Waits for the first panic.
    pub async fn failed(&self) -> TaskPanic {
        loop {
            if let Some(panic) = self.failure() {
                return panic.clone();
            }
            self.0.failed.cancelled().await;
        }
    }

    /// Runs `work`, which may wait for a supervised task. Drops it after a failure.
    pub async fn unless_failed<T>(&self, work: impl Future<Output = T>) -> Result<T, TaskPanic> {
        tokio::select! {
            biased;
            panic = self.failed() => Err(panic),
            done = work => Ok(done),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    async fn panic_in(supervisor: &Supervisor, name: &str) {
        let text = format!("fault of {name}");
        let task: JoinHandle<()> = supervisor.spawn(name, async move {
            tokio::task::yield_now().await;
            panic!("{text}");
        });
        assert!(task.await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn the_first_panic_is_reported_and_ends_waiting_work() {
        let supervisor = Supervisor::default();
        let waiting = supervisor.unless_failed(pending::<()>());
        let (waited, ()) = tokio::join!(waiting, panic_in(&supervisor, "first"));
        let panic = waited.unwrap_err();
        assert_eq!((&*panic.task, &*panic.message), ("first", "fault of first"));
        panic_in(&supervisor, "second").await;
        assert_eq!(supervisor.unless_failed(async {}).await, Err(panic));
    }

    #[tokio::test]
    async fn a_task_that_returns_or_is_aborted_has_not_failed() {
        let supervisor = Supervisor::default();
        let endless = supervisor.spawn("endless", pending::<()>());
        assert_eq!(supervisor.spawn("short", async { 7 }).await.unwrap(), 7);
        endless.abort();
        assert!(endless.await.unwrap_err().is_cancelled());
        assert_eq!(supervisor.failure(), None);
    }

    #[tokio::test]
    async fn a_failure_spreads_only_to_children() {
        let parent = Supervisor::default();
        let (child, sibling) = (parent.child(), parent.child());
        panic_in(&child, "child").await;
        assert_eq!((parent.failure(), sibling.failure()), (None, None));
        let (panic, ()) = tokio::join!(sibling.failed(), panic_in(&parent, "parent"));
        assert_eq!(panic.task, "parent");
    }

    #[test]
    fn the_panic_of_a_thread_fails_the_process() {
        let thread = spawn_thread("faulty", || panic!("a fault")).unwrap();
        assert!(thread.join().is_err());
        let panic = Supervisor::of_process().failure().unwrap();
        assert_eq!(panic.message, "a fault");
    }

    #[test]
    fn a_caught_panic_fails_the_supervisor_and_spares_the_thread() {
        let supervisor = Supervisor::default();
        assert_eq!(supervisor.catch("sound", || 7), Some(7));
        assert_eq!(supervisor.catch::<()>("faulty", || panic!("a fault")), None);
        assert_eq!(supervisor.failure().unwrap().task, "faulty");
    }
}
