//! Wraps a request body to track its completion and to drain it after a rejection.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};

/// Maximum pause in the middle of a request body.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time spent draining the body of a rejected request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait for more data while draining.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Set while a connection must still respond to a fully received request, which may have taken effect.
#[derive(Clone, Default)]
pub struct ResponsePending(Arc<AtomicBool>);

impl ResponsePending {
    pub fn set(&self, response_pending: bool) {
        self.0.store(response_pending, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A body that is drained when dropped. Many clients read the response only after sending the whole request. If the
/// connection closed earlier, they would see a broken connection instead of the error.
pub struct RequestBody {
    inner: Option<Incoming>,
    /// The client sends nothing before the body is read for the first time (`Expect: 100-continue`).
    awaits_continue: bool,
    response_pending: ResponsePending,
}

impl RequestBody {
    pub fn new(inner: Incoming, awaits_continue: bool, response_pending: ResponsePending) -> Self {
        response_pending.set(inner.is_end_stream());
        Self {
            inner: Some(inner),
            awaits_continue,
            response_pending,
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.awaits_continue = false;
        let Some(inner) = &mut self.inner else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(&mut *inner).poll_frame(context);
        if matches!(polled, Poll::Ready(None)) || inner.is_end_stream() {
            self.response_pending.set(true);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner
            .as_ref()
            .map_or_else(SizeHint::default, Body::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let rest = self.inner.take().filter(|inner| !inner.is_end_stream());
        if let Some(rest) = rest.filter(|_| !self.awaits_continue) {
            tokio::spawn(discard(rest));
        }
    }
}

async fn discard(mut rest: Incoming) {
    let all = async {
        while let Ok(Some(Ok(_))) = tokio::time::timeout(IDLE_TIMEOUT, rest.frame()).await {}
    };
    // After a timeout, dropping `rest` closes the connection.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, all).await;
}
