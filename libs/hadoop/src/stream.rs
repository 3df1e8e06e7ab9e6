//! The two directions of a connection. With SASL protection, the stream of frames travels in wrapped packets, whose
//! boundaries are independent of the frames.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use ozone_common::net::BoxStream;
use parking_lot::Mutex;
use tokio::io::{
    AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter, ReadHalf, WriteHalf,
};

use crate::error::RpcError;
use crate::frame;
use crate::ipc::RpcSaslProto;
use crate::ipc::rpc_sasl_proto::SaslState;
use crate::limits::{Budget, SMALL_FRAME};

/// The integrity or privacy layer that a SASL mechanism has negotiated.
pub trait Protection: Send {
    /// Protects the next packet for the client.
    fn wrap(&mut self, plaintext: &[u8]) -> io::Result<Vec<u8>>;

    /// Verifies the next packet of the client, and returns its plaintext.
    fn unwrap(&mut self, packet: &[u8]) -> io::Result<Vec<u8>>;

    /// Returns the largest input of [`wrap`](Self::wrap) whose packet the client accepts.
    fn max_plaintext(&self) -> usize;
}

type SharedProtection = Arc<Mutex<Box<dyn Protection>>>;

/// An [`RpcSaslProto`] without its list of mechanisms, which could take far more memory than its frame.
#[derive(prost::Message)]
struct Packet {
    #[prost(int32, tag = "2")]
    state: i32,
    #[prost(bytes = "bytes", tag = "3")]
    token: Bytes,
}

pub(crate) struct Reader {
    stream: BufReader<ReadHalf<BoxStream>>,
    protection: Option<SharedProtection>,
    packets: Budget,
    /// The unread rest of the last packet.
    plaintext: Bytes,
}

pub(crate) struct Writer {
    stream: BufWriter<WriteHalf<BoxStream>>,
    protection: Option<SharedProtection>,
}

/// `packets` bounds the wrapped packets of the client.
pub(crate) fn split(stream: BoxStream, packets: Budget) -> (Reader, Writer) {
    let (read, write) = tokio::io::split(stream);
    let reader = Reader {
        stream: BufReader::new(read),
        protection: None,
        packets,
        plaintext: Bytes::new(),
    };
    (
        reader,
        Writer {
            stream: BufWriter::new(write),
            protection: None,
        },
    )
}

/// Applies `protection` to all later bytes.
pub(crate) fn protect(reader: &mut Reader, writer: &mut Writer, protection: Box<dyn Protection>) {
    reader.protection = Some(Arc::new(Mutex::new(protection)));
    writer.protection.clone_from(&reader.protection);
}

impl Reader {
    /// Waits for a byte. Returns false at the end of the connection.
    pub(crate) async fn has_more(&mut self) -> bool {
        !self.plaintext.is_empty()
            || self
                .stream
                .fill_buf()
                .await
                .is_ok_and(|bytes| !bytes.is_empty())
    }

    /// Reads the length of the next frame.
    pub(crate) async fn length(&mut self) -> Result<u32, RpcError> {
        let mut length = [0; 4];
        self.fill(&mut length).await?;
        Ok(u32::from_be_bytes(length))
    }

    /// Reads `length` bytes, which count against `budget` until they are dropped.
    pub(crate) async fn bytes(&mut self, length: u32, budget: &Budget) -> Result<Bytes, RpcError> {
        let mut buffer = budget.allocate(length).await?;
        self.fill(&mut buffer.bytes).await?;
        Ok(Bytes::from_owner(buffer))
    }

    /// Reads `length` bytes, and keeps only their start.
    pub(crate) async fn truncated(&mut self, length: usize) -> Result<Bytes, RpcError> {
        let (mut start, mut scratch) = (vec![0; length.min(SMALL_FRAME)], vec![0; SMALL_FRAME]);
        self.fill(&mut start).await?;
        for at in (SMALL_FRAME..length).step_by(SMALL_FRAME) {
            self.fill(&mut scratch[..SMALL_FRAME.min(length - at)])
                .await?;
        }
        Ok(start.into())
    }

    pub(crate) async fn fill(&mut self, buffer: &mut [u8]) -> Result<(), RpcError> {
        let Some(protection) = self.protection.clone() else {
            self.stream.read_exact(buffer).await?;
            return Ok(());
        };
        let mut filled = 0;
        while filled < buffer.len() {
            if self.plaintext.is_empty() {
                self.plaintext = self.next_packet(&protection).await?;
            }
            let end = buffer.len().min(filled + self.plaintext.len());
            self.plaintext.copy_to_slice(&mut buffer[filled..end]);
            filled = end;
            if self.plaintext.is_empty() {
                // Returns the packet's share of the budget.
                self.plaintext = Bytes::new();
            }
        }
        Ok(())
    }

    async fn next_packet(&mut self, protection: &SharedProtection) -> Result<Bytes, RpcError> {
        let length = self.stream.read_u32().await?;
        let mut buffer = self.packets.allocate(length).await?;
        self.stream.read_exact(&mut buffer.bytes).await?;
        let packet: Packet = frame::control(std::mem::take(&mut buffer.bytes).into(), frame::SASL)?;
        if packet.state != i32::from(SaslState::Wrap) {
            return Err(RpcError::malformed(
                "the frame lacks the negotiated protection",
            ));
        }
        buffer.bytes = protection.lock().unwrap(&packet.token)?;
        Ok(Bytes::from_owner(buffer))
    }

    /// Discards all input. Closing a socket with unread input would reset it, and the client could lose the last frame.
    pub(crate) async fn drain(&mut self) -> io::Result<()> {
        tokio::io::copy_buf(&mut self.stream, &mut tokio::io::sink())
            .await
            .map(drop)
    }
}

impl Writer {
    /// Buffers a frame.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(protection) = &self.protection else {
            return self.stream.write_all(bytes).await;
        };
        let size = protection.lock().max_plaintext().max(1);
        for plaintext in bytes.chunks(size) {
            let token = protection.lock().wrap(plaintext)?;
            let packet = RpcSaslProto {
                state: SaslState::Wrap.into(),
                token: Some(token.into()),
                ..Default::default()
            };
            self.stream.write_all(&frame::sasl(&packet)).await?;
        }
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.stream.flush().await
    }

    /// Flushes, and ends this direction.
    pub(crate) async fn close(&mut self) -> io::Result<()> {
        self.stream.shutdown().await
    }
}
