//! Bounds the chunk size of `aws-chunked` bodies. `s3s` buffers each chunk with a signature whole, even in an unsigned body.
//! This module rewrites and splits the chunks of an unsigned body. Signed chunks cannot be split, so oversized ones are rejected.

use std::io;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use http_body_util::{BodyDataStream, StreamBody};
use hyper::body::Frame;
use s3s::Body;

/// Maximum size of a forwarded unsigned chunk, in bytes.
const MAX_UNSIGNED: u64 = 256 << 10;
/// Maximum size of a signed chunk, in bytes.
const MAX_SIGNED: u64 = 16 << 20;
/// Maximum length of a chunk header line, in bytes.
const MAX_HEAD: usize = 1024;

enum ParseState {
    /// In a chunk header; holds the line so far.
    Head(Vec<u8>),
    /// In chunk data; holds the number of bytes left.
    Data(u64),
    /// In the CRLF after a chunk; holds the number of bytes left.
    Crlf(usize),
    /// After the last chunk.
    Trailers,
}

struct ChunkLimiter {
    signed: bool,
    state: ParseState,
}

/// Wraps an `aws-chunked` body to bound its chunk size. Other bodies are unchanged.
pub(crate) fn bounded(
    headers: &HeaderMap,
    body: impl hyper::body::Body<Data = Bytes, Error = hyper::Error> + Send + 'static,
) -> Body {
    let mode = headers
        .get("x-amz-content-sha256")
        .map(|mode| mode.as_bytes());
    let Some(mode) = mode.filter(|mode| mode.starts_with(b"STREAMING-")) else {
        return Body::http_body_unsync(body);
    };
    let mut chunks = ChunkLimiter {
        signed: !mode.starts_with(b"STREAMING-UNSIGNED-"),
        state: ParseState::Head(Vec::new()),
    };
    let frames = BodyDataStream::new(body).map(move |data| {
        let pieces = chunks.feed(data.map_err(io::Error::other)?)?;
        let frames = pieces.into_iter().map(Frame::data).map(io::Result::Ok);
        io::Result::Ok(stream::iter(frames))
    });
    Body::http_body_unsync(StreamBody::new(frames.try_flatten()))
}

fn malformed(reason: String) -> io::Error {
    io::Error::other(format!("FormatError: {reason}"))
}

impl ChunkLimiter {
    /// Parses the next bytes of the body and returns the bytes to forward. The payload is not copied.
    fn feed(&mut self, data: Bytes) -> io::Result<Vec<Bytes>> {
        let (mut pieces, mut framing) = (Vec::new(), BytesMut::new());
        let mut rest = data.clone();
        while !rest.is_empty() {
            if let Some(payload) = self.step(&mut rest, &mut framing)?
                && !self.signed
            {
                framing.extend_from_slice(format!("{:x}\r\n", payload.len()).as_bytes());
                pieces.extend([framing.split().freeze(), payload]);
                framing.extend_from_slice(b"\r\n");
            }
        }
        pieces.push(if self.signed { data } else { framing.freeze() });
        Ok(pieces)
    }

    /// Consumes the start of `rest`, and returns it if it is payload. The last chunk and the trailers go to `output`.
    fn step(&mut self, rest: &mut Bytes, output: &mut BytesMut) -> io::Result<Option<Bytes>> {
        match &mut self.state {
            ParseState::Head(head) => {
                let end = rest.iter().position(|byte| *byte == b'\n');
                let line = rest.split_to(end.map_or(rest.len(), |end| end + 1));
                head.extend_from_slice(&line);
                if head.len() > MAX_HEAD {
                    return Err(malformed("chunk header is too long".to_owned()));
                }
                if end.is_some() {
                    let head = std::mem::take(head);
                    self.begin(&head, output)?;
                }
            }
            ParseState::Data(left) => {
                debug_assert!(*left > 0, "a finished chunk must leave the data state");
                let length = (*left).min(MAX_UNSIGNED).min(rest.len() as u64);
                let piece = rest.split_to(usize::try_from(length).unwrap_or(rest.len()));
                *left -= length;
                if *left == 0 {
                    self.state = ParseState::Crlf(2);
                }
                return Ok(Some(piece));
            }
            ParseState::Crlf(left) => {
                debug_assert!(matches!(*left, 1 | 2), "{left} bytes left of a CRLF");
                let wanted = &b"\r\n"[2 - *left..];
                let found = rest.split_to(wanted.len().min(rest.len()));
                if !wanted.starts_with(&found) {
                    return Err(malformed("chunk exceeds its declared size".to_owned()));
                }
                *left -= found.len();
                if *left == 0 {
                    self.state = ParseState::Head(Vec::new());
                }
            }
            ParseState::Trailers => output.extend_from_slice(&rest.split_off(0)),
        }
        Ok(None)
    }

    /// Parses a complete chunk header.
    fn begin(&mut self, head: &[u8], output: &mut BytesMut) -> io::Result<()> {
        let line = String::from_utf8_lossy(head);
        let line = line.trim_end();
        let (size, extension) = line.split_once(';').unwrap_or((line, ""));
        let size = u64::from_str_radix(size, 16)
            .map_err(|_| malformed("chunk header has no valid size".to_owned()))?;
        if self.signed && size > MAX_SIGNED {
            let message = format!("signed chunk has {size} bytes; the limit is {MAX_SIGNED}");
            return Err(malformed(message));
        }
        if !self.signed && !extension.is_empty() {
            return Err(malformed("chunk signature in an unsigned body".to_owned()));
        }
        self.state = match size {
            0 => ParseState::Trailers,
            size => ParseState::Data(size),
        };
        if size == 0 {
            output.extend_from_slice(head);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(signed: bool, body: &[u8], step: usize) -> io::Result<Vec<u8>> {
        let state = ParseState::Head(Vec::new());
        let mut chunks = ChunkLimiter { signed, state };
        let mut out = Vec::new();
        for data in body.chunks(step) {
            out.extend(chunks.feed(Bytes::copy_from_slice(data))?.concat());
        }
        Ok(out)
    }

    /// Decodes a chunked body into data and trailers, and checks the size of each chunk.
    fn read(mut body: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let mut data = Vec::new();
        loop {
            let end = body.windows(2).position(|w| w == b"\r\n").unwrap();
            let size =
                usize::from_str_radix(std::str::from_utf8(&body[..end]).unwrap(), 16).unwrap();
            assert!(size as u64 <= MAX_UNSIGNED);
            body = &body[end + 2..];
            if size == 0 {
                return (data, body.to_vec());
            }
            data.extend_from_slice(&body[..size]);
            assert_eq!(&body[size..size + 2], b"\r\n");
            body = &body[size + 2..];
        }
    }

    #[test]
    fn large_unsigned_chunks_are_split() {
        let content: Vec<u8> = (0..3 * MAX_UNSIGNED as usize + 7)
            .map(|n| n as u8)
            .collect();
        let mut body = format!("{:X}\r\n", content.len()).into_bytes();
        body.extend(&content);
        body.extend(b"\r\n3\r\nend\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n");
        for step in [1, 7, 100_000, body.len()] {
            let (data, trailers) = read(&feed(false, &body, step).unwrap());
            assert_eq!(data, [&content[..], b"end"].concat());
            assert_eq!(trailers, b"x-amz-checksum-crc32:AAAAAA==\r\n\r\n");
        }
    }

    #[test]
    fn signed_chunks_are_forwarded_unchanged_unless_too_large() {
        let body = b"5;chunk-signature=0\r\nhello\r\n0;chunk-signature=0\r\n\r\n";
        assert_eq!(feed(true, body, 3).unwrap(), body);
        let large = format!("{:x};chunk-signature=0\r\n", MAX_SIGNED + 1);
        feed(true, large.as_bytes(), 100).unwrap_err();
    }

    #[test]
    fn the_payload_of_an_unsigned_chunk_is_not_copied() {
        let state = ParseState::Head(Vec::new());
        let mut chunks = ChunkLimiter {
            signed: false,
            state,
        };
        let body = Bytes::from_static(b"5\r\nhello\r\n0\r\n\r\n");
        let pieces = chunks.feed(body.clone()).unwrap();
        assert_eq!(pieces[1].as_ptr_range(), body[3..8].as_ptr_range());
    }

    #[test]
    fn malformed_chunks_are_rejected() {
        for bad in [
            &b"x\r\n"[..],
            b"\r\n",
            b"3\r\nlonger\r\n",
            b"3;chunk-signature=0\r\nabc\r\n",
        ] {
            feed(false, bad, 2).unwrap_err();
        }
        feed(false, &[b'1'; 2 * MAX_HEAD], 100).unwrap_err();
    }
}
