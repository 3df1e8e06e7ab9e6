//! The long tests of [`crate::signatures::hardening`].

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::signatures::shared;

/// The gateway must close an idle connection within this time.
const IDLE_CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn idle_connections_are_closed_and_block_no_requests() {
    let vault = shared();
    let s3 = &vault.s3;
    let secret = &*vault.path("secret");
    let half = format!("GET {secret} HTTP/1.1\r\nhost: h\r\nx-slow");
    let mut silent: Vec<TcpStream> = (0..200)
        .map(|n| {
            let mut stream = TcpStream::connect(&s3.endpoint).unwrap();
            let sent = if n % 2 == 0 { half.as_bytes() } else { b"" };
            stream.write_all(sent).unwrap();
            stream.set_read_timeout(Some(IDLE_CLOSE_TIMEOUT)).unwrap();
            stream
        })
        .collect();
    assert!(s3.call("GET", secret, b"").text.ends_with("the ring"));
    for stream in &mut silent {
        let mut response = Vec::new();
        let ended = stream.read_to_end(&mut response);
        let text = String::from_utf8_lossy(&response);
        assert!(ended.is_ok(), "still open: {ended:?}");
        assert!(text.is_empty() || text.contains(" 408 "), "{text}");
    }
}
