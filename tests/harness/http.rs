//! A minimal HTTP client for the health and metrics endpoints.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Like [`get_from`], for a port of the loopback address.
pub fn get(port: u16, path: &str) -> Result<(u16, String), String> {
    get_from(SocketAddr::from(([127, 0, 0, 1], port)), path)
}

/// Sends a GET request, and returns the status and the body.
pub fn get_from(address: SocketAddr, path: &str) -> Result<(u16, String), String> {
    let text = |error: std::io::Error| format!("{address}: {error}");
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT).map_err(text)?;
    stream.set_read_timeout(Some(TIMEOUT)).map_err(text)?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(text)?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map_err(text)?;
    let status = response.split(' ').nth(1).and_then(|s| s.parse().ok());
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body);
    match (status, body) {
        (Some(status), Some(body)) => Ok((status, body.to_owned())),
        _ => Err(format!("{address}: {response:?} is not an HTTP response")),
    }
}
