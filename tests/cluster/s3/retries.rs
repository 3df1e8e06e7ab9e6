//! A client can tell whether a request took effect before it retries.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::s3::{Request, S3};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

const TIMEOUT: Duration = Duration::from_secs(90);

/// A PUT with `Expect: 100-continue`, whose body is sent separately.
pub(crate) struct Put {
    pub(crate) stream: BufReader<TcpStream>,
    body: Vec<u8>,
}

impl Put {
    pub(crate) fn begin(s3: &S3, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Self {
        let mut put = Self::send_head(s3, path, headers, body);
        assert!(put.line().starts_with("HTTP/1.1 100"), "{path}");
        assert_eq!(put.line(), "");
        put
    }

    pub(crate) fn send_head(s3: &S3, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Self {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let mut request = Request {
            method: "PUT",
            path: path.to_owned(),
            headers: headers.iter().map(pair).collect(),
            body: body.to_vec(),
            ..Request::default()
        };
        s3.sign(&mut request);
        let mut head = format!(
            "PUT {path} HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: {}\r\n",
            body.len()
        );
        for (name, value) in &request.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        let mut stream = TcpStream::connect(&s3.endpoint).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "{head}\r\n").unwrap();
        Self {
            stream: BufReader::new(stream),
            body: request.body,
        }
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    pub(crate) fn finish(&mut self) {
        let body = std::mem::take(&mut self.body);
        self.stream.get_mut().write_all(&body).unwrap();
    }
}

/// Announces a document that is larger than the gateway's memory, and pauses once the gateway asks for it.
pub(crate) fn paused_document(s3: &S3) -> Put {
    Put::begin(s3, "/unborn", &[], &vec![b' '; 2 << 20])
}

#[test]
fn an_upload_that_is_flushed_during_a_pause_completes_intact() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.s3g.memory=2MB".to_owned()],
        ..ClusterOptions::single_replica()
    });
    let (s3, other) = (S3::of(&cluster, "bilbo"), S3::of(&cluster, "frodo"));
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    let stored = || cluster.metric_sum("datanode_write_bytes_total");
    // Without the pause, the small upload would share a block.
    for size in [100_000, 3 << 20] {
        let (path, body) = (format!("/bucket/{size}"), bytes(1, size));
        let (shortage, before) = (paused_document(&other), stored());
        let mut put = Put::begin(&s3, &path, &[], &body);
        // These bytes fit the remaining memory and fill no chunk, so only the pause stores them.
        let first: Vec<_> = put.body.drain(..60_001).collect();
        put.stream.get_mut().write_all(&first).unwrap();
        wait_for(TIMEOUT, || match stored() > before {
            true => Ok(()),
            false => Err("the paused upload keeps its buffers".to_owned()),
        });
        drop(shortage);
        put.finish();
        assert_eq!(put.line(), "HTTP/1.1 200 OK");
        let read = s3.call("GET", &path, b"");
        assert!(read.body == body, "{path}");
        let unpaused = s3.call("PUT", "/bucket/unpaused", &body);
        assert_eq!(
            read.header("etag").unwrap(),
            unpaused.header("etag").unwrap()
        );
    }
}
