//! Runs blocking code from async code.

use ozone_common::supervisor;

/// A blocking task did not complete.
#[derive(Debug, thiserror::Error)]
pub enum BlockingError {
    /// The task panicked; the message is in the log.
    #[error("blocking work panicked")]
    Panicked,
    /// The runtime shut down before the task ran.
    #[error("blocking work was cancelled: the process is shutting down")]
    Cancelled,
}

/// Runs `work` on a thread that may block. If the caller is a lasting task, a panic also fails its supervisor.
pub async fn blocking<T, F>(work: F) -> Result<T, BlockingError>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    match supervisor::spawn_blocking(work).await {
        Ok(output) => Ok(output),
        Err(error) if error.is_panic() => Err(BlockingError::Panicked),
        Err(_) => Err(BlockingError::Cancelled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn results_are_returned_and_panics_are_errors() {
        assert_eq!(blocking(|| 7).await.unwrap(), 7);
        let panicked = blocking(|| assert_eq!(1, 2, "on purpose")).await;
        assert!(matches!(panicked, Err(BlockingError::Panicked)));
    }

    #[tokio::test]
    async fn a_panic_fails_the_supervisor_of_a_lasting_task_but_not_of_a_request() {
        async fn ignore_panic() {
            let _ = blocking::<(), _>(|| panic!("a fault")).await;
        }
        let supervisor = supervisor::Supervisor::default();
        let listener = async { tokio::spawn(ignore_panic()).await.unwrap() };
        supervisor.spawn("listener", listener).await.unwrap();
        assert_eq!(supervisor.failure(), None);
        supervisor.spawn("worker", ignore_panic()).await.unwrap();
        let panic = supervisor.failure().unwrap();
        assert_eq!((&*panic.task, &*panic.message), ("worker", "a fault"));
    }
}
