//! Block tokens end when their user is disabled, or their certificate revoked.

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Command;
use ozone_proto::hdds::datanode::{DatanodeBlockId, GetBlockRequestProto, Result as Code};
use ozone_proto::namespace::{BlockLocation, GetExtentsRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_security::credentials::Credentials;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;

use crate::anonymous::{send, without_certificate};
use crate::secure::{self, TIMEOUT, UNPRIVILEGED_USER, User};

async fn location(user: &User) -> BlockLocation {
    let file = user.lookup(user.bucket("tree").await, "file").await;
    let request = GetExtentsRequest {
        r#ref: file.unwrap().r#ref,
        length: 1,
        ..Default::default()
    };
    match user.succeed(Body::GetExtents(request)).await {
        Reply::GetExtents(mut map) => map.locations.remove(0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_datanode_refuses_the_tokens_of_a_disabled_user_and_of_a_revoked_certificate() {
    // With a listed network, a token suffices without a certificate.
    let cluster = secure::start_with(1, false, "10.0.0.0/8");
    let content = secure::path(&cluster, "content");
    std::fs::write(&content, bytes(1, 1 << 20)).unwrap();
    cluster.succeed(&["sh", "key", "put", "vol/tree/file", &content]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let port = cluster.datanode_property(1, "hdds.container.ipc.port");
    let channels = secure::channels(&without_certificate(&cluster));
    let datanode = channels.get(&format!("127.0.0.1:{port}")).unwrap();
    let expect = |block: &BlockLocation, expected: Code| {
        let block_id = DatanodeBlockId {
            container_id: block.container.cast_signed(),
            local_id: block.local.cast_signed(),
            ..Default::default()
        };
        let command = Command::GetBlock(GetBlockRequestProto { block_id });
        let reply = runtime.block_on(send(&datanode, block, &block.token, command));
        (reply.result() == expected)
            .then_some(())
            .ok_or(format!("{reply:?}"))
    };
    let ends_only = |block: &BlockLocation, other: &BlockLocation, command: &[&str]| {
        expect(block, Code::Success).unwrap();
        cluster.succeed(command);
        wait_for(TIMEOUT, || {
            expect(block, Code::BlockTokenVerificationFailed)
        });
        expect(other, Code::Success).unwrap();
    };
    let token = |user: &User| runtime.block_on(location(user));
    let of_root = token(&User::new(&cluster, "root"));
    let user = User::new(&cluster, UNPRIVILEGED_USER);
    ends_only(
        &token(&user),
        &of_root,
        &["user", "disable", UNPRIVILEGED_USER],
    );

    cluster.succeed(&["user", "enable", UNPRIVILEGED_USER]);
    let file = secure::path(&cluster, &format!("{UNPRIVILEGED_USER}.pem"));
    let first = Credentials::load_bundle(file.as_ref()).unwrap();
    let serial = first.summary().unwrap().serial.to_string();
    let second = token(&User::new(&cluster, UNPRIVILEGED_USER));
    ends_only(
        &token(&user),
        &second,
        &["admin", "cert", "revoke", &serial],
    );
    ends_only(
        &second,
        &of_root,
        &["admin", "cert", "revoke", "--user", UNPRIVILEGED_USER],
    );
}
