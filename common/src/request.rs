//! Request ids, which trace one operation from its frontend through all processes. Logs show them as the span field
//! `request_id`.
//!
//! A frontend starts an operation with [`begin`]. A sender puts [`current_id`] into its messages, and the receiving
//! server continues with [`proceed`]. [`carry`] propagates the id to a spawned task.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use tracing::level_filters::LevelFilter;
use tracing::{Instrument, Span};

use crate::telemetry::request_span;

tokio::task_local! {
    static CURRENT: Id;
}

/// A request id, which is formatted only when it is needed.
#[derive(Clone)]
enum Id {
    /// The operation and its number in this process.
    Own(&'static str, u64),
    Received(&'static str, Arc<str>),
}

impl Id {
    fn next(op: &'static str) -> Self {
        Self::Own(op, LAST.fetch_add(1, Ordering::Relaxed) + 1)
    }

    fn text(&self) -> String {
        match self {
            Self::Own(_, number) => format!("{}-{number}", *PROCESS),
            Self::Received(_, id) => id.to_string(),
        }
    }

    fn span(&self) -> Span {
        match self {
            Self::Own(op, _) => request_span(op, &self.text()),
            Self::Received(op, id) => request_span(op, id),
        }
    }
}

/// Random prefix that makes ids unique across processes.
static PROCESS: LazyLock<String> =
    LazyLock::new(|| uuid::Uuid::new_v4().simple().to_string()[..8].to_owned());
static LAST: AtomicU64 = AtomicU64::new(0);

/// Runs `work` under a new request id.
pub fn begin<F: Future>(op: &'static str, work: F) -> impl Future<Output = F::Output> {
    within(Id::next(op), work)
}

/// Like [`begin`], for work that usually ends without waiting, and costs no more than a span. Unless debug logs are
/// enabled, the span begins only at the first wait.
pub fn begin_fast<F: Future + Unpin>(
    op: &'static str,
    mut work: F,
) -> impl Future<Output = F::Output> {
    let id = Id::next(op);
    let mut span = (LevelFilter::current() >= LevelFilter::DEBUG).then(|| id.span());
    let traced = std::future::poll_fn(move |context| {
        let entered = span.as_ref().map(Span::enter);
        let polled = Pin::new(&mut work).poll(context);
        drop(entered);
        if polled.is_pending() && span.is_none() {
            span = Some(CURRENT.with(Id::span));
        }
        polled
    });
    CURRENT.scope(id, traced)
}

/// Runs `work` under a request id received from another process, or under a new id if there is none.
pub async fn proceed<F: Future>(op: &'static str, id: Option<&str>, work: F) -> F::Output {
    match id.filter(|id| !id.is_empty()) {
        Some(id) => within(Id::Received(op, id.into()), work).await,
        None => begin(op, work).await,
    }
}

/// Returns the request id of the current task.
pub fn current_id() -> Option<String> {
    CURRENT.try_with(Id::text).ok()
}

/// Attaches the current request id and span to `work`, which will run in another task.
pub fn carry<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let id = CURRENT.try_with(Id::clone).ok();
    let work = work.instrument(match (&id, Span::current()) {
        (Some(id), span) if span.is_none() => id.span(),
        (_, span) => span,
    });
    async move {
        match id {
            Some(id) => CURRENT.scope(id, work).await,
            None => work.await,
        }
    }
}

fn within<F: Future>(id: Id, work: F) -> impl Future<Output = F::Output> {
    let span = id.span();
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
