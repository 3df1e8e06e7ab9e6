//! The requests of an import, of which none writes. `object_store` only signs and sends them: its paths cannot express keys
//! such as `a//b` and `a/`, and it reads no tags.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use object_store::aws::AwsAuthorizer;
use object_store::client::{
    HttpClient, HttpConnector, HttpRequest, HttpRequestBody, ReqwestConnector,
};
use ozone_s3_client::error_code;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::listing::Object;
use super::xml::Element;
use crate::error::{MirrorError, Result};
use crate::store::connection::Store;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');
/// The pauses before the repetitions of a request.
const RETRY_PAUSES_MS: [u64; 5] = [100, 400, 1000, 3000, 10_000];
/// The codes with which a store asks for a later attempt, also under the status 400 or 403.
const TRANSIENT_CODES: [&str; 12] = [
    "BandwidthLimitExceeded",
    "KMS.ThrottlingException",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    "TooManyRequestsException",
];
/// The codes for an object that is closed to this user, archived, or encrypted with a key that the request lacks.
const LASTING_CODES: [&str; 7] = [
    "AccessDenied",
    "InvalidArgument",
    "InvalidObjectState",
    "InvalidRequest",
    "KMS.AccessDeniedException",
    "KMS.DisabledException",
    "KMS.NotFoundException",
];
/// The codes that are about our credentials or our clock, and so say nothing about the object of the request.
const CREDENTIAL_CODES: [&str; 6] = [
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "InvalidTokenId",
    "RequestTimeTooSkewed",
    "TokenRefreshRequired",
];

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// The objects below the prefix of a store.
pub(super) struct Objects {
    pub(super) store: Arc<Store>,
    http: HttpClient,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    pub(super) is_minio: bool,
}

impl Objects {
    /// Fails unless the bucket can be listed.
    pub(super) async fn connect(store: Arc<Store>) -> Result<Self> {
        let http = ReqwestConnector::default()
            .connect(&store.options)
            .map_err(|it| store.failure(it))?;
        let prefix = format!("{}/", store.prefix)
            .trim_start_matches('/')
            .to_owned();
        let mut objects = Self {
            store,
            http,
            prefix,
            is_minio: false,
        };
        objects.is_minio = objects.detect_minio().await?;
        Ok(objects)
    }

    /// Returns a document of the bucket, such as a page of a listing.
    pub(super) async fn document(&self, query: Pairs<'_>) -> Result<Element> {
        let target = with_query(String::new(), query);
        let response = self.send(&Method::GET, &target, &[]).await?;
        self.parse(self.checked(&target, response)?.body())
    }

    /// Returns the document of a setting of the bucket: empty if there is none, and `None` if the store refuses to tell.
    pub(super) async fn setting(&self, name: &str) -> Result<Option<String>> {
        let target = format!("?{name}=");
        let response = self.send(&Method::GET, &target, &[]).await?;
        match response.status() {
            StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED => Ok(Some(String::new())),
            status if status.is_client_error() => Ok(None),
            _ => {
                let body = self.checked(&target, response)?.into_body();
                let text = String::from_utf8_lossy(&body).into_owned();
                // Some stores answer an unknown subresource with a listing.
                Ok(Some(match text.contains("<ListBucketResult") {
                    true => String::new(),
                    false => text,
                }))
            }
        }
    }

    async fn detect_minio(&self) -> Result<bool> {
        let query = [
            ("list-type", "2"),
            ("max-keys", "1"),
            ("prefix", &self.prefix),
        ];
        let target = with_query(String::new(), &query);
        let response = self.checked(&target, self.send(&Method::GET, &target, &[]).await?)?;
        if text(response.headers(), "server").is_some_and(|it| it.starts_with("MinIO")) {
            return Ok(true);
        }
        // A proxy replaces that header. MinIO answers this request only without a signature.
        let health = self.http.execute(self.of_host("/minio/health/live")?).await;
        Ok(health.is_ok_and(|it| it.status() == StatusCode::OK))
    }

    /// Returns a GET for a path outside the bucket.
    fn of_host(&self, path: &str) -> Result<HttpRequest> {
        let host = Vec::from_iter(self.store.endpoint.split('/').take(3)).join("/");
        let request = Request::get(format!("{host}{path}")).body(HttpRequestBody::empty());
        request.map_err(|it| self.store.failure(it))
    }

    /// Returns whether the bucket has a quota in MinIO, and `None` if the store refuses to tell.
    pub(super) async fn has_quota(&self) -> Result<Option<bool>> {
        let bucket = self.store.url.split('/').nth(2).unwrap_or_default();
        let request = self.of_host(&format!("/minio/admin/v3/get-bucket-quota?bucket={bucket}"))?;
        let response = self.repeat(request).await?;
        let quota: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        Ok(match response.status() {
            StatusCode::OK => Some(
                ["quota", "size"]
                    .iter()
                    .any(|it| quota[it].as_u64() > Some(0)),
            ),
            StatusCode::NOT_FOUND => Some(false),
            _ => None,
        })
    }

    /// Whether the object has an ACL that names more than its owner, or that this user may not read.
    pub(super) async fn has_grants(&self, object: &Object) -> Result<bool> {
        let response = self.subresource(object, "acl").await?;
        let acl = Element::parse(response.body()).unwrap_or_default();
        Ok(response.status() == StatusCode::FORBIDDEN || names_others(&acl))
    }

    /// Whether the key has an unfinished upload with this id, or the store refuses to tell.
    pub(super) async fn has_upload(&self, object: &Object, id: &str) -> Result<bool> {
        let target = self.target(object, &[("uploadId", id), ("max-parts", "1")]);
        Ok(self.send(&Method::GET, &target, &[]).await?.status() != StatusCode::NOT_FOUND)
    }

    /// Returns the answer to HEAD, whatever its status.
    pub(super) async fn probe(&self, object: &Object) -> Result<Response<Bytes>> {
        self.send(&Method::HEAD, &self.target(object, &[]), &[])
            .await
    }

    /// Whether the store refuses to show a subresource of the object to this user.
    pub(super) async fn denies(&self, object: &Object, name: &str) -> Result<bool> {
        Ok(self.subresource(object, name).await?.status() == StatusCode::FORBIDDEN)
    }

    /// Returns the headers of the object, with its checksum.
    pub(super) async fn headers(&self, object: &Object) -> Result<HeaderMap> {
        let headers = [("x-amz-checksum-mode", "ENABLED")];
        let response = self.call(Method::HEAD, object, &[], &headers).await?;
        Ok(response.into_parts().0.headers)
    }

    pub(super) async fn tags(&self, object: &Object) -> Result<Element> {
        let response = self.call(Method::GET, object, &[("tagging", "")], &[]);
        self.parse(response.await?.body())
    }

    /// Returns the sizes of the `count` parts, unless the store does not tell them.
    pub(super) async fn part_sizes(
        &self,
        object: &Object,
        count: usize,
    ) -> Result<Option<Vec<u64>>> {
        let is_whole = |sizes: &Vec<u64>| {
            let sum = sizes.iter().fold(0, |sum, it| it.saturating_add(sum));
            (sizes.len(), sum) == (count, object.size)
        };
        if count == 1 {
            return Ok(Some(vec![object.size]));
        }
        let (mut sizes, mut marker) = (Vec::new(), "0".to_owned());
        let target = self.target(object, &[("attributes", "")]);
        while sizes.len() < count {
            let headers = [
                ("x-amz-object-attributes", "ObjectParts"),
                ("x-amz-part-number-marker", &marker),
            ];
            let response = self.send(&Method::GET, &target, &headers).await?;
            let root = Element::parse(response.body()).unwrap_or_default();
            let parts = Vec::from_iter(root.all("ObjectParts").flat_map(|it| it.all("Part")));
            let Some(last) = parts.last() else { break };
            last.text("PartNumber").clone_into(&mut marker);
            sizes.extend(
                parts
                    .iter()
                    .map(|it| it.text("Size").parse().unwrap_or(0_u64)),
            );
        }
        if is_whole(&sizes) {
            return Ok(Some(sizes));
        }
        sizes.clear();
        for number in 1..=count {
            let target = self.target(object, &[("partNumber", &number.to_string())]);
            let response = self.send(&Method::HEAD, &target, &[]).await?;
            // A store that ignores the number answers with the whole length.
            match length(response.headers()) {
                Some(size) if response.status().is_success() && size < object.size => {
                    sizes.push(size)
                }
                _ => break,
            }
        }
        Ok(Some(sizes).filter(is_whole))
    }

    pub(super) async fn read(&self, object: &Object, range: Range<u64>) -> Result<Bytes> {
        let bytes = format!("bytes={}-{}", range.start, range.end - 1);
        let headers = [("range", &*bytes)];
        let data = self
            .call(Method::GET, object, &[], &headers)
            .await?
            .into_body();
        match data.len() as u64 == range.end - range.start {
            true => Ok(data),
            false => Err(MirrorError::Damaged(format!(
                "the store has sent {} bytes for the range {bytes}",
                data.len()
            ))),
        }
    }

    fn target(&self, object: &Object, query: Pairs<'_>) -> String {
        let path = format!("/{}{}", self.prefix, object.key);
        let mut query = query.to_vec();
        query.extend(object.version.as_deref().map(|it| ("versionId", it)));
        with_query(
            utf8_percent_encode(&path, ESCAPED_IN_PATH).to_string(),
            &query,
        )
    }

    fn parse(&self, body: &[u8]) -> Result<Element> {
        Element::parse(body).ok_or_else(|| self.store.failure("an answer is no XML document"))
    }

    /// Sends a request about the object as it was listed.
    async fn call(
        &self,
        method: Method,
        object: &Object,
        query: Pairs<'_>,
        headers: Pairs<'_>,
    ) -> Result<Response<Bytes>> {
        let (target, tag) = (self.target(object, query), format!("\"{}\"", object.e_tag));
        let mut headers = headers.to_vec();
        if query.is_empty() && !object.e_tag.is_empty() {
            headers.push(("if-match", &tag));
        }
        let response = self.insist(&method, &target, &headers).await?;
        match response.status() {
            StatusCode::NOT_FOUND
            | StatusCode::METHOD_NOT_ALLOWED
            | StatusCode::PRECONDITION_FAILED
            | StatusCode::RANGE_NOT_SATISFIABLE => Err(MirrorError::Postponed),
            status if is_refusal(status) => Err(MirrorError::Damaged(format!(
                "the store refuses to read it ({}): it may be archived, closed to this user, or have a customer's key",
                describe(&response)
            ))),
            _ => self.checked(&target, response),
        }
    }

    /// Like [`send`](Self::send), but returns only a refusal that lasts, because a waiver then leaves the object behind for
    /// good. One with a familiar code must come twice, and any other must outlast all pauses.
    async fn insist(
        &self,
        method: &Method,
        target: &str,
        headers: Pairs<'_>,
    ) -> Result<Response<Bytes>> {
        let mut pauses = RETRY_PAUSES_MS.into_iter();
        loop {
            let mut response = self.send(method, target, headers).await?;
            if !is_refusal(response.status()) {
                return Ok(response);
            }
            // The answer to HEAD has no code.
            if method == Method::HEAD {
                let first_byte = [("range", "bytes=0-0")];
                let explained = self.send(&Method::GET, target, &first_byte).await?;
                if is_refusal(explained.status()) {
                    response = explained;
                }
            }
            let is_repetition = pauses.len() < RETRY_PAUSES_MS.len();
            match pauses.next() {
                Some(pause) if !(is_repetition && has_code(&response, &LASTING_CODES)) => {
                    tokio::time::sleep(Duration::from_millis(pause)).await;
                }
                _ => return Ok(response),
            }
        }
    }

    /// Returns a subresource of the object, whatever the status. Only 403 is asked again: stores that lack the call answer 400.
    async fn subresource(&self, object: &Object, name: &str) -> Result<Response<Bytes>> {
        let target = self.target(object, &[(name, "")]);
        match self.send(&Method::GET, &target, &[]).await? {
            it if it.status() == StatusCode::FORBIDDEN => {
                self.insist(&Method::GET, &target, &[]).await
            }
            response => Ok(response),
        }
    }

    async fn send(
        &self,
        method: &Method,
        target: &str,
        headers: Pairs<'_>,
    ) -> Result<Response<Bytes>> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{target}", self.store.endpoint));
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        let request = request
            .body(HttpRequestBody::empty())
            .map_err(|it| self.store.failure(it))?;
        self.repeat(request).await
    }

    /// Repeats the request after a transient failure. A lasting one is an error, or a caller would take it for "no tags" or "no parts".
    async fn repeat(&self, request: HttpRequest) -> Result<Response<Bytes>> {
        let mut pauses = RETRY_PAUSES_MS.into_iter();
        loop {
            match (self.attempt(request.clone()).await, pauses.next()) {
                (Ok(response), _) if has_code(&response, &CREDENTIAL_CODES) => {
                    return self.checked(request.uri().path(), response);
                }
                (Ok(response), _) if is_final(&response) => return Ok(response),
                (_, Some(pause)) => tokio::time::sleep(Duration::from_millis(pause)).await,
                (last, None) => return self.checked(request.uri().path(), last?),
            }
        }
    }

    fn checked(&self, target: &str, response: Response<Bytes>) -> Result<Response<Bytes>> {
        if response.status().is_success() {
            return Ok(response);
        }
        let reason = format!(
            "the request for {target} has failed with {}",
            describe(&response)
        );
        Err(self.store.failure(reason))
    }

    async fn attempt(&self, mut request: HttpRequest) -> Result<Response<Bytes>> {
        let store = &self.store;
        if !store.is_anonymous {
            let credential = store
                .s3
                .credentials()
                .get_credential()
                .await
                .map_err(|it| store.failure(it))?;
            let signer = AwsAuthorizer::new(&credential, "s3", &store.region);
            signer
                .try_authorize(&mut request, None)
                .map_err(|it| store.failure(it))?;
        }
        let (head, body) = self
            .http
            .execute(request)
            .await
            .map_err(|it| store.failure(it))?
            .into_parts();
        Ok(Response::from_parts(
            head,
            body.bytes().await.map_err(|it| store.failure(it))?,
        ))
    }
}

fn is_final(response: &Response<Bytes>) -> bool {
    match response.status() {
        StatusCode::NOT_IMPLEMENTED => true,
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => false,
        status => !status.is_server_error() && !has_code(response, &TRANSIENT_CODES),
    }
}

fn is_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN)
}

/// Whether the response is a refusal with one of these codes.
fn has_code(response: &Response<Bytes>, codes: &[&str]) -> bool {
    is_refusal(response.status())
        && error_code(&String::from_utf8_lossy(response.body()))
            .is_some_and(|code| codes.contains(&code))
}

/// Omits the rest of the body, which may repeat the signed request.
fn describe(response: &Response<Bytes>) -> String {
    let body = String::from_utf8_lossy(response.body());
    let code = error_code(&body).map(|it| format!(", {it}"));
    format!("{}{}", response.status(), code.unwrap_or_default())
}

fn with_query(mut target: String, query: Pairs<'_>) -> String {
    for (at, (name, value)) in query.iter().enumerate() {
        target.extend([if at == 0 { "?" } else { "&" }, name, "="]);
        target.extend(utf8_percent_encode(value, ESCAPED));
    }
    target
}

/// Whether an ACL has more than the grant of its owner.
pub(super) fn names_others(acl: &Element) -> bool {
    acl.all("AccessControlList").any(|it| it.children.len() > 1)
}

pub(super) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

pub(super) fn length(headers: &HeaderMap) -> Option<u64> {
    text(headers, "content-length")?.parse().ok()
}
