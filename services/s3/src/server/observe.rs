//! The metrics of a request. Their port does not authenticate, so no label has a name or other text of the client.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Extensions, StatusCode};
use hyper::body::{Body, Frame, SizeHint};
use metrics::Counter;
use ozone_telemetry::metric;

/// A long transfer is counted in steps of this size.
const STEP_BYTES: u64 = 1 << 20;

/// A request extension that receives the name of the operation.
#[derive(Clone, Default)]
pub(super) struct Observer(Arc<OnceLock<&'static str>>);

impl Observer {
    pub(super) fn begin(extensions: &mut Extensions) -> Self {
        extensions.get_or_insert_default::<Self>().clone()
    }

    /// The first name stays.
    pub(super) fn name(extensions: &Extensions, operation: &'static str) {
        if let Some(observer) = extensions.get::<Self>() {
            observer.0.get_or_init(|| operation);
        }
    }

    fn operation(&self) -> &'static str {
        self.0.get().copied().unwrap_or("Unknown")
    }

    pub(super) fn finish(&self, status: StatusCode, took: Duration) {
        let (op, status) = (self.operation(), status.as_str().to_owned());
        metrics::counter!(metric::S3_REQUESTS, "op" => op, "status" => status).increment(1);
        metrics::histogram!(metric::S3_REQUEST_SECONDS, "op" => op).record(took);
    }

    pub(super) fn received<B>(&self, body: B) -> Counted<B> {
        self.counted(
            body,
            |op| metrics::counter!(metric::S3_RECEIVED_BYTES, "op" => op),
        )
    }

    pub(super) fn sent<B>(&self, body: B) -> Counted<B> {
        self.counted(
            body,
            |op| metrics::counter!(metric::S3_SENT_BYTES, "op" => op),
        )
    }

    fn counted<B>(&self, body: B, counter: fn(&'static str) -> Counter) -> Counted<B> {
        Counted {
            body,
            observer: self.clone(),
            counter,
            uncounted: 0,
        }
    }
}

/// A body that counts the bytes that have passed, also if the transfer breaks off.
pub(super) struct Counted<B> {
    body: B,
    observer: Observer,
    counter: fn(&'static str) -> Counter,
    uncounted: u64,
}

impl<B> Counted<B> {
    fn count_from(&mut self, least: u64) {
        if self.uncounted >= least {
            (self.counter)(self.observer.operation())
                .increment(std::mem::take(&mut self.uncounted));
        }
    }
}

impl<B> Drop for Counted<B> {
    fn drop(&mut self) {
        self.count_from(1);
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Counted<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            self.uncounted += frame.data_ref().map_or(0, Bytes::len) as u64;
            self.count_from(STEP_BYTES);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
