//! The content of generated keys.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ozone_common::rng::{OsRng, Rng};
use tokio::io::{AsyncRead, ReadBuf};

/// Default length of the repeated text.
pub(super) const TEXT_LENGTH: usize = 4096;

/// Random printable text.
fn text(length: usize) -> Arc<[u8]> {
    let printable = |byte: u8| b' ' + byte % (b'~' - b' ' + 1);
    let mut bytes = vec![0; length];
    OsRng.fill(&mut bytes);
    bytes.into_iter().map(printable).collect()
}

/// A reader that repeats `text` until `left` bytes have been read.
#[derive(Clone)]
pub(super) struct Repeated {
    text: Arc<[u8]>,
    at: usize,
    left: u64,
}

impl Repeated {
    /// Returns `size` bytes that repeat a new random text.
    pub(super) fn random(text_length: usize, size: u64) -> Self {
        Self {
            text: text(text_length),
            at: 0,
            left: size,
        }
    }

    /// Returns up to `limit` further bytes, or `None` at the end.
    pub(super) fn next_piece(&mut self, limit: usize) -> Option<Vec<u8>> {
        let mut piece = vec![0; self.left.min(limit as u64) as usize];
        self.fill(&mut ReadBuf::new(&mut piece));
        Some(piece).filter(|piece| !piece.is_empty())
    }

    fn fill(&mut self, out: &mut ReadBuf<'_>) {
        while self.left > 0 && out.remaining() > 0 {
            let left = usize::try_from(self.left).unwrap_or(usize::MAX);
            let count = (self.text.len() - self.at).min(out.remaining()).min(left);
            out.put_slice(&self.text[self.at..self.at + count]);
            self.at = (self.at + count) % self.text.len();
            self.left -= count as u64;
        }
    }
}

impl AsyncRead for Repeated {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.fill(out);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn content_repeats_the_text() {
        for size in [0, 1, 3, 10, 3 * 4096 + 1] {
            let mut content = Repeated {
                text: Arc::from(&b"abc"[..]),
                at: 0,
                left: size,
            };
            let mut all = Vec::new();
            content.read_to_end(&mut all).await.unwrap();
            let expected: Vec<u8> = b"abc".iter().copied().cycle().take(size as usize).collect();
            assert!(all == expected, "{size} bytes");
        }
    }

    #[test]
    fn text_is_printable() {
        let text = text(10_000);
        assert!(text.iter().all(|byte| (b' '..=b'~').contains(byte)));
        assert!(text.iter().any(|byte| *byte != text[0]));
    }
}
