//! Reads ordinary objects. `object_store` only signs and sends these requests: its paths cannot express keys such as `a//b` and
//! `a/`, and it reads no tags.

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
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::connection::Store;
use crate::error::Result;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');
/// The pauses before the repetitions of a request.
const RETRY_PAUSES_MS: [u64; 5] = [100, 400, 1000, 3000, 10_000];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    #[serde(default)]
    contents: Vec<Object>,
    is_truncated: bool,
    next_continuation_token: Option<String>,
    encoding_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    /// Without the prefix.
    pub(super) key: String,
    pub(super) size: u64,
    pub(super) e_tag: String,
    pub(super) last_modified: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tagging {
    tag_set: TagSet,
}

#[derive(Deserialize)]
struct TagSet {
    #[serde(default, rename = "Tag")]
    tags: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Tag {
    pub(super) key: String,
    pub(super) value: String,
}

/// The objects below the prefix of a store.
pub(super) struct Objects {
    pub(super) store: Arc<Store>,
    http: HttpClient,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl Objects {
    pub(super) fn new(store: Arc<Store>) -> Result<Self> {
        let http = ReqwestConnector::default()
            .connect(&store.options)
            .map_err(|it| store.failure(it))?;
        let prefix = format!("{}/", store.prefix)
            .trim_start_matches('/')
            .to_owned();
        Ok(Self {
            store,
            http,
            prefix,
        })
    }

    /// Returns a page, and the token of the next. The first page has the empty token.
    pub(super) async fn list(&self, token: &str) -> Result<(Vec<Object>, Option<String>)> {
        let mut query = format!(
            "?list-type=2&encoding-type=url&prefix={}",
            utf8_percent_encode(&self.prefix, ESCAPED)
        );
        if !token.is_empty() {
            query = format!(
                "{query}&continuation-token={}",
                utf8_percent_encode(token, ESCAPED)
            );
        }
        let mut page: Listing = self.document(&query).await?;
        for Object { key, .. } in &mut page.contents {
            if page.encoding_type.as_deref() == Some("url") {
                *key = percent_decode_str(&key.replace('+', " "))
                    .decode_utf8_lossy()
                    .into_owned();
            }
            let rest = key.strip_prefix(&self.prefix).map(str::to_owned);
            *key = rest.ok_or_else(|| {
                self.store
                    .failure(format!("the listing has the foreign key {key:?}"))
            })?;
        }
        match page
            .next_continuation_token
            .filter(|it| page.is_truncated && !it.is_empty())
        {
            None if page.is_truncated => Err(self
                .store
                .failure("a truncated listing has no continuation token")),
            next => Ok((page.contents, next)),
        }
    }

    pub(super) async fn headers(&self, object: &Object) -> Result<HeaderMap> {
        let response = self
            .call(
                Method::HEAD,
                &self.path(object),
                &[("if-match", &object.e_tag)],
            )
            .await?;
        Ok(response.into_parts().0.headers)
    }

    pub(super) async fn tags(&self, object: &Object) -> Result<Vec<Tag>> {
        let tagging: Tagging = self
            .document(&format!("{}?tagging=", self.path(object)))
            .await?;
        Ok(tagging.tag_set.tags)
    }

    pub(super) async fn read(&self, object: &Object, range: Range<u64>) -> Result<Bytes> {
        let bytes = format!("bytes={}-{}", range.start, range.end - 1);
        let headers = [("if-match", &*object.e_tag), ("range", &*bytes)];
        let data = self
            .call(Method::GET, &self.path(object), &headers)
            .await?
            .into_body();
        match data.len() as u64 == range.end - range.start {
            true => Ok(data),
            false => Err(self.store.failure(format!(
                "{:?} has {} bytes in the range {bytes}",
                object.key,
                data.len()
            ))),
        }
    }

    fn path(&self, object: &Object) -> String {
        utf8_percent_encode(&format!("/{}{}", self.prefix, object.key), ESCAPED_IN_PATH).to_string()
    }

    async fn document<T: DeserializeOwned>(&self, target: &str) -> Result<T> {
        let body = self.call(Method::GET, target, &[]).await?.into_body();
        quick_xml::de::from_reader(&body[..]).map_err(|it| self.store.failure(it))
    }

    /// Returns the document of a setting of the bucket: empty if there is none, and `None` if the store refuses to tell.
    pub(super) async fn setting(&self, name: &str) -> Result<Option<String>> {
        let target = format!("?{name}=");
        let response = self.send(&Method::GET, &target, &[]).await?;
        match response.status() {
            StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED => Ok(Some(String::new())),
            status if status.is_client_error() && is_final(status) => Ok(None),
            _ => {
                let body = self.checked(&Method::GET, &target, response)?.into_body();
                Ok(Some(String::from_utf8_lossy(&body).into_owned()))
            }
        }
    }

    async fn call(
        &self,
        method: Method,
        target: &str,
        headers: &[(&str, &str)],
    ) -> Result<Response<Bytes>> {
        let response = self.send(&method, target, headers).await?;
        self.checked(&method, target, response)
    }

    /// Repeats the request after a transient failure.
    async fn send(
        &self,
        method: &Method,
        target: &str,
        headers: &[(&str, &str)],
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
        let mut pauses = RETRY_PAUSES_MS.into_iter();
        loop {
            match (self.attempt(request.clone()).await, pauses.next()) {
                (Ok(response), _) if is_final(response.status()) => return Ok(response),
                (_, Some(pause)) => tokio::time::sleep(Duration::from_millis(pause)).await,
                (last, None) => return last,
            }
        }
    }

    fn checked(
        &self,
        method: &Method,
        target: &str,
        response: Response<Bytes>,
    ) -> Result<Response<Bytes>> {
        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::PRECONDITION_FAILED => Err(self
                .store
                .refusal(format!("has changed at {target}: run the import again"))),
            status => {
                // The rest of the body may repeat the signed request.
                let body = String::from_utf8_lossy(response.body());
                let code = error_code(&body).unwrap_or_default();
                Err(self
                    .store
                    .failure(format!("{method} {target} has failed with {status} {code}")))
            }
        }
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

fn is_final(status: StatusCode) -> bool {
    status == StatusCode::NOT_IMPLEMENTED
        || !(status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS)
}
