//! Runs each call to its end, and only one at a time for a volume, a snapshot or a path.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::{Code, Response, Status};

use crate::error::{CsiError, Result};

pub(crate) type Reply<T> = Result<Response<T>, Status>;

/// Runs `work` in a task, which continues after the caller's deadline. A clone or a mount may take longer than that, and
/// the repeated call then finds it done.
pub(crate) async fn complete<T: Send + 'static>(
    call: &'static str,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Reply<T> {
    let task = tokio::spawn(async move {
        let outcome = work.await;
        if let Err(error) = &outcome
            && error.code() != Code::Aborted
        {
            tracing::warn!(call, %error, "a call has failed");
        }
        outcome
    });
    match task.await {
        Ok(outcome) => Ok(Response::new(outcome?)),
        Err(error) => Err(Status::internal(format!("{call}: {error}"))),
    }
}

/// The subjects of the running calls. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calls(Arc<Mutex<HashSet<String>>>);

/// Excludes other calls for its subject until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    calls: Calls,
    subject: String,
}

impl Calls {
    /// Fails instead of waiting, so that repeated calls do not pile up during an outage.
    pub(crate) fn begin(&self, subject: &impl std::fmt::Display) -> Result<Turn> {
        let subject = subject.to_string();
        if !self.0.lock().insert(subject.clone()) {
            return Err(CsiError::Busy(subject));
        }
        let calls = self.clone();
        Ok(Turn { calls, subject })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.calls.0.lock().remove(&self.subject);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_one_call_at_a_time() {
        let calls = Calls::default();
        let first = calls.begin(&"a").unwrap();
        assert_eq!(calls.begin(&"a").unwrap_err().code(), Code::Aborted);
        calls.begin(&"b").unwrap();
        drop(first);
        calls.begin(&"a").unwrap();
    }
}
