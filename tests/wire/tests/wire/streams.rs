//! A datanode bounds the memory of each user's streams, and serves the other users meanwhile.

use std::future::poll_fn;
use std::pin::Pin;

use bytes::Bytes;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Command;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, EchoRequestProto, PutBlockRequestProto,
};
use ozone_rpc::MAX_MESSAGE;
use ozone_rpc::messages::{self, COMMANDS_PATH};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::codegen::{Body as _, Service, http};
use tonic::service::AxumBody;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::secure::{TIMEOUT, UNPRIVILEGED_USER, User, start};

fn command(body: Command) -> ContainerCommandRequestProto {
    ContainerCommandRequestProto {
        body: Some(body),
        ..Default::default()
    }
}

fn echo(bytes: usize) -> ContainerCommandRequestProto {
    command(Command::Echo(EchoRequestProto {
        payload: Some(vec![0; bytes].into()),
        ..Default::default()
    }))
}

async fn is_answered(channel: &Channel, request: ContainerCommandRequestProto) -> bool {
    let call = messages::call(channel.clone(), COMMANDS_PATH, tokio_stream::once(request));
    match call.await {
        Ok(mut responses) => matches!(responses.message().await, Ok(Some(_))),
        Err(_) => false,
    }
}

/// Sends only the length of the largest message. Resolves if the datanode ends the stream.
async fn announce(mut channel: Channel) -> Code {
    let prefix = [&[0][..], &(MAX_MESSAGE as u32).to_be_bytes()[..]].concat();
    let prefix = tokio_stream::once(Ok::<_, Status>(Bytes::from(prefix)));
    let body = AxumBody::from_stream(prefix.chain(tokio_stream::pending()));
    let request = http::Request::post(COMMANDS_PATH).version(http::Version::HTTP_2);
    let request = request.body(tonic::body::Body::new(body)).unwrap();
    poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let mut reply = channel.call(request).await.unwrap().into_body();
    let end = poll_fn(|cx| Pin::new(&mut reply).poll_frame(cx)).await;
    let trailers = end.unwrap().unwrap().into_trailers().unwrap();
    Status::from_header_map(&trailers).unwrap().code()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_datanode_refuses_lists_of_empty_items_and_a_flood_of_unfinished_messages() {
    let cluster = start(1);
    let port = cluster.datanode_property(1, "hdds.container.ipc.port");
    let users = [UNPRIVILEGED_USER, "root"].map(|name| User::new(&cluster, name));
    let [bob, ann] = users
        .each_ref()
        .map(|it| it.channels.get(&format!("127.0.0.1:{port}")).unwrap());

    let commit = |checksums| {
        let mut put = PutBlockRequestProto::default();
        put.block_data.chunks.push(Default::default());
        put.block_data.chunks[0].checksum_data.checksums = vec![Bytes::new(); checksums];
        command(Command::PutBlock(put))
    };
    assert!(is_answered(&bob, commit(1000)).await);
    assert!(!is_answered(&bob, commit(5 << 20)).await);

    let mut unfinished = JoinSet::from_iter((0..16).map(|_| announce(bob.clone())));
    let refused = tokio::time::timeout(TIMEOUT, unfinished.join_next()).await;
    assert_eq!(refused.unwrap().unwrap().unwrap(), Code::Unavailable);
    assert!(!is_answered(&bob, echo(4 << 20)).await);
    assert!(is_answered(&bob, echo(100)).await);
    assert!(is_answered(&ann, echo(4 << 20)).await);
}
