//! The requests of Hadoop clients: Hadoop RPC at the OM, and commands for the datanodes with its tokens.

use bytes::Bytes;
use ozone_hadoop::ipc::RpcSaslProto;
use ozone_hadoop::ipc::rpc_sasl_proto::{SaslAuth, SaslState};
use ozone_hadoop::om::om_request::Body;
use ozone_hadoop::om::om_response::Body as Reply;
use ozone_hadoop::om::*;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Command;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, GetBlockRequestProto, ReadChunkRequestProto,
};
use ozone_proto::namespace::BlockLocation;
use ozone_proto::om::{
    AllocateBlockRequest, CommitKeyRequest, GetKeyInfoRequest, KeyArgs, KeyInfo, KeyLocation,
};
use ozone_proto::virtual_block::GetMapRequest;
use ozone_security::token::Token;
use prost::Message;
use protox::prost_reflect::{DynamicMessage, Value};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::fixture::{CHUNK, datanode_seeds};
use super::{COMMAND, Fuzzer};
use crate::hadoop::client::{self, Connection, frame, header};
use crate::secure::{UNPRIVILEGED_USER, key};

pub(super) const FIRST_EXTENSION: u32 = 2000;
/// Connections with damaged frames in each round.
const CONNECTIONS: usize = 100;

/// Sends one request on a new connection, as a new client.
pub(super) async fn call(address: &str, request: &[u8]) -> Result<Vec<Bytes>, tonic::Status> {
    let bytes = [
        client::login(UNPRIVILEGED_USER),
        client::call(rand::random(), 0, request),
    ]
    .concat();
    let reply = Connection::open(address, &bytes)
        .await
        .receive()
        .await
        .expect("a reply");
    let exception = tonic::Status::unavailable(reply.header.error_msg());
    Ok(vec![reply.message.ok_or(exception)?])
}

/// Removes the fields for which the OM refuses a request unseen.
pub(super) fn remove_extensions(message: &mut DynamicMessage) {
    let fields: Vec<_> = message.fields().map(|(field, _)| field).collect();
    for field in fields {
        if field.number() >= FIRST_EXTENSION {
            message.clear_field(&field);
            continue;
        }
        let values = match message.get_field_mut(&field) {
            Value::List(list) => &mut list[..],
            single => std::slice::from_mut(single),
        };
        values
            .iter_mut()
            .filter_map(Value::as_message_mut)
            .for_each(remove_extensions);
    }
}

pub(super) fn block_of(location: &KeyLocation) -> BlockLocation {
    let id = location.block_id.container_block_id;
    let token = location
        .token
        .as_ref()
        .and_then(|token| Token::decode(&token.encode_to_vec()).ok());
    BlockLocation {
        container: id.container_id.cast_unsigned(),
        local: id.local_id.cast_unsigned(),
        token: token.map(|token| token.encode_text()).unwrap_or_default(),
        pipeline: location.pipeline.clone(),
    }
}

fn locations(key: Option<KeyInfo>) -> Vec<KeyLocation> {
    let lists = key.unwrap_or_default().key_location_list.into_iter();
    lists.flat_map(|list| list.key_locations).collect()
}

/// Commands that write and read a block as the Java client does: it names no pipeline.
fn commands(block: &BlockLocation) -> Vec<ContainerCommandRequestProto> {
    let mut commands = datanode_seeds(block);
    let Some(Command::WriteChunk(write)) = &mut commands[0].body else {
        panic!("the first seed is no write");
    };
    write.forward.clear();
    let (block_id, chunk_data) = (write.block_id, write.chunk_data.clone().unwrap());
    for read in [
        Command::GetBlock(GetBlockRequestProto { block_id }),
        Command::ReadChunk(ReadChunkRequestProto {
            block_id,
            chunk_data,
            ..Default::default()
        }),
    ] {
        commands.push(ContainerCommandRequestProto {
            body: Some(read),
            ..commands[0].clone()
        });
    }
    for command in &mut commands {
        command.pipeline_id = None;
    }
    commands
}

impl Fuzzer {
    /// Leaves a file open after an hsync, and reads files through their virtual blocks.
    pub(super) async fn send_hadoop_seeds(&mut self) {
        let create = CreateFileRequest {
            key_args: key("log"),
            is_recursive: true,
            is_overwrite: true,
        };
        if let Some(Reply::CreateFile(file)) = self.send_hadoop_seed(Body::CreateFile(create)).await
        {
            let client_id = file.id();
            let mut key_locations = locations(file.key_info);
            let allocate = AllocateBlockRequest {
                key_args: key("log"),
                client_id,
                ..Default::default()
            };
            if let Some(Reply::AllocateBlock(next)) =
                self.send_hadoop_seed(Body::AllocateBlock(allocate)).await
            {
                key_locations.extend(next.key_location);
            }
            self.use_blocks(&key_locations).await;
            for location in &mut key_locations {
                location.length = CHUNK.len() as u64;
            }
            let data_size = Some((key_locations.len() * CHUNK.len()) as u64);
            let key_args = KeyArgs {
                key_locations,
                data_size,
                ..key("log")
            };
            let hsync = CommitKeyRequest {
                key_args,
                client_id,
                hsync: Some(true),
                ..Default::default()
            };
            self.send_hadoop_seed(Body::CommitKey(hsync)).await;
        }
        for name in [
            "log",
            ".snapshot/kept/data",
            "private/small",
            "private/large",
        ] {
            let open = GetKeyInfoRequest {
                key_args: key(name),
                ..Default::default()
            };
            if let Some(Reply::GetKeyInfo(file)) =
                self.send_hadoop_seed(Body::GetKeyInfo(open)).await
            {
                self.use_blocks(&locations(file.key_info)).await;
            }
        }
    }

    async fn send_hadoop_seed(&mut self, body: Body) -> Option<Reply> {
        let request = OmRequest {
            body: Some(body),
            ..Default::default()
        };
        let reply = self.send_seed("hadoop.om.OMRequest", &request).await?;
        OmResponse::decode(reply).unwrap().body
    }

    async fn use_blocks(&mut self, locations: &[KeyLocation]) {
        self.entry = Some(self.generator.rng.random_range(0..3));
        for block in locations.iter().map(block_of) {
            for command in commands(&block) {
                self.send_seed(COMMAND, &command).await;
            }
            let map = GetMapRequest {
                container: block.container,
                local: block.local,
                token: block.token.clone(),
                ..Default::default()
            };
            self.send_seed("ozone.virtual_block.GetMapRequest", &map)
                .await;
            self.blocks.push(block);
        }
        self.entry = None;
    }

    /// Damages handshakes and frames. The OM must send only valid frames, and end each connection.
    pub(super) async fn send_damaged_frames(&mut self) {
        let list = OmRequest {
            body: Some(Body::ServiceList(ServiceListRequest {})),
            ..Default::default()
        };
        for _ in 0..CONNECTIONS {
            let mut bytes = if self.generator.rng.random() {
                self.sasl_exchange()
            } else {
                client::login(UNPRIVILEGED_USER)
            };
            bytes.extend(frame(&[&header(1, -4)]));
            bytes.extend(client::call(1, 0, &list.encode_to_vec()));
            // The first byte selects the protocol.
            let mut rest = bytes.split_off(1);
            for _ in 0..self.generator.rng.random_range(0..3) {
                self.generator.corrupt(&mut rest);
            }
            let address = self.cluster.property("ozone.om.address");
            Connection::open(address, &[bytes, rest].concat())
                .await
                .finish()
                .await;
        }
    }

    fn sasl_exchange(&mut self) -> Vec<u8> {
        let choices = [
            ("TOKEN", "DIGEST-MD5"),
            ("KERBEROS", "GSSAPI"),
            ("SIMPLE", ""),
        ];
        let (method, mechanism) = *choices.choose(&mut self.generator.rng).unwrap();
        let mut token = br#"charset=utf-8,username="CAE=",realm="default",nonce="a",nc=00000001,cnonce="b",digest-uri="/default",maxbuf=65536,response=00,qop=auth-conf,cipher="3des""#.to_vec();
        self.generator.corrupt(&mut token);
        let negotiate = RpcSaslProto {
            state: SaslState::Negotiate.into(),
            ..Default::default()
        };
        let initiate = RpcSaslProto {
            state: SaslState::Initiate.into(),
            token: Some(token.into()),
            auths: vec![SaslAuth {
                method: method.to_owned(),
                mechanism: mechanism.to_owned(),
                ..Default::default()
            }],
            version: None,
        };
        let mut initiate = self.dynamic("hadoop.common.RpcSaslProto", &initiate);
        if self.generator.rng.random() {
            self.generator.mutate(&mut initiate);
        }
        let steps = [negotiate.encode_to_vec(), initiate.encode_to_vec()]
            .map(|step| frame(&[&header(0, -33), &step]));
        [b"hrpc\x09\0\xdf".to_vec(), steps.concat()].concat()
    }
}
