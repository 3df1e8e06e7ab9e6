//! A low-overhead S3 client with a persistent connection, used for all stores.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use ozone_tests::s3::{Request, S3};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use tokio::net::TcpStream;

use crate::error::{BenchError, Result};

/// A request body with a precomputed SHA-256, which keeps hashing out of the measurement.
#[derive(Clone)]
pub(crate) struct Content {
    pub(crate) bytes: Bytes,
    digest: String,
}

impl Content {
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        Self {
            digest: hex::encode(Sha256::digest(&bytes)),
            bytes: bytes.into(),
        }
    }

    pub(crate) fn empty() -> Self {
        Self::new(Vec::new())
    }
}

/// A response with its complete body.
pub(crate) struct FullResponse {
    /// The ETag, with its quotes.
    pub(crate) etag: String,
    pub(crate) body: Bytes,
}

impl FullResponse {
    /// Returns the text of the first XML element called `name`.
    pub(crate) fn element(&self, name: &str) -> Option<String> {
        let text = String::from_utf8_lossy(&self.body);
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        let (inside, _) = rest.split_once("</")?;
        Some(inside.to_owned())
    }

    /// Counts the XML elements called `name`.
    pub(crate) fn count(&self, name: &str) -> usize {
        let text = String::from_utf8_lossy(&self.body);
        text.matches(&format!("<{name}>")).count()
    }
}

/// A connection with one request in flight at a time.
pub(crate) struct Connection {
    s3: S3,
    sender: SendRequest<Full<Bytes>>,
}

impl Connection {
    pub(crate) async fn open(s3: &S3) -> Result<Self> {
        let stream = TcpStream::connect(&s3.endpoint).await;
        let stream = stream.map_err(|error| failed(s3, error))?;
        stream
            .set_nodelay(true)
            .map_err(|error| failed(s3, error))?;
        let (sender, connection) = handshake(TokioIo::new(stream))
            .await
            .map_err(|error| failed(s3, error))?;
        // The next request reports any connection error.
        tokio::spawn(connection);
        Ok(Self {
            s3: s3.clone(),
            sender,
        })
    }

    /// Signs and sends a request. Returns the response with its body unread, or an error if the status is 300 or
    /// higher.
    pub(crate) async fn begin(
        &mut self,
        mut request: Request,
        content: &Content,
    ) -> Result<Response<Incoming>> {
        let now = OffsetDateTime::now_utc();
        self.s3.sign_at(&mut request, &content.digest, now);
        let mut head = hyper::Request::builder()
            .method(request.method)
            .uri(request.target());
        for (name, value) in &request.headers {
            head = head.header(name, value);
        }
        let operation = format!("{} {}", request.method, request.path);
        let sent = head
            .body(Full::new(content.bytes.clone()))
            .map_err(|error| failed(&self.s3, error))?;
        let response = self.sender.send_request(sent).await;
        let response = response.map_err(|error| failed(&self.s3, error))?;
        if response.status() < StatusCode::MULTIPLE_CHOICES {
            return Ok(response);
        }
        let status = response.status();
        let body = response.into_body().collect().await;
        let body = body.map_or_else(|_| Bytes::new(), |body| body.to_bytes());
        let text = String::from_utf8_lossy(&body);
        Err(failed(&self.s3, format!("{operation}: {status}: {text}")))
    }

    /// Signs and sends a request, and reads the whole response.
    pub(crate) async fn call(
        &mut self,
        request: Request,
        content: &Content,
    ) -> Result<FullResponse> {
        let response = self.begin(request, content).await?;
        let etag = response.headers().get(hyper::header::ETAG);
        let etag = etag.and_then(|etag| etag.to_str().ok());
        let etag = etag.unwrap_or_default().to_owned();
        let body = response.into_body().collect().await;
        let body = body.map_err(|error| failed(&self.s3, error))?.to_bytes();
        Ok(FullResponse { etag, body })
    }

    /// Builds an error for an unexpected response.
    pub(crate) fn error(&self, problem: impl std::fmt::Display) -> BenchError {
        failed(&self.s3, problem)
    }
}

fn failed(s3: &S3, problem: impl std::fmt::Display) -> BenchError {
    BenchError::S3 {
        endpoint: s3.endpoint.clone(),
        problem: problem.to_string(),
    }
}
