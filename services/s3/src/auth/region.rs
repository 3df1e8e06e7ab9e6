//! The gateway's single region. A request may be signed for any well-formed region name, or for none (libcloud).
//! A malformed name (s3cmd first tries `US`) gets S3's wrong-region error, from which the client learns the region to use.

use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};
use s3s::Body;

pub(crate) const REGION: &str = "us-east-1";

/// Returns an error response if the request is signed for a malformed region name.
pub(crate) fn error_response(request: &Parts) -> Option<Response<Body>> {
    let authorization = request.headers.get(header::AUTHORIZATION)?;
    let (_, rest) = authorization.to_str().ok()?.split_once("Credential=")?;
    // `<access id>/<day>/<region>/s3/aws4_request`
    let region = rest.split(',').next()?.trim().rsplit('/').nth(2)?;
    let is_region = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if region.bytes().all(is_region) {
        return None;
    }
    let code = "AuthorizationHeaderMalformed";
    let message =
        format!("The authorization header is malformed; the region is wrong; expecting '{REGION}'");
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
         <Error><Code>{code}</Code><Message>{message}</Message><Region>{REGION}</Region></Error>"
    );
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    let headers = response.headers_mut();
    let xml = HeaderValue::from_static("application/xml");
    headers.insert(header::CONTENT_TYPE, xml);
    headers.insert("x-amz-bucket-region", HeaderValue::from_static(REGION));
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(authorization: &str) -> bool {
        let request = http::Request::builder().header("authorization", authorization);
        error_response(&request.body(()).unwrap().into_parts().0).is_some()
    }

    #[test]
    fn malformed_region_names_are_rejected() {
        let signed = |region: &str| {
            let scope = format!("bil/bo/20260101/{region}/s3/aws4_request");
            format!("AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host, Signature=0")
        };
        assert!(!refused(&signed("us-east-1")));
        assert!(!refused(&signed("eu-central-1")));
        assert!(refused(&signed("US")));
        assert!(!refused(&signed("")));
        assert!(!refused("AWS bilbo:abc"), "left to the signature check");
    }
}
