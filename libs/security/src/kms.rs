//! A client of the REST API of a Hadoop KMS. Its keys never leave it: it only generates and decrypts envelopes.

use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use ozone_proto::encryption::KmsEnvelope;
use serde_json::{Value, json};

use crate::kerberos::Initiated;
use crate::web_client::{self, WebClient};

/// For each server.
const TIMEOUT: Duration = Duration::from_secs(8);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

type Failure = Box<dyn Error + Send + Sync>;

/// A call has failed.
#[derive(Debug, thiserror::Error)]
pub enum KmsError {
    /// The address or the authorities are unusable.
    #[error("{0}")]
    Config(String),
    /// No server has decided.
    #[error("the KMS does not answer: {0}")]
    Unreachable(String),
    /// The key does not exist, or the caller may not use it.
    #[error("the KMS refuses: {0}")]
    Refused(String),
}

/// The servers of one KMS.
pub struct Kms {
    urls: Vec<String>,
    /// The index of the server that has last succeeded.
    preferred: AtomicUsize,
    user: String,
    client: WebClient,
}

/// Returns the URL of each host in `kms://SCHEME@HOST[;HOST][:PORT]/PATH`.
fn urls(provider: &str) -> Option<Vec<String>> {
    let (scheme, rest) = provider.strip_prefix("kms://")?.split_once('@')?;
    let (hosts, rest) = rest.split_at(rest.find([':', '/'])?);
    let url = |host| format!("{scheme}://{host}{}/v1", rest.trim_end_matches('/'));
    matches!(scheme, "http" | "https").then(|| hosts.split(';').map(url).collect())
}

fn text(reply: &Value, pointer: &str) -> Result<String, KmsError> {
    let found = reply.pointer(pointer).and_then(Value::as_str);
    found
        .map(str::to_owned)
        .ok_or_else(|| KmsError::Unreachable(format!("its reply lacks {pointer}")))
}

/// Whether an exception is about the key, and not about the health of the server.
fn is_refusal(status: StatusCode, message: &str) -> bool {
    // The KMS answers a request for an envelope under an unknown key with 500.
    matches!(status, StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN)
        || message.contains("No KeyVersion exists")
}

impl Kms {
    /// `user` is the caller's name, unless the KMS asks for a Kerberos ticket. Blocking.
    pub fn new(provider: &str, user: &str, authorities: Option<&Path>) -> Result<Self, KmsError> {
        let malformed = || {
            KmsError::Config(format!(
                "expected kms://https@HOST:9600/kms, not {provider}"
            ))
        };
        Ok(Self {
            urls: urls(provider).ok_or_else(malformed)?,
            preferred: AtomicUsize::new(0),
            user: user.to_owned(),
            client: web_client::new(authorities)
                .map_err(|error| KmsError::Config(error.to_string()))?,
        })
    }

    /// Returns a new random key under the current version of the key `name`, which must be safe in a URL.
    pub async fn generate(&self, name: &str) -> Result<KmsEnvelope, KmsError> {
        let reply = self
            .call(&format!("key/{name}/_eek?eek_op=generate&num_keys=1"), None)
            .await?;
        Ok(KmsEnvelope {
            version: text(&reply, "/0/versionName")?,
            iv: text(&reply, "/0/iv")?,
            material: text(&reply, "/0/encryptedKeyVersion/material")?,
        })
    }

    /// Returns the key in `envelope`. The KMS does not notice if its own key was replaced, and returns other bytes.
    pub async fn decrypt(&self, name: &str, envelope: &KmsEnvelope) -> Result<Vec<u8>, KmsError> {
        let path = format!("keyversion/{}/_eek?eek_op=decrypt", envelope.version);
        let body = json!({"name": name, "iv": envelope.iv, "material": envelope.material});
        let material = text(&self.call(&path, Some(&body)).await?, "/material")?;
        URL_SAFE_NO_PAD
            .decode(material)
            .map_err(|_| KmsError::Unreachable("its reply has a malformed key".to_owned()))
    }

    /// Also tries the other servers after a refusal, because one may not know of a new key yet.
    async fn call(&self, path: &str, body: Option<&Value>) -> Result<Value, KmsError> {
        let (mut failures, mut refusal) = (Vec::new(), None);
        let first = self.preferred.load(Ordering::Relaxed);
        for index in (first..self.urls.len()).chain(0..first) {
            let url = &self.urls[index];
            let sent = self.send(format!("{url}/{path}&user.name={}", self.user), body);
            let reason = match tokio::time::timeout(TIMEOUT, sent).await {
                Ok(Ok((StatusCode::OK, reply))) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(reply);
                }
                Ok(Ok((status, reply))) => match text(&reply, "/RemoteException/message") {
                    Ok(message) if is_refusal(status, &message) => {
                        refusal = Some(message);
                        continue;
                    }
                    Ok(message) => format!("{status}: {message}"),
                    Err(_) => status.to_string(),
                },
                Ok(Err(error)) => error
                    .source()
                    .map_or_else(|| error.to_string(), |cause| cause.to_string()),
                Err(elapsed) => elapsed.to_string(),
            };
            failures.push(format!("{url}: {reason}"));
        }
        Err(refusal.map_or_else(
            || KmsError::Unreachable(failures.join("; ")),
            KmsError::Refused,
        ))
    }

    async fn send(
        &self,
        url: String,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Value), Failure> {
        let uri: Uri = url.parse()?;
        let request = || match body {
            Some(body) => Request::post(&uri)
                .header(CONTENT_TYPE, "application/json")
                .body(Full::from(body.to_string())),
            None => Request::get(&uri).body(Full::default()),
        };
        let mut response = self.client.request(request()?).await?;
        if response
            .headers()
            .get(WWW_AUTHENTICATE)
            .is_some_and(|it| it == "Negotiate")
        {
            let server = format!("HTTP/{}", uri.host().unwrap_or_default());
            let ticket =
                move || Initiated::new(&server).map(|(_, first)| STANDARD.encode(first.token));
            let ticket = tokio::task::spawn_blocking(ticket).await??;
            let mut request = request()?;
            request
                .headers_mut()
                .insert(AUTHORIZATION, format!("Negotiate {ticket}").parse()?);
            response = self.client.request(request).await?;
        }
        let status = response.status();
        let content = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
            .collect()
            .await?;
        Ok((
            status,
            serde_json::from_slice(&content.to_bytes()).unwrap_or_default(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// Answers one request with each of `statuses`, and returns its URL.
    fn server(statuses: &'static [u16]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for status in statuses {
                let mut stream = listener.accept().unwrap().0;
                BufReader::new(&stream)
                    .lines()
                    .find(|it| it.as_ref().unwrap().is_empty());
                let body = json!({"RemoteException": {"message": "reason"}});
                write!(stream, "HTTP/1.0 {status} X\r\n\r\n{body}").unwrap();
            }
        });
        url
    }

    #[tokio::test]
    async fn a_server_error_is_no_refusal_and_each_server_is_tried() {
        let mut kms = Kms::new("kms://http@unused/kms", "ozone", None).unwrap();
        kms.urls = vec![
            server(&[500, 500, 200, 403]),
            server(&[200, 200, 500, 403, 500]),
        ];
        let call = || kms.call("key?", None);
        call().await.unwrap();
        call().await.unwrap();
        assert!(matches!(call().await, Err(KmsError::Unreachable(_))));
        call().await.unwrap();
        assert!(matches!(call().await, Err(KmsError::Refused(_))));
    }

    #[test]
    fn a_provider_can_name_several_hosts() {
        assert_eq!(
            urls("kms://https@a;b:9600/kms").unwrap(),
            ["https://a:9600/kms/v1", "https://b:9600/kms/v1"]
        );
        assert_eq!(urls("jceks://file/keys.jceks"), None);
    }
}
