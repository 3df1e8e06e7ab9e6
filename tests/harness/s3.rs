//! S3 clients: common third-party [`tools`], and a minimal signing client that can also send invalid signatures.

mod gateway;
mod tools;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::prelude::*;
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use time::macros::format_description;

pub use self::gateway::Gateway;
use crate::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);
const REGION: &str = "us-east-1";
/// The payload hash of an unsigned body.
pub const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// A user of a cluster's gateway.
#[derive(Clone, Debug)]
pub struct S3 {
    /// `host:port`.
    pub endpoint: String,
    /// The access id.
    pub id: String,
    /// The secret key.
    pub secret: String,
}

/// A raw HTTP request.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// `GET`, `PUT`, ...
    pub method: &'static str,
    /// Path, escaped.
    pub path: String,
    /// Names and values, not escaped, in any order.
    pub query: Vec<(String, String)>,
    /// Names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// The request body.
    pub body: Vec<u8>,
}

/// A raw HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The whole response as text, including the headers.
    pub text: String,
    /// The response body.
    pub body: Vec<u8>,
}

impl Request {
    /// Adds a checksum to a DeleteObjects that has none.
    pub fn add_required_checksum(&mut self) {
        let is_digest = |name: &str| name == "content-md5" || name.starts_with("x-amz-checksum-");
        if self.query.iter().any(|(name, _)| name == "delete")
            && !self.headers.iter().any(|(name, _)| is_digest(name))
        {
            let digest = BASE64_STANDARD.encode(Sha256::digest(&self.body));
            self.headers.push(("x-amz-checksum-sha256".into(), digest));
        }
    }

    /// Returns the path and query for the request line.
    pub fn target(&self) -> String {
        match query(&self.query) {
            query if query.is_empty() => self.path.clone(),
            query => format!("{}?{query}", self.path),
        }
    }
}

impl Response {
    /// Returns the S3 error code.
    pub fn code(&self) -> &str {
        self.element("Code")
    }

    /// Returns the text of the first XML element called `name`, or an empty string.
    pub fn element(&self, name: &str) -> &str {
        let inside = self.text.split_once(&format!("<{name}>"));
        inside
            .and_then(|(_, rest)| rest.split_once(&format!("</{name}>")))
            .map_or("", |(inside, _)| inside)
    }

    /// The value of a header, by its name in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let head = self.text.split("\r\n\r\n").next().unwrap_or_default();
        let mut lines = head.lines().filter_map(|line| line.split_once(": "));
        lines
            .find(|(found, _)| *found == name)
            .map(|(_, value)| value)
    }
}

impl S3 {
    /// Creates a secret for the user `id`, and returns a client that uses it.
    pub fn of(cluster: &Cluster, id: &str) -> Self {
        let secret = cluster.secret_of(id, || {
            let text = tools::text(&cluster.ozone(&["s3", "getsecret", "-u", id]));
            let secret = text
                .lines()
                .find_map(|line| line.strip_prefix("awsSecret="));
            secret
                .unwrap_or_else(|| panic!("no secret: {text}"))
                .to_owned()
        });
        Self {
            endpoint: endpoint(cluster),
            id: id.to_owned(),
            secret,
        }
    }

    /// Updates the endpoint after a cluster restart.
    pub fn update_endpoint(&mut self, cluster: &Cluster) {
        self.endpoint = endpoint(cluster);
    }

    /// Adds an `Authorization` header for the time `when`. Returns the signature.
    pub fn sign_at(&self, request: &mut Request, payload: &str, when: OffsetDateTime) -> String {
        let (date, _) = dates(when);
        request.headers.push(("host".into(), self.endpoint.clone()));
        request.headers.push(("x-amz-date".into(), date));
        request
            .headers
            .push(("x-amz-content-sha256".into(), payload.into()));
        request.headers.sort();
        let names: Vec<_> = request
            .headers
            .iter()
            .map(|(name, _)| name.clone())
            .collect();
        let names = names.join(";");
        let signature = self.signature(request, (&names, payload), when);
        let credential = format!("{}/{}", self.id, scope(when));
        let value = format!(
            "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}"
        );
        request.headers.push(("authorization".into(), value));
        signature
    }

    /// Adds an `Authorization` header that also covers the body, and the checksum that DeleteObjects needs.
    /// Returns the signature.
    pub fn sign(&self, request: &mut Request) -> String {
        request.add_required_checksum();
        let payload = hex::encode(Sha256::digest(&request.body));
        self.sign_at(request, &payload, OffsetDateTime::now_utc())
    }

    /// Presigns a request, valid for `seconds` from `when`.
    pub fn presign_at(&self, request: &mut Request, seconds: u64, when: OffsetDateTime) {
        let (date, _) = dates(when);
        let credential = format!("{}/{}", self.id, scope(when));
        request.headers.push(("host".into(), self.endpoint.clone()));
        for (name, value) in [
            ("X-Amz-Algorithm", "AWS4-HMAC-SHA256".to_owned()),
            ("X-Amz-Credential", credential),
            ("X-Amz-Date", date),
            ("X-Amz-Expires", seconds.to_string()),
            ("X-Amz-SignedHeaders", "host".to_owned()),
        ] {
            request.query.push((name.to_owned(), value));
        }
        let signature = self.signature(request, ("host", UNSIGNED), when);
        request
            .query
            .push(("X-Amz-Signature".to_owned(), signature));
    }

    fn signature(
        &self,
        request: &Request,
        (names, payload): (&str, &str),
        when: OffsetDateTime,
    ) -> String {
        let headers: String = names
            .split(';')
            .map(|name| {
                let value = request.headers.iter().find(|(header, _)| header == name);
                format!("{name}:{}\n", value.map_or("", |(_, value)| value))
            })
            .collect();
        let canonical = format!(
            "{}\n{}\n{}\n{headers}\n{names}\n{payload}",
            request.method,
            request.path,
            query(&request.query)
        );
        let hash = hex::encode(Sha256::digest(canonical));
        self.sign_text(
            &format!(
                "AWS4-HMAC-SHA256\n{}\n{}\n{hash}",
                dates(when).0,
                scope(when)
            ),
            when,
        )
    }

    /// Returns the signature of a streamed chunk, chained to the previous signature `before`.
    pub fn sign_chunk(&self, before: &str, data: &[u8], when: OffsetDateTime) -> String {
        let (date, empty) = (dates(when).0, hex::encode(Sha256::digest("")));
        let data = hex::encode(Sha256::digest(data));
        let text = format!(
            "AWS4-HMAC-SHA256-PAYLOAD\n{date}\n{}\n{before}\n{empty}\n{data}",
            scope(when)
        );
        self.sign_text(&text, when)
    }

    fn sign_text(&self, text: &str, when: OffsetDateTime) -> String {
        let day = dates(when).1;
        let secret = format!("AWS4{}", self.secret);
        let parts = [day.as_str(), REGION, "s3", "aws4_request"];
        let key = parts
            .iter()
            .fold(secret.into_bytes(), |key, part| mac(&key, part.as_bytes()));
        hex::encode(mac(&key, text.as_bytes()))
    }

    /// Sends a request unmodified.
    pub fn send(&self, request: &Request) -> Response {
        self.try_send(request)
            .unwrap_or_else(|text| panic!("no response: {text:?}"))
    }

    /// Sends a request unmodified. Fails with the received text if there is no response.
    pub fn try_send(&self, request: &Request) -> Result<Response, String> {
        let mut stream = self.begin(request);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        let text = String::from_utf8_lossy(&response).into_owned();
        let status = text
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        Ok(Response {
            status: status.ok_or_else(|| text.clone())?,
            text,
            body: end.map_or(Vec::new(), |end| response.split_off(end + 4)),
        })
    }

    /// Sends a request and disconnects without reading the response.
    pub fn send_and_disconnect(&self, request: &Request) {
        drop(self.begin(request));
    }

    fn begin(&self, request: &Request) -> TcpStream {
        let mut head = format!(
            "{} {} HTTP/1.1\r\nconnection: close\r\n",
            request.method,
            request.target()
        );
        if !request.headers.iter().any(|(name, _)| name == "host") {
            head.push_str(&format!("host: {}\r\n", self.endpoint));
        }
        if !request
            .headers
            .iter()
            .any(|(name, _)| name == "content-length")
        {
            head.push_str(&format!("content-length: {}\r\n", request.body.len()));
        }
        for (name, value) in &request.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str("\r\n");
        let mut stream = TcpStream::connect(&self.endpoint).expect("the gateway listens");
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("set the read timeout");
        stream.write_all(head.as_bytes()).expect("send the headers");
        // The gateway may reject the request without reading the body.
        let _ = stream.write_all(&request.body);
        stream
    }

    /// Signs and sends a request.
    pub fn call(&self, method: &'static str, path: &str, body: &[u8]) -> Response {
        self.call_with_query(method, (path, &[]), body)
    }

    /// Signs and sends a request with a query.
    pub fn call_with_query(
        &self,
        method: &'static str,
        (path, query): (&str, &[(&str, &str)]),
        body: &[u8],
    ) -> Response {
        self.call_with_headers((method, path, query), &[], body)
    }

    /// Signs and sends a request with a query and headers.
    pub fn call_with_headers(
        &self,
        (method, path, query): (&'static str, &str, &[(&str, &str)]),
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let mut request = Request {
            method,
            path: path.to_owned(),
            query: query.iter().map(pair).collect(),
            headers: headers.iter().map(pair).collect(),
            body: body.to_vec(),
        };
        self.sign(&mut request);
        self.send(&request)
    }
}

/// Returns the `host:port` of the cluster's gateway.
pub fn endpoint(cluster: &Cluster) -> String {
    let line = cluster.summary().iter().find_map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        (words.first() == Some(&"S3")).then(|| words[1].to_owned())
    });
    let endpoint = line.expect("the gateway is in the summary");
    endpoint.trim_start_matches("http://").to_owned()
}

/// Formats the SigV4 timestamp and date.
fn dates(when: OffsetDateTime) -> (String, String) {
    let date = format_description!("[year][month][day]T[hour][minute][second]Z");
    let day = format_description!("[year][month][day]");
    let text = |format| when.format(format).expect("a date");
    (text(date), text(day))
}

fn scope(when: OffsetDateTime) -> String {
    format!("{}/{REGION}/s3/aws4_request", dates(when).1)
}

fn query(pairs: &[(String, String)]) -> String {
    let mut escaped: Vec<_> = pairs
        .iter()
        .map(|(name, value)| format!("{}={}", escape(name), escape(value)))
        .collect();
    escaped.sort();
    escaped.join("&")
}

fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn mac(key: &[u8], data: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key of any length");
    mac.update(data);
    mac.finalize().into_bytes().to_vec()
}
