//! A Hadoop RPC client that can send any bytes.

use bytes::Bytes;
use ozone_hadoop::ipc::rpc_response_header_proto::RpcStatusProto;
use ozone_hadoop::ipc::*;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::secure::TIMEOUT;

pub(crate) const PROTOCOL: &str = "org.apache.hadoop.ozone.om.protocol.OzoneManagerProtocol";
pub(crate) const METHOD: &str = "submitRequest";
pub(crate) const PREAMBLE: &[u8] = b"hrpc\x09\0\0";

pub(crate) fn frame(messages: &[&[u8]]) -> Vec<u8> {
    let mut content = Vec::new();
    for message in messages {
        prost::encode_length_delimiter(message.len(), &mut content).unwrap();
        content.extend_from_slice(message);
    }
    [&(content.len() as u32).to_be_bytes()[..], &content[..]].concat()
}

/// The header of a frame. It has no retry count, so each call may be a retry.
pub(crate) fn header(client: u128, call_id: i32) -> Vec<u8> {
    let header = RpcRequestHeaderProto {
        rpc_kind: Some(RpcKindProto::RpcProtocolBuffer.into()),
        call_id,
        client_id: client.to_be_bytes().to_vec().into(),
        ..Default::default()
    };
    header.encode_to_vec()
}

pub(crate) fn method(protocol: &str, name: &str) -> Vec<u8> {
    let method = RequestHeaderProto {
        method_name: name.to_owned(),
        declaring_class_protocol_name: protocol.to_owned(),
        client_protocol_version: 1,
    };
    method.encode_to_vec()
}

/// The whole handshake of simple authentication.
pub(crate) fn login(user: &str) -> Vec<u8> {
    let context = IpcConnectionContextProto {
        user_info: Some(UserInformationProto {
            effective_user: Some(user.to_owned()),
            real_user: None,
        }),
        protocol: Some(PROTOCOL.to_owned()),
    };
    [
        PREAMBLE.to_vec(),
        frame(&[&header(0, -3), &context.encode_to_vec()]),
    ]
    .concat()
}

pub(crate) fn call(client: u128, call_id: i32, request: &[u8]) -> Vec<u8> {
    frame(&[&header(client, call_id), &method(PROTOCOL, METHOD), request])
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) header: RpcResponseHeaderProto,
    /// `None` after an exception.
    pub(crate) message: Option<Bytes>,
}

pub(crate) struct Connection(TcpStream);

impl Connection {
    /// Connects, and sends the first bytes.
    pub(crate) async fn open(address: &str, bytes: &[u8]) -> Self {
        let mut connection = Self(TcpStream::connect(address).await.unwrap());
        connection.0.set_nodelay(true).unwrap();
        connection.send(bytes).await;
        connection
    }

    /// Connects from another loopback address.
    pub(crate) async fn from_another_host(address: std::net::SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        Self(socket.connect(address).await.unwrap())
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        // The replies show a closed connection.
        let _ = self.0.write_all(bytes).await;
    }

    /// Returns `None` at the end of the connection. Panics on a frame that the Java client would reject.
    pub(crate) async fn receive(&mut self) -> Option<Reply> {
        let length = tokio::time::timeout(TIMEOUT, self.0.read_u32()).await;
        let mut frame = vec![0; length.expect("the server hangs").ok()? as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        let mut frame = Bytes::from(frame);
        let header = RpcResponseHeaderProto::decode_length_delimited(&mut frame).unwrap();
        let message = (header.status() == RpcStatusProto::Success).then(|| {
            let length = prost::decode_length_delimiter(&mut frame).unwrap();
            frame.split_to(length)
        });
        assert!(frame.is_empty(), "{header:?} has trailing bytes");
        assert_eq!(message.is_none(), header.exception_class_name.is_some());
        assert_eq!(message.is_none(), header.error_detail.is_some());
        Some(Reply { header, message })
    }

    /// Ends the input of the server, and returns all further replies.
    pub(crate) async fn finish(mut self) -> Vec<Reply> {
        let _ = self.0.shutdown().await;
        let mut replies = Vec::new();
        while let Some(reply) = self.receive().await {
            replies.push(reply);
        }
        replies
    }
}
