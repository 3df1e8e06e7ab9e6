//! With security on, a caller without a certificate gets only the block of its token, also on loopback.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Command;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_client::XceiverClientProtocolServiceClient;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, ContainerCommandResponseProto, DatanodeBlockId,
    GetBlockRequestProto, Result as Code, WriteChunkRequestProto,
};
use ozone_proto::monitor::ProbeRequest;
use ozone_proto::monitor::datanode_monitor_service_client::DatanodeMonitorServiceClient;
use ozone_proto::namespace::{
    BlockLocation, CancelDelegationTokenRequest, GetDelegationTokenRequest,
    RenewDelegationTokenRequest, VerifyDelegationTokenRequest,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_rpc::channel::ClientIdentity;
use ozone_security::credentials::Credentials;
use ozone_security::delegation::hadoop_token;
use ozone_tests::{Daemon, Daemons};
use prost::Message;
use tonic::transport::Channel;

use crate::secure::{self, TIMEOUT, UNPRIVILEGED_USER, User, channels};

pub(crate) fn without_certificate(cluster: &Daemons) -> ClientIdentity {
    let bundle = Credentials::load_bundle(&cluster.dir().join("shell.pem")).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(bundle.root().clone()).unwrap();
    #[expect(
        deprecated,
        reason = "docs/design/architecture.md explains the choice of ring"
    )]
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::ring::default_provider(),
    ))
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_root_certificates(roots)
    .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    ClientIdentity::Tls(Arc::new(config).into())
}

pub(crate) async fn send(
    channel: &Channel,
    block: &BlockLocation,
    token: &str,
    command: Command,
) -> ContainerCommandResponseProto {
    let request = ContainerCommandRequestProto {
        container_id: block.container.cast_signed(),
        encoded_token: Some(token.to_owned()),
        body: Some(command),
        ..Default::default()
    };
    let mut client = XceiverClientProtocolServiceClient::new(channel.clone());
    let mut replies = client
        .send(tokio_stream::once(request))
        .await
        .unwrap()
        .into_inner();
    replies.message().await.unwrap().unwrap()
}

async fn probe(channel: Channel) -> tonic::Status {
    DatanodeMonitorServiceClient::new(channel)
        .probe(ProbeRequest::default())
        .await
        .unwrap_err()
}

/// Whether the guard of the service refuses a probe, and not the listener.
async fn reaches_guard(channel: Channel) -> bool {
    probe(channel).await.message() == "this call needs a client certificate"
}

async fn assert_serves_only(channel: Channel, block: &BlockLocation) {
    for (local, token, is_refused) in [
        (block.local, block.token.as_str(), false),
        (block.local, "", true),
        (block.local + 1, block.token.as_str(), true),
    ] {
        let block_id = DatanodeBlockId {
            container_id: block.container.cast_signed(),
            local_id: local.cast_signed(),
            ..Default::default()
        };
        let reply = send(
            &channel,
            block,
            token,
            Command::GetBlock(GetBlockRequestProto { block_id }),
        )
        .await;
        assert_eq!(
            reply.result() == Code::BlockTokenVerificationFailed,
            is_refused,
            "{reply:?}"
        );
    }
    for command in [
        Command::Echo(Default::default()),
        Command::CreateContainer(Default::default()),
        Command::ReadContainer(Default::default()),
        Command::CloseContainer(Default::default()),
        Command::DeleteContainer(Default::default()),
        Command::ListBlock(Default::default()),
        Command::ListStored(Default::default()),
        Command::CheckBlocks(Default::default()),
        Command::CopyRanges(Default::default()),
    ] {
        let reply = send(&channel, block, &block.token, command).await;
        assert!(
            reply.message().contains("needs a client certificate"),
            "{reply:?}"
        );
    }
    a_command_is_decoded_only_after_its_token_is_verified(&channel, block).await;
    assert!(reaches_guard(channel).await);
}

/// A command with encoded bodies, of which it may have two.
#[derive(prost::Message)]
struct RawCommand {
    #[prost(bytes = "vec", tag = "17")]
    write_chunk: Vec<u8>,
    #[prost(string, tag = "23")]
    token: String,
    #[prost(bytes = "vec", optional, tag = "26")]
    echo: Option<Vec<u8>>,
}

async fn a_command_is_decoded_only_after_its_token_is_verified(
    channel: &Channel,
    block: &BlockLocation,
) {
    const METHOD: &str = "/hadoop.hdds.datanode.XceiverClientProtocolService/send";
    let block_id = DatanodeBlockId {
        container_id: block.container.cast_signed(),
        local_id: block.local.cast_signed(),
        ..Default::default()
    };
    let intact = WriteChunkRequestProto {
        block_id,
        ..Default::default()
    }
    .encode_to_vec();
    // Only decoding finds the fault inside `chunkData`.
    let damaged = [&intact[..], &[0x12, 1, 0xff]].concat();
    for (body, token, echo, expected) in [
        (&damaged, "", None, Code::BlockTokenVerificationFailed),
        (&damaged, block.token.as_str(), None, Code::MalformedRequest),
        (
            &intact,
            block.token.as_str(),
            Some(Vec::new()),
            Code::BlockTokenVerificationFailed,
        ),
    ] {
        let command = RawCommand {
            write_chunk: body.clone(),
            token: token.to_owned(),
            echo,
        };
        let codec = tonic_prost::ProstCodec::<RawCommand, ContainerCommandResponseProto>::default();
        let mut client = tonic::client::Grpc::new(channel.clone());
        client.ready().await.unwrap();
        let reply = client
            .unary(tonic::Request::new(command), METHOD.parse().unwrap(), codec)
            .await;
        assert_eq!(reply.unwrap().get_ref().result(), expected);
    }
}

fn list_network(cluster: &mut Daemons, network: &str) {
    cluster.set("ozone.security.simple.networks", network);
    for server in [Daemon::Datanode(1), Daemon::Om] {
        cluster.stop(server);
        cluster.start_one(server);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_without_a_certificate_gets_only_the_block_of_its_token() {
    let mut cluster = secure::start(1);
    let user = User::new(&cluster, UNPRIVILEGED_USER);
    let (_, block) = user.allocate(user.bucket("tree").await).await;
    let (tls, plaintext) = (without_certificate(&cluster), ClientIdentity::Plaintext);
    let connect =
        |identity: &ClientIdentity, address: &str| channels(identity).get(address).unwrap();
    let [clients, peers] = [
        "hdds.container.ipc.port",
        "hdds.container.ratis.server.port",
    ]
    .map(|key| format!("127.0.0.1:{}", cluster.datanode_property(1, key)));
    let om = cluster.property("ozone.om.address").to_owned();

    // Without settings for Hadoop, the connection fails before it reaches the guard of a service.
    assert!(!reaches_guard(connect(&tls, &clients)).await);

    list_network(&mut cluster, "10.0.0.0/8");
    assert_serves_only(connect(&tls, &clients), &block).await;
    assert!(!reaches_guard(connect(&plaintext, &clients)).await);
    let (mut simple, mut refusal) = (TcpStream::connect(&om).unwrap(), Vec::new());
    simple.set_read_timeout(Some(TIMEOUT)).unwrap();
    simple.write_all(b"hrpc\x09\0\0").unwrap();
    simple.read_to_end(&mut refusal).unwrap();
    assert!(
        String::from_utf8_lossy(&refusal)
            .contains("SIMPLE authentication is not enabled for 127.0.0.1")
    );

    list_network(&mut cluster, "127.0.0.0/8");
    assert_serves_only(connect(&plaintext, &clients), &block).await;
    for identity in [&tls, &plaintext] {
        assert_ne!(
            probe(connect(identity, &peers)).await.code(),
            tonic::Code::Unimplemented
        );
        let mut om = OzoneManagerServiceClient::new(connect(identity, &om));
        om.submit_request(user.request(None)).await.unwrap_err();
    }
    only_the_first_reply_has_the_password_of_a_token(&user).await;
}

async fn only_the_first_reply_has_the_password_of_a_token(user: &User) {
    let row_of = async |body: Body| match user.succeed(body).await {
        Reply::GetDelegationToken(reply)
        | Reply::VerifyDelegationToken(reply)
        | Reply::RenewDelegationToken(reply)
        | Reply::CancelDelegationToken(reply) => reply.token.unwrap(),
        other => panic!("{other:?}"),
    };
    for with_password in [false, true] {
        let request = GetDelegationTokenRequest {
            renewer: UNPRIVILEGED_USER.to_owned(),
            with_password,
            password: b"chosen".to_vec().into(),
            ..Default::default()
        };
        let row = row_of(Body::GetDelegationToken(request)).await;
        assert_eq!(row.password.len(), if with_password { 32 } else { 0 });
        let (id, token) = (row.id, hadoop_token(&row, "").to_proto());
        let verify = Body::VerifyDelegationToken(VerifyDelegationTokenRequest {
            identifier: token.identifier,
            password: token.password,
        });
        if with_password {
            let renew = Body::RenewDelegationToken(RenewDelegationTokenRequest { id });
            for body in [
                verify.clone(),
                renew,
                Body::CancelDelegationToken(CancelDelegationTokenRequest { id }),
            ] {
                assert!(row_of(body).await.password.is_empty());
            }
        }
        assert_eq!(user.call(verify).await.status(), Status::PermissionDenied);
    }
}
