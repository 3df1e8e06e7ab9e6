//! Request ids, which trace one operation from its frontend through all processes. Logs show them as the span field
//! `request_id`.
//!
//! A frontend starts an operation with [`begin`]. A sender puts [`current_id`] into its messages, and the receiving
//! server continues with [`proceed`]. [`carry`] propagates the id to a spawned task.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use tracing::Instrument;

tokio::task_local! {
    static CURRENT: Arc<str>;
}

/// Random prefix that makes ids unique across processes.
static PROCESS: LazyLock<String> =
    LazyLock::new(|| uuid::Uuid::new_v4().simple().to_string()[..8].to_owned());
static LAST: AtomicU64 = AtomicU64::new(0);

/// Runs `work` under a new request id.
pub fn begin<F: Future>(op: &'static str, work: F) -> impl Future<Output = F::Output> {
    let number = LAST.fetch_add(1, Ordering::Relaxed) + 1;
    within(op, format!("{}-{number}", *PROCESS).into(), work)
}

/// Runs `work` under a request id received from another process, or under a new id if there is none.
pub async fn proceed<F: Future>(op: &'static str, id: Option<&str>, work: F) -> F::Output {
    match id.filter(|id| !id.is_empty()) {
        Some(id) => within(op, id.into(), work).await,
        None => begin(op, work).await,
    }
}

/// Returns the request id of the current task.
pub fn current_id() -> Option<String> {
    CURRENT.try_with(|id| id.to_string()).ok()
}

/// Attaches the current request id and span to `work`, which will run in another task.
pub fn carry<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let id = CURRENT.try_with(Arc::clone).ok();
    let work = work.in_current_span();
    async move {
        match id {
            Some(id) => CURRENT.scope(id, work).await,
            None => work.await,
        }
    }
}

fn within<F: Future>(op: &'static str, id: Arc<str>, work: F) -> impl Future<Output = F::Output> {
    let span = crate::telemetry::request_span(op, &id);
    // Boxed, because the future can be kilobytes in size and each wrapper would move it.
    CURRENT.scope(id, Box::pin(work).instrument(span))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_operation_keeps_its_id_over_messages_and_tasks() {
        assert_eq!(current_id(), None);
        let id = begin("put", async { current_id().unwrap() }).await;
        let other = begin("put", async { current_id().unwrap() }).await;
        assert_ne!(id, other);
        let there = proceed("PutBlock", Some(&id), async {
            let plain = tokio::spawn(async { current_id() });
            let carried = tokio::spawn(carry(async { current_id() }));
            (plain.await.unwrap(), carried.await.unwrap())
        });
        assert_eq!(there.await, (None, Some(id)));
        assert!(
            proceed("PutBlock", None, async { current_id() })
                .await
                .is_some()
        );
    }
}
