//! The rules of `ozone doctor` that need a peer of an older release. `tests/cluster/doctor` has the others.

use ozone_proto::namespace::KeepAliveRequest;
use ozone_proto::om::om_request::Body;
use ozone_tests::{DaemonOptions, Daemons};
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::Routes;

use crate::secure::{User, start};

#[test]
fn a_mount_with_an_older_protocol_is_named_until_it_is_upgraded() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    let (doctor, user) = (cluster.doctor(), User::new(&cluster, "root"));
    let session = runtime.block_on(user.open_session());
    let keep_alive = |version| {
        let mut request = user.request(Some(Body::KeepAlive(KeepAliveRequest {
            session,
            ..Default::default()
        })));
        request.version = Some(version);
        runtime.block_on(user.send(request));
    };
    let old = ozone_proto::CLIENT_VERSION - 1;
    doctor.finds_during(
        "old_mount",
        &["older release", &format!("protocol {old} ")],
        || keep_alive(old),
    );
    keep_alive(ozone_proto::CLIENT_VERSION);
    doctor.clears("old_mount");
    // SCM's probe must pass the TLS checks of this cluster.
    doctor.clears("datanode_unreachable");
}

#[test]
fn another_service_at_the_address_of_the_om_is_named() {
    let runtime = Runtime::new().unwrap();
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = tonic::transport::Server::builder().add_routes(Routes::default());
    runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.start_servers();
    let real = cluster.property("ozone.om.address").to_owned();
    cluster.set("ozone.om.address", &address);
    let found = cluster
        .doctor()
        .finds("no_leader", &[&address, "another service"]);
    assert!(found.command.ends_with("ozone.om.address"), "{found:?}");
    cluster.set("ozone.om.address", &real);
}
