//! The long tests of [`crate::other_cluster`].

use ozone_om::OmServer;
use ozone_proto::hdds::block::Type;
use tokio::net::TcpListener;

use crate::other_cluster::{Scm, TIMEOUT, assert_names_both, om_options};

#[tokio::test(flavor = "multi_thread")]
async fn an_om_starts_without_scm_and_stops_when_a_foreign_scm_appears() {
    let dir = tempfile::tempdir().unwrap();
    let free = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = free.local_addr().unwrap();
    drop(free);
    let om = OmServer::start(om_options(dir.path(), address))
        .await
        .unwrap();
    let (scm, _) = Scm::serve("CID-other", address).await;
    let foreign = tokio::time::timeout(TIMEOUT, om.fatal_error())
        .await
        .unwrap();
    assert_names_both(&foreign.to_string());
    om.shutdown().await;
    let requests = scm.requests.lock();
    assert!(
        requests.iter().all(|kind| *kind == Type::GetScmInfo),
        "{requests:?}"
    );
}
