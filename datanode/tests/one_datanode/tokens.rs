//! Every access to a block requires a valid token, over gRPC and over the short-circuit socket.

use std::os::fd::OwnedFd;
use std::time::Duration;

use ozone_common::clock::{Clock, SystemClock};
use ozone_common::rng::OsRng;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::{
    CloseContainerRequestProto, ContainerCommandRequestProto, CreateContainerRequestProto,
    DeleteContainerRequestProto, GetBlockRequestProto, GetCommittedBlockLengthRequestProto,
    ListBlockRequestProto, MeasureBlockRequest, ReadBlockRequestProto, ReadChunkRequestProto,
    ReadContainerRequestProto, ReadRangesRequest, Result as Code, Type,
};
use ozone_proto::local::{LocalReply, LocalRequest, OpenForRead, local_request};
use ozone_rpc::local::LocalClient;
use ozone_security::secret_keys::SecretKey;
use ozone_security::token::AccessMode;

use crate::common::client::{Client, block_id, chunk_info, sign};
use crate::common::data;
use crate::fixture::{BLOCK, Fixture};

/// The token target for the container of `BLOCK`.
const CONTAINER: (i64, i64) = (BLOCK.0, 0);
const MODES: [AccessMode; 4] = [
    AccessMode::Read,
    AccessMode::Write,
    AccessMode::Copy,
    AccessMode::Delete,
];
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the token target and access mode that a command requires.
fn required_access(body: &Request) -> Option<((i64, i64), AccessMode)> {
    Some(match body {
        Request::WriteChunk(_) | Request::PutBlock(_) => (BLOCK, AccessMode::Write),
        Request::GetBlock(_)
        | Request::ReadBlock(_)
        | Request::ReadChunk(_)
        | Request::ReadRanges(_)
        | Request::GetCommittedBlockLength(_) => (BLOCK, AccessMode::Read),
        Request::CheckBlocks(_)
        | Request::ListStored(_)
        | Request::ListBlock(_)
        | Request::ReadContainer(_) => (CONTAINER, AccessMode::Read),
        Request::CreateContainer(_) | Request::CloseContainer(_) => (CONTAINER, AccessMode::Write),
        Request::DeleteContainer(_) => (CONTAINER, AccessMode::Delete),
        Request::CopyRanges(_) | Request::MeasureBlock(_) => (BLOCK, AccessMode::Copy),
        Request::Echo(_) => return None,
    })
}

/// Returns one request for each command that needs a token, with close and delete last.
fn commands(client: &Client, bytes: &[u8]) -> Vec<ContainerCommandRequestProto> {
    let block = block_id(BLOCK.0, BLOCK.1);
    let get = GetBlockRequestProto { block_id: block };
    let length = GetCommittedBlockLengthRequestProto { block_id: block };
    let read = ReadBlockRequestProto {
        block_id: block,
        length: Some(10),
        ..ReadBlockRequestProto::default()
    };
    let chunk = ReadChunkRequestProto {
        block_id: block,
        chunk_data: chunk_info(0, bytes),
        read_chunk_version: None,
    };
    let list = ListBlockRequestProto {
        start_local_id: None,
        count: 10,
    };
    let delete = DeleteContainerRequestProto {
        container_id: BLOCK.0,
        force_delete: Some(true),
    };
    let create = CreateContainerRequestProto::default();
    let (info, close) = (ReadContainerRequestProto {}, CloseContainerRequestProto {});
    let both = [chunk_info(0, bytes), chunk_info(1_000, bytes)];
    let command = |kind, body| client.request(kind, BLOCK, body);
    vec![
        command(Type::GetBlock, Request::GetBlock(get)),
        command(Type::ReadBlock, Request::ReadBlock(read)),
        command(
            Type::ReadRanges,
            Request::ReadRanges(ReadRangesRequest {
                block_id: block,
                bounds: vec![0, 10],
            }),
        ),
        command(Type::ReadChunk, Request::ReadChunk(chunk)),
        command(
            Type::GetCommittedBlockLength,
            Request::GetCommittedBlockLength(length),
        ),
        command(
            Type::MeasureBlock,
            Request::MeasureBlock(MeasureBlockRequest {
                block_id: block,
                ..Default::default()
            }),
        ),
        command(Type::ListBlock, Request::ListBlock(list)),
        command(Type::CheckBlocks, Request::CheckBlocks(Default::default())),
        command(Type::ListStored, Request::ListStored(Default::default())),
        command(Type::ReadContainer, Request::ReadContainer(info)),
        client.write_request(BLOCK, 1_000, bytes, &[]),
        client.put_request(BLOCK, both.to_vec(), true),
        command(Type::CreateContainer, Request::CreateContainer(create)),
        command(Type::CloseContainer, Request::CloseContainer(close)),
        command(Type::DeleteContainer, Request::DeleteContainer(delete)),
    ]
}

/// Returns labelled tokens that do not grant `mode` on `target`.
fn invalid_tokens(
    key: &SecretKey,
    target: (i64, i64),
    mode: AccessMode,
) -> Vec<(&'static str, Option<String>)> {
    let now = SystemClock::new().wall_ms();
    let foreign_key = SecretKey::generate(&OsRng, now, Duration::from_secs(60));
    let (later, all) = (now + 60_000, MODES.to_vec());
    let others = MODES.into_iter().filter(|other| *other != mode).collect();
    let (next, elsewhere) = ((target.0, target.1 + 1), (target.0 + 1, target.1));
    let signed = |key, block, until, modes| Some(sign(key, block, until, modes));
    vec![
        ("none", None),
        ("empty", Some(String::new())),
        ("garbage", Some("garbage".to_owned())),
        ("forged", signed(&foreign_key, target, later, all.clone())),
        ("expired", signed(key, target, now - 1, all.clone())),
        ("of another block", signed(key, next, later, all.clone())),
        ("of another container", signed(key, elsewhere, later, all)),
        ("for all other modes", signed(key, target, later, others)),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_requires_a_valid_token() {
    let fixture = Fixture::new().await;
    let mut client = fixture.client().await;
    let bytes = data(1_000, 1);
    client.store(BLOCK, &bytes).await;
    for request in commands(&client, &bytes) {
        let (target, mode) = required_access(request.body.as_ref().unwrap()).unwrap();
        for (what, token) in invalid_tokens(fixture.scm.key(), target, mode) {
            let mut request = request.clone();
            request.encoded_token = token;
            let name = request.cmd_type().as_str_name();
            let code = client.call(request).await.result();
            assert_eq!(code, Code::BlockTokenVerificationFailed, "{name}, {what}");
        }
    }
    assert_eq!(client.read(BLOCK, 0, None).await.unwrap(), bytes);
    let later = SystemClock::new().wall_ms() + 60_000;
    for mut request in commands(&client, &bytes) {
        let (target, mode) = required_access(request.body.as_ref().unwrap()).unwrap();
        if let Some(Request::CheckBlocks(check)) = &mut request.body {
            check.datanode = fixture.datanode.uuid().to_string();
        }
        request.encoded_token = Some(sign(fixture.scm.key(), target, later, vec![mode]));
        let (name, expected) = match request.cmd_type() {
            // The container already exists.
            Type::CreateContainer => ("CreateContainer", Code::ContainerExists),
            other => (other.as_str_name(), Code::Success),
        };
        let response = client.call(request).await;
        let message = response.message();
        assert_eq!(response.result(), expected, "{name}: {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_block_must_belong_to_the_container_of_the_request() {
    let fixture = Fixture::new().await;
    let mut client = fixture.client().await;
    client.store(BLOCK, &data(1_000, 1)).await;
    let other = GetBlockRequestProto {
        block_id: block_id(2, BLOCK.1),
    };
    let request = client.request(Type::GetBlock, BLOCK, Request::GetBlock(other));
    let response = client.call(request).await;
    assert_eq!(response.result(), Code::ContainerIdMismatch);
}

/// Sends a request over the short-circuit socket.
fn call_local(
    local: &mut LocalClient,
    body: Option<local_request::Body>,
    token: Option<String>,
) -> (LocalReply, Option<OwnedFd>) {
    let request = LocalRequest {
        container: BLOCK.0,
        local: BLOCK.1,
        token: token.unwrap_or_default(),
        body,
    };
    local.call(&request, CALL_TIMEOUT).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn sharing_a_block_file_requires_a_valid_token() {
    use local_request::Body;

    let fixture = Fixture::new().await;
    let mut client = fixture.client().await;
    let bytes = data(2 << 20, 1);
    client.store(BLOCK, &bytes).await;
    let key = fixture.scm.key().clone();
    let uuid = fixture.datanode.uuid().to_string();
    let calls = tokio::task::spawn_blocking(move || {
        let mut local = LocalClient::connect(&uuid).unwrap();
        let later = SystemClock::new().wall_ms() + 60_000;
        let (body, mode) = (Some(Body::OpenForRead(OpenForRead {})), AccessMode::Read);
        for (what, token) in invalid_tokens(&key, BLOCK, mode) {
            let (reply, file) = call_local(&mut local, body, token);
            assert!(!reply.success && file.is_none(), "{what}");
            assert!(reply.error.contains("TOKEN"), "{what}: {reply:?}");
        }
        let token = Some(sign(&key, BLOCK, later, vec![mode]));
        // The other requests of 0.4.0 decode like this one. Their refusal leaves the connection usable.
        let (reply, file) = call_local(&mut local, None, token.clone());
        assert!(!reply.success && file.is_none(), "{reply:?}");
        let (reply, file) = call_local(&mut local, body, token);
        assert!(reply.success && file.is_some(), "{reply:?}");
    });
    calls.await.unwrap();
    assert_eq!(client.read(BLOCK, 0, None).await.unwrap(), bytes);
}
