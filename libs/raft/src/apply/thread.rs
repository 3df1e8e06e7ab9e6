//! The dedicated thread that calls a state machine.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};

use ozone_common::supervisor;
use parking_lot::Mutex;
use tokio::sync::oneshot;

type Task = Box<dyn FnOnce() + Send>;

/// Runs calls sequentially. The thread exits when this handle is dropped.
pub(super) struct ApplyThread {
    tasks: Mutex<Sender<Task>>,
}

impl ApplyThread {
    pub(super) fn start(name: &str) -> io::Result<Self> {
        let (tasks, queue): (Sender<Task>, Receiver<Task>) = channel();
        supervisor::spawn_thread(&format!("apply-{name}"), move || {
            for task in queue {
                task();
            }
        })?;
        Ok(Self {
            tasks: Mutex::new(tasks),
        })
    }

    /// Runs `call` on the thread. Fails only if the state machine has panicked, which also fails the process.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (done, waiting) = oneshot::channel();
        let task = Box::new(move || {
            let _ = done.send(call());
        });
        let gone = || io::Error::other("the apply thread has exited");
        self.tasks.lock().send(task).map_err(|_| gone())?;
        waiting.await.map_err(|_| gone())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_panic_of_a_state_machine_fails_the_process() {
        let thread = ApplyThread::start("test").unwrap();
        assert!(thread.run::<()>(|| panic!("a fault")).await.is_err());
        let failed = supervisor::Supervisor::of_process().failed();
        let panic = tokio::time::timeout(Duration::from_secs(60), failed).await;
        assert_eq!(panic.unwrap().task, "apply-test");
    }
}
