//! The background tasks of a mount, which fail together (docs/design/architecture.md).

use futures::future::BoxFuture;
use ozone_common::supervisor::Supervisor;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Starts the tasks that system calls or other mounts wait for.
#[derive(Clone)]
pub(crate) struct Tasks {
    supervisor: Supervisor,
    /// Lets the FUSE threads spawn tasks.
    runtime: Handle,
}

impl Tasks {
    /// Must be called within the runtime that is to run the tasks.
    pub(crate) fn new() -> Self {
        Self {
            supervisor: Supervisor::of_process().child(),
            runtime: Handle::current(),
        }
    }

    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    /// Starts a task whose panic fails the mount. That failure drops all other tasks: they must not commit state that
    /// the panic has left half changed.
    pub(crate) fn spawn(
        &self,
        name: &str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.spawn_boxed(name, Box::pin(task))
    }

    fn spawn_boxed(&self, name: &str, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let (_runtime, supervisor) = (self.runtime.enter(), self.supervisor.clone());
        self.supervisor.spawn(
            name,
            async move { drop(supervisor.unless_failed(task).await) },
        )
    }
}
