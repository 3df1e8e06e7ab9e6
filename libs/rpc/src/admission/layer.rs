//! Charges the request and the reply of each call to its connection's client. The service of a stream admits that itself.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use ozone_admission::counted;
use ozone_proto::RequestShape;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Layer, Service};

use super::{Charge, Transfer, busy};
use crate::messages::{PREFIX_BYTES, check_length};
use crate::stream::PeerInfo;

/// A request exists twice: here and in tonic's buffer while it arrives, then in that buffer and as decoded strings.
const COPIES: usize = 2;

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

#[derive(Clone)]
pub(crate) struct AdmissionLayer;

impl Layer<Routes> for AdmissionLayer {
    type Service = AdmittedRoutes;

    fn layer(&self, routes: Routes) -> AdmittedRoutes {
        AdmittedRoutes(routes)
    }
}

#[derive(Clone)]
pub(crate) struct AdmittedRoutes(Routes);

impl Service<http::Request<Body>> for AdmittedRoutes {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<http::Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.0, cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let peer = request.extensions().get::<PeerInfo>();
        let connection = peer.and_then(|peer| peer.connection.as_ref());
        let Some((connection, shape)) = connection.zip(RequestShape::of(request.uri().path()))
        else {
            return Box::pin(self.0.call(request));
        };
        let Ok(charge) = connection.begin_call() else {
            return Box::pin(std::future::ready(Ok(busy().into_http::<Body>())));
        };
        request.extensions_mut().insert(charge.clone());
        let response = self.0.call(request.map(|body| RequestBody {
            body,
            shape,
            received: Some(Vec::new()),
            _transfer: charge.connection.begin_transfer(),
            charge: charge.clone(),
        }));
        Box::pin(async move {
            let response = response.await;
            response.map(|it| it.map(|body| Body::new(ReplyBody { body, charge })))
        })
    }
}

/// Passes each frame on only after it has charged the memory that tonic takes for it.
struct RequestBody {
    body: Body,
    shape: RequestShape,
    /// The earlier frames. `None` once the message is complete.
    received: Option<Vec<u8>>,
    charge: Arc<Charge>,
    _transfer: Transfer,
}

impl RequestBody {
    fn receive(&mut self, data: &[u8]) -> Result<(), Status> {
        let mut received = self.received.take().ok_or_else(excess)?;
        // A request in a single frame needs no copy.
        let missing = if received.is_empty() {
            let missing = self.charge_for(data)?;
            if missing > 0 {
                received.extend_from_slice(data);
            }
            missing
        } else {
            received.extend_from_slice(data);
            self.charge_for(&received)?
        };
        if missing > 0 {
            received.reserve_exact(missing);
            self.received = Some(received);
        }
        Ok(())
    }

    /// Charges the announced length, and for a complete message its decoded size. Returns the number of missing bytes.
    fn charge_for(&self, received: &[u8]) -> Result<usize, Status> {
        let Some((prefix, message)) = received.split_first_chunk::<PREFIX_BYTES>() else {
            return Ok(PREFIX_BYTES - received.len());
        };
        let [_, length @ ..] = *prefix;
        let length = u32::from_be_bytes(length) as usize;
        check_length(length)?;
        let missing = length.checked_sub(message.len()).ok_or_else(excess)?;
        let decoded = match missing {
            0 => self.shape.decoded_size(message)?,
            _ => 0,
        };
        // A false claim crowds out only the client's own heartbeats.
        if self.shape.is_heartbeat(message) {
            self.charge.is_heartbeat.store(true, Ordering::Relaxed);
        }
        let charged = self.charge.resize(COPIES * length + decoded);
        charged.map(|()| missing).map_err(|_| busy())
    }
}

fn excess() -> Status {
    Status::internal("the call has data after its request: send one message")
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref().filter(|data| !data.is_empty())
            && let Err(status) = self.receive(data)
        {
            return Poll::Ready(Some(Err(status)));
        }
        Poll::Ready(frame)
    }
}

/// Moves the charge to the encoded reply, or drops a reply that does not fit.
struct ReplyBody {
    body: Body,
    charge: Arc<Charge>,
}

impl HttpBody for ReplyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let data = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            },
            end => return Poll::Ready(end),
        };
        let frame = match self.charge.hold_reply(data.len()) {
            Ok(()) => {
                let held = (self.charge.clone(), self.charge.connection.begin_transfer());
                Frame::data(counted(data, held))
            }
            Err(status) => {
                self.body = Body::empty();
                Frame::trailers(status.into_http::<()>().into_parts().0.headers)
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
