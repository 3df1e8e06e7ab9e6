//! Cluster states that several tests start from.

use ozone_proto::hdds::LifeCycleState;
use ozone_proto::hdds::ReplicationFactor::{One, Three};
use ozone_proto::scm::CloseContainerRequest;
use ozone_scm::ScmServer;

use crate::support::datanode::{FakeDatanode, heartbeat_until};
use crate::support::om::{FakeOm, id, state_of};

/// Registers three datanodes.
pub(crate) async fn three_datanodes(server: &ScmServer) -> Vec<FakeDatanode> {
    let mut datanodes = Vec::new();
    for n in 1..=3 {
        datanodes.push(FakeDatanode::new(server, n).await);
        datanodes.last_mut().unwrap().register().await;
    }
    datanodes
}

/// Creates a closed container with data on all three datanodes.
pub(crate) async fn closed_container(om: &FakeOm, datanodes: &mut [FakeDatanode]) -> i64 {
    let allocate = || async { om.allocate(Three, 1, None).await.ok() };
    let blocks = heartbeat_until("RATIS/THREE block", datanodes, allocate).await;
    let container = id(&blocks[0]).container_id;
    for datanode in datanodes.iter_mut() {
        datanode.write(container, 4, 1000);
    }
    let close = CloseContainerRequest {
        container_id: container,
    };
    om.admin().close_container(close).await.unwrap();
    let closed =
        || async { (state_of(om, container).await == LifeCycleState::Closed).then_some(()) };
    heartbeat_until("closed container", datanodes, closed).await;
    container
}

/// Registers one datanode and waits until its pipeline is open.
pub(crate) async fn single_datanode(server: &ScmServer) -> (FakeOm, Vec<FakeDatanode>) {
    let om = FakeOm::connect(server).await;
    let mut datanodes = vec![FakeDatanode::new(server, 1).await];
    datanodes[0].register().await;
    let allocate = || async { om.allocate(One, 1, None).await.ok() };
    heartbeat_until("block", &mut datanodes, allocate).await;
    (om, datanodes)
}
