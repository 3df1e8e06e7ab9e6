//! Runs blocking code from async code.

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

/// Runs `work` on a thread that may block.
pub async fn blocking<T, F>(work: F) -> Result<T, BlockingError>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    match tokio::task::spawn_blocking(work).await {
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
}
