//! The start of a connection: its preamble, an optional SASL exchange, and the connection context.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::error::RpcError;
use crate::frame::{self, MAGIC, VERSION};
use crate::ipc::{IpcConnectionContextProto, RpcSaslProto};
use crate::limits::Budget;
use crate::stream::{self, Protection, Reader, Writer};

/// A connection that is not authenticated yet.
pub struct Handshake {
    reader: Reader,
    writer: Writer,
    budget: Budget,
    address: SocketAddr,
    wants_sasl: bool,
}

impl Handshake {
    pub(crate) fn new(
        (reader, writer): (Reader, Writer),
        address: SocketAddr,
        budget: Budget,
    ) -> Self {
        Self {
            reader,
            writer,
            budget,
            address,
            wants_sasl: false,
        }
    }

    pub(crate) async fn read_preamble(&mut self) -> Result<(), RpcError> {
        let mut preamble = [0u8; 7];
        self.reader.fill(&mut preamble).await?;
        let [magic @ .., version, _service_class, authentication] = preamble;
        if magic != MAGIC || version != VERSION {
            return Err(RpcError::version_mismatch(format!(
                "the connection starts with \"{}\": expected Hadoop RPC version {VERSION}",
                preamble.escape_ascii()
            )));
        }
        self.wants_sasl = match i32::from(authentication.cast_signed()) {
            0 => false,
            frame::SASL => true,
            other => {
                return Err(RpcError::unauthorized(format!(
                    "unknown authentication protocol {other}: use SASL or none"
                )));
            }
        };
        Ok(())
    }

    /// Returns the address of the client.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether the client starts a SASL exchange. It does with Kerberos, and if it has any token of any service.
    pub fn wants_sasl(&self) -> bool {
        self.wants_sasl
    }

    /// Receives the client's next step of the SASL exchange.
    pub async fn receive_sasl(&mut self) -> Result<RpcSaslProto, RpcError> {
        let message: RpcSaslProto = frame::control(self.next_frame().await?, frame::SASL)?;
        if message.auths.len() > 1 {
            return Err(RpcError::malformed(
                "the client has chosen more than one SASL mechanism",
            ));
        }
        Ok(message)
    }

    /// Sends the server's next step of the SASL exchange.
    pub async fn send_sasl(&mut self, message: &RpcSaslProto) -> Result<(), RpcError> {
        self.writer.write(&frame::sasl(message)).await?;
        Ok(self.writer.flush().await?)
    }

    /// Wraps all later frames in both directions. It follows the last step of the SASL exchange.
    pub fn protect(&mut self, protection: Box<dyn Protection>) {
        stream::protect(&mut self.reader, &mut self.writer, protection);
    }

    /// Receives the last frame of the handshake, with the user that the client claims.
    pub async fn context(&mut self) -> Result<IpcConnectionContextProto, RpcError> {
        frame::control(self.next_frame().await?, frame::CONTEXT)
    }

    pub(crate) fn into_stream(self) -> (Reader, Writer) {
        (self.reader, self.writer)
    }

    async fn next_frame(&mut self) -> Result<Bytes, RpcError> {
        let length = self.reader.length().await?;
        self.reader.bytes(length, &self.budget).await
    }
}
