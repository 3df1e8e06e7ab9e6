//! A raw WebHDFS client, and HttpFS as a process of its own.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use serde_json::Value;

use crate::hadoop::Endpoint;
use crate::panics::assert_no_panic;
use crate::ports::free_ports;
use crate::wait::wait_for;
use crate::{Cluster, Daemons};

const TIMEOUT: Duration = Duration::from_secs(180);

/// A client. A request is a line such as `PUT /vol/bucket?op=MKDIRS`.
#[derive(Clone, Debug)]
pub struct WebHdfs {
    /// `host:port`.
    pub address: String,
    /// The parameters that each request ends with.
    pub credentials: String,
    /// Whole header lines, including `Host`.
    pub headers: String,
}

/// A whole response.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// Reads a connection to its end.
    pub fn read(mut stream: TcpStream) -> Self {
        let mut all = Vec::new();
        stream.read_to_end(&mut all).expect("a response");
        let end = all
            .windows(4)
            .position(|it| it == b"\r\n\r\n")
            .expect("headers");
        let status = String::from_utf8_lossy(&all[9..12])
            .parse()
            .expect("a status");
        Self {
            status,
            body: all.split_off(end + 4),
        }
    }

    /// Returns the body as JSON, or null.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

impl WebHdfs {
    fn at(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            credentials: "user.name=root".to_owned(),
            headers: format!("Host: {address}\r\n"),
        }
    }

    /// Returns a client with other credentials, such as `user.name=ann`.
    pub fn with(&self, credentials: &str) -> Self {
        Self {
            credentials: credentials.to_owned(),
            ..self.clone()
        }
    }

    /// `webhdfs://` of this gateway.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint::new(&format!("webhdfs://{}", self.address))
    }

    /// Sends the head of a request whose body has `length` bytes.
    pub fn begin(&self, line: &str, length: usize) -> TcpStream {
        let (
            Self {
                address,
                credentials,
                headers,
            },
            (method, target),
        ) = (self, line.split_once(' ').expect("a method"));
        let mut stream = TcpStream::connect(address).expect("HttpFS listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let head = format!(
            "{method} /webhdfs/v1{target}&{credentials} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).expect("HttpFS reads");
        stream
    }

    /// Sends one request, and follows no redirect.
    pub fn send(&self, line: &str, body: &[u8]) -> Response {
        let mut stream = self.begin(line, body.len());
        stream.write_all(body).expect("HttpFS reads");
        Response::read(stream)
    }

    /// Sends a request that must succeed.
    #[track_caller]
    pub fn ok(&self, line: &str) -> Value {
        self.succeed(line, b"").json()
    }

    #[track_caller]
    fn succeed(&self, line: &str, body: &[u8]) -> Response {
        let response = self.send(line, body);
        assert!(
            response.status < 300,
            "{line}: {} {}",
            response.status,
            response.json()
        );
        response
    }

    /// Asserts that a request fails with `<name>Exception`.
    #[track_caller]
    pub fn throws(&self, line: &str, name: &str) {
        let reply = self.send(line, b"").json();
        assert_eq!(
            reply["RemoteException"]["exception"],
            format!("{name}Exception"),
            "{line}: {reply}"
        );
    }

    /// Creates or replaces a file.
    #[track_caller]
    pub fn write(&self, path: &str, content: &[u8]) {
        self.succeed(
            &format!("PUT {path}?op=CREATE&overwrite=True&data=true"),
            content,
        );
    }

    /// Appends to a file.
    #[track_caller]
    pub fn append(&self, path: &str, content: &[u8]) {
        self.succeed(&format!("POST {path}?op=APPEND&data=true"), content);
    }

    /// Reads a whole file.
    #[track_caller]
    pub fn read(&self, path: &str) -> Vec<u8> {
        self.succeed(&format!("GET {path}?op=OPEN"), b"").body
    }

    /// Returns the `FileStatus`.
    #[track_caller]
    pub fn status(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}?op=GETFILESTATUS"))["FileStatus"].take()
    }
}

impl Cluster {
    /// Returns root's client of this cluster's HttpFS.
    pub fn webhdfs(&self) -> WebHdfs {
        let url = self
            .summary()
            .iter()
            .find_map(|line| line.strip_suffix("/webhdfs/v1"));
        WebHdfs::at(
            url.and_then(|url| url.rsplit('/').next())
                .expect("HttpFS in the summary"),
        )
    }
}

/// An `ozone httpfs` process. It is killed on drop, and must not have panicked.
pub struct HttpFs {
    child: Child,
    log: PathBuf,
    /// Root's client.
    pub client: WebHdfs,
}

impl HttpFs {
    /// Starts a gateway of the cluster.
    pub fn start(daemons: &Daemons) -> Self {
        Self::start_with(daemons, &mut daemons.command(&["httpfs"]))
    }

    /// Like [`start`](Self::start), from a command with further settings.
    pub fn start_with(daemons: &Daemons, command: &mut Command) -> Self {
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let log = daemons.dir().join(format!("httpfs-{address}.log"));
        command.args(["--set", &format!("ozone.httpfs.http-address={address}")]);
        let child = command
            .stderr(File::create(&log).expect("a log"))
            .spawn()
            .expect("the binary starts");
        let mut gateway = Self {
            child,
            log,
            client: WebHdfs::at(&address),
        };
        wait_for(TIMEOUT, || {
            assert!(
                matches!(gateway.child.try_wait(), Ok(None)),
                "{}",
                gateway.log()
            );
            TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        gateway
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for HttpFs {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        assert_no_panic(&self.log());
    }
}
