//! Unimplemented subresources, such as replication and inventories. GET returns S3's "not configured"
//! response, which clients treat as normal. DELETE succeeds, and PUT yields `NotImplemented`.

use http::{HeaderValue, Method, StatusCode, Uri, header};
use s3s::{Body, S3Request, S3Response, S3Result};

use crate::error::{custom, to_s3_error};
use crate::gateway::{Gateway, query_params};
use crate::http::allowed_headers;
use crate::http::uri::{bucket_and_key, parameters};
use crate::object::get_request;

/// The response to a GET of an unconfigured subresource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DefaultResponse {
    /// A 404 error: code and message.
    Missing(&'static str, &'static str),
    /// An XML document: root element and content.
    Document(&'static str, &'static str),
}

use DefaultResponse::{Document, Missing};

/// The actions in policies for reading a subresource, and for deleting it if that is possible.
type Actions = (&'static str, Option<&'static str>);

const ONE_PAGE: &str = "<IsTruncated>false</IsTruncated>";

const BUCKET_SUBRESOURCES: &[(&str, Actions, DefaultResponse)] = &[
    (
        "accelerate",
        ("getaccelerateconfiguration", None),
        Document("AccelerateConfiguration", ""),
    ),
    (
        "analytics",
        ("getanalyticsconfiguration", None),
        Document("ListBucketAnalyticsConfigurationResult", ONE_PAGE),
    ),
    (
        "intelligent-tiering",
        ("getintelligenttieringconfiguration", None),
        Document("ListBucketIntelligentTieringConfigurationsOutput", ONE_PAGE),
    ),
    (
        "inventory",
        ("getinventoryconfiguration", None),
        Document("ListInventoryConfigurationsResult", ONE_PAGE),
    ),
    (
        "metrics",
        ("getmetricsconfiguration", None),
        Document("ListMetricsConfigurationsResult", ONE_PAGE),
    ),
    (
        "replication",
        (
            "getreplicationconfiguration",
            Some("putreplicationconfiguration"),
        ),
        Missing(
            "ReplicationConfigurationNotFoundError",
            "The replication configuration was not found",
        ),
    ),
    (
        "requestPayment",
        ("getbucketrequestpayment", None),
        Document("RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>"),
    ),
];
/// Subresources where an `id` parameter selects one of several configurations.
const WITH_IDS: [&str; 4] = ["analytics", "intelligent-tiering", "inventory", "metrics"];

/// Returns the unconfigured subresource that a request reads or deletes, if any, and the action.
fn find(method: &Method, uri: &Uri) -> Option<(&'static str, &'static str, DefaultResponse)> {
    let query = parameters(uri.query()?);
    let has = |wanted: &str| query.iter().any(|(name, _)| name == wanted);
    // Objects and the root have none of them.
    if bucket_and_key(uri.path()).is_some() || uri.path().len() <= 1 {
        return None;
    }
    let (name, (get, delete), default) =
        *BUCKET_SUBRESOURCES.iter().find(|(name, ..)| has(name))?;
    let has_ids = WITH_IDS.contains(&name);
    match *method {
        Method::GET if has_ids && has("id") => {
            let message = "The specified configuration does not exist.";
            Some((name, get, Missing("NoSuchConfiguration", message)))
        }
        Method::GET => Some((name, get, default)),
        Method::DELETE => Some((name, delete?, default)),
        _ => None,
    }
}

/// Whether this module handles the request.
pub(crate) fn is_match(method: &Method, uri: &Uri) -> bool {
    find(method, uri).is_some()
}

fn document(element: &str, inside: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <{element} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{inside}</{element}>"
    )
}

impl Gateway {
    /// Handles a request accepted by [`is_match`]. Fails if the bucket does not exist.
    pub(crate) async fn unconfigured(
        &self,
        request: &S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let Some((name, action, default)) = find(&request.method, &request.uri) else {
            return Err(s3s::s3_error!(NotImplemented, "Unknown operation"));
        };
        query_params::check_parameters(name, &[name, "id"], &request.uri)?;
        allowed_headers::check(name, &request.method, &request.headers)?;
        let owner = get_request::text(&request.headers, "x-amz-expected-bucket-owner");
        let path = crate::http::uri::bucket_of(request.uri.path());
        let objects = self
            .objects_for_bucket(request, &path, owner.as_ref())
            .await?
            .for_s3_action(action);
        let info = objects.bucket_properties(&self.volume, &path).await;
        info.map_err(to_s3_error)?;
        if request.method == Method::DELETE {
            return Ok(S3Response::with_status(
                Body::empty(),
                StatusCode::NO_CONTENT,
            ));
        }
        let text = match default {
            Missing(code, message) => {
                return Err(custom(code, StatusCode::NOT_FOUND, message.to_owned()));
            }
            Document(element, inside) => document(element, inside),
        };
        let mut response = S3Response::new(Body::from(text));
        let xml = HeaderValue::from_static("application/xml");
        response.headers.insert(header::CONTENT_TYPE, xml);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(method: Method, target: &str) -> Option<DefaultResponse> {
        find(&method, &target.parse().unwrap()).map(|(.., default)| default)
    }

    #[test]
    fn only_get_and_delete_of_subresources_are_handled() {
        for target in ["/b?replication", "/b/?metrics=", "/b?%72eplication"] {
            assert!(found(Method::GET, target).is_some(), "{target}");
        }
        for target in [
            "/b",
            "/",
            "/?replication",
            "/b?versioning",
            "/b/k?replication",
            "/b/k?tagging",
            "/b?xreplication",
        ] {
            assert_eq!(found(Method::GET, target), None, "{target}");
            assert_eq!(found(Method::DELETE, target), None, "{target}");
        }
        assert!(found(Method::DELETE, "/b?replication").is_some());
        for target in [
            "/b?acl",
            "/b?accelerate",
            "/b?object-lock",
            "/b/k?retention",
        ] {
            assert_eq!(found(Method::DELETE, target), None, "{target}");
        }
        assert_eq!(found(Method::PUT, "/b?replication"), None);
        let one = found(Method::GET, "/b?inventory&id=x").unwrap();
        assert!(matches!(one, Missing("NoSuchConfiguration", _)));
    }
}
