//! Charges the document in a response to the memory of its user, until the client has read it.

use std::sync::{Arc, OnceLock};

use http::header::ACCEPT_RANGES;
use http::{Extensions, Method, Response};
use ozone_admission::counted;
use ozone_gateway::{Memory, Reservation};
use s3s::Body;

use crate::error::{add_error_details, slow_down};

/// A request extension that receives the memory of the admitted user, and the reservation for the request's document.
#[derive(Clone, Default)]
pub(super) struct Charge(Arc<OnceLock<(Memory, Option<Reservation>)>>);

impl Charge {
    pub(super) fn begin(extensions: &mut Extensions) -> Self {
        extensions.get_or_insert_default::<Self>().clone()
    }

    /// Keeps `document` until the response is complete.
    pub(super) fn assign(extensions: &Extensions, memory: Memory, document: Option<Reservation>) {
        if let Some(charge) = extensions.get::<Self>() {
            charge.0.get_or_init(|| (memory, document));
        }
    }

    /// Replaces the answer to a read by `SlowDown` if the user has no memory left for it.
    pub(super) fn finish(self, method: &Method, response: &mut Response<Body>) {
        // Only the content of an object has ranges. Its download has counted it.
        if response.headers().contains_key(ACCEPT_RANGES) {
            return;
        }
        let Some((memory, document)) = self.0.get() else {
            return;
        };
        let Some(data) = response.body().bytes().filter(|it| !it.is_empty()) else {
            return;
        };
        match memory.count(data.clone()) {
            Ok(data) => *response.body_mut() = Body::from(data),
            Err(busy) if *method == Method::GET => {
                // The headers stay, because a web page needs those of CORS.
                if let Ok(refusal) = slow_down(busy).to_http_response() {
                    *response.status_mut() = refusal.status();
                    *response.body_mut() = refusal.into_body();
                    add_error_details(response, None);
                }
            }
            // A change has had its effect. Its answer repeats the request's document, and inherits that memory.
            Err(_) => *response.body_mut() = Body::from(counted(data, document.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn answer(memory: &Memory, method: &Method, document: Option<Reservation>) -> Response<Body> {
        let mut extensions = Extensions::new();
        let charge = Charge::begin(&mut extensions);
        Charge::assign(&extensions, memory.clone(), document);
        let mut response = Response::new(Body::from(vec![b' '; 100 << 10]));
        charge.finish(method, &mut response);
        response
    }

    #[tokio::test]
    async fn unread_documents_slow_down_reads_but_fail_no_change() {
        let memory = Memory::new(64 << 10);
        let unread = answer(&memory, &Method::GET, None);
        let refused = answer(&memory, &Method::GET, None);
        assert_eq!(unread.status(), StatusCode::OK);
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
        let text = refused.body().bytes().unwrap();
        assert!(String::from_utf8_lossy(&text).contains("<Code>SlowDown</Code>"));

        let document = memory.reservation(usize::MAX).await.unwrap();
        let changed = answer(&memory, &Method::POST, Some(document));
        assert_eq!(changed.status(), StatusCode::OK);
        assert!(!memory.upload_reservation().resize(1));
        drop((unread, changed));
        assert!(memory.upload_reservation().resize(1));
        assert_eq!(answer(&memory, &Method::GET, None).status(), StatusCode::OK);
    }
}
